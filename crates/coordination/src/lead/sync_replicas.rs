//! Chooses a primary's synchronous replicas while the control plane decides the roles: without
//! etcd, with failover off, and during operations. No node takes over by itself then, so the engine
//! is configured directly.

use super::{Action, Engine, FailoverMachine, candidates::ALONE};
use mainstay_model::{
    NodeId,
    leader::{ClusterMembers, ReplicationMode},
};
use std::collections::BTreeSet;

impl FailoverMachine {
    fn required(&mut self, members: &ClusterMembers, now: u64) -> BTreeSet<NodeId> {
        let elsewhere = self.staying(members);
        match members.replication {
            ReplicationMode::Strict => self.whoever_comes(members),
            ReplicationMode::Sync
                if elsewhere.iter().any(|node| self.primary.in_step.within(node, ALONE, now)) =>
            {
                elsewhere
            }
            ReplicationMode::Sync | ReplicationMode::Async => BTreeSet::new(),
        }
    }

    /// Whether the engine was last seen as a primary that keeps the mode of `members`, or the key
    /// decides about that.
    pub fn keeps_mode(&mut self, members: &ClusterMembers, now: u64) -> bool {
        if self.kept.led.is_some() {
            return true;
        }
        let required = self.required(members, now);
        let is_told = match required.is_empty() {
            true => !self.kept.waits,
            false => self.primary.waits_for.as_ref().is_some_and(|(told, _)| *told == required),
        };
        self.look.engine == Engine::Primary && is_told
    }

    pub(super) fn keep_mode(
        &mut self,
        members: &ClusterMembers,
        now: u64,
        actions: &mut Vec<Action>,
    ) {
        if !self.keeps_mode(members, now) {
            let required = self.required(members, now);
            self.tell_engine(required, now, actions);
        }
    }
}
