//! Decides which replicas may acknowledge writes, for an engine whose primary cannot name them.
//!
//! Such a primary counts the acknowledgement of any replica that sends one. So a replica sends
//! none without a *grant* from the primary's agent, which polls each replica's agent for that.
//! A grant is saved before it is sent, and counts until the replica's agent confirms its end.
//! The leader key says `candidate_has_all_writes` only while its candidates include every grant.

use super::{Engine, EngineObservation, FailoverMachine};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, ReplicationMode},
};
use std::collections::BTreeSet;

/// Who acknowledges the writes of a primary, as found by a probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Acknowledgers {
    /// Nothing contradicts what the engine was told.
    #[default]
    AsConfigured,
    /// The engine waited for no replica at some moment after `asked_at`.
    Nobody { asked_at: u64 },
    /// A client that is no replica acknowledges writes too.
    Foreign,
}

impl FailoverMachine {
    /// Whether the primary waits for replicas, or may have to.
    pub fn needs_grants(&self, members: &ClusterMembers) -> bool {
        let key = self.key().filter(|key| !key.paused);
        key.map_or(members.replication, |key| key.replication) != ReplicationMode::Async
            || self.durable.waits
            || !self.durable.grants.is_empty()
    }

    /// Returns the replicas whose agents have to be polled now.
    pub fn replicas_to_poll(&self, members: &ClusterMembers) -> BTreeSet<NodeId> {
        // A write that waits for a grant can keep the engine from answering a probe.
        let may_be_primary = self.observation.engine == Engine::Primary
            || self.observation.engine == Engine::Unknown && self.durable.waits;
        match may_be_primary && self.needs_grants(members) {
            true => self.remote_nodes(members),
            false => BTreeSet::new(),
        }
    }

    /// Whether the replica should have a grant. One that is not connected gets no new one, as a
    /// host that is lost could not give it back.
    pub fn wants_grant(&self, replica: &NodeId, is_connected: bool) -> bool {
        let is_granted = self.durable.grants.contains(replica);
        let is_wanted = match &self.primary.may_acknowledge {
            Some(replicas) => replicas.contains(replica) && (is_connected || is_granted),
            None => is_granted,
        };
        self.durable.waits && is_wanted
    }

    /// Like [`Self::wants_grant`], but records the grant. Polls of one replica must not overlap.
    pub fn begin_poll(&mut self, replica: &NodeId, is_connected: bool) -> bool {
        let is_granted = self.wants_grant(replica, is_connected);
        if is_granted {
            self.durable.grants.insert(replica.clone());
        }
        is_granted
    }

    /// Notes that the replica acknowledges no more writes, after a poll without a grant.
    pub fn on_grant_ended(&mut self, replica: &NodeId) {
        if self.durable.grants.remove(replica) {
            self.forget_sync_start();
        }
    }

    /// Ends the grants of nodes that were removed, or stopped to get other data.
    pub(super) fn end_grants_of_former_members(&mut self, members: &ClusterMembers) {
        for replica in &self.durable.grants - &self.remote_nodes(members) {
            self.on_grant_ended(&replica);
        }
    }

    /// Makes the primary configure its engine again. That gives a new position, up to which the
    /// remaining replicas must have all writes.
    fn forget_sync_start(&mut self) {
        self.primary.waits_for = None;
        self.primary.is_configuring = false;
    }

    /// Whether the last probe has found that a write can be acknowledged without any candidate.
    pub(super) fn is_unguarded(&self) -> bool {
        self.observation.acknowledgers == Acknowledgers::Foreign
            || self.waits_for_nobody(&self.observation)
    }

    /// Whether the engine has waited for no replica at some moment since it was last configured.
    fn waits_for_nobody(&self, observation: &EngineObservation) -> bool {
        let is_fresh = |asked_at| asked_at > self.primary.configured_at;
        matches!(observation.acknowledgers, Acknowledgers::Nobody { asked_at } if is_fresh(asked_at))
    }

    /// Compares a new probe with the last one. The engine is configured again if it has waited for
    /// no replica although it should, or if a foreign client has stopped acknowledging writes. In
    /// both cases, the replicas may lack writes that were acknowledged meanwhile.
    pub(super) fn note_acknowledgers(&mut self, observation: &EngineObservation) {
        let waits = self.primary.waits_for.as_ref().is_some_and(|(nodes, _)| !nodes.is_empty());
        let has_foreigner_left = self.observation.acknowledgers == Acknowledgers::Foreign
            && observation.acknowledgers != Acknowledgers::Foreign;
        if has_foreigner_left || waits && self.waits_for_nobody(observation) {
            self.forget_sync_start();
        }
    }

    /// Handles a poll from `primary`'s agent on the replica's side. Returns whether the poll is
    /// current and may be applied, and the ticket for the next grant. A *ticket* is a number that a
    /// grant must repeat, and that rises with each poll that ends the grant. So a delayed grant
    /// from before that end is refused.
    pub fn admit_poll(&mut self, primary: &NodeId, grant: Option<u64>) -> (bool, u64) {
        // The agent's start is in the high bits, so its tickets exceed those from before a restart.
        let ticket = self.tickets.entry(primary.clone()).or_insert((self.started + 1) << 16);
        if grant.is_none() {
            *ticket += 1;
        }
        (grant.is_none_or(|given| given == *ticket), *ticket)
    }
}
