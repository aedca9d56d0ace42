//! Chooses a primary's synchronous replicas while the control plane decides the roles: without
//! etcd, with failover off, and during operations. No node takes over by itself then, so the engine
//! is configured directly.

use super::{Action, Engine, FailoverMachine, candidates::SYNC_GRACE_MS};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, ReplicationMode},
};
use std::collections::BTreeSet;

impl FailoverMachine {
    /// Returns the replicas that the primary must wait for. In sync mode there are none unless one
    /// was recently caught up, so that writes go on without a replica.
    fn required_sync_replicas(&mut self, members: &ClusterMembers, now: u64) -> BTreeSet<NodeId> {
        let remote_nodes = self.eligible_nodes(members);
        match members.replication {
            ReplicationMode::Strict => self.any_replica(members),
            ReplicationMode::Sync
                if remote_nodes.iter().any(|node| {
                    self.primary.caught_up.was_caught_up_within(node, SYNC_GRACE_MS, now)
                }) =>
            {
                remote_nodes
            }
            ReplicationMode::Sync | ReplicationMode::Async => BTreeSet::new(),
        }
    }

    /// Whether the engine was last seen as a primary in the replication mode of `members`. This is
    /// always true while `durable.led` is set: the node then leads through etcd, and the control
    /// plane does not decide the roles.
    pub fn keeps_mode(&mut self, members: &ClusterMembers, now: u64) -> bool {
        if self.durable.led.is_some() {
            return true;
        }
        let required = self.required_sync_replicas(members, now);
        let is_configured = match required.is_empty() {
            true => !self.durable.waits,
            false => self
                .primary
                .waits_for
                .as_ref()
                .is_some_and(|(configured, _)| *configured == required),
        };
        self.observation.engine == Engine::Primary && is_configured
    }

    pub(super) fn enforce_mode(
        &mut self,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        if !self.keeps_mode(members, now) {
            let required = self.required_sync_replicas(members, now);
            self.set_sync_replicas(required, now, actions);
        }
    }
}
