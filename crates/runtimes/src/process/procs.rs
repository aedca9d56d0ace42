//! Reads `/proc`: which processes exist, their start times, and their parents and sessions.

use super::{error_context::ErrorContext, record::ProcessId};
use mainstay_model::{Result, Time};
use procfs::{FromRead, process::Stat};
use std::{
    fs,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Reads the status of a process, which may be a zombie.
pub(crate) fn stat(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

pub(crate) fn all() -> Vec<Stat> {
    let Ok(entries) = fs::read_dir("/proc") else { return vec![] };
    let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
    pids.filter_map(stat).collect()
}

/// Whether the process is neither a zombie nor dead.
pub(crate) fn is_alive(stat: &Stat) -> bool {
    !matches!(stat.state, 'Z' | 'X' | 'x')
}

pub(crate) fn is_same_process(stat: &Stat, main: &ProcessId) -> bool {
    stat.pid == main.pid && stat.starttime == main.start_ticks
}

/// Returns an ID that changes with every boot. Pids and start times are valid only within one boot.
pub(crate) fn boot_id() -> Result<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .with_context(|| "could not read the boot id of the host")?;
    Ok(text.trim().into())
}

/// Returns the age of a process with this start time. It does not depend on the wall clock.
pub(crate) fn age(start_ticks: u64) -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let now = Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32);
    let per_second = procfs::ticks_per_second().max(1);
    now.saturating_sub(Duration::from_millis(start_ticks.saturating_mul(1000) / per_second))
}

/// Whether the process is in another network namespace. Returns `false` if that cannot be read.
pub(crate) fn is_offline(pid: i32) -> bool {
    let network = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).ok();
    network(&pid.to_string())
        .is_some_and(|theirs| network("self").is_some_and(|ours| ours != theirs))
}

/// Makes the process and its future children the first victims of the OOM killer. A failure is
/// ignored.
pub(crate) fn prefer_for_oom_kill(pid: i32) {
    let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
}

/// Returns the number of OOM kills since boot.
pub(crate) fn oom_kills() -> u64 {
    let text = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
}

pub(crate) fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time::from_micros(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_lives_and_is_young() {
        let me = stat(std::process::id().cast_signed()).expect("our own stat");
        assert!(is_alive(&me));
        assert!(age(me.starttime) < Duration::from_secs(3600));
        assert!(all().iter().any(|p| p.pid == me.pid));
        assert_eq!(boot_id().expect("boot id").len(), 36);
    }
}
