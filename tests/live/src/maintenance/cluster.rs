//! The cluster that the scenarios about maintenance share. Start at [`Cluster::create`].

use std::fs;

use anyhow::Result;

use super::settings::{FILES, SETTINGS};
use crate::harness::{judge::Api, stage::Stage};

pub const NAME: &str = "live-maintenance";
pub const CONTROL_PLANE: [&str; 3] = ["cp-1", "cp-2", "cp-3"];

/// Three control-plane nodes and a worker on local hosts, created with [`SETTINGS`].
pub struct Cluster {
    pub file: String,
    pub api: Api,
}

impl Cluster {
    pub fn create(stage: &mut Stage) -> Result<Self> {
        let file = stage.local_cluster(NAME, "172.31.75.0/24", 3, 1)?;
        for (name, text) in FILES {
            fs::write(stage.directory.join(name), text)?;
        }
        fs::write(&file, fs::read_to_string(&file)? + SETTINGS)?;
        stage.succeed(&["apply", "--yes", "-f", &file])?;
        let api = Api::of(stage, &file, None)?;
        Ok(Self { file, api })
    }
}
