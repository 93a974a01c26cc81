//! Runs `etcdutl` and a temporary etcd. Both come from the image of the node's own etcd: hosts that another tool installed have no other copy, and
//! another version may write data that this etcd cannot read.

use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_etcd::Client;
use quorate_plan::primitives::{image::with_etcdutl, version::Version};
use tokio::time::{Instant, sleep};

use super::running;
use crate::{
    error::ActionError,
    facts,
    images::pull::pull,
    kubernetes::clients,
    runtime::containers::copy_programs,
    system::{
        command::{self, Command, TOOL_WITHIN, Tools},
        durable::FileError,
        paths::Paths,
    },
    utc,
};

/// Time limit for reading a whole database: 8 GiB on a slow disk.
pub(super) const DATABASE_WITHIN: Duration = Duration::from_secs(1800);

const NAMES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// The programs of one etcd image.
pub(crate) struct EtcdPrograms<'a> {
    paths: &'a Paths,
    tools: &'a Tools,
    folder: PathBuf,
}

impl<'a> EtcdPrograms<'a> {
    /// Copies the programs into a folder that the caller has locked and removes later.
    pub(crate) async fn of_image(
        paths: &'a Paths,
        tools: &'a Tools,
        image: &str,
        folder: &Path,
    ) -> Result<Self, ActionError> {
        copy_programs(
            tools,
            &quorate_plan::primitives::image::canonical(image),
            &NAMES,
            folder,
        )
        .await?;
        add_etcdutl(paths, tools, image, folder).await?;
        Ok(Self::in_folder(paths, tools, folder))
    }

    /// Like [`Self::of_image`]. If containerd lacks the image, as on a node with another runtime, they come from the member that runs on `database`.
    pub(super) async fn of_member(
        paths: &'a Paths,
        tools: &'a Tools,
        image: &str,
        database: &Path,
        folder: &Path,
    ) -> Result<Self, ActionError> {
        match Self::of_image(paths, tools, image, folder).await {
            Err(_)
                if !folder.join("etcd").exists()
                    && running::copy_programs(paths, database, &NAMES, folder)? =>
            {
                Ok(Self::in_folder(paths, tools, folder))
            }
            result => result,
        }
    }

    /// Uses the programs in a folder.
    pub(super) fn in_folder(paths: &'a Paths, tools: &'a Tools, folder: &Path) -> Self {
        Self {
            paths,
            tools,
            folder: folder.to_owned(),
        }
    }

    /// A command that ends together with this process.
    fn command(&self, name: &str, within: Duration) -> Result<Command, ActionError> {
        let command = Command::new("setpriv", within).args(["--pdeathsig", "KILL"]);
        let copy = self.folder.join(name);
        if copy.exists() {
            Ok(command.arg(copy))
        } else if command::installed(self.paths, name) {
            Ok(command.arg(name))
        } else {
            Err(ActionError::new(
                format!("`{name}` is neither in etcd's image nor on this host"),
                "install it in /usr/local/bin, from the release of the cluster's etcd",
            ))
        }
    }

    /// Kubernetes' images of etcd 3.5 have no `etcdutl`, but their `etcdctl` still restores. The host's `etcdutl` may be of a later version.
    async fn restorer(&self) -> Result<&'static str, ActionError> {
        if self.folder.join("etcdutl").exists() || !self.folder.join("etcdctl").exists() {
            return Ok("etcdutl");
        }
        let said = self
            .tools
            .run(self.command("etcdctl", TOOL_WITHIN)?.arg("version"))
            .await?
            .text()?;
        Ok(if said.contains("etcdctl version: 3.5.") {
            "etcdctl"
        } else {
            "etcdutl"
        })
    }

    /// The version that etcd reports.
    pub(crate) async fn version(&self) -> Result<Option<Version>, ActionError> {
        let said = self
            .tools
            .run(self.command("etcd", TOOL_WITHIN)?.arg("--version"))
            .await?
            .text()?;
        Ok(said.split_whitespace().find_map(Version::parse))
    }

    /// Verifies the hash of a snapshot, and restores it into a new data directory.
    pub(crate) async fn restore(
        &self,
        snapshot: &Path,
        data: &Path,
        flags: &[String],
    ) -> Result<(), ActionError> {
        let command = self
            .command(self.restorer().await?, DATABASE_WITHIN)?
            .args(["snapshot", "restore"])
            .arg(snapshot);
        self.tools
            .run(command.arg("--data-dir").arg(data).args(flags))
            .await?;
        Ok(())
    }

    /// Runs etcd as the only member on a data directory while `work` uses it. It listens on loopback, and requires a client certificate.
    pub(super) async fn serve<T>(
        &self,
        data: &Path,
        work: impl AsyncFnOnce(&Client) -> Result<T, ActionError>,
    ) -> Result<T, ActionError> {
        let [clients_url, peers_url] =
            free_urls().map_err(FileError::new("find free ports for", data))?;
        let mut command = self
            .command("etcd", DATABASE_WITHIN * 3)?
            .arg("--data-dir")
            .arg(data)
            .args([
                "--force-new-cluster",
                "--log-level=error",
                "--client-cert-auth",
                "--peer-client-cert-auth",
            ])
            .args([
                "--listen-client-urls",
                &clients_url,
                "--advertise-client-urls",
                &clients_url,
            ])
            .args(["--listen-peer-urls", &peers_url]);
        for (flag, file) in [
            ("--cert-file", "etcd/server.crt"),
            ("--key-file", "etcd/server.key"),
            ("--trusted-ca-file", "etcd/ca.crt"),
            ("--peer-cert-file", "etcd/peer.crt"),
            ("--peer-key-file", "etcd/peer.key"),
            // A copy of a member's data has that member's ID and knows its peers. With another CA, it can never reach one of them.
            ("--peer-trusted-ca-file", "front-proxy-ca.crt"),
        ] {
            command = command.arg(flag).arg(self.paths.pki(file));
        }
        let client = clients::etcd(self.paths, &clients_url)?;
        let working = async {
            wait_for_quorum(&client, DATABASE_WITHIN).await?;
            work(&client).await
        };
        self.tools.run_until(command, working).await?
    }
}

/// Takes `etcdutl` from a later image in the same repository, if neither `image` nor the host has it. The member keeps its image, so that all nodes
/// still run the same one.
async fn add_etcdutl(
    paths: &Paths,
    tools: &Tools,
    image: &str,
    folder: &Path,
) -> Result<(), ActionError> {
    let is_needed = !folder.join("etcdutl").exists() && !command::installed(paths, "etcdutl");
    let Some(other) = with_etcdutl(image).filter(|_| is_needed) else {
        return Ok(());
    };

    if !facts::list_images(tools, false, TOOL_WITHIN)
        .await?
        .contains(&other)
    {
        pull(&paths.at(facts::CONTAINERD), &other).await.map_err(|status| ActionError::because(
   format!("{image} has no `etcdutl`, and {other} cannot be pulled"), status.message(),
   "add that image to your mirror, or install `etcdutl` of etcd 3.6 in /usr/local/bin",
  ))?;
    }
    copy_programs(tools, &other, &["etcdutl"], folder).await
}

/// Checks that the certificates of a temporary etcd and its client have not expired. `next` is the advice if they have.
pub(super) fn certificates_are_valid(paths: &Paths, next: &str) -> Result<(), ActionError> {
    for name in ["etcd/server.crt", "etcd/healthcheck-client.crt"] {
        let certificate = facts::read_certificate(&paths.pki(name))?;
        if certificate.is_some_and(|one| one.not_after.unsigned_abs() < utc::now()) {
            return Err(ActionError::new(format!("pki/{name} has expired"), next));
        }
    }
    Ok(())
}

/// Waits for a linearizable read. After it, the member has every write that was acknowledged before.
pub(super) async fn wait_for_quorum(client: &Client, within: Duration) -> Result<(), ActionError> {
    let began = Instant::now();
    while let Err(error) = client.members(true, Duration::from_secs(5)).await {
        if began.elapsed() > within {
            return Err(ActionError::etcd("reaching a quorum")(error));
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

fn free_urls() -> std::io::Result<[String; 2]> {
    let (one, other) = (
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    );
    Ok([one.local_addr()?, other.local_addr()?].map(|address| format!("https://{address}")))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    /// Stands in for containerd with the two official images. Each program contains the name of its image.
    const CTR: &str = r#"#!/bin/sh
layer=$(dirname "$0")/layer
case $4 in
create) mkdir -p "$layer/usr/local/bin"; cd "$layer/usr/local/bin"; echo "$5" >etcd; case $5 in *3.6.5-0) echo "$5" >etcdutl; esac ;;
mounts) echo "mount -t overlay overlay / -o upperdir=/u,lowerdir=$layer.top:$layer,index=off" ;;
delete) rm -r "$layer" ;;
*) echo example.org/etcd:3.6.5-0 ;;
esac
"#;

    #[tokio::test]
    async fn an_image_without_etcdutl_gets_that_of_the_next_one() {
        let machine = crate::testing::machine();
        machine.write("/tools/ctr", CTR);
        let (paths, mut tools) = (&machine.paths, Tools::default());
        let folder = paths.at("/tools");
        fs::set_permissions(folder.join("ctr"), fs::Permissions::from_mode(0o755)).unwrap();
        tools.first = Some(folder.clone());
        EtcdPrograms::of_image(paths, &tools, "example.org/etcd:3.6.4-0", &folder)
            .await
            .unwrap();
        assert_eq!(machine.read("/tools/etcd"), "example.org/etcd:3.6.4-0\n");
        assert_eq!(machine.read("/tools/etcdutl"), "example.org/etcd:3.6.5-0\n");
    }
}
