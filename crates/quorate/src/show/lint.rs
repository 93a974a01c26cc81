//! Lint findings as text: the problem, its location, the reason, and the solution.

use std::collections::BTreeMap;

use quorate_base::escape;
use quorate_infra::{AccessNotJudged, Finding, Severity};
use serde::Serialize;

use super::counted;
use crate::console::{Paint, Style};

/// The checked object and the findings.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    /// A file or an ARN.
    pub subject: &'a str,
    /// The number of errors.
    pub errors: usize,
    /// The number of warnings.
    pub warnings: usize,
    /// All findings.
    pub findings: &'a [Finding],
    /// Addresses of changes in a Terraform plan for which the lint has no rule.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub not_judged: &'a [&'a str],
    /// Questions about SSH and the endpoint that a Terraform plan does not answer.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub access_not_judged: &'a [AccessNotJudged],
}

/// How many of these changes the text output lists.
const NOT_JUDGED_SHOWN_MAX: usize = 10;

/// How many findings the text output shows.
const FINDINGS_SHOWN_MAX: usize = 20;

impl<'a> Report<'a> {
    /// Creates a report and counts the findings.
    pub fn new(subject: &'a str, findings: &'a [Finding]) -> Self {
        let errors = findings
            .iter()
            .filter(|finding| finding.severity == Severity::Error)
            .count();
        Self {
            subject,
            errors,
            warnings: findings.len() - errors,
            findings,
            not_judged: &[],
            access_not_judged: &[],
        }
    }

    /// Adds the changes and the access that were not checked.
    pub fn without(
        self,
        not_judged: &'a [&'a str],
        access_not_judged: &'a [AccessNotJudged],
    ) -> Self {
        Self {
            not_judged,
            access_not_judged,
            ..self
        }
    }
}

/// The report as text. Errors come first, so that no warning displaces one.
pub fn text(report: &Report<'_>, paint: Paint) -> String {
    let mut out = String::new();
    let mut findings: Vec<&Finding> = report.findings.iter().collect();
    findings.sort_by_key(|finding| finding.severity != Severity::Error);
    for finding in findings.iter().take(FINDINGS_SHOWN_MAX) {
        let (style, word) = match finding.severity {
            Severity::Error => (Style::Bad, "error"),
            Severity::Warning => (Style::Warn, "warning"),
        };
        let label = paint.paint(style, format!("{word}[{}]:", finding.code));
        let (about, seen) = (escape::text(&finding.about), escape::text(&finding.seen));
        out += &format!("{label} {about}\n    {}\n", seen.replace('\n', "\n    "));
        for (label, text) in [("why:", &finding.why), ("fix:", &finding.fix)] {
            out += &format!("    {} {text}\n", paint.paint(Style::Bold, label));
        }
        // A script may search the output for either name.
        let alias = finding.code.json_name();
        if !paint.terminal && alias != finding.code.name() {
            out += &format!("    alias: {word}[{alias}]\n");
        }
    }
    let mut rest: BTreeMap<String, usize> = BTreeMap::new();
    for finding in findings.iter().skip(FINDINGS_SHOWN_MAX) {
        *rest.entry(finding.code.to_string()).or_default() += 1;
    }
    for (code, more) in rest {
        out += &format!("{code}: {more} more, which `-o json` names\n");
    }
    for AccessNotJudged { what, about, why } in report.access_not_judged {
        let (about, why) = (escape::line(&about.join(", ")), escape::line(why));
        out += &format!("not judged: {what} for {about}\n    {why}\n");
    }
    let shown = report.not_judged.iter().take(NOT_JUDGED_SHOWN_MAX);
    for address in shown.clone() {
        out += &format!("not judged: {}\n", escape::text(address));
    }
    let more = report.not_judged.len() - shown.len();
    if more > 0 {
        out += &format!("not judged: {more} more, which `-o json` names\n");
    }
    out += &format!(
        "{}: {}, {}",
        escape::text(report.subject),
        counted(report.errors, "error"),
        counted(report.warnings, "warning")
    );
    if !report.not_judged.is_empty() {
        out += &format!(
            ", {} not judged",
            counted(report.not_judged.len(), "change")
        );
    }
    out.push('\n');
    out
}

#[cfg(test)]
mod tests {
    use quorate_infra::Code;

    use super::*;

    #[test]
    fn many_findings_are_summarised_and_errors_come_first() {
        let finding = |code, severity| Finding {
            code,
            severity,
            about: "aws_instance.master".into(),
            seen: "seen".into(),
            why: "why".into(),
            fix: "fix".into(),
        };
        let mut findings = vec![finding(Code::ProtectionLifted, Severity::Warning); 300];
        findings.push(finding(Code::ControlPlaneNodeDestroyed, Severity::Error));
        let shown = text(&Report::new("plan", &findings), Paint::default());
        assert!(
            shown.starts_with("error[control-plane-node-destroyed]"),
            "{shown}"
        );
        assert_eq!(shown.lines().count(), 4 * FINDINGS_SHOWN_MAX + 3);
        assert!(shown.contains("error[master-destroyed]"), "{shown}");
        let end =
            "protection-lifted: 281 more, which `-o json` names\nplan: 1 error, 300 warnings\n";
        assert!(shown.ends_with(end), "{shown}");
        let terminal = Paint {
            terminal: true,
            ..Paint::default()
        };
        let shown = text(&Report::new("plan", &findings), terminal);
        assert!(!shown.contains("master-destroyed"), "{shown}");
    }

    #[test]
    fn access_that_is_not_judged_is_shown_with_its_reason() {
        let access = [AccessNotJudged {
            what: "SSH rules",
            about: vec!["aws_instance.a".into(), "aws_instance.b".into()],
            why: "the security group sg-1 is not in the plan".into(),
        }];
        let report = Report::new("plan", &[]).without(&[], &access);
        assert_eq!(
            text(&report, Paint::default()),
            "not judged: SSH rules for aws_instance.a, aws_instance.b\n    \
             the security group sg-1 is not in the plan\nplan: 0 errors, 0 warnings\n"
        );
    }
}
