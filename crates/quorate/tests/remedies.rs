//! Breaks the simulated cluster, and runs the commands that `status` prints until it is healthy or only an operator can help.

use std::{collections::BTreeMap, fs, io::Read as _, os::unix::fs::PermissionsExt as _};

use quorate::state::Directories;
use quorate_testkit::{
    World, inventory,
    memory::{Fault, Script},
    rng::Rng,
};
use serde_json::Value;

use crate::{
    lab::Lab,
    scripts::{happen, run},
};

const CLUSTER: &str = "masters=3 workers=1 balancers=shared hosts=given backups=default";

/// Failures beyond the loss of one item. Each has the event with which an operator ends it, if no command does.
const FAILURES: [(&str, Option<&str>); 16] = [
    ("power-off HOST", Some("power-on HOST")),
    ("cut HOST", Some("heal HOST")),
    ("set HOST etcd-disk-mib=10", Some("set HOST etcd-disk-mib=")),
    ("dead-webhook gone.example.org", Some("dead-webhook-gone")),
    ("power-off w-1", Some("power-on w-1")),
    ("lose-etcd-data HOST", None),
    ("reinstall HOST", None),
    ("restore-by-hand HOST", None),
    ("expire-kubelet HOST", None),
    ("expire-kubelet w-1", None),
    ("set HOST certificates-days=-1", None),
    ("leftover-address HOST", None),
    ("delete-image HOST pause", None),
    ("add-learner https://10.0.0.99:2380", None),
    ("leave-behind endpoint 10.0.0.98", None),
    ("dns-on HOST", None),
];

/// A cluster for [`OPERATIONS`]. Without backups, it is faster to simulate.
const PLAIN: &str = "masters=3 workers=1 balancers=shared hosts=given";

/// Commands that may be killed, each with its cluster and what happens before it.
const OPERATIONS: [(&str, &str, &[&str]); 12] = [
    ("apply", PLAIN, &[]),
    ("apply", PLAIN, &["apply", "cluster swap=3:4"]),
    ("replace cp-1", PLAIN, &["apply"]),
    ("replace w-1", PLAIN, &["apply"]),
    ("reboot cp-1 w-1", PLAIN, &["apply"]),
    ("etcd defrag", PLAIN, &["apply"]),
    (
        "certs renew",
        PLAIN,
        &[
            "apply",
            "set cp-1 certificates-days=9",
            "expire-kubelet w-1",
        ],
    ),
    (
        "tune",
        PLAIN,
        &[
            "apply",
            "want etcd: { timers: { heartbeatMs: 250, electionMs: 2500 } }",
        ],
    ),
    (
        "upgrade",
        PLAIN,
        &["apply", "cluster kubernetes=1.35.5 bundle=1.35.5"],
    ),
    (
        "convert",
        "masters=1 workers=1 balancers=0 hosts=given cni=none",
        &["apply", "unmanaged", "cluster masters=3 balancers=1"],
    ),
    (
        "restore @/last-backup",
        PLAIN,
        &["apply", "backup", "reinstall cp-3"],
    ),
    (
        "recover",
        PLAIN,
        &["apply", "reinstall cp-1", "reinstall cp-3"],
    ),
];

struct Trial {
    lab: Lab,
    start: World,
    /// The command that was killed.
    interrupted: &'static str,
    _folder: tempfile::TempDir,
}

impl Trial {
    async fn new(settings: &str, events: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let lab = Lab::with_settings(folder.path(), settings);
        for event in events {
            happen(&lab, event).await;
        }
        Self {
            start: lab.shared.world(),
            interrupted: "",
            lab,
            _folder: folder,
        }
    }

    async fn run(&self, command: &str) -> String {
        Box::pin(run(&self.lab, command, String::new())).await
    }

    /// Goes back to `start` before the events.
    async fn suffer(&self, events: &[&str]) {
        self.lab.shared.change(|world| {
            let now_ms = world.now_ms;
            *world = self.start.clone();
            world.now_ms = now_ms;
        });
        for event in events.iter().copied().chain(["wait 30"]) {
            happen(&self.lab, event).await;
        }
    }

    async fn problems(&self) -> String {
        let said = self.run("quorate status -o json -f @/demo.yaml").await;
        let (_, json) = said.split_once("[stdout]\n").unwrap();
        let status: Value = serde_json::from_str(json.split("[stderr]").next().unwrap()).unwrap();
        status["assessment"]["problems"].to_string()
    }

    /// Takes the first next step until the cluster is healthy. The error has everything that the operator has read.
    async fn follow(&self, mut by_hand: Option<&str>) -> Result<(), String> {
        let mut read = String::new();
        for _ in 0..5 {
            let effects = self.lab.shared.effects();
            let status = self.run("quorate status -f @/demo.yaml").await;
            assert_eq!(self.lab.shared.effects(), effects);
            if status.starts_with("[exit 0]") {
                return Ok(());
            }
            read += status
                .split_once("PROBLEMS")
                .map_or(&*status, |(_, rest)| rest);
            let Some(next) = status
                .lines()
                .find_map(|line| line.trim().strip_prefix("next: "))
                // There is no cluster yet.
                .or(status
                    .starts_with("[exit 12]")
                    .then_some("quorate apply -f @/demo.yaml"))
            else {
                break;
            };
            // Where the operator has a choice, they take the command.
            let next = next
                .split_once(", or run `")
                .map_or(next.to_owned(), |(_, command)| {
                    command.replace('`', " -f @/demo.yaml")
                });
            let next = match next.contains("`quorate recover`") && !self.interrupted.is_empty() {
                true => format!("quorate {} -f @/demo.yaml", self.interrupted),
                false => next,
            };
            if next.starts_with("quorate ") && !next.starts_with("quorate explain ") {
                let said = self.run(&format!("{next} --yes")).await;
                // Another problem may be left.
                if !said.starts_with("[exit 0]") && !said.starts_with("[exit 10]") {
                    return Err(read + &said);
                }
            } else if let Some(event) = by_hand.take() {
                happen(&self.lab, event).await;
                happen(&self.lab, "wait 30").await;
            } else {
                break;
            }
        }
        Err(read)
    }
}

/// Every way to break a reported item, with the text by which `status` names it.
fn losses(control_plane_node: &str) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for item in inventory::items() {
        let has_worker = item.on_workers || item.name == "node/*";
        for host in [control_plane_node]
            .into_iter()
            .chain(has_worker.then_some("w-1"))
        {
            let name = item.name.replace('*', host);
            let Some(sign) = item.sign(&name) else {
                continue;
            };
            match item.kind {
                "file" => all.extend(
                    ["delete", "empty"]
                        .map(|verb| (format!("{verb}-file {host} {name}"), sign.clone())),
                ),
                "unit" => all.extend([
                    (format!("stop-unit {host} {name}"), sign),
                    (format!("disable-unit {host} {name}"), name),
                ]),
                "rules" => all.push((format!("flush-redirection {host}"), sign)),
                _ => all.push((format!("delete-object {name}"), sign)),
            }
        }
    }
    all
}

#[tokio::test(start_paused = true)]
async fn every_lost_item_is_named_and_restored() {
    let (trial, mut wrong) = (Trial::new(CLUSTER, &["apply"]).await, String::new());
    for (event, sign) in losses("cp-1") {
        trial.suffer(&[&event]).await;
        let problems = trial.problems().await;
        if !problems.contains(&sign) {
            wrong += &format!("== {event}: not named in {problems}\n");
        } else if let Err(read) = trial.follow(None).await {
            wrong += &format!("== {event}{read}");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    assert_eq!(trial.lab.shared.violations(), [""; 0]);
}

/// Each failure alone, and together with a seeded sample of losses on another host. Only one voter is lost at a time.
#[tokio::test(start_paused = true)]
async fn the_next_step_leads_out_of_every_failure() {
    let (trial, mut wrong, mut rng) = (
        Trial::new(CLUSTER, &["apply"]).await,
        String::new(),
        Rng::new(1),
    );
    let mut losses = losses("cp-2");
    // A simulated member stops as soon as it lacks its manifest or a file of the CAs.
    losses.retain(|(event, _)| {
        !["etcd.yaml", "ca.", "/sa."]
            .iter()
            .any(|word| event.contains(word))
    });
    for (failure, by_hand) in FAILURES {
        for (host, with_loss) in [
            ("cp-1", false),
            ("cp-3", false),
            ("cp-1", true),
            ("cp-3", true),
        ] {
            let (failure, by_hand) = (
                failure.replace("HOST", host),
                by_hand.map(|event| event.replace("HOST", host)),
            );
            let mut events = vec![failure.as_str()];
            events.extend(with_loss.then(|| rng.one_of(&losses).0.as_str()));
            trial.suffer(&events).await;
            if let Err(read) = trial.follow(by_hand.as_deref()).await {
                wrong += &format!("== {events:?}{read}");
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Kills each command at every `QUORATE_KILL_EVERY`th effect, from a seeded start.
#[tokio::test(start_paused = true)]
async fn the_next_step_finishes_a_killed_command() {
    let every = std::env::var("QUORATE_KILL_EVERY").map_or(25, |text| text.parse().unwrap());
    let (mut wrong, mut rng) = (String::new(), Rng::new(1));
    for (command, settings, events) in OPERATIONS {
        let trial = Trial {
            interrupted: command,
            ..Trial::new(settings, events).await
        };
        let known = Directories::below(&trial.lab.directory)
            .cluster(&trial.lab.spec().name)
            .control_plane_nodes();
        let nodes = fs::read(&known).ok();
        // The disaster before a recovery has lost data. Commands may not lose more.
        let allowed = quorate_testkit::invariant::violations(&trial.lab.shared.world());
        // The first effects take the lock.
        let first = *rng.one_of(&Vec::from_iter((4..12).take(every)));
        for effect in (first..).step_by(every) {
            trial.suffer(&[]).await;
            // The last round may have made this machine forget a removed node.
            if let Some(nodes) = &nodes {
                fs::write(&known, nodes).unwrap();
            }
            trial.lab.fault.set(Script::at(effect, Fault::KillAfter));
            let said = trial
                .run(&format!("quorate {command} --yes -f @/demo.yaml"))
                .await;
            if !said.starts_with("[killed]") {
                assert!(said.starts_with("[exit 0]"), "{said}");
                break;
            }
            happen(&trial.lab, "wait 120").await;
            if let Err(read) = trial.follow(None).await {
                wrong += &format!("== {command}, killed after effect {effect}{read}");
            }
        }
        let mut violations = trial.lab.shared.violations();
        violations.retain(|violation| !allowed.contains(violation));
        assert_eq!(violations, [""; 0], "{command}");
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[tokio::test(start_paused = true)]
async fn certificates_are_renewed_on_a_host_without_its_marker() {
    let trial = Trial::new(PLAIN, &["apply"]).await;
    for host in ["w-1", "cp-1"] {
        trial
            .suffer(&[
                &format!("expire-kubelet {host}"),
                &format!("delete-file {host} /var/lib/quorate/mark.json"),
            ])
            .await;
        assert_eq!(trial.follow(None).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_endpoint_is_restored_before_steps_that_depend_on_it() {
    let trial = Trial::new(PLAIN, &["apply"]).await;
    trial
        .suffer(&[
            "delete-file cp-2 /etc/systemd/system/quorate-lb.service",
            "delete-file cp-2 /etc/quorate/balancer-serves",
            "empty-file cp-2 /etc/quorate/ca.crt",
            "delete-file cp-2 /usr/local/bin/kubelet",
            "delete-file w-1 /var/lib/kubelet/pki/kubelet-client-current.pem",
        ])
        .await;
    let plan = trial.run("quorate plan -f @/demo.yaml").await;
    let places = [
        "load balancer listens on",
        "load balancer forwards to cp-1",
        "Share the endpoint's address",
        "Restore the components of cp-2",
        "Issue new certificates for the kubelets of workers",
    ]
    .map(|text| plan.find(text).expect(&plan));
    assert!(places.is_sorted(), "{plan}");
    let said = trial.run("quorate apply --yes -f @/demo.yaml").await;
    assert!(said.starts_with("[exit 0]"), "{said}");
    assert_eq!(trial.lab.shared.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn another_operators_lock_comes_before_a_command() {
    let trial = Trial::new(PLAIN, &["apply"]).await;
    trial
        .suffer(&["as bob", "fault kill-before booted again"])
        .await;
    trial.run("quorate reboot w-1 --yes -f @/demo.yaml").await;
    let problems = trial.problems().await;
    assert!(
        problems.contains("quorate explain operation-in-progress"),
        "{problems}"
    );
    trial.run("quorate lock break --yes -f @/demo.yaml").await;
    assert_eq!(trial.follow(None).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_loss_before_an_upgrade_is_restored_with_the_running_version() {
    let trial = Trial::new(PLAIN, &["apply", "cluster kubernetes=1.35.5 bundle=1.35.5"]).await;
    trial
        .suffer(&["delete-file cp-2 /etc/kubernetes/scheduler.conf"])
        .await;
    assert!(trial.problems().await.contains("running version 1.35.4"));
    let by_hand = "cluster kubernetes=1.35.4 bundle=1.35.4";
    assert_eq!(trial.follow(Some(by_hand)).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_report_has_none_of_the_operators_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let lab = Lab::with_settings(folder.path(), CLUSTER);
    let secret =
        "apiVersion: v1\nkind: Secret\nmetadata: { name: mesh }\nstringData: { word: canary }\n";
    fs::write(folder.path().join("cni.yaml"), secret).unwrap();
    happen(&lab, "want network: { cni: { manifest: cni.yaml } }").await;
    happen(&lab, "apply").await;
    let files = report(&lab, "first.tgz").await;
    assert!(files["status.json"].contains("\"health\": \"healthy\""));
    assert!(files.contains_key("logs/w-1/kubelet.log"));
    assert!(
        files
            .iter()
            .any(|(name, text)| name.starts_with("journal-2") && text.contains("stepStarted"))
    );
    let again = run(
        &lab,
        "quorate status -f @/demo.yaml --report @/first.tgz",
        String::new(),
    )
    .await;
    assert!(again.starts_with("[exit 2]"), "{again}");

    // Runs are ordered by the second in which they began.
    fs::remove_dir_all(
        Directories::below(&lab.directory)
            .cluster(&lab.spec().name)
            .runs(),
    )
    .unwrap();
    happen(&lab, "fault kill-after w-1").await;
    let killed = run(
        &lab,
        "quorate maintain w-1 --yes -f @/demo.yaml -- login canary",
        String::new(),
    )
    .await;
    assert!(killed.starts_with("[killed]"), "{killed}");
    assert!(
        report(&lab, "second.tgz")
            .await
            .contains_key("journal-omitted.txt")
    );
}

/// The files of a new report, none of which has the canary.
async fn report(lab: &Lab, name: &str) -> BTreeMap<String, String> {
    let said = run(
        lab,
        &format!("quorate status -f @/demo.yaml --report @/{name}"),
        String::new(),
    )
    .await;
    let file = fs::File::open(lab.directory.join(name)).expect(&said);
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(file))
        .entries()
        .unwrap()
    {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        assert_eq!(text.lines().find(|line| line.contains("canary")), None);
        files.insert(
            entry
                .path()
                .unwrap()
                .to_string_lossy()
                .replace("quorate-report/", ""),
            text,
        );
    }
    files
}
