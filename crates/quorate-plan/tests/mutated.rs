//! No text makes the parser panic, and every error points into the text.

use proptest::{prelude::*, test_runner::RngSeed};
use quorate_plan::{primitives::diagnostic::render, spec::parse};

use crate::files::{LOCAL, SSH};

/// One edit of a text. Positions are taken modulo the length of the text, or its number of lines.
#[derive(Clone, Debug)]
enum Edit {
    Remove(usize, usize),
    Insert(usize, String),
    DoubleLine(usize),
    SwapLines(usize, usize),
    Truncate(usize),
}

fn edit() -> impl Strategy<Value = Edit> {
    let at = 0_usize..2000;
    let piece = prop_oneof![
        "[\\x00-\\x7f]{1,4}",
        "\\PC{1,3}",
        prop::sample::select(vec![
            "\t",
            "\n",
            "- ",
            "{",
            "}",
            "[",
            "]",
            ": ",
            ",",
            "\"",
            "'",
            "&a ",
            "*a",
            "!!map ",
            "<<: ",
            "---\n",
            "#",
            "|\n",
            "? ",
            "0",
            "-1",
            "99999999999999999999",
            "null",
            "::1",
            "0.0.0.0/0",
            "\u{feff}",
            "\u{2028}",
            "é",
            "\r\n",
        ])
        .prop_map(str::to_owned),
    ];
    prop_oneof![
        (at.clone(), 1_usize..20).prop_map(|(at, n)| Edit::Remove(at, n)),
        (at.clone(), piece).prop_map(|(at, piece)| Edit::Insert(at, piece)),
        at.clone().prop_map(Edit::DoubleLine),
        (at.clone(), at.clone()).prop_map(|(a, b)| Edit::SwapLines(a, b)),
        at.prop_map(Edit::Truncate),
    ]
}

fn apply(text: &str, edit: &Edit) -> String {
    let border = |at: usize| {
        let mut at = at % (text.len() + 1);
        while !text.is_char_boundary(at) {
            at -= 1;
        }
        at
    };
    let lines = || {
        text.split_inclusive('\n')
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    match edit {
        Edit::Remove(at, n) => {
            let start = border(*at);
            let end: usize = text[start..].chars().take(*n).map(char::len_utf8).sum();
            format!("{}{}", &text[..start], &text[start + end..])
        }
        Edit::Insert(at, piece) => {
            let at = border(*at);
            format!("{}{piece}{}", &text[..at], &text[at..])
        }
        Edit::DoubleLine(at) => {
            let mut lines = lines();
            if let Some(line) = lines.get(at % lines.len().max(1)).cloned() {
                lines.push(line);
            }
            lines.concat()
        }
        Edit::SwapLines(a, b) => {
            let mut lines = lines();
            if !lines.is_empty() {
                let n = lines.len();
                lines.swap(a % n, b % n);
            }
            lines.concat()
        }
        Edit::Truncate(at) => text[..border(*at)].to_owned(),
    }
}

fn whatever_it_is(text: &str) {
    let found = match parse(text, "cluster.yaml") {
        Ok((_, warnings)) => warnings,
        Err(found) => {
            assert!(!found.is_empty(), "refused silently: {text:?}");
            found
        }
    };
    for one in &found {
        assert!(text.get(one.span.clone()).is_some(), "{one:?} in {text:?}");
    }
    let shown = render(&found, text, false);
    assert!(
        !shown.chars().any(|c| c.is_control() && c != '\n'),
        "{shown:?}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn mutated_files_never_panic(base in prop::sample::select(vec![LOCAL, SSH]), edits in prop::collection::vec(edit(), 1..6)) {
        let mut text = base.to_owned();
        for edit in &edits {
            text = apply(&text, edit);
        }
        whatever_it_is(&text);
    }

    #[test]
    fn any_text_never_panics(text in "\\PC{0,200}") {
        whatever_it_is(&text);
    }
}
