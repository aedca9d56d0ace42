//! Maintains the candidates: the replicas that may take over.
//!
//! While the leader key says `candidate_has_all_writes`, the engine waits for at least one replica
//! to confirm each write, and only for candidates. So adding a candidate, or turning synchronous
//! replication off, changes the key first and the engine second. Removing a candidate, or turning
//! it on, changes the engine first, and the key only once a remaining replica has all earlier
//! writes.
//!
//! The primary is *unguarded* if a write can be acknowledged without any candidate.
//! `durable.grants` lists the replicas that may acknowledge writes, for engines whose replicas need
//! a permission for that.

use super::{Action, EngineAction, EngineObservation, FailoverMachine};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, LeaderRecord, ReplicationMode},
};
use std::collections::{BTreeMap, BTreeSet};

/// A replica stays a candidate for this long after it was last caught up.
const CANDIDATE_GRACE_MS: u64 = 10_000;
/// In `sync` mode, the primary continues alone after this long without a caught-up replica.
pub(super) const SYNC_GRACE_MS: u64 = 3_000;

#[derive(Default)]
pub(super) struct CaughtUp {
    /// The replicas that were caught up at the last probe.
    current: BTreeSet<NodeId>,
    /// When each replica was last caught up.
    last_caught_up: BTreeMap<NodeId, u64>,
}

impl CaughtUp {
    /// Records which replicas are caught up: those that have what the primary had at the previous
    /// probe. A candidate only needs to make progress. A connected replica whose position is
    /// unknown counts as caught up.
    pub fn record_probe(
        &mut self,
        before: &EngineObservation,
        observation: &EngineObservation,
        candidates: &BTreeSet<NodeId>,
        is_serving: bool,
        now: u64,
    ) {
        let previous_position = before.position.as_ref().map(|position| position.bytes);
        let is_caught_up = |node: &NodeId, flushed: Option<u64>| {
            let is_progressing = candidates.contains(node)
                && before.replicas.get(node).is_none_or(|previous| flushed > *previous);
            flushed.is_none()
                || is_progressing
                || previous_position.is_some_and(|position| flushed >= Some(position))
        };
        self.current = observation
            .replicas
            .iter()
            .filter(|(node, flushed)| is_caught_up(node, **flushed))
            .map(|(node, _)| node.clone())
            .collect();
        // No replica can fall behind a primary that does not serve.
        let counted = if is_serving { &self.current } else { candidates };
        self.last_caught_up.extend(counted.iter().map(|node| (node.clone(), now)));
    }

    /// Extends the grace period of every replica.
    pub fn postpone(&mut self, delay_ms: u64) {
        self.last_caught_up.values_mut().for_each(|time| *time += delay_ms);
    }

    /// Whether `node` was caught up in the last `grace_ms`. The grace period of a node that was
    /// never caught up begins now.
    pub fn was_caught_up_within(&mut self, node: &NodeId, grace_ms: u64, now: u64) -> bool {
        now < *self.last_caught_up.entry(node.clone()).or_insert(now) + grace_ms
    }
}

impl FailoverMachine {
    /// The nodes on other hosts.
    pub(super) fn remote_nodes(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        let this_node = members.nodes.get(&self.me);
        members
            .nodes
            .iter()
            .filter(|(_, other)| this_node.is_some_and(|this_node| other.host != this_node.host))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The nodes on other hosts that are not shutting down.
    pub(super) fn eligible_nodes(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        &self.remote_nodes(members) - &members.leaving
    }

    /// Returns all nodes on other hosts, to wait for whichever connects. If there are none, it
    /// returns this node, whose name no replica has, so that writes still wait.
    pub(super) fn any_replica(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        Some(self.remote_nodes(members))
            .filter(|others| !others.is_empty())
            .unwrap_or_else(|| [self.me.clone()].into())
    }

    /// Tells the engine to wait for these replicas, unless another engine action is in the way.
    /// Until it has confirmed that, it is unknown which replicas it waits for.
    pub(super) fn set_sync_replicas(
        &mut self,
        waited_for: BTreeSet<NodeId>,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        self.durable.waits = true;
        if self.start_work(EngineAction::WaitFor(waited_for.clone()), now, actions) {
            self.primary.may_acknowledge = Some(waited_for);
            self.primary.waits_for = None;
            self.primary.is_configuring = true;
        }
    }

    /// Returns the eligible replicas that are caught up, and the candidates that were until
    /// recently. If none is caught up, `sync` mode gives up all candidates after [`SYNC_GRACE_MS`],
    /// and `strict` mode keeps them.
    fn desired_candidates(
        &mut self,
        key: &LeaderRecord,
        members: &ClusterMembers,
        now: u64,
    ) -> BTreeSet<NodeId> {
        let eligible = self.eligible_nodes(members);
        let is_eligible = |node: &NodeId| eligible.contains(node);
        let caught_up = &mut self.primary.caught_up;
        let mut desired: BTreeSet<NodeId> =
            caught_up.current.iter().filter(|node| is_eligible(node)).cloned().collect();
        let is_alone = desired.is_empty()
            && !key
                .candidates
                .difference(&members.leaving)
                .any(|candidate| caught_up.was_caught_up_within(candidate, SYNC_GRACE_MS, now));
        match key.replication {
            ReplicationMode::Sync if is_alone => return desired,
            ReplicationMode::Strict if desired.is_empty() => return key.candidates.clone(),
            _ => {}
        }
        desired.extend(
            key.candidates
                .iter()
                .filter(|candidate| {
                    is_eligible(candidate)
                        && caught_up.was_caught_up_within(candidate, CANDIDATE_GRACE_MS, now)
                })
                .cloned(),
        );
        desired
    }

    /// Takes the next step towards the desired candidates: a change of `key`, or an engine action.
    pub(super) fn update_candidates(
        &mut self,
        key: &mut LeaderRecord,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        if key.candidate_has_all_writes && self.is_unguarded() {
            key.candidate_has_all_writes = false;
            return;
        }
        let candidates = self.desired_candidates(key, members, now);
        // With its first candidate, the primary depends on a lease, so it must have one first.
        let is_leased = self.lease_end().is_some_and(|end| now + self.timing.renew < end);
        if !is_leased && !candidates.is_subset(&key.candidates) {
            return;
        }
        let waited_for = match key.replication {
            ReplicationMode::Async => BTreeSet::new(),
            // Without candidates, wait for whichever replica connects.
            ReplicationMode::Strict if candidates.is_empty() => self.any_replica(members),
            _ => candidates.clone(),
        };
        let configured =
            self.primary.waits_for.clone().filter(|(configured, _)| *configured == waited_for);
        let loses_last_candidate = candidates.is_empty() && !key.candidates.is_empty();
        let is_async_change =
            key.replication == ReplicationMode::Async && key.candidates != candidates;
        if loses_last_candidate || is_async_change {
            // The new key guarantees no writes, so it need not wait for the engine.
            key.candidates = candidates;
            key.candidate_has_all_writes = false;
        } else if key.candidate_has_all_writes && !candidates.is_subset(&key.candidates) {
            // New candidates enter the key before the engine may count on them.
            key.candidates.extend(candidates);
        } else if let Some((_, sync_start)) = configured {
            // The engine is as desired. The key follows once a candidate has the earlier writes.
            let has_earlier_writes = |candidate: &NodeId| {
                self.observation
                    .replicas
                    .get(candidate)
                    .is_some_and(|flushed| *flushed >= Some(sync_start))
            };
            let are_only_acknowledgers =
                self.durable.grants.is_subset(&candidates) && !self.is_unguarded();
            let is_ready = key.replication != ReplicationMode::Async
                && candidates.iter().any(has_earlier_writes);
            if is_ready && (are_only_acknowledgers || !key.candidate_has_all_writes) {
                key.candidates = candidates;
                key.candidate_has_all_writes = are_only_acknowledgers;
            }
        } else if self.is_settled() && (self.durable.waits || !waited_for.is_empty()) {
            self.set_sync_replicas(waited_for, now, actions);
        }
    }

    /// Whether the key is known to be as it was seen. A write of unknown outcome could still make
    /// it guarantee more than the engine does.
    fn is_settled(&self) -> bool {
        self.writing.is_none() && self.primary.is_confirmed()
    }
}
