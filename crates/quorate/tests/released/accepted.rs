//! This release still accepts the commands and files that users wrote for earlier ones, and still prints what scripts read. The lists come from
//! those releases.

use clap::{CommandFactory as _, Parser as _, error::ErrorKind};
use quorate::{cli::Cli, exit::Exit};
use quorate_plan::{primitives::diagnostic::Code, refusal::RefusalCode, spec};
use serde_json::Value;

use super::text;
use crate::{
    lab::Lab,
    scripts::{happen, run},
};

/// A placeholder for any value.
const ANY: &str = "…";

/// The list of the first release, with the additions of the last one.
fn list(name: &str) -> String {
    text(name) + &text(&format!("aa65273f/{name}"))
}

/// Each line is a command with one option or value. An environment variable may precede the command.
#[test]
fn commands_and_options_are_accepted() {
    let mut refused = Vec::new();
    for line in list("commands.txt").lines() {
        let accepted = match line.split_once("=… quorate") {
            Some((variable, command)) if variable.starts_with("QUORATE_") => {
                reads(variable, command.split_whitespace())
            }
            _ => understood(line),
        };
        if !accepted {
            refused.push(line.to_owned());
        }
    }
    assert_eq!(refused, [""; 0]);
}

/// Whether a command has an option that reads this environment variable.
fn reads<'a>(variable: &str, mut command: impl Iterator<Item = &'a str>) -> bool {
    let root = Cli::command();
    let found = command.try_fold(&root, |at, name| at.find_subcommand(name));
    found.is_some_and(|found| {
        found
            .get_arguments()
            .any(|argument| argument.get_env() == Some(variable.as_ref()))
    })
}

/// Whether every word of a command line is accepted. Required words may be missing.
fn understood(line: &str) -> bool {
    let Err(error) = Cli::try_parse_from(line.split(' ')) else {
        return true;
    };
    match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::ArgumentConflict => true,
        ErrorKind::ValueValidation => line.contains(ANY),
        _ => false,
    }
}

/// Complete command lines from help texts and pages. None of them lacks an option that is required now.
#[test]
fn examples_are_accepted() {
    let text = list("examples.txt");
    let refused: Vec<&str> = text
        .lines()
        .filter(|line| Cli::try_parse_from(line.split(' ')).is_err())
        .collect();
    assert_eq!(refused, [""; 0]);
}

#[tokio::test]
async fn error_codes_are_explained() {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::new(temporary.path(), "demo.yaml");
    for code in list("error-codes.txt").lines() {
        let seen = run(&lab, &format!("quorate explain {code}"), String::new()).await;
        assert!(seen.starts_with("[exit 0]"), "{code}: {seen}");
    }
}

/// Scripts compare the codes in JSON, and alerts link to the runbooks.
#[test]
fn error_codes_are_written_as_before() {
    let runbooks = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/runbooks");
    for name in list("error-codes.txt").lines() {
        if let Some(code) = RefusalCode::parse(name) {
            assert_eq!(serde_json::to_value(code).unwrap(), name);
            assert!(runbooks.join(format!("{name}.md")).is_file(), "{name}");
        }
        if let Some(code) = quorate_infra::Code::parse(name) {
            assert_eq!(serde_json::to_value(code).unwrap(), name);
        }
    }
}

#[test]
fn exit_codes_are_there() {
    for code in text("exit-codes.txt").lines() {
        let there = Exit::ALL.iter().any(|exit| exit.code().to_string() == code);
        assert!(there, "{code}");
    }
}

/// Each line is the path of a key, with or without a value: `endpoint.balancer.on=hosts`.
#[test]
fn cluster_file_keys_are_accepted() {
    for line in list("cluster-file-keys.txt").lines() {
        let (place, value) = line.split_once('=').unwrap_or((line, "x"));
        let file = place.rsplit('.').fold(value.to_owned(), |inner, key| {
            match key.strip_suffix("[]") {
                Some(key) => format!("{{ {key}: [{inner}] }}"),
                None => format!("{{ {key}: {inner} }}"),
            }
        });
        let found = spec::parse(&file, "cluster.yaml").unwrap_err();
        let unknown = |code: Code| match code {
            Code::UnknownKey => true,
            Code::UnknownValue | Code::WrongType | Code::WrongApiVersion => line.contains('='),
            _ => false,
        };
        let unknown: Vec<_> = found.iter().filter(|one| unknown(one.code)).collect();
        assert!(unknown.is_empty(), "{line}: {unknown:?}");
    }
}

/// Each command has the same exit code as before. Its JSON output still has all earlier keys, including those of list items.
#[tokio::test(start_paused = true)]
async fn objects_have_their_keys() {
    let text = text("json-keys.txt");
    for story in text.split("\n\n") {
        let temporary = tempfile::tempdir().unwrap();
        let file = if story.contains("small.yaml") {
            "small.yaml"
        } else {
            "given.yaml"
        };
        let lab = Lab::new(temporary.path(), file);
        let mut lines = story.lines();
        while let Some(line) = lines.next() {
            if let Some(what) = line.strip_prefix("! ") {
                happen(&lab, what).await;
                continue;
            }
            let command = line.strip_prefix("$ ").unwrap();
            let seen = run(&lab, command, String::new()).await;
            let mut wanted = lines.next().unwrap().split_whitespace();
            let exit = wanted.next().unwrap();
            assert!(
                seen.starts_with(&format!("[exit {exit}]")),
                "{line}: {seen}"
            );
            let keys: Vec<&str> = wanted.collect();
            if keys.is_empty() {
                continue;
            }
            let (_, data) = seen.split_once("[stdout]\n").unwrap();
            let data = data.split_once("[stderr]\n").map_or(data, |(data, _)| data);
            let object: Value = serde_json::from_str(data).unwrap();
            for key in keys {
                assert!(has(&object, key), "{line}: no `{key}` in {object}");
            }
        }
    }
}

/// Whether a value has this key. `items[].id` means that an item of the list has the key.
fn has(object: &Value, key: &str) -> bool {
    match key.split_once("[].") {
        None => object.get(key).is_some(),
        Some((list, key)) => {
            let items = object[list].as_array();
            items.is_some_and(|items| items.iter().any(|item| item.get(key).is_some()))
        }
    }
}
