//! The factor by which this process lengthens its time limits, for slow hosts. Limits on the age of evidence are never scaled.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

static SCALE: AtomicU32 = AtomicU32::new(1);

/// Sets the factor, when the process starts.
pub fn set_scale(factor: u32) {
    SCALE.store(factor, Ordering::Relaxed);
}

/// The factor.
pub fn scale() -> u32 {
    SCALE.load(Ordering::Relaxed)
}

/// A usual time limit, multiplied by the factor.
pub fn scaled(limit: Duration) -> Duration {
    limit.saturating_mul(scale())
}
