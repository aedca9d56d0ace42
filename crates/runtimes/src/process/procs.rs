//! Reads `/proc`: which processes exist, their start times, and their parents and sessions.

use super::{error_context::ErrorContext, record::Main};
use mainstay_model::{Result, Time};
use procfs::{FromRead, process::Stat};
use std::{
    fs,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// One process, also when it is a zombie.
pub(crate) fn look(pid: i32) -> Option<Stat> {
    Stat::from_file(format!("/proc/{pid}/stat")).ok()
}

pub(crate) fn all() -> Vec<Stat> {
    let Ok(entries) = fs::read_dir("/proc") else { return vec![] };
    let pids = entries.flatten().filter_map(|e| e.file_name().to_str()?.parse().ok());
    pids.filter_map(look).collect()
}

/// Neither a zombie nor being buried.
pub(crate) fn lives(stat: &Stat) -> bool {
    !matches!(stat.state, 'Z' | 'X' | 'x')
}

pub(crate) fn is(stat: &Stat, main: &Main) -> bool {
    stat.pid == main.pid && stat.starttime == main.start_ticks
}

/// Changes with every start of the machine; pids and start times mean nothing across it.
pub(crate) fn boot_id() -> Result<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .doing(|| "could not read the boot id of the host")?;
    Ok(text.trim().into())
}

/// How long ago a process with this start time was started; no clock of the wall in it.
pub(crate) fn age(start_ticks: u64) -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let now = Duration::new(now.tv_sec.unsigned_abs(), now.tv_nsec.unsigned_abs() as u32);
    let per_second = procfs::ticks_per_second().max(1);
    now.saturating_sub(Duration::from_millis(start_ticks.saturating_mul(1000) / per_second))
}

/// Whether the process has another network than we have. `false` if that cannot be read.
pub(crate) fn is_offline(pid: i32) -> bool {
    let network = |of: &str| fs::read_link(format!("/proc/{of}/ns/net")).ok();
    network(&pid.to_string()).is_some_and(|its| network("self").is_some_and(|ours| ours != its))
}

/// The process, and what it starts from now on, is the first to be killed when memory runs out.
/// Where that is not allowed, it runs anyway.
pub(crate) fn put_behind(pid: i32) {
    let _ = fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
}

/// How often the kernel has killed for want of memory since it was started.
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
        let me = look(std::process::id().cast_signed()).expect("our own stat");
        assert!(lives(&me));
        assert!(age(me.starttime) < Duration::from_secs(3600));
        assert!(all().iter().any(|p| p.pid == me.pid));
        assert_eq!(boot_id().expect("boot id").len(), 36);
    }
}
