//! Tests the report of `quorate adopt` about existing clusters. Each file in `adopt/` describes a recorded cluster by its differences from one that
//! `kubeadm init` creates. Below `---` it has the expected report, without the parts that are equal for both. `QUORATE_BLESS=1` updates the reports;
//! check the differences before you commit them.
//!
//! Lines before `---`:
//!
//! - `# text` is a comment.
//! - `PLACE = JSON` sets a value in the observation.
//! - `PLACE + JSON` appends to a list.
//! - `PLACE -` removes a value.
//! - `PLACE ? why` makes a value unknown.
//! - `call HOST NAME` renames a host everywhere, including the cluster file.
//! - `kubeadm-config:` starts the text of the ConfigMap, which is indented.
//! - `accept RISK=NODE` accepts a risk.
//! - `balancer nlb` uses a Network Load Balancer.
//! - `public HOST ADDRESS` gives a control-plane node an SSH address, and the endpoint a name for the operator.
//!
//! In a PLACE, `~` stands for a slash, and `*` for the first entry.

use std::{collections::BTreeMap, fs, path::Path};

use quorate::{console::Paint, show};
use quorate_plan::{
    Goal, Intent, Missing, Observation, control_plane::adopted::Adopted, planner::adoption,
    spec::BalancerSpec,
};
use quorate_testkit::{
    World,
    drive::apply,
    fixture::{Cluster, node, operator},
    memory::{Script, Shared},
};
use serde_json::{Value, json};

#[tokio::test(start_paused = true)]
async fn foreign_clusters_are_judged() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/adopt");
    let (intent, seen) = ordinary().await;
    let bless = std::env::var_os("QUORATE_BLESS").is_some();
    let mut paths: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    let mut differing = String::new();
    let usual = judge(&intent, &seen, "");
    for path in &paths {
        let written = fs::read_to_string(path).unwrap();
        let (recorded, _) = written.split_once("---\n").unwrap();
        let said = judge(&intent, &seen, recorded);
        let is_usual =
            |line: &&str| line.starts_with("  ") && usual.lines().any(|one| one == *line);
        let said: String = if path.ends_with("ordinary.txt") {
            said
        } else {
            let lines = said.lines().filter(|line| !is_usual(line));
            lines.map(|line| format!("{line}\n")).collect()
        };
        let judged = format!("{recorded}---\n{said}");
        if bless {
            fs::write(path, &judged).unwrap();
        } else if judged != written {
            differing += &format!("== {}\n-- seen\n{judged}", path.display());
        }
    }
    assert!(differing.is_empty(), "{differing}");
    assert!(paths.len() >= 18, "only {} clusters", paths.len());
}

/// Changes recorded clusters as their reports advise, with the printed values.
#[tokio::test(start_paused = true)]
async fn following_the_advice_makes_a_cluster_ready() {
    let (intent, seen) = ordinary().await;
    let check = |written: &str, follow: &dyn Fn(&str, &str) -> String| {
        let (recorded, _) = written.split_once("---\n").unwrap();
        let before = judge(&intent, &seen, recorded);
        assert!(before.contains("demo: ready after"), "{before}");
        let after = judge(&intent, &seen, &follow(recorded, &before));
        assert!(after.contains("demo: ready to convert"), "{before}{after}");
    };
    let addresses = include_str!("adopt/one-address-for-all.txt");
    check(addresses, &|recorded, said| {
        let mut recorded = recorded.to_owned();
        for line in said.lines().filter(|line| line.contains("--node-ip=")) {
            let (node, ip) = (word_after(line, "]: node "), word_after(line, "--node-ip="));
            recorded += &format!("api/cp-1/nodes/{node}/addresses = [\"{ip}\"]\n");
            if node == "cp-1" {
                let values = json!({ "node-ip": ip });
                recorded += &format!("hosts/cp-1/kubelet/own/values = {values}\n");
            }
        }
        recorded
    });
    let network = include_str!("adopt/address-of-second-network.txt");
    for choice in ["replace it with ", ", or with "] {
        check(network, &|recorded, said| {
            recorded.replace("192.0.2.11", word_after(said, choice))
        });
    }
    check(include_str!("adopt/proxy.txt"), &|recorded, said| {
        let old = "127.0.0.1,localhost,10.0.0.11,10.96.0.0/12";
        recorded.replace(old, word_after(said, "write NO_PROXY="))
    });
    let arguments = include_str!("adopt/kubelet-arguments-by-hand.txt");
    check(arguments, &|recorded, said| {
        let node = word_after(said, "/etc/default/kubelet on ");
        let values = json!({ "root-dir": word_after(said, "--root-dir: ") });
        let own = json!({ "values": values, "others": ["token-file"] });
        let pods: u32 = word_after(said, "maxPods: ").parse().unwrap();
        let shared = Value::from(json!({ "maxPods": pods }).to_string());
        format!(
            "{recorded}hosts/{node}/kubelet/own = {own}\napi/cp-1/kubeadm/adopted/kubelet = {shared}\n"
        )
    });
}

/// The word that follows `start` in a report, without punctuation.
fn word_after<'a>(said: &'a str, start: &str) -> &'a str {
    let (_, rest) = said.split_once(start).expect(start);
    let word = rest.split_whitespace().next().expect(start);
    word.trim_end_matches([',', ':'])
}

/// Runs the printed command for a `kubelet.conf` with its first certificate on such a file.
#[test]
fn an_old_kubelet_conf_is_switched_to_the_renewed_certificate() {
    let said = include_str!("adopt/kubelet-conf-of-old.txt");
    let renewed = "/var/lib/kubelet/pki/kubelet-client-current.pem";
    let commands = said.split('`').find(|part| part.starts_with("ls "));
    let commands: Vec<&str> = commands.unwrap().split(" && ").collect();
    let [there, command, restart] = commands[..] else {
        panic!("{commands:?}");
    };
    assert_eq!(there, format!("ls {renewed}"));
    assert_eq!(restart, "systemctl restart kubelet");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("kubelet.conf");
    let user = "users:\n- name: system:node:cp-1\n  user:\n";
    let old = "    client-certificate-data: TFM=\n    client-key-data: TFM=\n";
    fs::write(&file, format!("{user}{old}")).unwrap();
    let command = command.replace("/etc/kubernetes/kubelet.conf", file.to_str().unwrap());
    let mut shell = std::process::Command::new("sh");
    let done = shell.args(["-c", &command]).status().unwrap();
    assert!(done.success(), "{command}");
    assert_eq!(
        fs::read_to_string(&file).unwrap(),
        format!("{user}    client-certificate: {renewed}\n    client-key: {renewed}\n")
    );
}

/// A cluster as kubeadm builds it, with one control-plane node and one worker, and the intent to convert it.
async fn ordinary() -> (Intent, Observation) {
    let before = Cluster {
        control_plane_nodes: 1,
        workers: 1,
        balancers: 0,
        local: false,
        flannel: false,
        bring_up: quorate_plan::spec::BringUp::OneByOne,
        ..Cluster::default()
    };
    let shared = Shared::new(World::new(&before.spec()));
    let run = apply(&shared, &before.intent(), operator(1), Script::none()).await;
    assert_eq!(run.text(), "done");
    let after = Cluster {
        control_plane_nodes: 3,
        balancers: 1,
        ..before
    };
    shared.change(|world| {
        world.existing_cluster();
        world.know(&after.spec());
    });
    let intent = Intent {
        goal: Goal::Convert { pause_after: None },
        ..after.intent()
    };
    let (seams, _handle) = shared.operator(operator(2), Script::none());
    let seen = quorate_exec::observe(&seams, &intent).await;
    (intent, seen)
}

fn judge(intent: &Intent, seen: &Observation, recorded: &str) -> String {
    let mut intent = intent.clone();
    let mut seen = serde_json::to_value(seen).unwrap();
    let mut lines = recorded.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with('#') || line.is_empty() {
            continue;
        } else if line == "kubeadm-config:" {
            let mut text = String::new();
            while let Some(line) = lines.next_if(|line| line.starts_with("  ")) {
                text += &format!("{}\n", &line[2..]);
            }
            configure(&mut seen, &text);
        } else if let Some((host, name)) = line
            .strip_prefix("call ")
            .and_then(|names| names.split_once(' '))
        {
            seen = called(&seen, host, name);
            let of_file = serde_json::to_value(&intent).unwrap();
            intent = serde_json::from_value(called(&of_file, host, name)).unwrap();
        } else if let Some(risk) = line.strip_prefix("accept ") {
            intent.accepted.insert(risk.parse().unwrap());
        } else if let Some((host, address)) = line
            .strip_prefix("public ")
            .and_then(|words| words.split_once(' '))
        {
            let machine = intent.spec.control_plane.get_mut(&node(host)).unwrap();
            machine.ssh.address = Some(address.parse().unwrap());
            intent.spec.operator.endpoint_host = Some("nlb.example.org".into());
        } else if line == "balancer nlb" {
            intent.spec.balancer = BalancerSpec::Nlb {
                target_group:
                    "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/demo-api/01"
                        .to_owned(),
                instances: BTreeMap::new(),
            };
        } else if let Some((place, value)) = line.split_once(" = ") {
            *at(&mut seen, place) = serde_json::from_str(value).unwrap();
        } else if let Some((place, value)) = line.split_once(" + ") {
            let list = at(&mut seen, place).as_array_mut().expect(place);
            list.push(serde_json::from_str(value).unwrap());
        } else if let Some(place) = line.strip_suffix(" -") {
            let (above, key) = place.rsplit_once('/').unwrap();
            let key = key.replace('~', "/");
            let taken = at(&mut seen, above).as_object_mut().unwrap().remove(&key);
            assert!(taken.is_some(), "{place} is not there");
        } else if let Some((place, why)) = line.split_once(" ? ") {
            let (above, key) = place.rsplit_once('/').unwrap();
            // Hosts report these words, not the JSON key.
            let what = match key {
                "stored" => "objects that hold an old address",
                key => key,
            };
            let missing = Missing::no_answer(what, why);
            at(&mut seen, above)[key] = json!({ "unknown": missing });
        } else {
            panic!("nothing is recorded by `{line}`");
        }
    }
    let seen: Observation = serde_json::from_value(seen).unwrap();
    let adoption = adoption::assess(&intent, &seen);
    let paint = Paint::default();
    show::adoption::text(&intent, &seen, &adoption, false, paint)
        + &show::refusal::all(&adoption.findings, paint)
}

/// Renames a host in a value.
fn called(value: &Value, host: &str, name: &str) -> Value {
    serde_json::from_str(&value.to_string().replace(host, name)).unwrap()
}

/// Sets the kubeadm configuration as the API returns it.
fn configure(seen: &mut Value, text: &str) {
    let config: Value = serde_saphyr::from_str(text).unwrap();
    let text_of = |key: &str| config[key].as_str().unwrap_or_default().to_owned();
    let adopted = Adopted::read(text, None).unwrap();
    *at(seen, "api/cp-1/kubeadm") = json!({
        "kubernetes": text_of("kubernetesVersion").trim_start_matches('v'),
        "endpoint": text_of("controlPlaneEndpoint"),
        "adopted": adopted,
    });
}

/// The value at a place of an observation. Skips the wrapper of known values.
fn at<'a>(seen: &'a mut Value, place: &str) -> &'a mut Value {
    let mut here = seen;
    for key in place.split('/') {
        let key = key.replace('~', "/");
        here = known(match here {
            Value::Array(list) => &mut list[key.parse::<usize>().unwrap()],
            Value::Object(map) => {
                let first = || map.keys().next().expect(place).clone();
                let key = if key == "*" { first() } else { key };
                map.entry(key).or_insert(Value::Null)
            }
            other => panic!("{place}: there is nothing below {other}"),
        });
    }
    here
}

fn known(value: &mut Value) -> &mut Value {
    if value.get("known").is_some() {
        &mut value["known"]["value"]
    } else {
        value
    }
}
