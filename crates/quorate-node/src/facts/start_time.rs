//! The start time of a process, from `/proc`.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use crate::{
    durable::{self, FileError},
    paths::Paths,
};

/// Clock ticks per second in a process's start time. On this architecture the kernel always reports this number to user space.
const TICKS: f64 = 100.0;

/// When a process started, since 1970, to a few hundredths of a second. `None`: it has ended in the meantime.
pub(super) fn started(paths: &Paths, process: &Path) -> Result<Option<Duration>, FileError> {
    let up = durable::read_text(&paths.at("/proc/uptime"))?.unwrap_or_default();
    let up: Option<f64> = up.split(' ').next().and_then(|word| word.parse().ok());
    let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
    // The process name is in parentheses and may contain any character.
    let start = stat.rsplit_once(')').and_then(|(_, rest)| {
        let word = rest.split_whitespace().nth(19)?;
        word.parse::<f64>().ok()
    });
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let (Some(up), Some(start), Ok(now)) = (up, start, now) else {
        return Ok(None);
    };
    let age = Duration::try_from_secs_f64((up - start / TICKS).max(0.0));
    Ok(age.ok().and_then(|age| now.checked_sub(age)))
}

#[cfg(test)]
pub(super) mod tests {
    use super::TICKS;
    use crate::testing;

    /// Creates a process that started this many seconds ago.
    pub(crate) fn process(machine: &testing::Machine, pid: u32, name: &str, ago: f64) {
        machine.write(&format!("/proc/{pid}/comm"), format!("{name}\n"));
        let before: String = (3..22).map(|_| " 0").collect();
        let start = ((10_000.0 - ago) * TICKS) as u64;
        let stat = format!("{pid} (a) b) S{} {start} 0 0\n", &before[2..]);
        machine.write(&format!("/proc/{pid}/stat"), stat);
    }
}
