//! Decides when a stopping database or a running tool is killed: when it makes no progress, never
//! because it is slow. A shutdown checkpoint, or a tool that reads all data, can take very long on
//! a slow disk. A database that is killed meanwhile needs crash recovery, and loses its unlogged
//! data.
//!
//! A family is a process with all its descendants.

use super::{error_context::blocking, family::Family, tracked_process::TrackedProcess, usage};
use mainstay_drivers::runtime::{InstanceSpec, Signal};
use mainstay_model::Result;
use rustix::process::{Pid, Signal as Sig, kill_process};
use std::time::{Duration, Instant};

/// A write to a working disk takes less than this.
const MAX_WRITE_TIME: Duration = Duration::from_secs(15 * 60);

/// Sends the stop signal to the main process only, which stops its children in the right order.
/// Returns when it has exited, or has made no progress for the spec's grace period.
pub(crate) async fn stop_gracefully(
    process: &TrackedProcess,
    family: &Family,
    spec: &InstanceSpec,
) -> Result<()> {
    process.signal(match spec.stop_signal {
        Signal::Term => Sig::TERM,
        Signal::Int => Sig::INT,
        Signal::Quit => Sig::QUIT,
        Signal::Kill => Sig::KILL,
    })?;
    tokio::select! {
        () = process.wait_for_exit() => Ok(()),
        failed = keep_thawed(family, process.main.pid) => failed,
        stalled = wait_for_stall(family, spec.grace, WorkKind::Disk) => {
            let pid = process.main.pid;
            tracing::warn!(pid, "process {pid} was asked to stop, made no progress for {:?} and is being killed", spec.grace);
            stalled
        }
    }
}

/// Resumes the family whenever it is frozen, as a primary without a lease is. A frozen process
/// would never act on the stop signal. This returns only with an error.
async fn keep_thawed(family: &Family, main: i32) -> Result<()> {
    loop {
        if super::procs::stat(main).is_some_and(|stat| stat.state == 'T') {
            let family = family.clone();
            let members = blocking(move || Ok(family.direct_members())).await?;
            members
                .iter()
                .filter_map(|stat| Pid::from_raw(stat.pid))
                .for_each(|pid| _ = kill_process(pid, Sig::CONT));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The kind of activity that counts as progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// Only disk reads and writes count, because a process that ignores a stop request may still
    /// use the processor.
    Disk,
    /// Processor time counts too, for tools that read from the page cache.
    Any,
}

/// Waits until the family has made no progress for `timeout`.
pub(crate) async fn wait_for_stall(
    family: &Family,
    timeout: Duration,
    work: WorkKind,
) -> Result<()> {
    let interval = (timeout / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
    let mut timer = StallTimer::new(Instant::now());
    loop {
        tokio::time::sleep(interval).await;
        let family = family.clone();
        let activity = blocking(move || Ok(usage::sample_activity(&family, work))).await?;
        if timer.stalled_for(activity, Instant::now()) >= timeout {
            return Ok(());
        }
    }
}

/// One sample of a family's activity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    /// Bytes read from and written to the disk, or processor time if these cannot be read.
    pub counter: u64,
    /// Whether a member waits for the disk. No counter moves during a long flush.
    pub waits_for_disk: bool,
}

struct StallTimer {
    /// The counter of the previous sample.
    counter: Option<u64>,
    /// When there was last progress.
    since: Instant,
    /// Since when the family has been waiting for the same write.
    waiting_since: Option<Instant>,
}

impl StallTimer {
    fn new(now: Instant) -> Self {
        StallTimer { counter: None, since: now, waiting_since: None }
    }

    /// Takes a sample, and returns how long there has been no progress.
    fn stalled_for(&mut self, activity: Activity, now: Instant) -> Duration {
        let has_progressed =
            self.counter.replace(activity.counter).is_some_and(|before| before != activity.counter);
        if has_progressed || !activity.waits_for_disk {
            self.waiting_since = None;
        }
        let is_writing = activity.waits_for_disk
            && now.duration_since(*self.waiting_since.get_or_insert(now)) < MAX_WRITE_TIME;
        if has_progressed || is_writing {
            self.since = now;
        }
        now.duration_since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_stands_still_is_still() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timer = StallTimer::new(start);
        let mut stalled_for = |counter, waits_for_disk, seconds| {
            timer.stalled_for(Activity { counter, waits_for_disk }, at(seconds)).as_secs()
        };
        assert_eq!(
            [stalled_for(5, false, 10), stalled_for(6, false, 50), stalled_for(6, false, 80)],
            [10, 0, 30],
            "it writes, then it does not"
        );
        assert_eq!(
            [stalled_for(6, true, 100), stalled_for(6, true, 900), stalled_for(6, false, 930)],
            [0, 0, 30],
            "a long flush"
        );
        assert_eq!(
            [stalled_for(6, true, 1000), stalled_for(6, true, 1899), stalled_for(6, true, 1960)],
            [0, 0, 61],
            "a disk that does not answer"
        );
    }
}
