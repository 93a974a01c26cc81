//! Problems with their next steps, and missing information. Start at [`text`].

use std::path::Path;

use quorate_base::escape;
use quorate_plan::assessment::{Assessment, Next, ProblemKind};

use crate::console::{Paint, Style};

/// Number of consequences that are shown below their cause.
const CONSEQUENCES_MAX: usize = 3;

/// Each cause with its consequences, and the next step once for all causes in a row that share it. `file` is the cluster file.
pub fn text(assessment: &Assessment, file: &Path, paint: Paint) -> String {
    let mut out = String::new();
    let problems = &assessment.problems;
    if !problems.is_empty() {
        out += &format!("\n{}\n", paint.paint(Style::Bold, "PROBLEMS"));
    }
    let mut causes = problems
        .iter()
        .enumerate()
        .filter(|(_, problem)| problem.cause.is_none())
        .peekable();
    while let Some((at, problem)) = causes.next() {
        out += &format!("  {}: {}\n", problem.on, escape::text(&problem.what));
        let mut consequences = problems.iter().filter(|other| other.cause == Some(at));
        for other in consequences.by_ref().take(CONSEQUENCES_MAX) {
            out += &format!("    so: {}: {}\n", other.on, escape::text(&other.what));
        }
        let hidden = Vec::from_iter(consequences.map(|other| other.code));
        if let more @ 1.. = hidden.len() {
            let is_trial =
                |code| [ProblemKind::CheckFails, ProblemKind::PodNetworkFails].contains(code);
            let command = if hidden.iter().any(is_trial) {
                "check"
            } else {
                "status"
            };
            out += &format!("    and {more} more, which `quorate {command} -o json` lists\n");
        }
        if causes
            .peek()
            .is_none_or(|(_, following)| following.next != problem.next)
        {
            if let Some(why) = &problem.instead {
                out += &format!("    {}\n", escape::line(why));
            }
            out += &format!(
                "    {} {}\n",
                paint.paint(Style::Bold, "next:"),
                escape::text(&next(&problem.next, file))
            );
        }
    }
    if !assessment.unknown.is_empty() {
        out += &format!("\n{}\n", paint.paint(Style::Bold, "UNKNOWN"));
        for missing in &assessment.unknown {
            out += &format!("  {}\n", escape::text(&missing.to_string()));
        }
        if problems.is_empty() {
            out += &format!(
                "    {} quorate explain missing\n",
                paint.paint(Style::Bold, "next:")
            );
        }
    }
    out
}

/// A command is printed so that a shell can run it in any folder.
fn next(next: &Next, file: &Path) -> String {
    match next {
        Next::Manual(step) => step.clone(),
        Next::Command(command) if command.starts_with("quorate explain ") => command.clone(),
        Next::Command(command) => format!("{command} -f {}", super::path_word(file)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_file_as_one_word() {
        let apply = Next::Command("quorate apply".into());
        assert_eq!(
            next(&apply, Path::new("/a/b.yaml")),
            "quorate apply -f /a/b.yaml"
        );
        assert_eq!(
            next(&apply, Path::new("/Ann's $files/b.yaml")),
            r"quorate apply -f '/Ann'\''s $files/b.yaml'"
        );
    }
}
