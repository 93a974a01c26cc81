//! Records the decisions of a run, each with the observation that it is based on. Another version of Quorate can then decide again with the same
//! input. The decisions have a separate file next to the run's events. Start at [`Decisions::open`].
//!
//! A run never depends on this file. The file ends early if it becomes too long or cannot be written, and is deleted if the disk is full, so that
//! events can be written. Each line of JSON is a separate gzip member, so that `zcat` can read the file of a killed process.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};
use quorate_plan::{Intent, Observation, plan::next::Decision};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::journal::{JournalError, io_error};

/// The file's name in the folder of its run.
pub const FILE: &str = "decisions.jsonl.gz";

/// The format that is written, and the only one that can be read. A new key that older versions can ignore does not need a new number.
const FORMAT: u32 = 1;

/// Maximum size of the compressed file, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Maximum length of a line that is read, in bytes.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// The first line of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// The file's format.
    pub format: u32,
    /// The version of Quorate that made the decisions.
    pub version: String,
    /// The intent of the run.
    pub intent: Intent,
}

/// Every other line of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Decided {
    /// The time of the decision by the operator's clock (UTC), in milliseconds since 1970.
    pub at: u64,
    /// The decision.
    pub decision: Decision,
    /// The observation that it is based on.
    pub seen: Observation,
}

/// The part of the first line that every version can read.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

/// Writes the file of a run.
#[derive(Debug)]
pub(crate) struct DecisionLog {
    path: PathBuf,
    /// `None`: no further decisions are recorded.
    file: Option<File>,
    length: u64,
    length_max: u64,
}

impl DecisionLog {
    /// Creates a log for the run in this folder. [`Self::begin`] creates the file.
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            path: directory.join(FILE),
            file: None,
            length: 0,
            length_max: FILE_BYTES_MAX,
        }
    }

    pub(crate) fn begin(&mut self, intent: &Intent) {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        match options.open(&self.path) {
            Ok(file) => (self.file, self.length) = (Some(file), 0),
            Err(error) => return self.warn(&error),
        }
        self.write(&Header {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").into(),
            intent: intent.clone(),
        });
    }

    pub(crate) fn add(&mut self, at: u64, decision: &Decision, seen: &Observation) {
        self.write(&Decided {
            at,
            decision: decision.clone(),
            seen: seen.clone(),
        });
    }

    /// Deletes the file to free disk space. Returns whether it existed.
    pub(crate) fn give_way(&mut self) -> bool {
        self.file = None;
        fs::remove_file(&self.path).is_ok()
    }

    fn write(&mut self, line: &impl Serialize) {
        let Some(file) = &mut self.file else { return };
        let written = compressed(line).and_then(|bytes| {
            let length = self.length + bytes.len() as u64;
            if length > self.length_max {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            file.write_all(&bytes)?;
            Ok(length)
        });
        match written {
            Ok(length) => self.length = length,
            Err(error) => {
                // The file may contain an incomplete line. If it cannot be removed, readers ignore it.
                let _whole = file.set_len(self.length);
                self.file = None;
                self.warn(&error);
            }
        }
    }

    fn warn(&self, error: &io::Error) {
        tracing::warn!(%error, path = %self.path.display(), "no further decisions are recorded");
    }
}

fn compressed(line: &impl Serialize) -> io::Result<Vec<u8>> {
    // serde_json writes a few bytes at a time, and each write costs the encoder the same.
    let mut encoder = BufWriter::new(GzEncoder::new(Vec::new(), Compression::default()));
    serde_json::to_writer(&mut encoder, line)?;
    encoder.write_all(b"\n")?;
    encoder.into_inner()?.finish()
}

/// Reads the file line by line, because the decisions of a long run in a large cluster may not fit in memory.
pub struct Decisions {
    /// The first line.
    pub header: Header,
    lines: Lines,
}

impl Decisions {
    /// Opens a file with decisions.
    ///
    /// # Errors
    /// If the file cannot be read, or has another format.
    pub fn open(path: &Path) -> Result<Self, JournalError> {
        let file = File::open(path).map_err(io_error("open", path))?;
        let mut lines = Lines {
            text: BufReader::new(MultiGzDecoder::new(BufReader::new(file))),
            path: path.to_owned(),
            line: 0,
        };
        let first = lines.next()?.unwrap_or_default();
        let Format { format } = lines.parse(&first)?;
        if format != FORMAT {
            return Err(JournalError::Format {
                path: path.to_owned(),
                format,
                known: FORMAT,
            });
        }
        Ok(Self {
            header: lines.parse(&first)?,
            lines,
        })
    }
}

impl Iterator for Decisions {
    type Item = Result<Decided, JournalError>;

    fn next(&mut self) -> Option<Self::Item> {
        let line = self.lines.next().transpose()?;
        Some(line.and_then(|line| self.lines.parse(&line)))
    }
}

struct Lines {
    text: BufReader<MultiGzDecoder<BufReader<File>>>,
    path: PathBuf,
    line: u64,
}

impl Lines {
    /// The next complete line. `None`: there are no more. A killed process may leave an incomplete last line, which is ignored.
    fn next(&mut self) -> Result<Option<Vec<u8>>, JournalError> {
        let mut line = Vec::new();
        let read = (&mut self.text)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line);
        self.line += 1;
        match read {
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                Err(self.damaged(error.to_string()))
            }
            Ok(_) if line.ends_with(b"\n") => Ok(Some(line)),
            Ok(read) if read as u64 == LINE_BYTES_MAX => Err(self.damaged("it is too long".into())),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    fn parse<T: DeserializeOwned>(&self, line: &[u8]) -> Result<T, JournalError> {
        serde_json::from_slice(line).map_err(|error| self.damaged(error.to_string()))
    }

    fn damaged(&self, found: String) -> JournalError {
        JournalError::Damaged {
            path: self.path.clone(),
            line: self.line,
            found,
        }
    }
}

#[cfg(test)]
#[path = "decisions_tests.rs"]
mod tests;
