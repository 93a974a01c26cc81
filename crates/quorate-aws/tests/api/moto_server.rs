//! Starts moto's server if it is installed. Tests of other crates use this file too. Start at [`Moto::start`].

use std::io::{BufRead, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use quorate_aws::{Options, Region, StandIn};
use serde_json::Value;

/// The time limit for starting moto on a busy machine.
const START_MAX: Duration = Duration::from_secs(120);

/// Finds a Python with moto: the one in `QUORATE_MOTO_PYTHON`, or else `python3`, or the interpreter of the script `moto_server`.
fn interpreter() -> Result<PathBuf, String> {
    let candidates = match std::env::var_os("QUORATE_MOTO_PYTHON") {
        Some(named) => vec![PathBuf::from(named)],
        None => [Some(PathBuf::from("python3")), of_script()]
            .into_iter()
            .flatten()
            .collect(),
    };
    for candidate in &candidates {
        let found = Command::new(candidate)
            .args(["-c", "import boto3, moto.server"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        if found.is_ok_and(|status| status.success()) {
            return Ok(candidate.clone());
        }
    }
    let looked: Vec<String> = candidates
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    Err(format!(
        "the AWS client against moto: no Python with moto's server and boto3 (looked at {}); `pip install 'moto[ec2,elbv2,server]==5.2.7'` brings them",
        looked.join(", ")
    ))
}

fn of_script() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let script = std::env::split_paths(&path)
        .map(|folder| folder.join("moto_server"))
        .find(|path| path.is_file())?;
    let mut line = String::new();
    // The first line of a script is short. Limit the read in case the file is something else.
    let mut start = BufReader::new(std::fs::File::open(script).ok()?.take(500));
    start.read_line(&mut line).ok()?;
    let interpreter = line.trim().strip_prefix("#!")?;
    (!interpreter.contains(' ')).then(|| PathBuf::from(interpreter))
}

/// A running moto server. It stops when its standard input closes, also if this process is killed.
pub struct Moto {
    child: Child,
    /// The resources that `at_moto.py` created.
    pub made: Value,
}

impl Moto {
    /// Starts a server with the resources of a cluster. If moto is not installed, prints that and returns `None`.
    pub fn start() -> Option<Moto> {
        match interpreter() {
            Ok(python) => Some(Moto::of(&python)),
            Err(reason) => {
                // Write to stderr directly, because the test runner captures the output of successful tests.
                writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("stderr is there");
                None
            }
        }
    }

    fn of(python: &Path) -> Moto {
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../quorate-aws/tests/api/at_moto.py"
        );
        let mut child = Command::new(python)
            .arg(script)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it ran a moment ago");
        let mut errors = child.stderr.take().expect("piped");
        let errors = std::thread::spawn(move || {
            let mut text = String::new();
            errors.read_to_string(&mut text).ok();
            text
        });
        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let (sender, line) = mpsc::channel();
        std::thread::spawn(move || sender.send(lines.next()));
        let line = line.recv_timeout(START_MAX);
        let mut moto = Moto {
            child,
            made: Value::Null,
        };
        match line {
            Ok(Some(Ok(line))) => moto.made = serde_json::from_str(&line).expect("a line of JSON"),
            other => {
                moto.end();
                panic!(
                    "moto did not start: {other:?}\n{}",
                    errors.join().unwrap_or_default()
                )
            }
        }
        moto
    }

    /// Returns a text from the output of `at_moto.py`, such as the ARN of a resource.
    pub fn text(&self, name: &str) -> &str {
        self.made[name].as_str().expect("the script says it")
    }

    /// The IDs of the instances, sorted by instance name.
    pub fn instances(&self) -> Vec<&str> {
        let list = self.made["instances"].as_array().expect("a list");
        list.iter().filter_map(Value::as_str).collect()
    }

    /// The options of a client for this server.
    pub fn options(&self, region: &Region) -> Options {
        Options {
            region: Some(region.clone()),
            stand_in: Some(StandIn::new(self.text("url"), "testing", "testing")),
            ..Options::of_process()
        }
    }

    fn end(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        self.end();
    }
}
