//! The primary's side of failover: it renews the leader key, and clients reach it only while no
//! other node can have taken over.

use super::{
    AGAIN, Action, Engine, EngineAction, EngineObservation, FailoverMachine, OwnGate,
    candidates::InStep,
};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, FailoverTimings, LeaderPhase, LeaderRecord, ReplicationMode},
};
use std::collections::BTreeSet;

/// How long a primary without a lease lives if it cannot acknowledge a write anyway, as it waits
/// for replicas that it does not reach.
const UNKNOWN_TIMEOUT: u64 = 30_000;

/// Of one epoch.
#[derive(Default)]
pub(super) struct State {
    /// When the last renewal that was confirmed was sent.
    confirmed: Option<u64>,
    /// When the last round was begun in which all candidates promised.
    promised: Option<u64>,
    /// Its beginning, and who has yet to promise.
    round: Option<(u64, BTreeSet<NodeId>)>,
    renewed_at: Option<u64>,
    ill_since: Option<u64>,
    held_since: Option<u64>,
    /// When it was first seen that the gate is closed.
    closed_since: Option<u64>,
    /// Work that ends after another epoch has begun does not count for that one.
    pub is_promoting: bool,
    pub is_promoted: bool,
    pub is_telling: bool,
    /// Whom the engine waits for, and from which position on. `None` if that is unknown.
    pub waits_for: Option<(BTreeSet<NodeId>, u64)>,
    pub in_step: InStep,
}

impl State {
    pub fn confirm(&mut self, sent: u64) {
        self.confirmed = self.confirmed.max(Some(sent));
    }

    /// Whether any write has succeeded since the agent started.
    pub fn has_written(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Whether the last write is known to have succeeded.
    pub fn is_confirmed(&self) -> bool {
        self.confirmed.is_some() && self.confirmed >= self.renewed_at
    }

    /// Replicas stay in step when the key takes the decision or gives it back.
    pub fn reset(&mut self) {
        *self = State { in_step: std::mem::take(&mut self.in_step), ..State::default() };
    }
}

impl FailoverMachine {
    pub(super) fn note_look(&mut self, look: &EngineObservation, now: u64) {
        let serves = look.engine == Engine::Primary && self.may_run(now);
        let state = &mut self.primary;
        state.ill_since = matches!(look.engine, Engine::Down | Engine::Starting)
            .then(|| state.ill_since.unwrap_or(now));
        if self.kept.led.is_none() && !matches!(look.engine, Engine::Primary | Engine::Unknown) {
            // It may come back with other data, or as the primary of other replicas.
            (state.in_step, state.waits_for) = (InStep::default(), None);
        }
        let waited_for =
            state.waits_for.as_ref().filter(|_| self.kept.led.is_none()).map(|(nodes, _)| nodes);
        state.in_step.note(
            &self.look,
            look,
            waited_for.unwrap_or(&self.kept.candidates),
            serves,
            now,
        );
    }

    /// The gate has closed already, so this is for who connects to the node's own address. While
    /// the lease may yet be renewed, the engine lives as long as that cannot make it a second
    /// primary.
    fn must_die(&mut self, epoch: u64, now: u64) -> bool {
        let may_be_leased =
            self.own_gate() == OwnGate::Unchanged && now < self.started + self.timing.lease;
        let is_closed = !self.may_run(now) && !may_be_leased;
        self.primary.closed_since = is_closed.then(|| self.primary.closed_since.unwrap_or(now));
        let Some(closed) = self.primary.closed_since else { return false };
        let waits = self.primary.waits_for.as_ref().is_some_and(|(nodes, _)| !nodes.is_empty());
        let deadline = match self.resumed_at {
            _ if waits && self.key().is_some_and(|key| key.candidate_has_all_writes) => {
                closed + UNKNOWN_TIMEOUT
            }
            // Candidates that were paused too restart their wait, and that is longer.
            Some(resumed) => resumed.min(closed) + self.timing.lease,
            None => closed,
        };
        self.has_lost(epoch) || now >= deadline
    }

    pub(super) fn lease_end(&self) -> Option<u64> {
        self.primary.confirmed.max(self.primary.promised).map(|since| since + self.timing.lease)
    }

    fn has_lost(&self, epoch: u64) -> bool {
        self.kept.gave_up
            || self.kept.sealed > epoch
            || self.key().is_some_and(|key| key.epoch > epoch)
    }

    /// Without candidates nobody can take over, so the primary needs no lease.
    pub fn own_gate(&self) -> OwnGate {
        match self.kept.led {
            Some(epoch) if self.has_lost(epoch) => OwnGate::Until(0),
            Some(_) if !self.kept.candidates.is_empty() => {
                self.lease_end().map_or(OwnGate::Unchanged, OwnGate::Until)
            }
            _ => OwnGate::Open,
        }
    }

    /// Whether the engine may be started.
    pub fn may_run(&self, now: u64) -> bool {
        match self.own_gate() {
            OwnGate::Open => true,
            OwnGate::Until(end) => now < end,
            OwnGate::Unchanged => false,
        }
    }

    pub fn promised(&mut self, by: &NodeId, round: u64) {
        let Some((began, missing)) =
            self.primary.round.as_mut().filter(|(began, _)| *began == round)
        else {
            return;
        };
        missing.remove(by);
        if missing.is_empty() {
            self.primary.promised = Some(*began);
        }
    }

    pub(super) fn as_primary(
        &mut self,
        epoch: u64,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        if self.must_die(epoch, now) && self.look.engine != Engine::Down && now >= self.quiet_until
        {
            self.quiet_until = now + AGAIN;
            actions.push(Action::Kill { has_lost: self.has_lost(epoch) });
        }
        if !self.may_run(now) && !self.kept.gave_up {
            // The time in which it must not run is not held against it: it has writes that its
            // candidates may lack.
            self.primary.ill_since = None;
        }
        let key = self.key().cloned();
        if key.as_ref().is_some_and(|key| key.last_primary != self.me && key.epoch > epoch) {
            self.work(EngineAction::Fence, now, actions);
            return;
        }
        if !self.has_lost(epoch) {
            self.ask_candidates(epoch, now, actions);
            if self.look.engine == Engine::Down && self.may_run(now) {
                self.work(EngineAction::Start, now, actions);
            }
        }
        match key.filter(|key| key.has_leader() && key.epoch == epoch) {
            Some(key) if self.kept.gave_up => {
                let timings = Some(FailoverTimings::new(
                    self.primary.ill_since.map_or(self.timing.restart, |since| now - since),
                ));
                self.write(
                    LeaderRecord { phase: LeaderPhase::Vacant, timings, ..key },
                    now,
                    actions,
                );
            }
            Some(key) if !self.has_lost(epoch) => self.renew(key, members, now, actions),
            _ => {}
        }
    }

    /// All of them, not a majority: etcd's majority may be with the one that is missing.
    fn ask_candidates(&mut self, epoch: u64, now: u64, actions: &mut Vec<Action>) {
        let is_late = now
            >= self
                .primary
                .confirmed
                .map_or(self.started + AGAIN, |sent| sent + self.timing.failsafe);
        let is_due = self.primary.round.as_ref().is_none_or(|(began, _)| now >= began + AGAIN);
        if is_late && is_due && !self.kept.candidates.is_empty() {
            self.primary.round = Some((now, self.kept.candidates.clone()));
            actions.extend(self.kept.candidates.iter().map(|candidate| Action::Promise {
                to: candidate.clone(),
                epoch,
                round: now,
            }));
        }
    }

    fn renew(
        &mut self,
        key: LeaderRecord,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        let mut next = key.clone();
        if key.phase == LeaderPhase::Held {
            let held_for = now - *self.primary.held_since.get_or_insert(now);
            if self.primary.is_promoted
                && key.replication == ReplicationMode::Strict
                && self.primary.waits_for.is_none()
            {
                self.update_candidates(&mut next, members, now, actions);
            } else if self.primary.is_promoted {
                next.phase = LeaderPhase::Open;
                next.timings = key
                    .timings
                    .map(|timeline| FailoverTimings { promoted_ms: Some(held_for), ..timeline });
            } else if matches!(self.look.engine, Engine::Primary | Engine::Replica { .. }) {
                self.primary.is_promoting |= self.work(EngineAction::Promote, now, actions);
            }
        } else if key.allows_takeover()
            && self.primary.ill_since.is_some_and(|since| now >= since + self.timing.restart)
        {
            self.kept.gave_up = true;
            return;
        } else if self.look.engine == Engine::Primary {
            self.update_candidates(&mut next, members, now, actions);
        }
        // One that has not been confirmed is sent again soon.
        let is_confirmed = self.primary.is_confirmed();
        let pause = if is_confirmed && next == key {
            self.timing.renew
        } else if is_confirmed {
            0
        } else {
            AGAIN / 5
        };
        if self.writing.is_none() && self.primary.renewed_at.is_none_or(|at| now >= at + pause) {
            next.position = self
                .look
                .position
                .clone()
                .filter(|_| self.look.engine == Engine::Primary)
                .or(key.position);
            if !next.candidates.is_subset(&self.kept.candidates) {
                // Those who were asked are not all any more.
                self.primary.round = None;
                self.kept.candidates.extend(next.candidates.iter().cloned());
            }
            self.primary.renewed_at = Some(now);
            self.write(next, now, actions);
        }
    }
}
