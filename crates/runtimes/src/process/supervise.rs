//! Handles an instance's unexpected exit: records the crash, and restarts the instance with backoff
//! or gives up.

use super::{
    Options,
    instances::Core,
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

#[derive(Debug, PartialEq, Eq)]
enum RestartDecision {
    StartAgain { attempt: u32, after: Duration },
    GiveUp,
}

/// One that ran for a while begins its count anew; one that keeps falling waits a little longer
/// each time.
fn judge(allowed: u32, restarted: u32, ran: Duration, options: &Options) -> RestartDecision {
    let restarted = if ran >= options.steady_after { 0 } else { restarted };
    if restarted >= allowed {
        return RestartDecision::GiveUp;
    }
    let after =
        options.first_backoff.saturating_mul(1 << restarted.min(16)).min(options.longest_backoff);
    RestartDecision::StartAgain { attempt: restarted + 1, after }
}

/// Watches a process until it ends. The reference to the runtime is weak: after the runtime was
/// dropped, the processes continue alone.
pub(crate) async fn watch(core: Weak<Core>, slot: Arc<Slot>, held: Arc<TrackedProcess>) {
    held.over().await;
    held.reap();
    let Some(after) = note_under_turn(&core, &slot, &held).await else { return };
    tokio::time::sleep(after).await;
    if let Some(core) = core.upgrade() {
        core.restart(&slot, &held).await;
    }
}

async fn note_under_turn(
    core: &Weak<Core>,
    slot: &Slot,
    held: &Arc<TrackedProcess>,
) -> Option<Duration> {
    let _turn = slot.turn().await;
    core.upgrade()?.note_end(slot, held).await
}

/// The exit status of an adopted process is unknown, but its group has counted a kill for lack of
/// memory.
async fn describe(exit: Exit, slot: &Slot) -> String {
    let may_be_killed = matches!(exit, Exit::Signal { number: 9, .. } | Exit::Unseen);
    let kill = if may_be_killed { slot.limiter.recent_kill().await } else { None };
    kill.map_or_else(
        || exit.to_string(),
        |kill| format!("was killed by the kernel because {}", kill.cause()),
    )
}

impl Core {
    /// Records the end of the main process and says so, once; needs the turn. Returns after what
    /// time it is to be started again.
    pub async fn note_end(&self, slot: &Slot, held: &Arc<TrackedProcess>) -> Option<Duration> {
        let mut record = slot.record().filter(|_| slot.holds(held))?;
        let detail = describe(held.reap(), slot).await;
        let ran = procs::age(held.main.start_ticks);
        slot.let_go();
        let after = match judge(record.spec.restarts, record.restarted, ran, &self.options) {
            _ if record.phase == Phase::Stopping => {
                record.phase = Phase::Stopped;
                None
            }
            RestartDecision::StartAgain { attempt, after } => {
                record.restarted = attempt;
                record.phase = Phase::Restarting { detail: detail.clone() };
                Some(after)
            }
            RestartDecision::GiveUp => {
                record.phase = Phase::Crashed { detail: detail.clone() };
                None
            }
        };
        if record.phase != Phase::Stopped {
            record.crashed(&detail);
        }
        slot.know(record.clone());
        if record.phase != Phase::Stopped {
            let _ = self.events.send(InstanceEvent::Exited {
                id: slot.id.clone(),
                detail,
                will_restart: after.is_some(),
            });
        }
        self.save_if_possible(&record).await;
        after
    }

    /// Restarts it, unless it was stopped or started in the meantime.
    async fn restart(self: &Arc<Self>, slot: &Arc<Slot>, ended: &TrackedProcess) {
        let guard = self.guard.borrow().as_ref().and_then(Weak::upgrade);
        let objection = match guard {
            Some(guard) => guard.veto_reason(&slot.id).await,
            None => None,
        };
        let _turn = slot.turn().await;
        let waits = |r: &Record| {
            matches!(r.phase, Phase::Restarting { .. }) && r.main.as_ref() == Some(&ended.main)
        };
        let Some(record) = slot.record().filter(waits) else { return };
        if let Some(objection) = objection {
            return self.give_up(slot, record, objection).await;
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
        slot.know(record.clone());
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
        let mut waits = vec![];
        let mut restarted = 0;
        while let RestartDecision::StartAgain { attempt, after } =
            judge(3, restarted, soon, &options)
        {
            restarted = attempt;
            waits.push(after);
        }
        assert_eq!(restarted, 3);
        assert!(waits.is_sorted(), "{waits:?}");
        assert!(waits[2] > waits[0], "{waits:?}");
        assert_eq!(judge(0, 0, soon, &options), RestartDecision::GiveUp);
        let again = judge(3, 3, options.steady_after, &options);
        assert_eq!(again, RestartDecision::StartAgain { attempt: 1, after: options.first_backoff });
        assert!(
            matches!(judge(u32::MAX, 1000, soon, &options), RestartDecision::StartAgain { after, .. } if after == options.longest_backoff)
        );
    }
}
