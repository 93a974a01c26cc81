//! Compares the journals of a chain with the model, and replays their decisions.

use std::{collections::BTreeSet, fs, path::PathBuf};

use quorate_testkit::conform::{DECISIONS_FILE, Dated, Found, Happened, follow_runs};

use super::stage::{Stage, said};

impl Stage {
    /// Checks the journals of all runs against the model: every step was permitted and in order, and each run continued from where the one before it
    /// had stopped.
    ///
    /// If no journal explains the state at the start of a run, the model may derive that state from the run's plan. This is allowed for the first run
    /// of a cluster and for one after a manual change.
    pub(super) fn follow_journals(&mut self) {
        let clusters = self.directory.join("state/quorate/clusters");
        let clusters = fs::read_dir(clusters).into_iter().flatten().flatten();
        for cluster in clusters.map(|entry| entry.path()) {
            let name = cluster.file_name().unwrap_or_default().to_string_lossy();
            let happened = self.happened.remove(&*name).unwrap_or_default();
            let told = match follow_runs(&cluster.join("runs"), &happened) {
                Ok(told) => told,
                Err(error) => {
                    self.check(&format!("the journals of {name} are read: {error}"), false);
                    continue;
                }
            };
            for run in &told {
                self.say(&format!("run {run}"));
            }
            let by_hand = |dated: &&Dated| dated.what == Happened::ByHand;
            // After each manual change, the model may fail to derive the starting state of one plan.
            let mut unexplained = happened.iter().filter(by_hand);
            let followed = told.iter().filter(|run| match run.found {
                Found::Empty | Found::GoesOn(_) | Found::Reconstructed { instead: None, .. } => {
                    true
                }
                Found::Unexplained(_) => unexplained.next().is_some(),
                Found::Reconstructed { .. } | Found::Diverged(_) | Found::Restore => false,
            });
            let modelled = told
                .iter()
                .filter(|run| !matches!(run.found, Found::Restore));
            let (followed, all) = (followed.count(), modelled.count());
            if all > 0 {
                self.check(
                    &format!("{followed} of {all} runs of {name} match the model, or follow a manual change"),
                    followed == all,
                );
            }
        }
    }

    /// Checks that `quorate journal replay` makes the recorded decisions of every run again. This includes restores, and killed runs, whose incomplete
    /// last line is ignored.
    ///
    /// A run has nothing to replay if its file is missing or empty: an earlier release wrote none, the disk was full, or it was killed at its start.
    pub(super) fn replay_decisions(&mut self) {
        let entries = |folder: PathBuf| -> BTreeSet<PathBuf> {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).collect()
        };
        for cluster in entries(self.directory.join("state/quorate/clusters")) {
            let (mut same, mut all) = (0, 0);
            for run in entries(cluster.join("runs")) {
                let file = run.join(DECISIONS_FILE);
                if !fs::metadata(&file).is_ok_and(|about| about.len() > 0) {
                    continue;
                }
                all += 1;
                match self.quorate(&["journal", "replay", "--from", &file.to_string_lossy()]) {
                    Ok(output) if output.status.success() => same += 1,
                    Ok(output) => self.say(&said(&output)),
                    Err(error) => self.say(&format!("{error:#}")),
                }
            }
            if all > 0 {
                let name = cluster.file_name().unwrap_or_default().to_string_lossy();
                self.check(
                    &format!("{same} of {all} runs of {name} are replayed with the same decisions"),
                    same == all,
                );
            }
        }
    }
}
