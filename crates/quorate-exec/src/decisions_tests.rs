use quorate_plan::{Event, Operator, Plan, protocol::event::Verdict};

use super::*;
use crate::{
    journal::{Journal, Store},
    run::tests::intent,
};

fn started() -> Event {
    Event::Started {
        operator: Operator {
            user: "ada".into(),
            machine: "laptop".into(),
            pid: 1,
            run: "r1".into(),
        },
        intent: Box::new(intent()),
        plan: Plan::default(),
    }
}

fn done() -> Event {
    Event::Decided {
        decision: Decision::Done,
        seen: Box::default(),
    }
}

fn count(path: &Path) -> usize {
    Decisions::open(path).unwrap().map(Result::unwrap).count()
}

#[test]
fn decisions_are_beside_the_events() {
    let runs = tempfile::tempdir().unwrap();
    let mut journal = Journal::open(runs.path(), "r1").unwrap();
    let ended = Event::Ended {
        verdict: Verdict::Done,
    };
    for event in [started(), done(), done(), ended] {
        journal.append(&event).unwrap();
    }
    let events = Journal::read(runs.path(), "r1").unwrap().entries;
    assert_eq!(events.len(), 2, "earlier releases can read them");
    let path = journal.path().with_file_name(FILE);
    let decisions = Decisions::open(&path).unwrap();
    assert_eq!(decisions.header.intent, intent());
    let all: Vec<Decided> = decisions.map(Result::unwrap).collect();
    assert_eq!(all.len(), 2);
    assert_eq!(
        (&all[1].decision, &all[1].seen),
        (&Decision::Done, &Observation::default())
    );

    // A killed process may leave any part of the last line.
    let bytes = fs::read(&path).unwrap();
    let last = compressed(&all[1]).unwrap().len();
    for length in bytes.len() - last..bytes.len() {
        fs::write(&path, &bytes[..length]).unwrap();
        assert!((1..=2).contains(&count(&path)), "{length}");
    }
}

#[test]
fn a_file_that_is_too_long_ends_with_a_whole_line() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = DecisionLog::new(directory.path());
    log.begin(&intent());
    log.length_max = log.length + 500;
    for at in 0..100 {
        log.add(at, &Decision::Done, &Observation::default());
    }
    let path = directory.path().join(FILE);
    assert!(fs::metadata(&path).unwrap().len() <= log.length_max);
    assert!((1..50).contains(&count(&path)));
}

/// A disk that is full as long as the file with the decisions exists.
struct Shared(PathBuf);

impl io::Write for Shared {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.exists() {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Store for Shared {
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn cut(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn events_get_the_space_of_decisions() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(FILE);
    let log = DecisionLog::new(directory.path());
    let mut journal = Journal::on(Shared(path.clone()), Path::new("j")).with_decisions(log);
    journal.append(&started()).unwrap();
    assert!(!path.exists());
    journal.append(&done()).unwrap();
    assert!(!path.exists(), "nothing more is recorded");
}

#[test]
fn other_files_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(FILE);
    for (bytes, expected) in [
        (
            compressed(&serde_json::json!({ "format": 2 })).unwrap(),
            "has format 2, expected 1",
        ),
        (compressed(&"x").unwrap(), "line 1 of the journal"),
        (b"{\"seq\":1}\n".to_vec(), "line 1 of the journal"),
        (Vec::new(), "line 1 of the journal"),
    ] {
        fs::write(&path, bytes).unwrap();
        let error = Decisions::open(&path).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
