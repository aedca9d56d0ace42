//! The primary's side of failover: it renews the leader key, and clients reach it only while no
//! other node can have taken over.
//!
//! Its lease runs from the last confirmed renewal, or from the last round in which all *candidates*
//! (the replicas that may take over) *promised* not to. Its *gate* lets clients through until the
//! lease ends. All times are milliseconds of a monotonic clock, and `durable.led` is the epoch in
//! which this node became the primary. It is `None` on a replica, and while the control plane
//! decides the roles.

use super::{
    Action, Engine, EngineAction, EngineObservation, FailoverMachine, OwnGate, RETRY_MS,
    candidates::CaughtUp,
};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, FailoverTimings, LeaderPhase, LeaderRecord, ReplicationMode},
};
use std::collections::BTreeSet;

/// How long a primary without a lease keeps running if it cannot acknowledge writes anyway, because
/// it waits for replicas that it does not reach.
const BLOCKED_PRIMARY_TIMEOUT_MS: u64 = 30_000;

/// The primary's state during one epoch.
#[derive(Default)]
pub(super) struct State {
    /// When the last confirmed renewal was sent.
    confirmed: Option<u64>,
    /// The start of the last round in which all candidates promised.
    promised: Option<u64>,
    /// The start of the current round of promises, and the candidates that have not promised yet.
    round: Option<(u64, BTreeSet<NodeId>)>,
    /// When the last renewal was sent, confirmed or not.
    renewed_at: Option<u64>,
    /// Since when the engine has been down or starting.
    down_since: Option<u64>,
    /// When this node first saw the key in the phase `Held`.
    held_since: Option<u64>,
    /// When the gate was first seen closed.
    closed_since: Option<u64>,
    /// These flags are reset with each epoch, so that an action from an earlier one does not count.
    pub is_promoting: bool,
    pub is_promoted: bool,
    pub is_configuring: bool,
    /// The replicas that the engine waits for, and from which position on. `None` means unknown.
    pub waits_for: Option<(BTreeSet<NodeId>, u64)>,
    /// When the engine last confirmed which replicas it waits for.
    pub configured_at: u64,
    /// The replicas that the engine was last told to wait for. Only they get new grants.
    pub may_acknowledge: Option<BTreeSet<NodeId>>,
    pub caught_up: CaughtUp,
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

    /// Resets the state, except which replicas are caught up: that does not change when control
    /// of the roles passes between the leader key and the control plane.
    pub fn reset(&mut self) {
        *self = State { caught_up: std::mem::take(&mut self.caught_up), ..State::default() };
    }
}

impl FailoverMachine {
    /// Updates, from a probe, since when the engine is down and which replicas are caught up.
    pub(super) fn note_observation(&mut self, observation: &EngineObservation, now: u64) {
        let serves = observation.engine == Engine::Primary && self.may_run(now);
        let state = &mut self.primary;
        state.down_since = matches!(observation.engine, Engine::Down | Engine::Starting)
            .then(|| state.down_since.unwrap_or(now));
        if self.durable.led.is_none()
            && !matches!(observation.engine, Engine::Primary | Engine::Unknown)
        {
            // The node may come back with other data, or as the primary of other replicas.
            state.caught_up = CaughtUp::default();
            state.waits_for = None;
        }
        // While the control plane decides the roles, the replicas that the engine waits for count
        // as the candidates.
        let waited_for =
            state.waits_for.as_ref().filter(|_| self.durable.led.is_none()).map(|(nodes, _)| nodes);
        state.caught_up.record_probe(
            &self.observation,
            observation,
            waited_for.unwrap_or(&self.durable.candidates),
            serves,
            now,
        );
    }

    /// Whether the engine must be killed. The gate has closed already, so this protects clients of
    /// the node's own address. While the lease may still be renewed, the engine keeps running as
    /// long as it cannot become a second primary.
    fn must_kill(&mut self, epoch: u64, now: u64) -> bool {
        // Just after a restart of the agent, a lease from before may still be valid.
        let may_be_leased =
            self.own_gate() == OwnGate::Unchanged && now < self.started + self.timing.lease;
        let is_closed = !self.may_run(now) && !may_be_leased;
        self.primary.closed_since = is_closed.then(|| self.primary.closed_since.unwrap_or(now));
        let Some(closed) = self.primary.closed_since else { return false };
        let waits = self.primary.waits_for.as_ref().is_some_and(|(nodes, _)| !nodes.is_empty());
        let deadline = match self.resumed_at {
            _ if waits && self.key().is_some_and(|key| key.candidate_has_all_writes) => {
                closed + BLOCKED_PRIMARY_TIMEOUT_MS
            }
            // Candidates that were paused too restart their wait, which is longer than the lease.
            Some(resumed) => resumed.min(closed) + self.timing.lease,
            None => closed,
        };
        self.has_lost(epoch) || now >= deadline
    }

    /// When the lease ends. `None` if it has had no confirmed renewal and no full round of
    /// promises.
    pub(super) fn lease_end(&self) -> Option<u64> {
        self.primary.confirmed.max(self.primary.promised).map(|since| since + self.timing.lease)
    }

    /// Whether this node's time as the primary of `epoch` is over: it gave up, or a later election
    /// has begun.
    fn has_lost(&self, epoch: u64) -> bool {
        self.durable.gave_up
            || self.durable.sealed > epoch
            || self.key().is_some_and(|key| key.epoch > epoch)
    }

    /// Returns the state of this node's gate. Without candidates no node can take over, so the
    /// primary needs no lease.
    pub fn own_gate(&self) -> OwnGate {
        match self.durable.led {
            Some(epoch) if self.has_lost(epoch) => OwnGate::Until(0),
            Some(_) if !self.durable.candidates.is_empty() => {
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

    /// Gives up the role of primary as if the engine had not come back, if a candidate can take over.
    pub fn give_up(&mut self) {
        self.durable.gave_up |= self.key().is_some_and(|key| {
            key.has_leader() && self.durable.led == Some(key.epoch) && key.allows_takeover()
        });
    }

    /// Notes a candidate's promise. `round` is the time at which it was asked for. With the last
    /// promise of the current round, the lease runs from that time.
    pub fn on_promise(&mut self, by: &NodeId, round: u64) {
        let Some((started_at, missing)) =
            self.primary.round.as_mut().filter(|(started_at, _)| *started_at == round)
        else {
            return;
        };
        missing.remove(by);
        if missing.is_empty() {
            self.primary.promised = Some(*started_at);
        }
    }

    /// Steps the primary of `epoch`: kills its engine without a lease, fences it once it is
    /// replaced, and otherwise restarts the engine and renews or vacates the key.
    pub(super) fn step_as_primary(
        &mut self,
        epoch: u64,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        if self.must_kill(epoch, now)
            && self.observation.engine != Engine::Down
            && now >= self.next_kill_at
        {
            self.next_kill_at = now + RETRY_MS;
            actions.push(Action::Kill { has_lost: self.has_lost(epoch) });
        }
        if !self.may_run(now) && !self.durable.gave_up {
            // The time in which the engine must not run does not count as a failure, because it has
            // writes that its candidates may lack.
            self.primary.down_since = None;
        }
        let key = self.key().cloned();
        if key.as_ref().is_some_and(|key| key.last_primary != self.me && key.epoch > epoch) {
            self.start_work(EngineAction::Fence, now, actions);
            return;
        }
        if !self.has_lost(epoch) {
            self.request_promises(epoch, now, actions);
            if self.observation.engine == Engine::Down && self.may_run(now) {
                self.start_work(EngineAction::Start, now, actions);
            }
        }
        match key.filter(|key| key.has_leader() && key.epoch == epoch) {
            Some(key) if self.durable.gave_up => {
                let timings = Some(FailoverTimings::new(
                    self.primary.down_since.map_or(self.timing.restart, |since| now - since),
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

    /// Asks for promises when renewals fail. All candidates must promise, not a majority: etcd's
    /// majority may be on the side of a missing one.
    fn request_promises(&mut self, epoch: u64, now: u64, actions: &mut Vec<Action>) {
        let is_late = now
            >= self
                .primary
                .confirmed
                .map_or(self.started + RETRY_MS, |sent| sent + self.timing.failsafe);
        let is_due =
            self.primary.round.as_ref().is_none_or(|(started_at, _)| now >= started_at + RETRY_MS);
        if is_late && is_due && !self.durable.candidates.is_empty() {
            self.primary.round = Some((now, self.durable.candidates.clone()));
            actions.extend(self.durable.candidates.iter().map(|candidate| Action::Promise {
                to: candidate.clone(),
                epoch,
                round: now,
            }));
        }
    }

    /// Writes the key when a renewal or a change is due. In the phase `Held` it first promotes the
    /// engine, and in `strict` mode makes it wait for replicas, before the key becomes `Open`. It
    /// gives up instead if the engine stays down and a candidate can take over.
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
            } else if matches!(self.observation.engine, Engine::Primary | Engine::Replica { .. }) {
                self.primary.is_promoting |= self.start_work(EngineAction::Promote, now, actions);
            }
        } else if key.allows_takeover()
            && self.primary.down_since.is_some_and(|since| now >= since + self.timing.restart)
        {
            self.durable.gave_up = true;
            return;
        } else if self.observation.engine == Engine::Primary {
            self.update_candidates(&mut next, members, now, actions);
        }
        next.members = members.nodes.clone();
        next.members.retain(|node, _| *node == self.me || next.candidates.contains(node));
        // A change of the key is written at once, and an unconfirmed renewal is sent again soon.
        let is_confirmed = self.primary.is_confirmed();
        let pause = if is_confirmed && next == key {
            self.timing.renew
        } else if is_confirmed {
            0
        } else {
            RETRY_MS / 5
        };
        if self.writing.is_none() && self.primary.renewed_at.is_none_or(|at| now >= at + pause) {
            next.position = self
                .observation
                .position
                .clone()
                .filter(|_| self.observation.engine == Engine::Primary)
                .or(key.position);
            if !next.candidates.is_subset(&self.durable.candidates) {
                // The current round of promises does not include the new candidates.
                self.primary.round = None;
                self.durable.candidates.extend(next.candidates.iter().cloned());
            }
            self.primary.renewed_at = Some(now);
            self.write(next, now, actions);
        }
    }
}
