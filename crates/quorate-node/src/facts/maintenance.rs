//! Upgrades, maintenance commands and pending reboots of this host.

use quorate_plan::{
    Seen,
    control_plane::{inheritance::KUBELET, settings::Settings},
    derived::edited::Edited,
    observation::{Maintenance, UpgradePart},
};
use serde::{Deserialize, Serialize};

use crate::{
    kubernetes::{kubelet_config, settings},
    system::{
        durable::{self, FileError},
        paths::Paths,
    },
};

/// Names in Quorate's state.
pub(crate) const UPGRADE: &str = "upgrade.json";
pub(crate) const RENEWED: &str = "upgrade/certificates-renewed";
pub(crate) const COMPLETED: &str = "maintenance-completed";
pub(crate) const RESTARTING: &str = "restarting-pods.json";
pub(crate) const UNLOADED: &str = "unloaded.json";
pub(crate) const KEY_CHANGE: &str = "key-change.json";
pub(crate) const PREVIOUS: &str = "previous";
pub(crate) const PREVIOUS_CAUSE: &str = "previous/cause.json";
pub(crate) const EARLIER_SETTINGS: &str = "previous-settings.json";

/// Among the files of this boot: how to revert the fault of a drill.
pub(crate) const FAULT: &str = "fault.json";

/// What a change of files is for.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Cause {
    /// Other settings than these.
    Settings(Settings),
    /// An upgrade of this part.
    Upgrade(UpgradePart),
}

fn edited_files(paths: &Paths) -> Result<Edited, FileError> {
    let mut found = crate::runtime::own_files::all_edited(paths)?;
    found.extend(crate::network::shared_address::edited_earlier(paths)?);
    Ok(found)
}

/// [`look`], and kube-proxy's mode if that is asked for.
pub(super) async fn with_proxy(paths: &Paths, asks_proxy: bool) -> Seen<Maintenance> {
    let mut seen = super::blocking("upgrades and maintenance", paths, look).await;
    if asks_proxy && let Seen::Known { value, .. } = &mut seen {
        value.proxy_mode = super::proxy::running_mode().await.ok();
    }
    seen
}

pub(crate) fn look(paths: &Paths) -> Result<Maintenance, FileError> {
    let settings = settings::applied(paths)?;
    Ok(Maintenance {
        lacks_kubelet_field: kubelet_config::lacks(paths, &settings.of(KUBELET).config.own()),
        proxy_mode: None,
        restarts_pods: match durable::read_json(&paths.state(PREVIOUS_CAUSE))? {
            Some(Cause::Settings(_)) => true,
            Some(Cause::Upgrade(_)) => false,
            None => paths.state(RESTARTING).exists() || paths.state(EARLIER_SETTINGS).exists(),
        },
        unloaded: durable::read_json(&paths.state(UNLOADED))?.unwrap_or_default(),
        key_change: durable::read_json(&paths.state(KEY_CHANGE))?,
        is_hardened: super::hardening::is_complete(paths),
        swap_at_boot: super::swap::returns_at_boot(paths)?,
        lost_at_boot: super::kernel_settings::lost_at_boot(paths)?,
        edited: edited_files(paths)?,
        has_fault: paths.run(FAULT).exists(),
        upgrade_has_renewed: paths.state(RENEWED).exists(),
        settings,
        kept_backups: super::backups::kept(paths)?,
        monitor: super::monitor::look(paths)?,
        shared_metrics: super::monitor::shared_metrics(paths)?,
        reboot_required: paths.at("/run/reboot-required").exists(),
        completed: durable::read_text(&paths.state(COMPLETED))?,
        upgrade: durable::read_json(&paths.state(UPGRADE))?,
    })
}
