//! `quorate explain`: prints the page about an error in the cluster file (`Q0102`), a refusal (`would-lose-quorum`) or a lint finding
//! (`control-plane-node-stopped`).

use clap::Args;
use quorate_infra::Code as Found;
use quorate_plan::{primitives::diagnostic::Code, refusal::RefusalCode};

use crate::{
    console::Console,
    failure::Failure,
    reference,
    show::{prose, table::Table},
};

/// Explain an error code: what it means, and what to do.
///
/// Without a code, lists all codes, and which checks can be ignored for one node.
#[derive(Debug, Args)]
#[command(
    before_help = "Examples:\n  quorate explain Q0204\n  quorate explain would-lose-quorum\n  quorate explain"
)]
pub struct Arguments {
    /// `Q0102`, or a name such as `would-lose-quorum`.
    code: Option<String>,
}

/// Runs the command.
///
/// # Errors
/// If the code does not exist.
pub fn run(arguments: &Arguments, console: &mut Console) -> Result<(), Failure> {
    let Some(name) = &arguments.code else {
        return list(console);
    };
    if let Some(code) = Code::parse(name) {
        let page = prose(code.explanation(), console.columns());
        return console.data(&format!("{code}: {}\n\n{page}", code.title()));
    }
    if let Some(code) = RefusalCode::parse(name) {
        let page = code.runbook();
        return console.data(&prose(page.trim_start_matches("# "), console.columns()));
    }
    if let Some(code) = Found::parse(name) {
        let page = prose(&code.page(), console.columns());
        return console.data(&format!("{code}: {}\n\n{page}", code.title()));
    }
    let shown = quorate_base::escape::line(name);
    Err(Failure::usage(format!("there is no code `{shown}`"))
        .hint("`quorate explain` lists all codes"))
}

/// All codes that the command takes.
pub(super) fn codes() -> Vec<String> {
    let mistakes = Code::ALL.iter().map(ToString::to_string);
    let refusals = RefusalCode::ALL.iter().map(ToString::to_string);
    mistakes
        .chain(refusals)
        .chain(Found::ALL.iter().map(ToString::to_string))
        .collect()
}

fn list(console: &mut Console) -> Result<(), Failure> {
    let mut mistakes = Table::new(["CODE", "MISTAKE IN THE CLUSTER FILE"]);
    for code in Code::ALL {
        mistakes.row([code.to_string(), code.title().to_owned()]);
    }
    let mut refusals = Table::new(["REFUSAL", "CAN BE IGNORED", "MEANS"]);
    for code in RefusalCode::ALL {
        let accepted = if code.acceptable() {
            format!("--accept {code}=NODE")
        } else {
            "no".to_owned()
        };
        refusals.row([
            code.to_string(),
            accepted,
            reference::runbook_title(*code).to_owned(),
        ]);
    }
    let mut found = Table::new(["FINDING OF `quorate lint`", "MEANS"]);
    for code in Found::ALL {
        found.row([code.to_string(), code.title().to_owned()]);
    }
    console.data(&format!(
        "{}\n{}\n{}",
        mistakes.text(console.columns()),
        refusals.text(console.columns()),
        found.text(console.columns())
    ))
}
