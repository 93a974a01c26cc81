//! The cluster that these scenarios share, and how they follow `status`. Start at [`Cluster::create`].

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use quorate_testkit::conform::Happened;
use serde_json::Value;

use crate::harness::{
    bare::Bare,
    programs::shell,
    stage::{Stage, said},
};

pub const NAME: &str = "live-health";
pub const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

/// Three control-plane nodes that share an address, a worker and scheduled backups, as `quorate init` describes them.
pub struct Cluster {
    pub file: String,
    pub hosts: Bare,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, "172.31.120.0/24", 3, 1)?;
        let text =
            fs::read_to_string(&file)?.replace("{ on: hosts, count: 1 }", "{ on: controlPlane }");
        fs::write(&file, text.replace("backups: false\n", ""))?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        Ok(Self {
            file,
            hosts: Bare::open(NAME)?,
        })
    }

    /// Runs a script on cp-1, with an administrator's kubectl.
    pub fn as_admin(&self, script: &str) -> Result<String> {
        self.hosts.run(
            "cp-1",
            &format!("export KUBECONFIG=/etc/kubernetes/admin.conf; {script}"),
        )
    }

    pub fn assessment(&self, stage: &Stage) -> Result<Value> {
        let status = stage.quorate(&["status", "-o", "json", "-f", &self.file])?;
        Ok(serde_json::from_slice::<Value>(&status.stdout)?["assessment"].take())
    }

    /// Waits until the problems have all these texts. Returns what `status` prints then.
    pub fn names(&self, stage: &mut Stage, signs: &[impl AsRef<str>]) -> Result<String> {
        let mut unnamed = Vec::new();
        let named = stage.wait(
            "`status` names what is broken",
            Duration::from_secs(90),
            |stage| {
                let problems = self.assessment(stage).unwrap_or_default()["problems"].to_string();
                unnamed = signs
                    .iter()
                    .map(AsRef::as_ref)
                    .filter(|sign| !problems.contains(sign))
                    .collect();
                unnamed.is_empty()
            },
        );
        let text = said(&stage.quorate(&["status", "-f", &self.file])?);
        stage.say(&text);
        ensure!(named, "not named: {unnamed:?}");
        Ok(text)
    }

    /// Runs the first next step, which has to be this command. A command only succeeds if the cluster is healthy afterwards.
    pub fn follow(
        &self,
        stage: &mut Stage,
        signs: &[impl AsRef<str>],
        expected: &str,
    ) -> Result<()> {
        let text = self.names(stage, signs)?;
        let next = text
            .lines()
            .find_map(|line| line.trim().strip_prefix("next: "))
            .context("there is no next step")?;
        ensure!(
            next == format!("quorate {expected} -f {}", self.file),
            "the next step is `{next}`"
        );
        // The model cannot derive the damage from the plans, of which there are up to three.
        for _ in 0..3 {
            stage.tell(NAME, Happened::ByHand);
        }
        let words: Vec<&str> = next.split(' ').skip(1).chain(["--yes"]).collect();
        stage.succeed(&words).map(drop)
    }
}

/// Runs the scenario `bug-report`.
pub fn report(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    cluster
        .as_admin("kubectl -n kube-system create secret generic word --from-literal word=canary")?;
    let keys = cluster.hosts.run("cp-1", "cd /etc/kubernetes; sed -sn 3p pki/*.key pki/etcd/*.key; sed -n 's/.*client-key-data: //p' *.conf | cut -c100-150
        echo \"logged: password=canary\nlogged: $(sed -n 3p pki/ca.key)\" | tee -a /var/log/pods/kube-system_kube-scheduler-*/*/*.log >/dev/null")?;
    stage.succeed(&["status", "--report", "report.tar.gz", "-f", &cluster.file])?;
    let (names, text) = (
        shell(stage, "tar tf report.tar.gz")?,
        shell(stage, "tar xOf report.tar.gz")?,
    );
    for name in [
        "status.json",
        "journal-2",
        "cp-2/etcd.log",
        "w-1/kubelet.log",
        "w-1/kube-flannel.log",
    ] {
        stage.check(&format!("the report has {name}"), names.contains(name));
    }
    stage.check(
        "the report has the lines with secrets",
        text.contains("logged: password"),
    );
    let mut secrets = keys.lines().chain(["canary", "Y2FuYXJ5"]);
    stage.check(
        "the report has no secret",
        keys.lines().count() > 10 && !secrets.any(|secret| text.contains(secret)),
    );
    cluster
        .as_admin("kubectl -n kube-system delete secret word")
        .map(drop)
}
