//! Gives a new host of a restore its keys, if the backup lacks the key of a CA. Start at [`issue`].
//!
//! kubeadm signs them with a temporary CA that nothing trusts. These placeholders have the right subjects and names, so signing requests are made from
//! them as for a renewal.

use std::{collections::BTreeSet, fs};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_plan::{
    control_plane::certificates::signable,
    kubeadm::{ClusterSettings, Peer},
};
use zeroize::Zeroizing;

use super::{TOOL_WITHIN, Work};
use crate::{
    error::ActionError,
    facts::{self, pki::UNSIGNED},
    kubernetes::{
        clients::needed,
        kubeadm::{Extra, Kubeadm, Private},
    },
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

pub(super) async fn issue(
    work: &Work<'_>,
    settings: &ClusterSettings,
    node: &Peer,
) -> Result<(), ActionError> {
    let paths = work.paths;
    let folder = Private::folder(paths, "certificates")?;
    let staged = Paths::below(folder.path());
    let pki = staged.kubernetes("pki");
    fs::create_dir_all(&pki).map_err(FileError::new("create", &pki))?;
    for (_, ca) in signable().filter(|(_, ca)| paths.kubernetes(ca.key).exists()) {
        copy(paths, &staged, ca.key, 0o600)?;
        copy(paths, &staged, ca.certificate, 0o644)?;
    }
    let extra = Extra {
        certificates: Some(&pki),
        ..Extra::default()
    };
    let kubeadm = Kubeadm::new(paths, work.tools, settings, node, &extra, TOOL_WITHIN)?;
    kubeadm.phase(&["certs", "all"]).await?;
    kubeadm
        .phase_with(
            &["kubeconfig", "all"],
            &[("--kubeconfig-dir", &staged.kubernetes(""))],
        )
        .await?;

    // The record comes first, so that no placeholder ever counts as signed.
    let issued = facts::pki::look(&staged)?.certificates;
    let mut unsigned: BTreeSet<String> =
        durable::read_json(&paths.state(UNSIGNED))?.unwrap_or_default();
    unsigned.extend(
        signable()
            .filter(|(_, ca)| !paths.kubernetes(ca.key).exists())
            .filter_map(|(file, _)| issued.get(file)?.digest.clone()),
    );
    durable::write_json(&paths.state(UNSIGNED), &unsigned)?;
    let (temporary, real) = (
        STANDARD.encode(needed(staged.pki("ca.crt"))?),
        STANDARD.encode(needed(paths.pki("ca.crt"))?),
    );
    for (file, _) in signable() {
        if let Some(stem) = file.strip_suffix(".crt") {
            copy(&staged, paths, &format!("{stem}.key"), 0o600)?;
            copy(&staged, paths, file, 0o644)?;
        } else {
            let bytes = Zeroizing::new(needed(staged.kubernetes(file))?);
            let text = Zeroizing::new(String::from_utf8_lossy(&bytes).replace(&temporary, &real));
            durable::write(&paths.kubernetes(file), text.as_bytes(), 0o600)?;
        }
    }
    Ok(())
}

fn copy(from: &Paths, to: &Paths, file: &str, mode: u32) -> Result<(), ActionError> {
    Ok(durable::write(
        &to.kubernetes(file),
        &Zeroizing::new(needed(from.kubernetes(file))?),
        mode,
    )?)
}
