//! The report as JUnit XML, for CI.

use super::{Report, markup};

/// A test case. `outcome` is the element for one that has not passed, with its text.
struct Case<'a> {
    name: &'a str,
    took_ms: u64,
    outcome: Option<(&'static str, String)>,
    output: String,
}

impl Report {
    /// One case for each fault and the restore. What was not tested counts as skipped.
    pub fn junit(&self) -> String {
        let restore = self.restore.iter().map(|restore| Case {
            name: "restore of the newest backup",
            took_ms: restore.took_ms,
            outcome: (!restore.passed).then(|| ("failure", restore.detail.clone())),
            output: restore.detail.clone(),
        });
        // A command has the role, and so is the same in every run.
        let drills = self.drills.iter().map(|drill| Case {
            name: &drill.command,
            took_ms: drill.total_ms,
            output: drill.lines().join("\n"),
            outcome: drill
                .misses
                .iter()
                .map(ToString::to_string)
                .reduce(|all, one| all + "\n" + &one)
                .map(|text| ("failure", text)),
        });
        let bare = |name, element, text: &String| Case {
            name,
            took_ms: 0,
            outcome: Some((element, text.clone())),
            output: String::new(),
        };
        let cases: Vec<Case<'_>> = restore
            .chain(drills)
            .chain(
                self.error
                    .iter()
                    .map(|error| bare("the run is complete", "error", error)),
            )
            .chain(
                self.not_tested
                    .iter()
                    .map(|what| bare(what, "skipped", what)),
            )
            .collect();
        let [failures, errors, skipped] = ["failure", "error", "skipped"].map(|kind| {
            cases
                .iter()
                .filter(|case| matches!(case.outcome, Some((own, _)) if own == kind))
                .count()
        });
        let name = markup(&format!("quorate.drill.{}", self.cluster));
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n<testsuite name=\"{name}\" tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" \
             skipped=\"{skipped}\" time=\"{}\" timestamp=\"{}\">\n{}</testsuite>\n</testsuites>\n",
            cases.len(),
            self.duration_s,
            self.started.trim_end_matches('Z'),
            cases.iter().map(|case| case.xml(&name)).collect::<String>()
        )
    }
}

impl Case<'_> {
    fn xml(&self, class: &str) -> String {
        let outcome = self.outcome.as_ref().map(|(element, text)| {
            format!(
                "<{element} message=\"{}\">{}</{element}>",
                markup(text.lines().next().unwrap_or_default()),
                markup(text)
            )
        });
        format!(
            "<testcase classname=\"{class}\" name=\"{}\" time=\"{:.3}\">{}<system-out>{}</system-out></testcase>\n",
            markup(self.name),
            self.took_ms as f64 / 1000.0,
            outcome.unwrap_or_default(),
            markup(&self.output)
        )
    }
}
