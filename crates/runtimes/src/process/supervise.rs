//! Handles an instance's unexpected exit: records the crash, and restarts the instance with backoff
//! or gives up.

use super::{
    Options,
    instances::Supervisor,
    procs,
    record::{Phase, Record},
    slot::Slot,
    tracked_process::{Exit, TrackedProcess},
};
use mainstay_drivers::runtime::InstanceEvent;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};

const SIGKILL: i32 = 9;

#[derive(Debug, PartialEq, Eq)]
enum RestartDecision {
    StartAgain { attempt: u32, delay: Duration },
    GiveUp,
}

/// Decides whether to restart. The count is reset after a long run, and the delay doubles with each
/// crash in a row.
fn decide_restart(
    allowed: u32,
    restarted: u32,
    uptime: Duration,
    options: &Options,
) -> RestartDecision {
    let restarted = if uptime >= options.steady_after { 0 } else { restarted };
    if restarted >= allowed {
        return RestartDecision::GiveUp;
    }
    // The delay doubles with each restart. The limit of 16 keeps the shift from overflowing.
    let delay =
        options.first_backoff.saturating_mul(1 << restarted.min(16)).min(options.longest_backoff);
    RestartDecision::StartAgain { attempt: restarted + 1, delay }
}

/// Watches a process until it ends. The reference to the runtime is weak: after the runtime was
/// dropped, the processes continue alone.
pub(crate) async fn watch(
    supervisor: Weak<Supervisor>,
    slot: Arc<Slot>,
    process: Arc<TrackedProcess>,
) {
    process.wait_for_exit().await;
    process.reap();
    let Some(delay) = record_exit_locked(&supervisor, &slot, &process).await else { return };
    tokio::time::sleep(delay).await;
    if let Some(supervisor) = supervisor.upgrade() {
        supervisor.restart(&slot, &process).await;
    }
}

async fn record_exit_locked(
    supervisor: &Weak<Supervisor>,
    slot: &Slot,
    process: &Arc<TrackedProcess>,
) -> Option<Duration> {
    let _lock = slot.lock_changes().await;
    supervisor.upgrade()?.record_exit(slot, process).await
}

/// Describes an exit. The status of an adopted process is unknown, but its cgroup shows an OOM
/// kill.
async fn describe_exit(exit: Exit, slot: &Slot) -> String {
    let may_be_killed = matches!(exit, Exit::Signal { number: SIGKILL, .. } | Exit::Unknown);
    let kill = if may_be_killed { slot.limiter.recent_kill().await } else { None };
    kill.map_or_else(
        || exit.to_string(),
        |kill| format!("was killed by the kernel because {}", kill.cause()),
    )
}

impl Supervisor {
    /// Records and announces the exit of the main process, once. The caller must hold the change
    /// lock. Returns the delay until the restart, if there will be one.
    pub async fn record_exit(
        &self,
        slot: &Slot,
        process: &Arc<TrackedProcess>,
    ) -> Option<Duration> {
        let mut record = slot.record().filter(|_| slot.is_current(process))?;
        let detail = describe_exit(process.reap(), slot).await;
        let uptime = procs::age(process.main.start_ticks);
        slot.clear_process();
        let delay =
            match decide_restart(record.spec.restarts, record.restarted, uptime, &self.options) {
                _ if record.phase == Phase::Stopping => {
                    record.phase = Phase::Stopped;
                    None
                }
                RestartDecision::StartAgain { attempt, delay } => {
                    record.restarted = attempt;
                    record.phase = Phase::Restarting { detail: detail.clone() };
                    Some(delay)
                }
                RestartDecision::GiveUp => {
                    record.phase = Phase::Crashed { detail: detail.clone() };
                    None
                }
            };
        if record.phase != Phase::Stopped {
            record.record_crash(&detail);
        }
        slot.set_record(record.clone());
        if record.phase != Phase::Stopped {
            let _ = self.events.send(InstanceEvent::Exited {
                id: slot.id.clone(),
                detail,
                will_restart: delay.is_some(),
            });
        }
        self.save_if_possible(&record).await;
        delay
    }

    /// Restarts the instance, unless it was stopped or started in the meantime.
    async fn restart(self: &Arc<Self>, slot: &Arc<Slot>, ended: &TrackedProcess) {
        let guard = self.guard.borrow().as_ref().and_then(Weak::upgrade);
        let veto = match guard {
            Some(guard) => guard.veto_reason(&slot.id).await,
            None => None,
        };
        let _lock = slot.lock_changes().await;
        let awaits_restart = |r: &Record| {
            matches!(r.phase, Phase::Restarting { .. }) && r.main.as_ref() == Some(&ended.main)
        };
        let Some(record) = slot.record().filter(awaits_restart) else { return };
        if let Some(veto) = veto {
            return self.give_up(slot, record, veto).await;
        }
        match self.start(slot, record.spec.clone(), record.restarted).await {
            Ok(()) => {
                let _ = self.events.send(InstanceEvent::Restarted { id: slot.id.clone() });
            }
            Err(e) => self.give_up(slot, record, e.message).await,
        }
    }

    async fn give_up(&self, slot: &Slot, mut record: Record, detail: String) {
        record.phase = Phase::Crashed { detail: detail.clone() };
        slot.set_record(record.clone());
        let _ = self.events.send(InstanceEvent::Exited {
            id: slot.id.clone(),
            detail,
            will_restart: false,
        });
        self.save_if_possible(&record).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_are_counted_in_a_row_and_wait_longer_each_time() {
        let options = Options::default();
        let soon = Duration::from_secs(1);
        let mut delays = vec![];
        let mut restarted = 0;
        while let RestartDecision::StartAgain { attempt, delay } =
            decide_restart(3, restarted, soon, &options)
        {
            restarted = attempt;
            delays.push(delay);
        }
        assert_eq!(restarted, 3);
        assert!(delays.is_sorted(), "{delays:?}");
        assert!(delays[2] > delays[0], "{delays:?}");
        assert_eq!(decide_restart(0, 0, soon, &options), RestartDecision::GiveUp);
        let again = decide_restart(3, 3, options.steady_after, &options);
        assert_eq!(again, RestartDecision::StartAgain { attempt: 1, delay: options.first_backoff });
        assert!(
            matches!(decide_restart(u32::MAX, 1000, soon, &options), RestartDecision::StartAgain { delay, .. } if delay == options.longest_backoff)
        );
    }
}
