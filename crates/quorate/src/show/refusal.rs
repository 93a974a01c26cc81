//! Refusals and awaited conditions as text, with a reference to more information.

use quorate_base::escape;
use quorate_plan::{Place, Refusal, plan::Waiting, refusal::RefusalCode};

use crate::console::{Paint, Style};

/// One refusal.
pub fn text(refusal: &Refusal, paint: Paint) -> String {
    let code = refusal.code();
    let mut out = format!(
        "{} {}\n",
        paint.paint(Style::Bad, format!("refused[{code}]:")),
        escape::text(&refusal.to_string()).replace('\n', "\n    ")
    );
    if let Some(node) = refusal.acceptable_for() {
        let effect = match code {
            RefusalCode::FileEdited => "to archive and replace them".to_owned(),
            RefusalCode::AdminRevoked => "to undo the revocation".to_owned(),
            _ => format!("to ignore this check for {node}"),
        };
        out += &format!(
            "    {} {effect}: --accept {code}={node}\n",
            paint.paint(Style::Bold, "hint:")
        );
    }
    // A script may search the output for either name.
    if !paint.terminal && code.json_name() != code.name() {
        out += &format!("    alias: refused[{}]\n", code.json_name());
    }
    out
}

/// All refusals, followed by a single hint.
pub fn all(refusals: &[Refusal], paint: Paint) -> String {
    let mut out: String = refusals
        .iter()
        .map(|refusal| text(refusal, paint))
        .collect();
    let mut codes: Vec<String> = refusals
        .iter()
        .map(|refusal| refusal.code().to_string())
        .collect();
    codes.dedup();
    if let [first, ..] = codes.as_slice() {
        out += &format!(
            "{} `quorate explain {first}` shows what to do\n",
            paint.paint(Style::Bold, "hint:")
        );
    }
    out
}

/// The awaited conditions.
pub fn waiting(waiting: &[Waiting], paint: Paint) -> String {
    waiting
        .iter()
        .map(|one| {
            let what = escape::text(&one.what);
            let what = match &one.on {
                Place::Host(on) if !what.starts_with(on.as_str()) => format!("{on}: {what}"),
                Place::Host(_) | Place::Operator => what,
            };
            format!("{} {what}\n", paint.paint(Style::Warn, "waiting:"))
        })
        .collect()
}
