//! Reads the journals of a scenario's operator. Start at [`Tail::start`].

use std::{
    collections::HashSet,
    ffi::OsString,
    fs::{self, DirEntry, File},
    io::{BufRead as _, BufReader},
    mem,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Result;

use super::stage::Stage;

const JOURNAL: &str = "events.jsonl";

/// The pause between two searches for new runs. A scenario may have hundreds, and the hosts need the processors.
const SEARCH_PAUSE: Duration = Duration::from_millis(20);

/// Whether a line in any journal contains all these words.
pub fn tell(stage: &Stage, words: &[&str]) -> bool {
    let tells = |line: &str| words.iter().all(|word| line.contains(word));
    runs(&stage.directory).any(|run| {
        fs::read_to_string(run.path().join(JOURNAL)).is_ok_and(|text| text.lines().any(tells))
    })
}

/// Follows the journals of runs that start later than it does.
pub struct Tail {
    directory: PathBuf,
    /// The IDs of earlier runs, and of those in `open`.
    known: HashSet<OsString>,
    searched: Instant,
    /// Each journal, and the part of its last line that has been written.
    open: Vec<(BufReader<File>, Vec<u8>)>,
}

impl Tail {
    /// `directory` is that of the scenario.
    pub fn start(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            known: runs(directory).map(|run| run.file_name()).collect(),
            searched: Instant::now(),
            open: Vec::new(),
        }
    }

    /// The lines that were completed since the last call.
    pub fn lines(&mut self) -> Result<Vec<String>> {
        if self.searched.elapsed() >= SEARCH_PAUSE {
            self.open_new_runs();
        }
        let mut lines = Vec::new();
        for (journal, line) in &mut self.open {
            while journal.read_until(b'\n', line)? > 0 && line.ends_with(b"\n") {
                lines.push(String::from_utf8(mem::take(line))?);
            }
        }
        Ok(lines)
    }

    fn open_new_runs(&mut self) {
        for run in runs(&self.directory) {
            if !self.known.contains(&run.file_name())
                && let Ok(journal) = File::open(run.path().join(JOURNAL))
            {
                self.known.insert(run.file_name());
                self.open.push((BufReader::new(journal), Vec::new()));
            }
        }
        self.searched = Instant::now();
    }
}

/// The folders of all runs.
fn runs(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    entries(directory.join("state/quorate/clusters"))
        .flat_map(move |cluster| entries(cluster.path().join("runs")))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn complete_lines_of_later_runs_are_read_once() {
        let directory = tempfile::tempdir().unwrap();
        let runs = directory.path().join("state/quorate/clusters/demo/runs");
        fs::create_dir_all(runs.join("earlier")).unwrap();
        fs::write(runs.join("earlier").join(JOURNAL), "old\n").unwrap();
        let mut tail = Tail::start(directory.path());

        // A run's folder exists before its journal.
        fs::create_dir(runs.join("later")).unwrap();
        tail.open_new_runs();
        let mut journal = File::create(runs.join("later").join(JOURNAL)).unwrap();
        journal.write_all(b"one\ntw").unwrap();
        tail.open_new_runs();
        assert_eq!(tail.lines().unwrap(), ["one\n"]);
        journal.write_all(b"o\n").unwrap();
        assert_eq!(tail.lines().unwrap(), ["two\n"]);
        assert_eq!(tail.lines().unwrap(), [""; 0]);
    }
}
