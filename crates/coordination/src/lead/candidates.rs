//! Maintains the candidates: the replicas that may take over.
//!
//! While the leader key says `candidate_has_all_writes`, the engine waits for at least one replica
//! to confirm each write, and only for candidates. So adding a candidate, or turning synchronous
//! replication off, changes the key first and the engine second. Removing a candidate, or turning
//! it on, changes the engine first, and the key only once a remaining replica has all earlier
//! writes.

use super::{Action, EngineAction, EngineObservation, FailoverMachine};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, LeaderRecord, ReplicationMode},
};
use std::collections::{BTreeMap, BTreeSet};

/// A candidate stays one for so long after it was last in step.
const LOST: u64 = 10_000;
/// In `sync` mode the primary goes on alone after so long without any replica in step.
pub(super) const ALONE: u64 = 3_000;

#[derive(Default)]
pub(super) struct InStep {
    now: BTreeSet<NodeId>,
    last: BTreeMap<NodeId, u64>,
}

impl InStep {
    /// A replica is in step if it has what the primary had at the look before. For a candidate it
    /// is enough to be getting on.
    pub fn note(
        &mut self,
        before: &EngineObservation,
        look: &EngineObservation,
        candidates: &BTreeSet<NodeId>,
        serves: bool,
        now: u64,
    ) {
        let wanted = before.position.as_ref().map(|position| position.bytes);
        let is_in_step = |node: &NodeId, has: Option<u64>| {
            let gets_on =
                candidates.contains(node) && before.replicas.get(node).is_none_or(|had| has > *had);
            has.is_none() || gets_on || wanted.is_some_and(|wanted| has >= Some(wanted))
        };
        self.now = look
            .replicas
            .iter()
            .filter(|(node, has)| is_in_step(node, **has))
            .map(|(node, _)| node.clone())
            .collect();
        // Nobody falls behind a primary that does not serve.
        let counted = if serves { &self.now } else { candidates };
        self.last.extend(counted.iter().map(|node| (node.clone(), now)));
    }

    pub fn postpone(&mut self, by: u64) {
        self.last.values_mut().for_each(|at| *at += by);
    }

    pub fn within(&mut self, node: &NodeId, time: u64, now: u64) -> bool {
        now < *self.last.entry(node.clone()).or_insert(now) + time
    }
}

impl FailoverMachine {
    /// The nodes on other hosts.
    pub(super) fn elsewhere(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        let own = members.nodes.get(&self.me);
        members
            .nodes
            .iter()
            .filter(|(_, other)| own.is_some_and(|own| other.host != own.host))
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// The nodes on other hosts that are not shutting down.
    pub(super) fn staying(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        &self.elsewhere(members) - &members.leaving
    }

    /// Never empty: no replica has this node's name.
    pub(super) fn whoever_comes(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        Some(self.elsewhere(members))
            .filter(|others| !others.is_empty())
            .unwrap_or_else(|| [self.me.clone()].into())
    }

    pub(super) fn tell_engine(
        &mut self,
        waited_for: BTreeSet<NodeId>,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        self.kept.waits = true;
        if self.work(EngineAction::WaitFor(waited_for), now, actions) {
            (self.primary.waits_for, self.primary.is_telling) = (None, true);
        }
    }

    fn desired_candidates(
        &mut self,
        key: &LeaderRecord,
        members: &ClusterMembers,
        now: u64,
    ) -> BTreeSet<NodeId> {
        let elsewhere = self.staying(members);
        let is_elsewhere = |node: &NodeId| elsewhere.contains(node);
        let in_step = &mut self.primary.in_step;
        let mut wanted: BTreeSet<NodeId> =
            in_step.now.iter().filter(|node| is_elsewhere(node)).cloned().collect();
        let is_alone = wanted.is_empty()
            && !key
                .candidates
                .difference(&members.leaving)
                .any(|candidate| in_step.within(candidate, ALONE, now));
        match key.replication {
            ReplicationMode::Sync if is_alone => return wanted,
            ReplicationMode::Strict if wanted.is_empty() => return key.candidates.clone(),
            _ => {}
        }
        wanted.extend(
            key.candidates
                .iter()
                .filter(|candidate| is_elsewhere(candidate) && in_step.within(candidate, LOST, now))
                .cloned(),
        );
        wanted
    }

    /// The next step towards the candidates that are wanted: a change of `key`, or work for the
    /// engine.
    pub(super) fn update_candidates(
        &mut self,
        key: &mut LeaderRecord,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        let candidates = self.desired_candidates(key, members, now);
        // With its first candidate the gate begins to close, so the lease has to be there.
        let is_leased = self.lease_end().is_some_and(|end| now + self.timing.renew < end);
        if !is_leased && !candidates.is_subset(&key.candidates) {
            return;
        }
        let waited_for = match key.replication {
            ReplicationMode::Async => BTreeSet::new(),
            // With nobody to wait for yet, it waits for whoever comes.
            ReplicationMode::Strict if candidates.is_empty() => self.whoever_comes(members),
            _ => candidates.clone(),
        };
        let told = self.primary.waits_for.clone().filter(|(told, _)| *told == waited_for);
        if candidates.is_empty() && !key.candidates.is_empty()
            || key.replication == ReplicationMode::Async && key.candidates != candidates
        {
            (key.candidates, key.candidate_has_all_writes) = (candidates, false);
        } else if key.candidate_has_all_writes && !candidates.is_subset(&key.candidates) {
            key.candidates.extend(candidates);
        } else if let Some((_, from)) = told {
            if key.replication != ReplicationMode::Async
                && candidates.iter().any(|candidate| {
                    self.look.replicas.get(candidate).is_some_and(|has| *has >= Some(from))
                })
            {
                (key.candidates, key.candidate_has_all_writes) = (candidates, true);
            }
        } else if self.is_settled() && (self.kept.waits || !waited_for.is_empty()) {
            self.tell_engine(waited_for, now, actions);
        }
    }

    /// Whether the key is as it was seen: a write of unknown outcome could still make it promise
    /// more than the engine will keep.
    fn is_settled(&self) -> bool {
        self.writing.is_none() && self.primary.is_confirmed()
    }
}
