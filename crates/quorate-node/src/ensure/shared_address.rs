//! Configures this host for the address that control-plane nodes share.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt as _,
    time::Duration,
};

use quorate_plan::{NodeName, Permit, kubeadm::Peer, state};
use tokio::{net::TcpStream, time::timeout};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    network::shared_address::{
        BALANCER_UNIT, CHECK, CONFIG, NOTE, Note, RULES, RULES_UNIT, UNIT, WATCHDOG,
        earlier_originals, files, watchdog,
    },
    runtime::own_files,
    system::{
        command::{Command, installed},
        durable::{self, FileError},
        interfaces::interface_of,
        paths::{BALANCER_CA, Paths},
    },
};

/// Time limit for stopping a load balancer, which gives open connections a minute.
const BALANCER_ENDS_WITHIN: Duration = Duration::from_secs(75);

/// Time limit for one attempt to connect to the address.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);

impl Act for state::SharedAddress {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        set(work, &self.node, self.address, self.port, &self.peers).await
    }
}

impl Act for state::SharedAddressPeerRemoved {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        forget(work, &self.peer).await
    }
}

impl Act for state::SharedAddressRemoved {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        leave(work).await
    }
}

impl Act for state::SingleHolder {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        // keepalived starts as a backup, and removes the address then.
        work.systemctl(&["restart", UNIT]).await
    }
}

/// Adds this host to the shared address, with `peers` and the already known ones, and waits until one of the hosts holds the address.
///
/// # Errors
/// If a program is not installed or fails, or no host holds the address in time.
pub(crate) async fn set(
    work: &Work<'_>,
    node: &Peer,
    address: IpAddr,
    port: u16,
    peers: &BTreeSet<Peer>,
) -> Result<(), ActionError> {
    for program in ["keepalived", "nft"] {
        if !installed(work.paths, program) {
            return Err(ActionError::new(
                format!("{program} is not installed on this host"),
                "run `quorate apply`, which installs it, or install the package of that name there",
            ));
        }
    }
    let interface = interface_of(node.address).ok_or_else(|| {
        ActionError::new(
            format!(
                "no interface of this host has {}, where its peers reach it",
                node.address
            ),
            "look at `ip address` on this host, and at its `address` in the cluster file",
        )
    })?;
    let before: Option<Note> = durable::read_derived_json(&work.paths.state(NOTE))?;
    let mut known = before
        .as_ref()
        .map(|note| note.peers.clone())
        .unwrap_or_default();
    let others = peers.iter().filter(|peer| *peer != node);
    known.extend(others.map(|peer| (peer.name.clone(), peer.address)));
    let note = Note {
        address,
        port,
        node: node.name.clone(),
        own: node.address,
        interface,
        peers: known,
    };
    place(work, before.as_ref(), &note).await?;
    let endpoint = SocketAddr::new(address, port);
    work.wait(
        &format!("a load balancer to answer at {endpoint}"),
        || async {
            match timeout(CONNECTS_WITHIN, TcpStream::connect(endpoint)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("no answer".to_owned()),
            }
        },
    )
    .await
}

/// Writes the generated files and reloads the units. The record is written last: if the action is interrupted before, it runs again.
async fn place(work: &Work<'_>, before: Option<&Note>, note: &Note) -> Result<(), ActionError> {
    let mut renewed = before != Some(note);
    adopt_edited(work.paths)?;
    for (path, text, mode) in files(work.paths, note) {
        renewed |= own_files::write(work.paths, path, &text, mode)?;
    }
    own_files::write(
        work.paths,
        own_files::unit(WATCHDOG),
        &watchdog(work.paths),
        0o644,
    )?;
    open_folder(work.paths)?;
    let systemctl = |args: &[&str]| {
        work.tools
            .run(Command::new("systemctl", TOOL_WITHIN).args(args))
    };
    systemctl(&["daemon-reload"]).await?;
    systemctl(&["enable", RULES_UNIT, UNIT, WATCHDOG]).await?;
    // The rules are replaced in one transaction. keepalived reloads its configuration and keeps the address if it has it.
    let verb = if renewed {
        "reload-or-restart"
    } else {
        "start"
    };
    // The unit of the rules stays active after a firewall has deleted them.
    systemctl(&["reload-or-restart", RULES_UNIT]).await?;
    systemctl(&[verb, UNIT]).await?;
    systemctl(&["start", WATCHDOG]).await?;
    Ok(durable::write_json(&work.paths.state(NOTE), note)?)
}

/// Records the texts that an earlier release gave to files that were edited since. They can no longer be derived after the settings have changed.
pub(super) fn adopt_edited(paths: &Paths) -> Result<(), FileError> {
    let originals = earlier_originals(paths)?;
    originals
        .into_iter()
        .try_for_each(|(path, text)| own_files::adopt(paths, &path, &text))
}

/// Makes the units read their files again.
pub(super) async fn reload(work: &Work<'_>) -> Result<(), ActionError> {
    match durable::read_derived_json(&work.paths.state(NOTE))? {
        Some(note) => place(work, None, &note).await,
        None => Ok(()),
    }
}

/// Opens the folder for the check, which runs as the user `nobody`. Files with secrets in it have their own modes.
fn open_folder(paths: &Paths) -> Result<(), ActionError> {
    let check = paths.at(CHECK);
    let folder = check.parent().expect("the check has a parent directory");
    fs::set_permissions(folder, fs::Permissions::from_mode(0o755))
        .map_err(FileError::new("set the permissions of", folder))?;
    Ok(())
}

/// Removes a peer.
///
/// # Errors
/// If a program fails.
pub(crate) async fn forget(work: &Work<'_>, peer: &NodeName) -> Result<(), ActionError> {
    let Some(before) = durable::read_derived_json::<Note>(&work.paths.state(NOTE))? else {
        return Ok(());
    };
    let mut note = before.clone();
    note.peers.remove(peer);
    place(work, Some(&before), &note).await
}

/// Removes this host from the shared address. Another one holds the address, and this host no longer redirects or balances connections.
///
/// # Errors
/// If a program fails.
pub(crate) async fn leave(work: &Work<'_>) -> Result<(), ActionError> {
    let paths = work.paths;
    adopt_edited(paths)?;
    // Stop them in the order in which connections pass through them. When keepalived stops it notifies the others, and another one takes the address
    // immediately.
    for (unit, within) in [
        (WATCHDOG, TOOL_WITHIN),
        (UNIT, TOOL_WITHIN),
        (RULES_UNIT, TOOL_WITHIN),
        (BALANCER_UNIT, BALANCER_ENDS_WITHIN),
    ] {
        if paths.unit(unit).exists() {
            let stop = Command::new("systemctl", within).args(["disable", "--now", unit]);
            work.tools.run(stop).await?;
            own_files::remove(paths, own_files::unit(unit))?;
        }
    }
    let reload = Command::new("systemctl", TOOL_WITHIN).arg("daemon-reload");
    work.tools.run(reload).await?;
    for file in [CONFIG, CHECK, BALANCER_CA] {
        own_files::remove(paths, file)?;
    }
    durable::remove(&paths.balancer())?;
    durable::remove(&paths.state(RULES))?;
    // Remove the record last: observations depend on it.
    Ok(durable::remove(&paths.state(NOTE))?)
}
