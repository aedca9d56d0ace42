//! Decides when a stopping database or a running tool is killed: when it makes no progress, never
//! because it is slow. A shutdown checkpoint, or a tool that reads all data, can take very long on
//! a slow disk. A database that is killed meanwhile needs crash recovery, and loses its unlogged
//! data.

use super::{error_context::blocking, family::Family, tracked_process::TrackedProcess, usage};
use mainstay_drivers::runtime::{InstanceSpec, Signal};
use mainstay_model::Result;
use rustix::process::{Pid, Signal as Sig, kill_process};
use std::time::{Duration, Instant};

/// A write to a working disk takes less than this.
const ONE_WRITE: Duration = Duration::from_secs(15 * 60);

/// The polite half of a stop: the signal goes to the main process alone, which knows the order in
/// which its children end. Returns when it has ended, or has done nothing for the spec's grace.
pub(crate) async fn ask_to_end(
    held: &TrackedProcess,
    family: &Family,
    spec: &InstanceSpec,
) -> Result<()> {
    held.signal(match spec.stop_signal {
        Signal::Term => Sig::TERM,
        Signal::Int => Sig::INT,
        Signal::Quit => Sig::QUIT,
        Signal::Kill => Sig::KILL,
    })?;
    tokio::select! {
        () = held.over() => Ok(()),
        failed = keep_thawed(family, held.main.pid) => failed,
        still = stands_still(family, spec.grace, WorkKind::Disk) => {
            let pid = held.main.pid;
            tracing::warn!(pid, "process {pid} was asked to stop, made no progress for {:?} and is being killed", spec.grace);
            still
        }
    }
}

/// A process that is frozen, as a primary without a lease is, would never act on the signal.
async fn keep_thawed(family: &Family, main: i32) -> Result<()> {
    loop {
        if super::procs::look(main).is_some_and(|stat| stat.state == 'T') {
            let family = family.clone();
            let members = blocking(move || Ok(family.near())).await?;
            members
                .iter()
                .filter_map(|stat| Pid::from_raw(stat.pid))
                .for_each(|pid| _ = kill_process(pid, Sig::CONT));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// What counts as work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// The bytes it reads from and writes to a disk. A process that ignores a request to stop may
    /// still be busy with that.
    Disk,
    /// Processor time as well, for tools that read what the system has in memory.
    Any,
}

/// Returns when nothing of the family has moved for so long.
pub(crate) async fn stands_still(family: &Family, timeout: Duration, work: WorkKind) -> Result<()> {
    let pause = (timeout / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
    let mut stillness = StallTimer::new(Instant::now());
    loop {
        tokio::time::sleep(pause).await;
        let family = family.clone();
        let look = blocking(move || Ok(usage::moves(&family, work))).await?;
        if stillness.lasts(look, Instant::now()) >= timeout {
            return Ok(());
        }
    }
}

/// What a look at a family shows of its work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Moves {
    /// Bytes read from and written to the disk, or processor time if these cannot be read.
    pub done: u64,
    /// A member waits for the disk, as in the middle of a long flush, when nothing is counted.
    pub waits_for_disk: bool,
}

struct StallTimer {
    done: Option<u64>,
    since: Instant,
    /// Since when it waits for one and the same write.
    waiting: Option<Instant>,
}

impl StallTimer {
    fn new(now: Instant) -> Self {
        StallTimer { done: None, since: now, waiting: None }
    }

    /// For how long nothing has moved.
    fn lasts(&mut self, look: Moves, now: Instant) -> Duration {
        let moved = self.done.replace(look.done).is_some_and(|before| before != look.done);
        if moved || !look.waits_for_disk {
            self.waiting = None;
        }
        let patient =
            look.waits_for_disk && now.duration_since(*self.waiting.get_or_insert(now)) < ONE_WRITE;
        if moved || patient {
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
        let mut stillness = StallTimer::new(start);
        let mut lasts = |done, waits_for_disk, seconds| {
            stillness.lasts(Moves { done, waits_for_disk }, at(seconds)).as_secs()
        };
        assert_eq!(
            [lasts(5, false, 10), lasts(6, false, 50), lasts(6, false, 80)],
            [10, 0, 30],
            "it writes, then it does not"
        );
        assert_eq!(
            [lasts(6, true, 100), lasts(6, true, 900), lasts(6, false, 930)],
            [0, 0, 30],
            "a long flush"
        );
        assert_eq!(
            [lasts(6, true, 1000), lasts(6, true, 1899), lasts(6, true, 1960)],
            [0, 0, 61],
            "a disk that does not answer"
        );
    }
}
