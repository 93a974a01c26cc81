//! The report for a terminal.

use quorate_plan::spec::Objective;

use super::{FaultResult, Report, seconds};

impl Report {
    /// Without colour.
    pub fn text(&self) -> String {
        let mut lines = match self.is_suite {
            true => self.table(),
            false => self.drills.iter().flat_map(FaultResult::lines).collect(),
        };
        lines.extend(
            self.restore
                .iter()
                .map(|restore| format!("backup: {}", restore.detail)),
        );
        lines.push(format!(
            "load average of this machine: {}",
            self.load_average
        ));
        lines.push("not tested:".into());
        lines.extend(self.not_tested.iter().map(|what| format!("  {what}")));
        lines.push(
            match (self.has_passed(), self.has_failed()) {
                (true, _) => "verdict: every rule held",
                (_, true) => "verdict: failed",
                _ => "verdict: none, because the run is incomplete",
            }
            .into(),
        );
        for drill in self.drills.iter().filter(|drill| !drill.misses.is_empty()) {
            lines.extend(drill.misses_by_cause().map(|miss| miss.to_string()));
            lines.push(format!("repeat it with: {}", drill.command));
        }
        lines.join("\n") + "\n"
    }

    fn table(&self) -> Vec<String> {
        let row = |fault: &str, times: [String; 6], failed: &str, node: &str| {
            format!(
                "{fault:<25}{}{failed:>8}  {node}",
                times.map(|time| format!("{time:>10}")).concat()
            )
        };
        let mut lines = vec![row(
            "FAULT",
            [
                "NEW CONN",
                "OPEN CONN",
                "WRITES",
                "DNS",
                "NEW POD",
                "HEALTHY",
            ]
            .map(str::to_owned),
            "FAILED",
            "NODE",
        )];
        for drill in &self.drills {
            let times = Objective::ALL.map(|objective| {
                drill
                    .objectives
                    .get(&objective)
                    .map_or("-".into(), ToString::to_string)
            });
            lines.push(row(
                drill.fault.name(),
                times,
                &drill.failed().to_string(),
                drill.node.as_str(),
            ));
        }
        let not_ready = self
            .drills
            .iter()
            .filter(|drill| !drill.not_ready.is_empty());
        lines.extend(
            not_ready
                .map(|drill| format!("NotReady in {}: {}", drill.fault.name(), drill.not_ready())),
        );
        lines.push(format!(
            "{} writes acknowledged, {} lost",
            self.drills
                .iter()
                .map(|drill| drill.acknowledged_writes)
                .sum::<usize>(),
            self.drills.iter().map(FaultResult::lost).sum::<usize>()
        ));
        lines
    }
}

impl FaultResult {
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.title.clone()];
        lines.extend(
            self.events
                .iter()
                .map(|event| format!("{:>9}  {}", seconds(event.at_ms), event.what)),
        );
        lines.push(format!("{:>36}{:>11}", "MEASURED", "OBJECTIVE"));
        lines.extend(self.objectives.iter().map(|(objective, check)| {
            format!(
                "{:<26}{:>10}{:>11}",
                objective.title(),
                check.to_string(),
                check.limit_ms.map_or("-".into(), seconds)
            )
        }));
        lines.push(format!(
            "failed requests: {}; cuts of the watch: {}; NotReady: {}",
            self.failed(),
            self.watch_cuts,
            self.not_ready()
        ));
        lines.push(format!(
            "{} writes acknowledged, {} lost; {} more got no response",
            self.acknowledged_writes,
            self.lost(),
            self.unknown_writes
        ));
        lines
    }
}
