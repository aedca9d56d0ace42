//! The failover state machine of one node, driven by its cluster's leader key. It does no I/O: it
//! is given events and the time, in milliseconds of a monotonic clock, and returns actions.
//!
//! After every call, the runner first saves [`FailoverMachine::durable`], then applies
//! [`FailoverMachine::own_gate`] and [`DurableState::cut_off_from`], and only then performs the
//! actions or passes an answer on.
//!
//! The key has a new *epoch* for each election, and one of these phases:
//!
//! - `Open`: the primary serves, and renews its lease by writing the key.
//! - `Vacant`: the primary has given up.
//! - `Electing`: a node has claimed the key, and *seals* all nodes, which cuts them off from the
//!   old primary.
//! - `Elected`: the successor is chosen.
//! - `Held`: the successor has the key, and is being promoted.
//!
//! *Candidates* are the replicas that may take over. A *promise* is a candidate's word that it
//! joins no election for one lease. A node's *gate* lets clients through until a deadline. While
//! the key is *paused*, the control plane decides the roles, and no agent takes over. A *grant*
//! lets a replica acknowledge writes: see `grants`.

mod candidates;
mod grants;
mod primary;
mod sync_replicas;
mod takeover;

pub use grants::Acknowledgers;

use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, ElectionReply, LeaderPhase, LeaderRecord, VersionedRecord},
    node::WalPosition,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The intervals of failover, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Clients reach the primary for this long after it *sent* a renewal that was confirmed.
    pub lease: u64,
    /// A key may be claimed when it has not changed for this long since it was *seen*. This exceeds
    /// the lease by more than clocks can drift.
    pub stale: u64,
    /// The pause between two renewals of the lease.
    pub renew: u64,
    /// After this long without a confirmed renewal, the primary asks the candidates for a promise
    /// instead.
    pub failsafe: u64,
    /// A crashed primary has this long to restart in place.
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

/// The delay between two rounds of requests to other nodes, and before failed work is retried.
const RETRY_MS: u64 = 500;
/// etcd counts as reachable for this long after its last answer.
const ETCD_FRESH_MS: u64 = 1500;
/// After an etcd outage, the primary has this long to renew the key before it counts as stale,
/// because the primary may have been cut off too.
const AFTER_OUTAGE_MS: u64 = 2500;

/// An agent that did not run for this long was paused, as all others may have been.
const MIN_PAUSE_MS: u64 = 2000;

/// The state that must survive a restart of the agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurableState {
    /// The epoch in which this node became the primary. It is set until the node is fenced, or the
    /// control plane decides the roles again.
    pub led: Option<u64>,
    /// Whether this primary has given up its role, as when its engine did not come back in time.
    pub gave_up: bool,
    /// Every node that may be a candidate of this primary, including through a write whose outcome
    /// is unknown.
    #[serde(rename = "heirs")]
    pub candidates: BTreeSet<NodeId>,
    /// The highest epoch that this node was sealed for. `cut_off_from` has the old primaries that
    /// it must not reach: one whose clock is broken may still run.
    pub sealed: u64,
    pub cut_off_from: BTreeSet<NodeId>,
    /// Whether the engine may have been told to wait for replicas.
    pub waits: bool,
    /// The replicas that may acknowledge this node's writes, if they need a grant for that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub grants: BTreeSet<NodeId>,
}

impl DurableState {
    /// Returns only the part that describes the engines, which no change of the key undoes.
    pub fn of_engines(&self) -> DurableState {
        DurableState { waits: self.waits, grants: self.grants.clone(), ..DurableState::default() }
    }
}

/// The state and role of the node's database server at the last probe.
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
    /// The replicas that are connected to this primary, each with its flushed position if that is
    /// known.
    pub replicas: BTreeMap<NodeId, Option<u64>>,
    pub acknowledgers: Acknowledgers,
}

/// Whether clients may reach the node itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnGate {
    Open,
    /// The gate is open until this time.
    Until(u64),
    /// The gate stays as it was before the agent started.
    Unchanged,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Writes the leader key. Report the result to [`FailoverMachine::on_write_finished`]. Only one
    /// write runs at a time.
    Write { revision: i64, key: LeaderRecord },
    /// Asks a candidate for a promise. Report a yes to [`FailoverMachine::on_promise`].
    Promise { to: NodeId, epoch: u64, round: u64 },
    /// Asks a node to seal itself for an election. Report the answer to
    /// [`FailoverMachine::on_election_reply`].
    Seal { to: NodeId, epoch: u64, primary: NodeId },
    /// Kills the engine. If `has_lost` is false, it is unknown whether another node has taken over.
    Kill { has_lost: bool },
    /// Changes the engine. Report the result to [`FailoverMachine::on_action_finished`]. Only one
    /// runs at a time.
    Work(EngineAction),
}

#[derive(Debug, Clone, PartialEq)]
pub enum EngineAction {
    /// Starts the engine, unless it was stopped on purpose.
    Start,
    /// Waits until the replica has applied all that it has ever confirmed.
    ApplyReceived,
    Promote,
    Follow(NodeId),
    /// Fences the node permanently.
    Fence,
    /// Makes the engine acknowledge a write only when one of these replicas has it, or at once if
    /// the set is empty. The result is the position from which that holds.
    WaitFor(BTreeSet<NodeId>),
}

/// Distinguishes an engine that hangs from one that answers slowly, or at once with an error.
#[derive(Debug, Default)]
pub struct HangDetector {
    /// Since when the engine has not answered.
    since: Option<u64>,
}

/// The sign of life of an engine that did not answer a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifeSign {
    Nothing,
    /// The engine uses the processor.
    Busy,
    /// The engine answers, but too late for a probe.
    Alive,
}

impl HangDetector {
    /// A probe that took this long without a result counts as unanswered.
    const UNANSWERED_MS: u64 = 2_000;
    const BUSY_HANGS_AFTER_MS: u64 = 60_000;

    /// Returns the observation, with an engine that hangs marked as starting. It then has the time
    /// of a restart to answer again.
    pub fn mark_if_hanging(
        &mut self,
        observation: EngineObservation,
        sign: LifeSign,
        timing: Timing,
        (asked_at, now): (u64, u64),
    ) -> EngineObservation {
        let is_silent = observation.engine == Engine::Unknown
            && sign != LifeSign::Alive
            && now >= asked_at + Self::UNANSWERED_MS;
        // Do not count from `asked_at`: one probe that spans a pause of the whole machine says
        // nothing about the engine.
        self.since = is_silent.then(|| self.since.unwrap_or_else(|| now - Self::UNANSWERED_MS));
        let limit = if sign == LifeSign::Busy { Self::BUSY_HANGS_AFTER_MS } else { timing.restart };
        let hangs = self.since.is_some_and(|since| now >= since + limit);
        if hangs {
            EngineObservation { engine: Engine::Starting, ..observation }
        } else {
            observation
        }
    }
}

/// The failover state of one node. The `on_…` methods report events, and [`Self::step`] decides.
pub struct FailoverMachine {
    me: NodeId,
    timing: Timing,
    pub durable: DurableState,
    /// Whether a restart of the engine discards what a replica has received and not applied.
    pub loses_received: bool,
    /// When this state machine was created, as at a start of the agent.
    started: u64,
    /// When the state machine last ran. `resumed_at` is the end of its last pause.
    ran_at: u64,
    resumed_at: Option<u64>,
    /// The latest known value of the leader key. `seen_at` is when it arrived.
    seen: Option<VersionedRecord>,
    seen_at: u64,
    /// When etcd last answered.
    etcd_at: Option<u64>,
    /// Since when etcd has answered without a break.
    etcd_since: u64,
    observation: EngineObservation,
    /// The pending write, and when it was sent.
    writing: Option<(LeaderRecord, u64)>,
    /// The engine action that is running.
    working: Option<EngineAction>,
    /// No engine action starts before this time.
    next_work_at: u64,
    /// No kill is requested before this time.
    next_kill_at: u64,
    primary: primary::State,
    takeover: takeover::State,
    /// The ticket that the next grant of each primary must have.
    tickets: BTreeMap<NodeId, u64>,
}

impl FailoverMachine {
    pub fn new(me: NodeId, durable: DurableState, timing: Timing, now: u64) -> FailoverMachine {
        FailoverMachine {
            me,
            timing,
            durable,
            loses_received: false,
            started: now,
            ran_at: now,
            resumed_at: None,
            seen: None,
            seen_at: now,
            etcd_at: None,
            etcd_since: now,
            observation: EngineObservation::default(),
            writing: None,
            working: None,
            next_work_at: 0,
            next_kill_at: 0,
            primary: primary::State::default(),
            // The node may have made a promise just before the agent restarted.
            takeover: takeover::State::promised_until(now + timing.stale),
            tickets: BTreeMap::new(),
        }
    }

    fn key(&self) -> Option<&LeaderRecord> {
        self.seen.as_ref().map(|seen| &seen.record)
    }

    /// Takes a value of the leader key. Values may come in any order, and from any source.
    pub fn on_leader_key(&mut self, value: &VersionedRecord, now: u64) {
        if self.seen.as_ref().is_some_and(|seen| seen.revision >= value.revision) {
            return;
        }
        self.seen = Some(value.clone());
        self.seen_at = now;
        let key = &value.record;
        self.takeover.claimed = false;
        // The election is over. The node stays cut off only from the primaries that were replaced.
        if key.epoch >= self.durable.sealed && (key.paused || key.has_leader()) {
            self.durable.cut_off_from.retain(|old| {
                *old != key.last_primary
                    && key.replaced.iter().any(|replaced| replaced.node == *old)
            });
        }
        // The rest applies only if the key names this node, in its current epoch or a later one.
        if key.last_primary != self.me || self.durable.led.is_some_and(|led| led > key.epoch) {
            return;
        }
        let is_new_epoch = key.has_leader() && self.durable.led != Some(key.epoch);
        if is_new_epoch {
            self.durable.led = Some(key.epoch);
            self.durable.gave_up = false;
            self.primary.reset();
        }
        if is_new_epoch || key.has_leader() && self.primary.has_written() {
            // No write that was sent on an earlier revision can succeed any more.
            self.durable.candidates = key.candidates.clone();
        } else if key.has_leader() {
            // After a restart, the value may be older than what this node wrote before.
            self.durable.candidates.extend(key.candidates.iter().cloned());
        } else if key.paused && key.phase == LeaderPhase::Open {
            // The control plane decides the roles again.
            self.release();
        }
    }

    /// Notes that the node was fenced, and will not start again with its current data.
    pub fn on_fenced(&mut self) {
        if !self.key().is_some_and(|key| key.has_leader() && key.last_primary == self.me) {
            self.release();
        }
    }

    /// Forgets that this node was the primary. Only `sealed` and the state of the engines are kept.
    fn release(&mut self) {
        self.durable = DurableState { sealed: self.durable.sealed, ..self.durable.of_engines() };
        self.primary.reset();
    }

    /// Notes that etcd has answered a read.
    pub fn on_etcd_answer(&mut self, now: u64) {
        if self.etcd_at.replace(now).is_none_or(|at| now >= at + ETCD_FRESH_MS) {
            self.etcd_since = now;
        }
    }

    pub fn on_observation(&mut self, observation: EngineObservation, now: u64) {
        self.note_time(now);
        self.note_observation(&observation, now);
        self.note_acknowledgers(&observation);
        self.observation = observation;
    }

    /// Detects a pause of this agent, so that its duration does not count against other nodes.
    fn note_time(&mut self, now: u64) {
        let pause = now.saturating_sub(self.ran_at);
        if pause >= MIN_PAUSE_MS {
            self.resumed_at = Some(now);
            self.primary.caught_up.postpone(pause);
        }
        self.ran_at = now;
    }

    /// Reports the end of a write, with the new revision if it is known to have succeeded.
    pub fn on_write_finished(&mut self, revision: Option<i64>, now: u64) {
        let (Some((record, sent)), Some(revision)) = (self.writing.take(), revision) else {
            return;
        };
        let value = VersionedRecord { revision, record };
        self.on_leader_key(&value, now);
        if value.record.has_leader() && self.durable.led == Some(value.record.epoch) {
            self.primary.confirm(sent);
        }
    }

    /// Reports the end of an action. `outcome` is the position from [`EngineAction::WaitFor`], 0
    /// for other actions, or `None` if it failed.
    pub fn on_action_finished(&mut self, outcome: Option<u64>, now: u64) {
        self.next_work_at = if outcome.is_some() { now } else { now + RETRY_MS };
        match (self.working.take(), outcome) {
            (Some(EngineAction::Promote), Some(_)) => {
                self.primary.is_promoted = self.primary.is_promoting
            }
            (Some(EngineAction::ApplyReceived), Some(_)) => {
                self.takeover.applied_for = self.takeover.applying_for
            }
            (Some(EngineAction::Fence), Some(_)) => self.release(),
            (Some(EngineAction::WaitFor(nodes)), Some(position)) => {
                self.durable.waits = !nodes.is_empty();
                self.primary.configured_at = now;
                self.primary.waits_for =
                    Some((nodes, position)).filter(|_| self.primary.is_configuring);
            }
            (Some(EngineAction::Start | EngineAction::Follow(_)), _) => {
                self.next_work_at = now + 2 * RETRY_MS
            }
            _ => {}
        }
    }

    /// Decides what to do now, and returns the actions for the runner.
    pub fn step(&mut self, members: &ClusterMembers, now: u64) -> Vec<Action> {
        let mut actions = vec![];
        self.note_time(now);
        self.end_grants_of_former_members(members);
        match self.durable.led {
            Some(epoch) => self.step_as_primary(epoch, members, now, &mut actions),
            None => self.step_without_lead(members, now, &mut actions),
        }
        self.take_over(members, now, &mut actions);
        actions
    }

    /// Steps a node that does not lead by the key. A primary that the control plane has chosen
    /// enforces the replication mode. While the key is not paused, an engine that is down is
    /// started, and a disconnected replica follows the primary.
    fn step_without_lead(&mut self, members: &ClusterMembers, now: u64, actions: &mut Vec<Action>) {
        let key = self.key().filter(|key| !key.paused);
        let work = match (self.observation.engine, key) {
            (Engine::Primary, _) => return self.enforce_mode(members, now, actions),
            // Only a primary waits for replicas, so the flag is left over from that role.
            (Engine::Replica { .. }, _) if self.durable.waits => {
                self.durable.waits = false;
                return;
            }
            (Engine::Down, Some(_)) => EngineAction::Start,
            (Engine::Down, None) if members.starts_alone => EngineAction::Start,
            (Engine::Replica { is_connected: false }, Some(key))
                if key.phase == LeaderPhase::Open =>
            {
                EngineAction::Follow(key.node.clone())
            }
            _ => return,
        };
        self.start_work(work, now, actions);
    }

    /// Requests an engine action unless one is running or the delay has not passed. Returns whether
    /// it did.
    fn start_work(&mut self, work: EngineAction, now: u64, actions: &mut Vec<Action>) -> bool {
        let is_free = self.working.is_none() && now >= self.next_work_at;
        if is_free {
            actions.push(Action::Work(self.working.insert(work).clone()));
        }
        is_free
    }

    /// Requests a write of the key on top of the last seen revision. Does nothing while another
    /// write is pending, or before the key was seen.
    fn write(&mut self, key: LeaderRecord, now: u64, actions: &mut Vec<Action>) {
        if let (None, Some(seen)) = (&self.writing, &self.seen) {
            actions.push(Action::Write { revision: seen.revision, key: key.clone() });
            self.writing = Some((key, now));
        }
    }

    /// Returns the answer of a sealed node that was the primary, which needs no probe of its
    /// engine.
    pub fn as_sealed_primary(&self) -> Option<ElectionReply> {
        self.durable.led.map(|_| ElectionReply::Primary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_looks_without_any_answer_add_up_to_a_hang() {
        use Engine::{Primary, Starting, Unknown};
        let rows: [(&[(Engine, u64)], _, _); 8] = [
            (&[(Unknown, 2_500); 3], LifeSign::Nothing, Starting),
            (&[(Unknown, 2_500); 2], LifeSign::Nothing, Unknown),
            (
                &[(Unknown, 2_500), (Unknown, 2_500), (Primary, 2_400), (Unknown, 2_500)],
                LifeSign::Nothing,
                Unknown,
            ),
            (&[(Unknown, 100); 200], LifeSign::Nothing, Unknown),
            (&[(Unknown, 60_000)], LifeSign::Nothing, Unknown),
            (&[(Unknown, 3_000); 20], LifeSign::Busy, Unknown),
            (&[(Unknown, 3_000); 21], LifeSign::Busy, Starting),
            (&[(Unknown, 3_000); 200], LifeSign::Alive, Unknown),
        ];
        for (looks, sign, judged) in rows {
            let mut detector = HangDetector::default();
            let mut now = 0;
            let mut last = Unknown;
            for (engine, took) in looks {
                last = detector
                    .mark_if_hanging(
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
