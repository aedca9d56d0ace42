//! The failover state machine of one node, driven by its cluster's leader key. It does no I/O: it
//! is given events and the time, in milliseconds of a monotonic clock, and returns actions.
//!
//! After every call, the runner first saves [`FailoverMachine::kept`], then applies
//! [`FailoverMachine::own_gate`] and [`DurableState::cut_off_from`], and only then performs the
//! actions or passes an answer on.

mod candidates;
mod primary;
mod sync_replicas;
mod takeover;

use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, ElectionReply, LeaderPhase, LeaderRecord, VersionedRecord},
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Clients reach the primary for so long after it *sent* a renewal that was confirmed.
    pub lease: u64,
    /// A key that has not changed for so long since it was *seen* may be claimed. Longer than the
    /// lease by more than clocks differ.
    pub stale: u64,
    pub renew: u64,
    /// Without a confirmed renewal for so long, the candidates are asked to promise instead.
    pub failsafe: u64,
    /// A crashed primary has so long to start again where it is.
    pub restart: u64,
}

impl Timing {
    pub fn with_lease(lease: u64) -> Timing {
        Timing {
            lease,
            stale: lease * 17 / 15,
            renew: 1000,
            failsafe: 1500,
            restart: lease.max(5000),
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Timing::with_lease(mainstay_model::leader::DEFAULT_LEASE_MS)
    }
}

/// Between two rounds of questions to other nodes, and before failed work is tried again.
const AGAIN: u64 = 500;
/// etcd is taken to answer for so long after it did.
const FRESH: u64 = 1500;
/// When etcd answers again, the primary has so long to renew the key before that counts as stale:
/// it may have been cut off too.
const AFTER_OUTAGE: u64 = 2500;

/// An agent that did nothing for so long was paused, as all others may have been.
const PAUSED: u64 = 2000;

/// What must survive a restart of the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableState {
    /// The epoch in which this node took the role. Set until the node is fenced, or the control
    /// plane decides again.
    pub led: Option<u64>,
    pub gave_up: bool,
    /// Every node that may be a candidate of this primary, by a write of unknown outcome too.
    #[serde(rename = "heirs")]
    pub candidates: BTreeSet<NodeId>,
    /// The highest epoch that this node was sealed for, and the primaries that it is cut off from:
    /// one whose clock is broken may still run.
    pub sealed: u64,
    pub cut_off_from: BTreeSet<NodeId>,
    /// Whether the engine may have been told to wait for replicas.
    pub waits: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Engine {
    #[default]
    Unknown,
    Down,
    Starting,
    Primary,
    Replica {
        is_connected: bool,
    },
}

#[derive(Debug, Clone, Default)]
pub struct EngineObservation {
    pub engine: Engine,
    pub position: Option<WalPosition>,
    /// Connected to a primary, with how much each has on its disk where that is known.
    pub replicas: BTreeMap<NodeId, Option<u64>>,
}

/// Whether clients may reach the node itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnGate {
    Open,
    Until(u64),
    /// As before the agent started.
    Unchanged,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Answered by [`FailoverMachine::wrote`]. One at a time.
    Write { revision: i64, key: LeaderRecord },
    /// A yes is passed to [`FailoverMachine::promised`].
    Promise { to: NodeId, epoch: u64, round: u64 },
    /// An answer is passed to [`FailoverMachine::answered`].
    Seal { to: NodeId, epoch: u64, primary: NodeId },
    /// Without `has_lost`, it is unknown whether another node has taken over.
    Kill { has_lost: bool },
    /// Answered by [`FailoverMachine::worked`]. One at a time.
    Work(EngineAction),
}

#[derive(Debug, Clone, PartialEq)]
pub enum EngineAction {
    /// Unless it was stopped on purpose.
    Start,
    Promote,
    Follow(NodeId),
    /// For good.
    Fence,
    /// Writes are acknowledged when one of these has them, or with none at once. Tells the position
    /// from which that holds.
    WaitFor(BTreeSet<NodeId>),
}

/// Tells an engine that hangs from one that answers slowly, or at once with an error.
#[derive(Debug, Default)]
pub struct HangDetector {
    since: Option<u64>,
}

/// What is known of an engine that a look got no answer from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sign {
    Nothing,
    /// It uses the processor.
    Busy,
    /// It answers, though too late for a look.
    Alive,
}

impl HangDetector {
    /// A look that took so long without a result got no answer.
    const UNANSWERED: u64 = 2_000;
    const BUSY_HANGS_AFTER: u64 = 60_000;

    /// An engine that hangs counts as one that is starting: it has the time of a restart to answer
    /// again.
    pub fn judge(
        &mut self,
        look: EngineObservation,
        sign: Sign,
        timing: Timing,
        (asked_at, now): (u64, u64),
    ) -> EngineObservation {
        let is_silent = look.engine == Engine::Unknown
            && sign != Sign::Alive
            && now >= asked_at + Self::UNANSWERED;
        // Not from `asked_at`: one look that spans a pause of the whole machine says nothing of the
        // engine.
        self.since = is_silent.then(|| self.since.unwrap_or_else(|| now - Self::UNANSWERED));
        let limit = if sign == Sign::Busy { Self::BUSY_HANGS_AFTER } else { timing.restart };
        let hangs = self.since.is_some_and(|since| now >= since + limit);
        if hangs { EngineObservation { engine: Engine::Starting, ..look } } else { look }
    }
}

pub struct FailoverMachine {
    me: NodeId,
    timing: Timing,
    pub kept: DurableState,
    started: u64,
    /// When it last ran, and when it went on after its last pause.
    ran_at: u64,
    resumed_at: Option<u64>,
    seen: Option<VersionedRecord>,
    seen_at: u64,
    etcd_at: Option<u64>,
    /// Since when it has answered without a break.
    etcd_since: u64,
    look: EngineObservation,
    /// The write under way, and when it was sent.
    writing: Option<(LeaderRecord, u64)>,
    working: Option<EngineAction>,
    /// No work before then.
    rest_until: u64,
    /// No question to others, and no kill, before then.
    quiet_until: u64,
    primary: primary::State,
    takeover: takeover::State,
}

impl FailoverMachine {
    pub fn new(me: NodeId, kept: DurableState, timing: Timing, now: u64) -> FailoverMachine {
        FailoverMachine {
            me,
            timing,
            kept,
            started: now,
            ran_at: now,
            resumed_at: None,
            seen: None,
            seen_at: now,
            etcd_at: None,
            etcd_since: now,
            look: EngineObservation::default(),
            writing: None,
            working: None,
            rest_until: 0,
            quiet_until: 0,
            primary: primary::State::default(),
            // It may have promised just before it was restarted.
            takeover: takeover::State::promised_until(now + timing.stale),
        }
    }

    fn key(&self) -> Option<&LeaderRecord> {
        self.seen.as_ref().map(|seen| &seen.record)
    }

    /// In any order, and from anywhere.
    pub fn saw(&mut self, value: &VersionedRecord, now: u64) {
        if self.seen.as_ref().is_some_and(|seen| seen.revision >= value.revision) {
            return;
        }
        (self.seen, self.seen_at) = (Some(value.clone()), now);
        let key = &value.record;
        self.takeover.claimed = false;
        if key.epoch >= self.kept.sealed && (key.paused || key.has_leader()) {
            self.kept.cut_off_from.retain(|old| {
                *old != key.last_primary
                    && key.replaced.iter().any(|replaced| replaced.node == *old)
            });
        }
        if key.last_primary != self.me || self.kept.led.is_some_and(|led| led > key.epoch) {
            return;
        }
        let is_new_epoch = key.has_leader() && self.kept.led != Some(key.epoch);
        if is_new_epoch {
            (self.kept.led, self.kept.gave_up) = (Some(key.epoch), false);
            self.primary.reset();
        }
        if is_new_epoch || key.has_leader() && self.primary.has_written() {
            // No write that was sent on an earlier revision can succeed any more.
            self.kept.candidates = key.candidates.clone();
        } else if key.has_leader() {
            // After a restart, the value may be older than what this node wrote before.
            self.kept.candidates.extend(key.candidates.iter().cloned());
        } else if key.paused && key.phase == LeaderPhase::Open {
            self.release();
        }
    }

    /// The node is not started again with the data that it has.
    pub fn fenced(&mut self) {
        if !self.key().is_some_and(|key| key.has_leader() && key.last_primary == self.me) {
            self.release();
        }
    }

    fn release(&mut self) {
        self.kept = DurableState {
            waits: self.kept.waits,
            sealed: self.kept.sealed,
            ..DurableState::default()
        };
        self.primary.reset();
    }

    /// etcd has answered a read.
    pub fn heard_etcd(&mut self, now: u64) {
        if self.etcd_at.replace(now).is_none_or(|at| now >= at + FRESH) {
            self.etcd_since = now;
        }
    }

    pub fn looked(&mut self, look: EngineObservation, now: u64) {
        self.note_time(now);
        self.note_look(&look, now);
        self.look = look;
    }

    /// The time of its own pause is held against no other node.
    fn note_time(&mut self, now: u64) {
        let pause = now.saturating_sub(self.ran_at);
        if pause >= PAUSED {
            self.resumed_at = Some(now);
            self.primary.in_step.postpone(pause);
        }
        self.ran_at = now;
    }

    /// With the new revision, if the write is known to have succeeded.
    pub fn wrote(&mut self, revision: Option<i64>, now: u64) {
        let (Some((record, sent)), Some(revision)) = (self.writing.take(), revision) else {
            return;
        };
        let value = VersionedRecord { revision, record };
        self.saw(&value, now);
        if value.record.has_leader() && self.kept.led == Some(value.record.epoch) {
            self.primary.confirm(sent);
        }
    }

    /// Reports the end of an action. `outcome` is the position from [`EngineAction::WaitFor`], 0
    /// for other actions, or `None` if it failed.
    pub fn worked(&mut self, outcome: Option<u64>, now: u64) {
        self.rest_until = if outcome.is_some() { now } else { now + AGAIN };
        match (self.working.take(), outcome) {
            (Some(EngineAction::Promote), Some(_)) => {
                self.primary.is_promoted = self.primary.is_promoting
            }
            (Some(EngineAction::Fence), Some(_)) => self.release(),
            (Some(EngineAction::WaitFor(nodes)), Some(position)) => {
                self.kept.waits = !nodes.is_empty();
                self.primary.waits_for =
                    Some((nodes, position)).filter(|_| self.primary.is_telling);
            }
            (Some(EngineAction::Start | EngineAction::Follow(_)), _) => {
                self.rest_until = now + 2 * AGAIN
            }
            _ => {}
        }
    }

    pub fn step(&mut self, members: &ClusterMembers, now: u64) -> Vec<Action> {
        let mut actions = vec![];
        self.note_time(now);
        match self.kept.led {
            Some(epoch) => self.as_primary(epoch, members, now, &mut actions),
            None => self.as_other(members, now, &mut actions),
        }
        self.take_over(members, now, &mut actions);
        actions
    }

    fn as_other(&mut self, members: &ClusterMembers, now: u64, actions: &mut Vec<Action>) {
        let key = self.key().filter(|key| !key.paused);
        let work = match (self.look.engine, key) {
            (Engine::Primary, _) => return self.keep_mode(members, now, actions),
            (Engine::Replica { .. }, _) if self.kept.waits => return self.kept.waits = false,
            (Engine::Down, Some(_)) => EngineAction::Start,
            (Engine::Replica { is_connected: false }, Some(key))
                if key.phase == LeaderPhase::Open =>
            {
                EngineAction::Follow(key.node.clone())
            }
            _ => return,
        };
        self.work(work, now, actions);
    }

    /// Whether it was begun.
    fn work(&mut self, work: EngineAction, now: u64, actions: &mut Vec<Action>) -> bool {
        let is_free = self.working.is_none() && now >= self.rest_until;
        if is_free {
            actions.push(Action::Work(self.working.insert(work).clone()));
        }
        is_free
    }

    fn write(&mut self, key: LeaderRecord, now: u64, actions: &mut Vec<Action>) {
        if let (None, Some(seen)) = (&self.writing, &self.seen) {
            actions.push(Action::Write { revision: seen.revision, key: key.clone() });
            self.writing = Some((key, now));
        }
    }

    /// What a node that was sealed answers without looking at its engine.
    pub fn as_sealed_primary(&self) -> Option<ElectionReply> {
        self.kept.led.map(|_| ElectionReply::Primary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_looks_without_any_answer_add_up_to_a_hang() {
        use Engine::{Primary, Starting, Unknown};
        let rows: [(&[(Engine, u64)], _, _); 8] = [
            (&[(Unknown, 2_500); 3], Sign::Nothing, Starting),
            (&[(Unknown, 2_500); 2], Sign::Nothing, Unknown),
            (
                &[(Unknown, 2_500), (Unknown, 2_500), (Primary, 2_400), (Unknown, 2_500)],
                Sign::Nothing,
                Unknown,
            ),
            (&[(Unknown, 100); 200], Sign::Nothing, Unknown),
            (&[(Unknown, 60_000)], Sign::Nothing, Unknown),
            (&[(Unknown, 3_000); 20], Sign::Busy, Unknown),
            (&[(Unknown, 3_000); 21], Sign::Busy, Starting),
            (&[(Unknown, 3_000); 200], Sign::Alive, Unknown),
        ];
        for (looks, sign, judged) in rows {
            let mut silence = HangDetector::default();
            let mut now = 0;
            let mut last = Unknown;
            for (engine, took) in looks {
                last = silence
                    .judge(
                        EngineObservation { engine: *engine, ..EngineObservation::default() },
                        sign,
                        Timing::default(),
                        (now, now + took),
                    )
                    .engine;
                now += took;
            }
            assert_eq!(last, judged, "{looks:?}");
        }
    }
}
