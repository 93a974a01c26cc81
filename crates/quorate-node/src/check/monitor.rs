//! Lets the monitor send a test message. It runs in its own unit, so the test has the same proxy and rights as a real message.

use std::{collections::BTreeMap, time::Duration};

use quorate_plan::observation::{Receiver, TrialResult};

use crate::{
    error::ActionError,
    facts::monitor::{self, SERVICE, TEST_REQUEST, TEST_RESULT},
    system::{
        command::{Command, Tools},
        durable,
        paths::Paths,
    },
};

/// Time limit for one run.
const RUN_WITHIN: Duration = Duration::from_secs(80);

pub(super) async fn test(paths: &Paths) -> Result<BTreeMap<Receiver, TrialResult>, ActionError> {
    durable::private_folder(&paths.run(""))?;
    durable::remove(&paths.run(TEST_RESULT))?;
    durable::write(&paths.run(TEST_REQUEST), b"", 0o600)?;
    // The first start may only wait for a run that has begun before the request.
    for _ in 0..2 {
        let ran = Tools::default()
            .run(Command::new("systemctl", RUN_WITHIN).args(["start", SERVICE]))
            .await;
        if let Some(results) = monitor::read(&paths.run(TEST_RESULT))? {
            durable::remove(&paths.run(TEST_RESULT))?;
            return Ok(results);
        }
        if ran.is_err() {
            break;
        }
    }
    durable::remove(&paths.run(TEST_REQUEST))?;
    Err(ActionError::new(
        "the monitor does not run",
        format!("read `journalctl -u {SERVICE}` there"),
    ))
}
