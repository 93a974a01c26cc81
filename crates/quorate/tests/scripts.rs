//! Runs the scripts in `tests/scripts`: commands of operators and events in a simulated cluster, with the output that the operators read. Time is
//! virtual. `QUORATE_BLESS=1` updates the scripts; check the differences before you commit them. `QUORATE_SCRIPTS=old-` selects those whose
//! names begin like that.
//!
//! | line | effect |
//! |---|---|
//! | `$ quorate …` | runs a command. `@` is the folder with the cluster file |
//! | `> word` | types the answer to the next command's question |
//! | `! cluster masters=3 …` | writes `@/demo.yaml` with these settings, see [`quorate_testkit::cluster_file`] |
//! | `! want workers: { count: 2 }` | replaces or adds that line of the cluster file |
//! | `! apply` | builds the cluster without output |
//! | `! backup` | takes a backup without output: `@/last-backup` |
//! | `! bundle 1.35.4` | writes one more bundle, `@/1.35.4` |
//! | `! as bob` | another user runs the next command |
//! | `! fault kill-before WORDS` | what happens at the first effect of the next command that contains these words. Also `kill-during`, `kill-after`, `drop-reply` and `sleep-before` |
//! | `! wake` | the suspended command continues |
//! | `! forget` | this machine forgets the control-plane nodes of earlier cluster files |
//! | `! write FILE LINE`, `! damage FILE`, `! delete FILE` | writes, changes or deletes a file |
//! | `! show FILE` | prints a file |
//! | `! sign DIR`, `! copy FILE FILE` | signs the requests in a folder as an external CA would, or copies a file |
//! | `! nothing was done` | checks that the last command only observed the hosts |
//! | `! remember`, `! unchanged` | checks that the lasting state of the cluster is the same as before |
//! | `! power-off cp-2` | this and more events are in [`quorate_testkit::events`] |
//!
//! The output of a command with `--yes` is short: the stages that began, refusals, errors, warnings, hints and the result. Everything is printed if the
//! operator confirms with `> yes`.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    pin::Pin,
    sync::{Arc, Mutex},
    thread,
};

use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use quorate::{
    console::{Console, Terminal},
    exit::Exit,
    run_in,
    state::Directories,
};
use quorate_plan::refusal::RefusalCode;
use quorate_testkit::{events, fixture, invariant::violations, memory::OperatorHandle, render};

use crate::lab::Lab;

use crate::lab;

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|ext| ext == "txt"))
        .collect();
    paths.sort();
    paths
}

#[test]
fn commands_print_what_the_scripts_say() {
    let bless = std::env::var_os("QUORATE_BLESS").is_some();
    let prefix = std::env::var("QUORATE_SCRIPTS").unwrap_or_default();
    let mut chosen = scripts();
    chosen.retain(|path| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .starts_with(&prefix)
    });
    assert!(!chosen.is_empty(), "no script begins with {prefix}");
    let (left, differing) = (Mutex::new(chosen), Mutex::new(String::new()));
    let work = || {
        while let Some(path) = { left.lock().unwrap().pop() } {
            // Tells which script a panic is about.
            println!("{}", path.display());
            let wanted = fs::read_to_string(&path).unwrap();
            let seen = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .start_paused(true)
                .build()
                .unwrap()
                .block_on(play(&wanted));
            if bless {
                fs::write(path, &seen).unwrap();
            } else if let Some(difference) = render::first_difference(&wanted, &seen) {
                *differing.lock().unwrap() += &format!("== {}\n{difference}\n", path.display());
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let differing = differing.into_inner().unwrap();
    assert!(differing.is_empty(), "{differing}");
}

#[test]
fn every_refusal_is_in_a_script() {
    let texts: Vec<String> = scripts()
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect();
    // The planner has no bug that the lint would find, and the command line checks the cluster file before it plans.
    let unmet = [
        RefusalCode::UnsoundPlan,
        RefusalCode::StillWanted,
        RefusalCode::NotWanted,
    ];
    let missing: Vec<String> = RefusalCode::ALL
        .iter()
        .filter(|code| !unmet.contains(code))
        .map(|code| format!("refused[{code}]: "))
        .filter(|words| !texts.iter().any(|text| text.contains(words)))
        .collect();
    assert_eq!(missing, [""; 0]);
}

async fn play(script: &str) -> String {
    let temporary = tempfile::tempdir().unwrap();
    let settings = script
        .lines()
        .find_map(|line| line.strip_prefix("! cluster "));
    let lab = match settings {
        Some(words) => Lab::with_settings(temporary.path(), words),
        None => Lab::new(temporary.path(), file_of(script)),
    };
    let (mut typed, mut remembered, mut asleep) = (String::new(), String::new(), None);
    let (mut allowed, mut out) = (BTreeSet::new(), String::new());
    for line in script.lines() {
        let mut printed = String::new();
        if let Some(words) = line.strip_prefix("> ") {
            typed += &format!("{words}\n");
        } else if let Some(line) = line.strip_prefix("$ ") {
            lab.effects_before.set(lab.shared.effects());
            let mut command = Command::start(&lab, line, std::mem::take(&mut typed));
            printed = command.proceed().await;
            if command.sleeps() {
                lab.keep_process();
                asleep = Some(command);
            }
        } else if let Some(event) = line.strip_prefix("! ") {
            match event {
                "wake" => {
                    let mut command: Command<'_> = asleep.take().expect("a suspended command");
                    command.process.wake();
                    printed = command.proceed().await;
                }
                "remember" => remembered = render::lasting(&lab.shared.world()),
                "unchanged" => {
                    let now = render::lasting(&lab.shared.world());
                    assert_eq!(render::first_difference(&remembered, &now), None);
                }
                _ => printed = happen(&lab, event).await,
            }
            // Events may lose data. Commands, and what continues after them, may not.
            if event != "rest" && !event.starts_with("wait ") {
                allowed.extend(violations(&lab.shared.world()));
            }
        } else if !is_comment(line) {
            continue;
        } else if !out.is_empty() && !out.ends_with("\n\n") && !after_comment(&out) {
            out.push('\n');
        }
        out += &format!("{line}\n{printed}");
        if !printed.is_empty() {
            out.push('\n');
        }
    }
    let mut violations = lab.shared.violations();
    violations.retain(|violation| !allowed.contains(violation));
    assert_eq!(violations, [""; 0]);
    out.trim_end().to_owned() + "\n"
}

/// Prometheus' text format has lines with `#` too, which are output.
fn is_comment(line: &str) -> bool {
    line.starts_with('#') && !line.starts_with("# HELP ") && !line.starts_with("# TYPE ")
}

fn after_comment(out: &str) -> bool {
    out.lines().last().is_some_and(is_comment)
}

/// The JSON output contains the expected interruptions of each stage, like the text for people.
#[tokio::test(start_paused = true)]
async fn a_conversion_says_in_json_what_to_expect() {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::new(temporary.path(), "small.yaml");
    run(&lab, "quorate apply --yes -f @/small.yaml", String::new()).await;
    let plan = "quorate plan -o json -f @/small.yaml";
    let seen = run(&lab, plan, String::new()).await;
    assert!(!seen.contains("\"expected\""), "{seen}");
    happen(&lab, "unmanaged").await;
    happen(&lab, "want controlPlane: { hosts: [{ name: cp-1, address: 10.0.0.11 }, { name: cp-2, address: 10.0.0.12 }, { name: cp-3, address: 10.0.0.13 }] }").await;
    let convert = "quorate convert -n -o json -f @/small.yaml";
    let seen = run(&lab, convert, String::new()).await;
    let (_, seen) = seen.split_once("[stdout]\n").unwrap();
    let (data, _) = seen.split_once("[stderr]\n").unwrap();
    let plan: serde_json::Value = serde_json::from_str(data).unwrap();
    let stages = plan["planning"]["plan"]["stages"].as_array().unwrap();
    let expected = plan["expected"].as_array().unwrap();
    assert_eq!(stages.len(), expected.len());
    let ends: Vec<&str> = stages
        .iter()
        .zip(expected)
        .filter(|(_, expected)| expected["pointOfNoReturn"] == true)
        .map(|(stage, _)| stage["title"].as_str().unwrap())
        .collect();
    assert_eq!(ends, ["Join cp-2: promote it"]);
    assert!(expected.iter().all(|one| one["interruption"].is_string()));
    let keeps = stages
        .iter()
        .position(|stage| stage["title"] == "Back up etcd and the original settings");
    assert_eq!(expected[keeps.unwrap()]["undo"], "convert");
}

/// The folder and recipients of the backup are only given when the lock is taken. All later requests use them.
#[tokio::test(start_paused = true)]
async fn a_fence_knows_where_the_backup_goes() {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::new(temporary.path(), "small.yaml");
    run(&lab, "quorate apply --yes -f @/small.yaml", String::new()).await;
    happen(&lab, "unmanaged").await;
    happen(&lab, "want controlPlane: { hosts: [{ name: cp-1, address: 10.0.0.11 }, { name: cp-2, address: 10.0.0.12 }, { name: cp-3, address: 10.0.0.13 }] }").await;
    let (_, recipient) = quorate_backup::keys::Identities::generate();
    let take = "quorate lock take -f @/small.yaml --out @/small.fence --backup /tmp/safe";
    for (wrong, words) in [
        (take.to_owned(), "need --convert or --upgrade"),
        (format!("{take} --convert --undo"), "cannot be used with"),
        (
            format!("{take} --convert --backup-recipient age1x"),
            "age1x",
        ),
    ] {
        let seen = run(&lab, &wrong, String::new()).await;
        assert!(seen.contains("[exit 2]") && seen.contains(words), "{seen}");
    }
    let right = format!("{take} --convert --backup-recipient {recipient}");
    let seen = run(&lab, &right, String::new()).await;
    let told = "The backup goes to `/tmp/safe`, encrypted for [RECIPIENT].";
    assert!(seen.contains("[exit 0]") && seen.contains(told), "{seen}");
    let held = fs::read_to_string(lab.directory.join("small.fence")).unwrap();
    let held: serde_json::Value = serde_json::from_str(&held).unwrap();
    assert_eq!(held["backup"]["folder"], "/tmp/safe");
    assert_eq!(held["backup"]["recipients"][0], *recipient);
}

/// What a run decided is decided again from its observations, here and where its file is sent to.
#[tokio::test(start_paused = true)]
async fn a_run_is_replayed() {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::new(temporary.path(), "small.yaml");
    run(&lab, "quorate apply --yes -f @/small.yaml", String::new()).await;
    let replay = "quorate journal replay -f @/small.yaml";
    let seen = run(&lab, replay, String::new()).await;
    assert!(seen.starts_with("[exit 0]"), "{seen}");
    assert!(
        seen.contains("   2  same     Create the certificate authorities"),
        "{seen}"
    );
    assert!(!seen.contains("differs"), "{seen}");

    let state = Directories::below(&lab.directory).cluster(&"small".parse().unwrap());
    let runs = state.runs();
    let journal = quorate_exec::Journal::list(&runs).unwrap().remove(0);
    let recorded = journal.path.with_file_name(quorate_exec::decisions::FILE);
    let mut text = String::new();
    MultiGzDecoder::new(fs::File::open(&recorded).unwrap())
        .read_to_string(&mut text)
        .unwrap();
    let waiting = r#"{"hold":{"waiting":[{"on":"operator","what":"a flood"}]}}"#;
    let other = text.replace(r#""decision":"done""#, &format!(r#""decision":{waiting}"#));
    assert_ne!(text, other);
    let mut sent = GzEncoder::new(Vec::new(), Compression::fast());
    sent.write_all(other.as_bytes()).unwrap();
    fs::write(lab.directory.join("sent.gz"), sent.finish().unwrap()).unwrap();
    let seen = run(
        &lab,
        "quorate journal replay --from @/sent.gz",
        String::new(),
    )
    .await;
    assert!(
        seen.starts_with("[exit 1]") && seen.contains("+ nothing to do"),
        "{seen}"
    );
    let json = "quorate journal replay --from @/sent.gz -o json";
    let seen = run(&lab, json, String::new()).await;
    assert_eq!(seen.matches("\"same\": false").count(), 1, "{seen}");

    fs::remove_file(&recorded).unwrap();
    let seen = run(&lab, replay, String::new()).await;
    assert!(seen.starts_with("[exit 2]"), "{seen}");
    assert!(
        seen.contains("run [RUN] has no recorded observations"),
        "{seen}"
    );
}

/// Before a conversion by relayed requests, the output shows each host's steps, their role in the Ansible collection, and the host's differences.
#[tokio::test(start_paused = true)]
async fn a_conversion_is_told_by_host() {
    let temporary = tempfile::tempdir().unwrap();
    let lab = Lab::new(temporary.path(), "external.yaml");
    let apply = "quorate apply --yes -f @/external.yaml";
    run(&lab, apply, String::new()).await;
    happen(&lab, "unmanaged").await;
    let path = lab.directory.join(lab.file);
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text + "network: { cni: none }\n").unwrap();
    happen(&lab, "want controlPlane: { hosts: [{ name: cp-1, address: 10.0.0.11 }, { name: cp-2, address: 10.0.0.12 }, { name: cp-3, address: 10.0.0.13 }] }").await;
    lab.effects_before.set(lab.shared.effects());
    let requests = "quorate step next --convert -f @/external.yaml";
    let seen = run(&lab, requests, String::new()).await;
    happen(&lab, "nothing was done").await;
    let (_, data) = seen
        .split_once("[stdout]\n")
        .unwrap_or_else(|| panic!("{seen}"));
    let data = data.split_once("[stderr]").map_or(data, |(data, _)| data);
    let told: serde_json::Value = serde_json::from_str(data).unwrap();
    let roles = |host: &str, what: &str| -> Vec<String> {
        let steps = told["hosts"][host].as_array().unwrap();
        let about = |step: &&serde_json::Value| step["what"].as_str().unwrap().contains(what);
        let role = |step: &serde_json::Value| step["role"].as_str().unwrap().to_owned();
        steps.iter().filter(about).map(role).collect()
    };
    assert_eq!(roles("cp-1", "are backed up and verified"), ["master"]);
    assert_eq!(roles("w-1", "original settings are backed up"), ["worker"]);
    assert_eq!(roles("w-1", "kubeconfigs"), ["worker"]);
    assert_eq!(roles("cp-1", "kubeadm's configuration names"), ["master"]);
    for step in told["hosts"]["w-1"].as_array().unwrap() {
        assert!(step.get("carried").is_none(), "{step}");
    }
}

/// The cluster file of a script without settings. The hosts are created for it.
fn file_of(script: &str) -> &'static str {
    let named = |name: &&str| script.contains(&format!("@/{name}"));
    let names = ["small.yaml", "given.yaml", "external.yaml"];
    names.into_iter().find(named).unwrap_or("demo.yaml")
}

/// Causes an event, and returns what it prints.
pub async fn happen(lab: &Lab, event: &str) -> String {
    match event.split_once(' ').unwrap_or((event, "")) {
        ("apply", _) => {
            let apply = format!("quorate apply --yes -f @/{}", lab.file);
            let seen = run(lab, &apply, String::new()).await;
            assert!(seen.starts_with("[exit 0]"), "{seen}");
        }
        ("backup", _) => {
            let seen = run(
                lab,
                &format!("quorate backup create -f @/{}", lab.file),
                String::new(),
            )
            .await;
            assert!(seen.starts_with("[exit 0]"), "{seen}");
        }
        ("cluster", words) => lab.set(words),
        ("want", line) => {
            let old = fs::read_to_string(lab.directory.join(lab.file)).unwrap();
            let (key, _) = line.split_once(' ').unwrap();
            let mut new: String = old
                .lines()
                .map(|old| format!("{}\n", if old.starts_with(key) { line } else { old }))
                .collect();
            if !new.contains(line) {
                new += line;
            }
            assert_ne!(old, new, "the file has this line already");
            lab.write(&new);
        }
        ("bundle", version) => lab::write_bundle(&lab.directory.join(version), version),
        ("as", user) => lab.user.set(Some(user.to_owned())),
        ("fault", words) => lab.fault.set(events::fault(words)),
        ("forget", _) => {
            let state = Directories::below(&lab.directory).cluster(&lab.spec().name);
            fs::remove_file(state.control_plane_nodes()).unwrap();
        }
        ("delete", file) => fs::remove_file(lab.directory.join(file)).unwrap(),
        ("show", file) => {
            return fs::read_to_string(lab.directory.join(file)).map_or(
                "there is no such file\n".into(),
                |text| {
                    redacted(&text)
                        .lines()
                        .flat_map(|line| ["  ", line, "\n"])
                        .collect()
                },
            );
        }
        ("damage", file) => fs::write(lab.directory.join(file), "x").unwrap(),
        ("write", words) => {
            let (file, line) = words.split_once(' ').unwrap();
            fs::write(lab.directory.join(file), format!("{line}\n")).unwrap();
        }
        ("copy", files) => {
            let (from, to) = files.split_once(' ').unwrap();
            fs::copy(lab.directory.join(from), lab.directory.join(to)).unwrap();
        }
        ("sign", folder) => {
            let folder = lab.directory.join(folder);
            let index = fs::read_to_string(folder.join("index.json")).unwrap();
            let index: serde_json::Value = serde_json::from_str(&index).unwrap();
            for entry in index["requests"].as_array().unwrap() {
                let path = |key: &str| folder.join(entry[key].as_str().unwrap());
                let request = fs::read_to_string(path("request")).unwrap();
                fs::write(path("certificate"), request.replace(" REQUEST", "")).unwrap();
            }
        }
        ("nothing", "was done") => {
            assert_eq!(lab.shared.effects(), lab.effects_before.get(), "{event}");
        }
        _ => {
            let words: Vec<&str> = event.split_whitespace().collect();
            let printed = events::happen(&lab.shared, &fixture::intent(lab.spec()), &words).await;
            return printed.unwrap_or_else(|| panic!("there is no event `{event}`"));
        }
    }
    String::new()
}

/// Collects the written output.
#[derive(Clone, Default)]
struct Captured(Arc<Mutex<Vec<u8>>>);

impl io::Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A command that runs, or whose machine is suspended.
struct Command<'a> {
    exit: Pin<Box<dyn Future<Output = Exit> + 'a>>,
    process: OperatorHandle,
    stdout: Captured,
    stderr: Captured,
    directory: String,
    end: String,
    short: bool,
    /// It prints times of the real clock.
    real_time: bool,
}

impl<'a> Command<'a> {
    fn start(lab: &'a Lab, line: &str, typed: String) -> Self {
        let (stdout, stderr) = (Captured::default(), Captured::default());
        let terminal = Terminal {
            stdin: !typed.is_empty(),
            ..Terminal::default()
        };
        let mut console = Console::of(
            Box::new(stdout.clone()),
            Box::new(stderr.clone()),
            Box::new(io::Cursor::new(typed)),
            terminal,
        );
        let directory = lab.directory.display().to_string();
        let arguments: Vec<OsString> = line
            .split_whitespace()
            .map(|word| word.replace("@/", &format!("{directory}/")).into())
            .collect();
        Self {
            process: lab.process(),
            exit: Box::pin(async move { run_in(arguments, &mut console, &lab).await }),
            stdout,
            stderr,
            directory,
            end: String::new(),
            short: line.contains(" --yes"),
            real_time: ["journal show", "journal explain", "lock show"]
                .iter()
                .any(|words| line.contains(words)),
        }
    }

    /// Runs until the command ends or its machine is suspended. Returns what it has printed.
    async fn proceed(&mut self) -> String {
        self.end = tokio::select! {
            biased;
            () = self.process.killed() => "killed".into(),
            () = self.process.asleep() => "suspended".into(),
            exit = &mut self.exit => format!("exit {}", exit.code()),
        };
        let text = |kept: &Captured| {
            let bytes = std::mem::take(&mut *kept.0.lock().unwrap());
            let text = String::from_utf8(bytes).unwrap();
            let text = redacted(&text.replace(&self.directory, "@"));
            if self.real_time {
                without_times(&text)
            } else {
                text
            }
        };
        let (stdout, stderr) = (text(&self.stdout), text(&self.stderr));
        let mut out = format!("[{}]\n", self.end);
        if self.short {
            return out + &short(&stdout, &stderr);
        }
        for (name, text) in [("stdout", stdout), ("stderr", stderr)] {
            if !text.is_empty() {
                out += &format!("[{name}]\n{}\n", text.trim_end());
            }
        }
        out
    }

    fn sleeps(&self) -> bool {
        self.end == "suspended"
    }
}

/// Runs a command, and returns everything that it prints.
pub async fn run(lab: &Lab, line: &str, typed: String) -> String {
    let mut command = Command::start(lab, line, typed);
    command.short = false;
    command.proceed().await
}

/// The stages that began, refusals, errors, warnings and hints with their details, and the result: the last line of stderr and the first of stdout.
fn short(stdout: &str, stderr: &str) -> String {
    let kinds = ["refused[", "error:", "warning:", "hint:"];
    let told = |line: &&str| !line.is_empty() && !line.starts_with("waiting:");
    let mut lines = stderr.lines().filter(told).peekable();
    let (mut out, mut plan, mut detailed) = (String::new(), 0, false);
    while let Some(line) = lines.next() {
        let indented = line.starts_with(' ');
        let stage = line.starts_with(|first: char| first.is_ascii_digit()) && line.contains('/');
        if !indented {
            detailed = kinds.iter().any(|kind| line.starts_with(kind));
        }
        if line.contains(" steps on ") || line.contains(" step on ") {
            // The end of a plan. Its stages appear again when they begin.
            out.truncate(plan);
        } else if line.contains(" steps in ") || line.contains(" step in ") {
            // The end of a run. Another plan may follow.
            plan = out.len();
        } else if stage || detailed || !indented && lines.peek().is_none() {
            out += &format!("{line}\n");
        }
    }
    out.extend(stdout.lines().next().map(|line| format!("{line}\n")));
    out
}

/// Replaces the IDs of runs, public keys, and the hash of this program.
fn redacted(text: &str) -> String {
    let word = |word: &str| {
        let bare = word.trim_matches(['"', ' ', '\n', '`', ':', ',', ')', '(']);
        let is_run = bare.len() == 25 && bare.starts_with("20") && bare.contains("z-");
        if is_run {
            word.replace(bare, "[RUN]")
        } else if bare.starts_with("age1") && bare.len() >= 62 {
            word.replace(&bare[..62], "[RECIPIENT]")
        } else {
            word.to_owned()
        }
    };
    let line = |line: &str| match line.split_once("\"binary\": \"") {
        Some((before, rest)) if rest.len() > 64 => {
            format!("{before}\"binary\": \"[HASH]{}", &rest[64..])
        }
        _ => line.split_inclusive([' ', '\n']).map(word).collect(),
    };
    text.split_inclusive('\n').map(line).collect()
}

/// Replaces durations by zero, and the widths that depend on them.
fn without_times(text: &str) -> String {
    let line = |line: &str| {
        let mut words: Vec<&str> = line.split_whitespace().collect();
        for i in 1..words.len() {
            let unit = words[i].trim_end_matches([')', ':', '.']);
            if matches!(unit, "ms" | "s" | "min") {
                words[i - 1] = "0";
                words[i] = "s";
            }
        }
        words.join(" ") + "\n"
    };
    text.lines().map(line).collect()
}
