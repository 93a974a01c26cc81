//! A control-plane node boots with an empty etcd directory: first isolated, then with its peers in reach. It must not start etcd, must not take
//! part in etcd, and must get no traffic. Its manifest from the bootstrap still says that it forms a new cluster: an etcd that started from it
//! would be a new, empty one that looks healthy. Once the data is back, the node works as before.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::{
    create::{
        bring_up::healthy,
        cluster::{CONTROL_PLANE, Cluster},
    },
    harness::{
        bare::Bare,
        judge::{Api, members},
        stage::{Stage, said, tail},
    },
};

/// How long the guard may take to refuse twice. systemd restarts the kubelet every ten seconds.
const REFUSED_MAX: Duration = Duration::from_secs(90);

/// Empties a control-plane node that the seed chooses.
pub fn run(stage: &mut Stage, cluster: &mut Cluster) -> Result<()> {
    let node = CONTROL_PLANE[stage.random(CONTROL_PLANE.len())];
    let Cluster { file, hosts, api } = &*cluster;
    Guard { file, hosts, api }.empties(stage, node)?;
    cluster.check(stage)
}

struct Guard<'a> {
    file: &'a str,
    hosts: &'a Bare,
    api: &'a Api,
}

impl Guard<'_> {
    fn empties(&self, stage: &mut Stage, control_plane_node: &str) -> Result<()> {
        let other = CONTROL_PLANE
            .into_iter()
            .find(|other| *other != control_plane_node)
            .context("there are others")?;
        let before = members(self.hosts, other)?;
        let disk = Disk::of(self.hosts, control_plane_node)?;
        self.hosts.power_off(control_plane_node)?;
        disk.empty()?;
        // Restore the node also after a failure, so that later checks only report later problems.
        let seen = self
            .alone(stage, control_plane_node)
            .and_then(|()| self.among_peers(stage, control_plane_node, other, &before));
        self.hosts.power_off(control_plane_node)?;
        disk.restore()?;
        self.hosts.heal()?;
        self.hosts.power_on(control_plane_node)?;
        seen?;
        healthy(stage, self.file, Duration::from_secs(180))?;
        stage.check_eq(
            &format!("{control_plane_node} is the member that it was"),
            &members(self.hosts, other)?,
            &before,
        );
        Ok(())
    }

    fn alone(&self, stage: &mut Stage, control_plane_node: &str) -> Result<()> {
        self.hosts.isolate(control_plane_node)?;
        self.hosts.power_on(control_plane_node)?;
        self.refuses(stage, control_plane_node, "alone");
        self.hosts.heal()?;
        Ok(())
    }

    /// Checks that the guard has twice kept the kubelet from starting, and that no process listens.
    fn refuses(&self, stage: &mut Stage, control_plane_node: &str, how: &str) {
        let what = format!("{control_plane_node}, {how}");
        stage.wait(
            &format!("{what}: the kubelet is kept from starting, and kept again"),
            REFUSED_MAX,
            |_| {
                let refused = "test $(journalctl -b -u kubelet -o cat | grep -c 'holds no write-ahead log: not starting') -ge 2";
                self.hosts.holds(control_plane_node, refused)
            },
        );
        for (about, condition) in [
            ("no etcd runs", "! pgrep -x etcd"),
            ("no apiserver runs", "! pgrep -x kube-apiserver"),
            (
                "nobody listens on etcd's ports and the API's",
                "! ss -Hltn | grep -qE ':(2379|2380|6443) '",
            ),
            (
                "nothing was written where the data was",
                "test -z \"$(ls -A /var/lib/etcd)\"",
            ),
        ] {
            stage.check(
                &format!("{what}: {about}"),
                self.hosts.holds(control_plane_node, condition),
            );
        }
    }

    fn among_peers(
        &self,
        stage: &mut Stage,
        control_plane_node: &str,
        other: &str,
        before: &std::collections::BTreeSet<crate::harness::judge::Member>,
    ) -> Result<()> {
        self.hosts.power_off(control_plane_node)?;
        self.hosts.power_on(control_plane_node)?;
        self.refuses(stage, control_plane_node, "with its peers in reach");
        stage.check_eq(
            &format!("{control_plane_node}: its peers have the members they had"),
            &members(self.hosts, other)?,
            before,
        );
        let address = self.hosts.address(control_plane_node)?.to_string();
        stage.wait(
            &format!("{control_plane_node}: it is none of the `kubernetes` service's addresses"),
            Duration::from_secs(60),
            |stage| {
                self.api
                    .serving(stage)
                    .is_ok_and(|all| !all.contains(&address))
            },
        );
        let backend = self.backend(control_plane_node)?;
        stage.check(
            &format!("{control_plane_node}: the load balancer sends it nothing (it is {backend})"),
            backend != "up",
        );
        let status = stage.quorate(&["status", "-f", self.file])?;
        stage.check_eq(
            &format!("{control_plane_node}: `quorate status` says degraded"),
            &status.status.code(),
            &Some(10),
        );
        let refused = stage.quorate(&["apply", "--yes", "-f", self.file])?;
        stage.check_eq(
            &format!("{control_plane_node}: `quorate apply` refuses"),
            &refused.status.code(),
            &Some(3),
        );
        let text = said(&refused);
        stage.check(
            &format!("{control_plane_node}: and says why"),
            text.contains("data-lost")
                && text.contains(&format!("{control_plane_node} was member")),
        );
        if !text.contains("data-lost") {
            stage.say(&tail(&text, 20));
        }
        Ok(())
    }

    /// The state of a backend, according to the load balancer on its host.
    fn backend(&self, control_plane_node: &str) -> Result<String> {
        let status = self.hosts.run(
            "lb-1",
            "$(readlink /proc/$(pgrep -o ^quorate-)/exe) lb status -o json",
        )?;
        let status: Value =
            serde_json::from_str(&status).context("the load balancer reports its status")?;
        let backends = status["backends"].as_array().context("it has backends")?;
        let backend = backends
            .iter()
            .find(|backend| backend["name"] == control_plane_node)
            .with_context(|| format!("{control_plane_node} is one of them"))?;
        Ok(backend["state"].as_str().unwrap_or_default().to_owned())
    }
}

/// etcd's data on the disk of a host that is powered off.
struct Disk {
    data: PathBuf,
    archived: PathBuf,
}

impl Disk {
    fn of(hosts: &Bare, host: &str) -> Result<Self> {
        let folder = hosts.disk(host)?.join("var/lib");
        Ok(Self {
            data: folder.join("etcd"),
            archived: folder.join("etcd.aside"),
        })
    }

    fn empty(&self) -> Result<()> {
        use std::os::unix::fs::PermissionsExt as _;
        fs::rename(&self.data, &self.archived).context("failed to move etcd's data aside")?;
        fs::create_dir(&self.data)?;
        Ok(fs::set_permissions(
            &self.data,
            fs::Permissions::from_mode(0o700),
        )?)
    }

    fn restore(&self) -> Result<()> {
        fs::remove_dir_all(&self.data)?;
        fs::rename(&self.archived, &self.data).context("failed to move etcd's data back")
    }
}
