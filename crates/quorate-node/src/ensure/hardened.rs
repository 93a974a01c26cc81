//! Gives the files of kubelet and etcd the modes and owners of the CIS benchmark.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, chown},
};

use quorate_plan::{Permit, state};

use super::{Act, TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::hardening::{self, ETCD_USER, id_in},
    system::{command::Command, durable::FileError, paths::Paths},
};

impl Act for state::Hardened {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let paths = work.paths;
        if hardening::etcd_data(paths)?.is_some() {
            if id_in(paths, "/etc/group").is_none() {
                let group = Command::new("groupadd", TOOL_WITHIN).args(["--system", ETCD_USER]);
                work.tools.run(group).await?;
            }
            if id_in(paths, "/etc/passwd").is_none() {
                let user = Command::new("useradd", TOOL_WITHIN)
                    .args(["--system", "--gid", ETCD_USER, "--no-create-home"])
                    .args([
                        "--home-dir",
                        "/nonexistent",
                        "--shell",
                        "/usr/sbin/nologin",
                        ETCD_USER,
                    ]);
                work.tools.run(user).await?;
            }
        }
        Ok(set(paths)?)
    }
}

/// Keeps a hardened host so after an action. kubeadm and packages write the files with their own modes.
pub(super) fn keep(work: &Work<'_>) -> Result<(), FileError> {
    let before = work
        .seen
        .host(work.node)
        .and_then(|facts| facts.maintenance.get());
    match before.is_ok_and(|own| own.is_hardened) {
        true => set(work.paths),
        false => Ok(()),
    }
}

fn set(paths: &Paths) -> Result<(), FileError> {
    for file in hardening::private_files(paths)?
        .into_iter()
        .filter(|file| file.exists())
    {
        fs::set_permissions(&file, Permissions::from_mode(0o600))
            .map_err(FileError::new("change the mode of", &file))?;
    }
    if let Some(data) = hardening::etcd_data(paths)?.filter(|data| data.exists()) {
        chown(
            &data,
            id_in(paths, "/etc/passwd"),
            id_in(paths, "/etc/group"),
        )
        .map_err(FileError::new("change the owner of", &data))?;
    }
    Ok(())
}
