//! The journal of a run: a file with one JSON line per event. Every action has a line on disk before it starts and after it ends. The journal is for
//! people and for later checks; no decision reads it.
//!
//! Start at [`Journal::open`]. [`Recorder`] connects a journal to a run, and stops the run if the journal can no longer be written.
//!
//! Each line has a digest of itself and all lines before it, so that readers can report the number of a damaged, missing or edited line. This
//! protects against accidents, not against an attacker who can write the file. A crash may leave an incomplete last line: readers ignore it, and the
//! next writer removes it.
//!
//! Earlier releases refuse a journal with unknown events. So decisions have a file of their own, see [`crate::decisions`].

use std::{
    borrow::Cow,
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use quorate_base::{file, lock::FileLock, sha256::Sha256, utc};
use quorate_plan::{
    Ensure, Event, HostState,
    state::{self, PodNetwork},
};
use serde::{Deserialize, Serialize};

use crate::{
    decisions::DecisionLog,
    stop::{Stop, StopSignal},
};

/// The journal's file name. Each run has a folder with its ID as the name.
const FILE: &str = "events.jsonl";

/// Maximum length of a line that is read, in bytes. An event contains at most a plan and an intent.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// The text between an entry and its digest.
const DIGEST_KEY: &str = ",\"digest\":\"";

/// A line of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The line number, starting at 1.
    pub seq: u64,
    /// The time of the event by the operator's clock (UTC), in milliseconds since 1970.
    pub at: u64,
    /// The event.
    pub event: Event,
    /// The first 16 bytes, in hexadecimal, of the SHA-256 hash of the previous line's digest and this line's text before the digest.
    pub digest: String,
}

/// The content of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    /// All complete lines, in order.
    pub entries: Vec<Entry>,
    /// Whether the last line is incomplete, because its writer was interrupted. `entries` does not contain it.
    pub torn: bool,
    /// Whether a process still has the journal open for writing.
    pub has_writer: bool,
}

/// A run with a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The run's ID.
    pub id: String,
    /// Path of the journal.
    pub path: PathBuf,
}

/// Why a journal could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// A file operation failed.
    #[error("failed to {doing} `{}`", path.display())]
    Io {
        /// The failed operation, such as `open`.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The disk is full. All earlier lines are intact.
    #[error(
        "no space is left for the journal `{}`: free some space and run the same command again, it continues where it stopped",
        path.display()
    )]
    Full {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A line differs from what was written.
    #[error("line {line} of the journal `{}` is damaged: {found}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: u64,
        /// The expected and actual content.
        found: String,
    },
    /// A newer version has written the file.
    #[error("`{}` has format {format}, expected {known}: use a newer version of Quorate", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// Its format.
        format: u32,
        /// The format that this version reads.
        known: u32,
    },
    /// The run ID is not a plain file name.
    #[error("`{run}` is not a valid run ID: expected 1 to 80 of a-z, 0-9 and `-`")]
    BadRun {
        /// The given ID, escaped.
        run: String,
    },
    /// An earlier line could not be written, so that the journal accepts no more lines.
    #[error("the journal `{}` ended with an earlier error", path.display())]
    Ended {
        /// The file.
        path: PathBuf,
    },
}

/// A journal that is open for writing.
#[derive(Debug)]
pub struct Journal<W = File> {
    file: W,
    path: PathBuf,
    /// Length of all complete lines, in bytes.
    length: u64,
    seq: u64,
    digest: String,
    ended: bool,
    /// `None`: decisions are not recorded.
    decisions: Option<DecisionLog>,
    /// Shows readers that the run goes on. A file system without locks does not prevent a run.
    _lock: Option<FileLock>,
}

/// The storage of a journal: a file, or a test double with failures.
pub trait Store: Write {
    /// Flushes all written data to disk.
    ///
    /// # Errors
    /// If that fails.
    fn sync(&mut self) -> io::Result<()>;

    /// Truncates the storage to `length` bytes.
    ///
    /// # Errors
    /// If that fails.
    fn cut(&mut self, length: u64) -> io::Result<()>;
}

impl Store for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)?;
        self.seek(SeekFrom::Start(length))?;
        Ok(())
    }
}

impl Journal<File> {
    /// Opens the journal of a run below `runs`, or creates it. Only the file's owner can read it.
    ///
    /// # Errors
    /// If the journal cannot be created, or is damaged.
    pub fn open(runs: &Path, run: &str) -> Result<Self, JournalError> {
        let path = path_of(runs, run)?;
        let directory = path.parent().expect("a journal is in its run's directory");
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(io_error("make", directory))?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(io_error("open", &path))?;
        let lock = file.try_clone().and_then(FileLock::try_exclusive);
        let mut length = 0;
        let mut last = (0, String::new());
        let mut entries = Reader::new(&file, &path);
        while let Some(entry) = entries.next()? {
            last = (entry.seq, entry.digest);
            length = entries.length;
        }
        let mut file = file;
        // The writer did not report an incomplete last line as written.
        file.cut(length).map_err(io_error("truncate", &path))?;
        let decisions = DecisionLog::new(directory);
        // The names of the file and its folder also have to be on disk.
        for directory in [directory, runs] {
            file::sync_folder(directory).map_err(io_error("sync", directory))?;
        }
        Ok(Self {
            file,
            path,
            length,
            seq: last.0,
            digest: last.1,
            ended: false,
            decisions: Some(decisions),
            _lock: lock.ok().flatten(),
        })
    }

    /// Reads the journal of a run below `runs`.
    ///
    /// # Errors
    /// If it cannot be read, or if a line other than the last is damaged. The error contains the line number.
    pub fn read(runs: &Path, run: &str) -> Result<Recording, JournalError> {
        match Self::read_undamaged(runs, run)? {
            (recording, None) => Ok(recording),
            (_, Some(damage)) => Err(damage),
        }
    }

    /// Like [`Journal::read`], but also returns the lines before the first damaged one.
    ///
    /// # Errors
    /// If the journal cannot be opened.
    pub fn read_undamaged(
        runs: &Path,
        run: &str,
    ) -> Result<(Recording, Option<JournalError>), JournalError> {
        let path = path_of(runs, run)?;
        let file = File::open(&path).map_err(io_error("open", &path))?;
        // Before the lines are read: a run that ends in between must not look interrupted.
        let has_writer = is_locked(&file);
        let mut reader = Reader::new(&file, &path);
        let mut entries = Vec::new();
        let damage = loop {
            match reader.next() {
                Ok(Some(entry)) => entries.push(entry),
                Ok(None) => break None,
                Err(damage) => break Some(damage),
            }
        };
        let recording = Recording {
            entries,
            torn: reader.torn && !has_writer,
            has_writer,
        };
        Ok((recording, damage))
    }

    /// Lists the runs below `runs` that have a journal, oldest first. Returns an empty list if the directory does not exist.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn list(runs: &Path) -> Result<Vec<Run>, JournalError> {
        let entries = match fs::read_dir(runs) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io_error("read", runs)(error)),
        };
        let mut found = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error("read", runs))?.file_name();
            if let Some(id) = name.to_str()
                && let Ok(path) = path_of(runs, id)
                && path.is_file()
            {
                found.push(Run {
                    id: id.to_owned(),
                    path,
                });
            }
        }
        // IDs start with the time.
        found.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(found)
    }
}

impl<W: Store> Journal<W> {
    /// Creates a journal in an empty store. `path` is only used in messages.
    pub fn on(store: W, path: &Path) -> Self {
        Self {
            file: store,
            path: path.to_owned(),
            length: 0,
            seq: 0,
            digest: String::new(),
            ended: false,
            decisions: None,
            _lock: None,
        }
    }

    #[cfg(test)]
    pub(crate) fn with_decisions(mut self, decisions: DecisionLog) -> Self {
        self.decisions = Some(decisions);
        self
    }

    /// Path of the journal.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Appends an event. When this returns, the event is on disk, unless it only reports progress.
    ///
    /// # Errors
    /// [`JournalError::Full`] or [`JournalError::Io`]. All later calls return [`JournalError::Ended`], because a journal with a gap would be
    /// misleading.
    pub fn append(&mut self, event: &Event) -> Result<(), JournalError> {
        self.append_at(event, utc::now_ms())
    }

    fn append_at(&mut self, event: &Event, at: u64) -> Result<(), JournalError> {
        if self.ended {
            return Err(JournalError::Ended {
                path: self.path.clone(),
            });
        }
        match (event, &mut self.decisions) {
            (Event::Decided { decision, seen }, decisions) => {
                if let Some(decisions) = decisions {
                    decisions.add(at, decision, seen);
                }
                return Ok(());
            }
            (Event::Started { intent, .. }, Some(decisions)) => decisions.begin(intent),
            _ => {}
        }
        let seq = self.seq + 1;
        let text = serde_json::to_string(&without_manifest(event)).expect("events are plain data");
        let body = format!("{{\"seq\":{seq},\"at\":{at},\"event\":{text}");
        let digest = digest(&self.digest, &body);
        let line = format!("{body}{DIGEST_KEY}{digest}\"}}\n");
        let mut written = self.write(&line, lasts(event));
        if written.as_ref().is_err_and(is_full)
            && self.decisions.as_mut().is_some_and(DecisionLog::give_way)
        {
            written = (self.file.cut(self.length)).and_then(|()| self.write(&line, lasts(event)));
        }
        if let Err(source) = written {
            self.ended = true;
            // The store may contain an incomplete line. If it cannot be removed, readers ignore it.
            if let Err(error) = self.file.cut(self.length) {
                tracing::warn!(%error, path = %self.path.display(), "could not truncate an incomplete line");
            }
            let path = self.path.clone();
            return Err(if is_full(&source) {
                JournalError::Full { path, source }
            } else {
                JournalError::Io {
                    doing: "write",
                    path,
                    source,
                }
            });
        }
        self.seq = seq;
        self.digest = digest;
        self.length += line.len() as u64;
        Ok(())
    }

    fn write(&mut self, line: &str, lasts: bool) -> io::Result<()> {
        self.file.write_all(line.as_bytes())?;
        if lasts { self.file.sync() } else { Ok(()) }
    }
}

/// Connects a journal to a run. If an event cannot be written, the run stops before its next action.
#[derive(Debug)]
pub struct Recorder<W = File> {
    journal: Journal<W>,
    stop: StopSignal,
    error: Option<JournalError>,
}

impl<W: Store> Recorder<W> {
    /// Records events in `journal`. Uses `stop` to stop the run if that fails.
    pub fn new(journal: Journal<W>, stop: StopSignal) -> Self {
        Self {
            journal,
            stop,
            error: None,
        }
    }

    /// Records an event. If it cannot be written, the run starts no further action.
    pub fn record(&mut self, event: &Event) {
        if let Err(error) = self.journal.append(event) {
            self.stop.ask(Stop::BeforeNextEffect);
            self.error.get_or_insert(error);
        }
    }

    /// The first error, which is the reason why the run was stopped.
    pub fn error(&self) -> Option<&JournalError> {
        self.error.as_ref()
    }
}

/// The event as it is stored. Progress messages repeat their step, and a manifest of the pod network may have megabytes: its digest is enough there.
fn without_manifest(event: &Event) -> Cow<'_, Event> {
    let mut event = Cow::Borrowed(event);
    if let Event::StepProgress { step, .. } = &*event
        && matches!(
            &step.ensure,
            Ensure::Host(HostState::Network(state::Network {
                network: PodNetwork::Manifest { .. }
            }))
        )
        && let Event::StepProgress { step, .. } = event.to_mut()
        && let Ensure::Host(HostState::Network(state::Network {
            network: PodNetwork::Manifest { text, .. },
        })) = &mut step.ensure
    {
        text.clear();
    }
    event
}

/// Whether an event has to be on disk before the run continues.
fn lasts(event: &Event) -> bool {
    match event {
        Event::StepProgress { .. }
        | Event::Waiting { .. }
        | Event::Noted { .. }
        | Event::Decided { .. } => false,
        Event::Started { .. }
        | Event::Fenced { .. }
        | Event::StageStarted { .. }
        | Event::StepStarted { .. }
        | Event::StepSatisfied { .. }
        | Event::StepFailed { .. }
        | Event::Refused { .. }
        | Event::Ended { .. } => true,
    }
}

/// Whether a writer has locked the file. Holds no lock afterwards, so that a new writer gets it.
fn is_locked(file: &File) -> bool {
    let is_locked = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    let _ = file.unlock();
    is_locked
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::WriteZero
    )
}

fn digest(before: &str, body: &str) -> String {
    let mut hash = Sha256::new();
    hash.update(before);
    hash.update(body);
    format!("{:x}", hash.finalize())[..32].to_owned()
}

fn path_of(runs: &Path, run: &str) -> Result<PathBuf, JournalError> {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    if run.is_empty() || run.len() > 80 || !run.bytes().all(plain) {
        return Err(JournalError::BadRun {
            run: quorate_base::escape::line(run),
        });
    }
    Ok(runs.join(run).join(FILE))
}

pub(crate) fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> JournalError {
    let path = path.to_owned();
    move |source| JournalError::Io {
        doing,
        path,
        source,
    }
}

/// Reads lines and verifies their digests.
struct Reader<'a> {
    lines: BufReader<&'a File>,
    path: &'a Path,
    seq: u64,
    digest: String,
    /// Length of all complete lines so far, in bytes.
    length: u64,
    torn: bool,
}

impl<'a> Reader<'a> {
    fn new(file: &'a File, path: &'a Path) -> Self {
        Self {
            lines: BufReader::new(file),
            path,
            seq: 0,
            digest: String::new(),
            length: 0,
            torn: false,
        }
    }

    fn next(&mut self) -> Result<Option<Entry>, JournalError> {
        let mut line = Vec::new();
        let read = (&mut self.lines)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)
            .map_err(io_error("read", self.path))?;
        if read == 0 {
            return Ok(None);
        }
        if line.last() != Some(&b'\n') {
            if read as u64 == LINE_BYTES_MAX {
                return Err(self.damaged("it exceeds the line length limit".into()));
            }
            self.torn = true;
            return Ok(None);
        }
        match self.entry(&line) {
            Ok(entry) => {
                self.seq = entry.seq;
                self.digest.clone_from(&entry.digest);
                self.length += read as u64;
                Ok(Some(entry))
            }
            Err(found) => {
                // Disk blocks may be written out of order. After a crash the last line may have an end but lack a part in the middle.
                let last = self
                    .lines
                    .fill_buf()
                    .map_err(io_error("read", self.path))?
                    .is_empty();
                if last && line.contains(&0) {
                    self.torn = true;
                    return Ok(None);
                }
                Err(self.damaged(found))
            }
        }
    }

    fn entry(&self, line: &[u8]) -> Result<Entry, String> {
        let line = str::from_utf8(line).map_err(|_| "it is not valid UTF-8".to_owned())?;
        let entry: Entry = serde_json::from_slice(line.as_bytes())
            .map_err(|error| format!("it is not a journal entry ({error})"))?;
        if entry.seq != self.seq + 1 {
            return Err(format!(
                "expected number {}, found {}: lines are missing",
                self.seq + 1,
                entry.seq
            ));
        }
        let whole = line
            .rsplit_once(DIGEST_KEY)
            .is_some_and(|(body, _)| digest(&self.digest, body) == entry.digest);
        if whole {
            Ok(entry)
        } else {
            Err("its digest does not match its content".into())
        }
    }

    fn damaged(&self, found: String) -> JournalError {
        JournalError::Damaged {
            path: self.path.to_owned(),
            line: self.seq + 1,
            found,
        }
    }
}

#[cfg(test)]
#[path = "journal_tests.rs"]
mod tests;
