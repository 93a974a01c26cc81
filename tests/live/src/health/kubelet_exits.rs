//! A kubelet gets a flag that makes it exit after its next start. Commands that start it name the cause soon, unless two nodes vote. Start at [`run`].

use std::{fs, process::Child, time::Duration};

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::conform::Happened;

use crate::{
    backup::restore::{create, ends_with},
    create::bring_up::healthy,
    harness::{
        bare::Bare,
        journals::Tail,
        judge::{members, voters},
        stage::Stage,
    },
    membership::control_plane_nodes::want,
};

const NAME: &str = "live-exits";
const WITHIN: Duration = Duration::from_secs(300);
const FLAG: &str = "--no-such-flag";
const DEFAULTS: &str = "/etc/default/kubelet";

/// Twice the number of restarts that ends a wait elsewhere.
const RESTARTS_AT_TWO_VOTERS: u32 = 6;

struct Cluster {
    file: String,
    hosts: Bare,
}

/// Runs the scenario `kubelet-exits`.
pub fn run(stage: &mut Stage) -> Result<()> {
    let file = stage.local_cluster(NAME, "172.31.122.0/24", 1, 1)?;
    stage.succeed(&["apply", "--yes", "-f", &file])?;
    let hosts = Bare::open(NAME)?;
    let cluster = Cluster { file, hosts };

    cluster
        .hosts
        .run("w-1", "rm /etc/kubernetes/kubelet.conf")?;
    cluster.ends_early(stage, "w-1", &["apply"])?;
    let backup = create(stage, &cluster.file)?;
    cluster.ends_early(stage, "cp-1", &["restore", &backup])?;
    cluster.grow(stage)?;
    cluster.ends_early(stage, "cp-3", &["reboot", "cp-3"])
}

impl Cluster {
    fn add_flag(&self, node: &str) -> Result<()> {
        let script = format!("echo KUBELET_EXTRA_ARGS={FLAG} >{DEFAULTS}");
        self.hosts.run(node, &script).map(drop)
    }

    fn remove_flag(&self, node: &str) -> Result<()> {
        self.hosts.run(node, &format!("rm {DEFAULTS}")).map(drop)
    }

    /// The command fails with the kubelet's error, and succeeds after its hint is followed.
    fn ends_early(&self, stage: &mut Stage, node: &str, command: &[&str]) -> Result<()> {
        let command = [command, &["--yes", "-f", &self.file]].concat();
        self.add_flag(node)?;
        stage.tell(NAME, Happened::ByHand);
        let text = ends_with(stage, &command, 4, "the kubelet exits after each start")?;
        stage.say(&text);
        stage.check("it names the flag", text.contains(FLAG));
        let hint = text.split('`').find(|part| part.starts_with("journalctl"));
        let log = self.hosts.run(node, hint.context("there is no hint")?)?;
        stage.check("its hint shows the error", log.contains(FLAG));

        self.remove_flag(node)?;
        stage.tell(NAME, Happened::ByHand);
        stage.succeed(&command)?;
        healthy(stage, &self.file, WITHIN)
    }

    /// One control-plane node becomes three.
    fn grow(&self, stage: &mut Stage) -> Result<()> {
        want(stage, &self.file, &["cp-1", "cp-2", "cp-3"])?;
        stage.tell(NAME, Happened::ByHand);
        let path = stage.directory.join("grow.log");
        let log = fs::File::create(&path)?;
        let journal = Tail::start(&stage.directory);
        let mut apply = stage.command(&["apply", "--yes", "-f", &self.file]);
        let mut apply = apply.stdout(log.try_clone()?).stderr(log).spawn()?;
        let disturbed = self.exit_at_two_voters(stage, &mut apply, journal);
        if disturbed.is_err() {
            apply.kill()?;
        }
        let status = apply.wait()?;
        stage.say(&fs::read_to_string(path)?);
        disturbed?;
        stage.check("the same run succeeds", status.success());
        stage.check_eq("three nodes vote", &voters(&self.hosts, "cp-1")?.len(), &3);
        Ok(())
    }

    /// While the run waits for the API server of the second voter, its kubelet exits for a minute.
    fn exit_at_two_voters(
        &self,
        stage: &mut Stage,
        apply: &mut Child,
        mut journal: Tail,
    ) -> Result<()> {
        let hosts = &self.hosts;
        let joins = |_: &Stage| members(hosts, "cp-1").is_ok_and(|all| all.len() == 2);
        ensure!(stage.wait("cp-2 is a member", WITHIN, joins));
        // Otherwise its API server might serve before the kubelet exits.
        hosts.run(
            "cp-2",
            "nft 'table ip closed { chain input { type filter hook input priority -10; tcp dport 6443 reject with tcp reset; }; }'",
        )?;
        let words = ["\"stepStarted\"", "\"serving\"", "\"cp-2\""];
        let waits = |line: &String| words.iter().all(|word| line.contains(word));
        let waits = |_: &Stage| journal.lines().is_ok_and(|lines| lines.iter().any(waits));
        ensure!(stage.wait("the run waits for its API server", WITHIN, waits));

        self.add_flag("cp-2")?;
        hosts.run("cp-2", "systemctl restart kubelet")?;
        let restarts = format!(
            "test $(systemctl show --value --property NRestarts kubelet) -ge {RESTARTS_AT_TWO_VOTERS}"
        );
        let exits = |_: &Stage| hosts.holds("cp-2", &restarts);
        ensure!(stage.wait("its kubelet keeps exiting", WITHIN, exits));
        stage.check_eq("two nodes vote", &voters(hosts, "cp-1")?.len(), &2);
        let has_failed = |line: &String| line.contains("\"stepFailed\"");
        stage.check(
            "the step still waits",
            !journal.lines()?.iter().any(has_failed) && apply.try_wait()?.is_none(),
        );

        self.remove_flag("cp-2")?;
        hosts.run("cp-2", "nft delete table ip closed").map(drop)
    }
}
