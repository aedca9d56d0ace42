//! Performs the verbs for nodes of sharded clusters: joining, changing roles, and moving slots.
//!
//! Every key belongs to a hash slot, and every slot to one shard. A conversion turns an unsharded
//! cluster into a sharded one.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::IfUnknown,
        ready::{is_caught_up, is_ready},
    },
};
use mainstay_drivers::{
    engine::{ClusterPeer, Node, NodePlan},
    sharding::{LargeKeys, Sharding},
};
use mainstay_model::{
    Result,
    node::{NodeObservation, NodeRole},
    shard::HashSlots,
};
use mainstay_rpc::verbs::{
    AssignSlots, CheckConversion, CloseSlots, Done, EndMove, FindLargeKeys, ForgetNodes,
    ListIncomingSlots, MeetNodes, MoveSlots, PrepareConversion, TakeOverShard,
};

impl Agent {
    pub(crate) fn sharding(&self, plan: &NodePlan) -> Result<&dyn Sharding> {
        self.capability(plan, "shards", |capabilities| capabilities.sharding)
    }

    /// Starts a node, and makes it a replica of its shard's primary. A node that has taken over
    /// since it joined stays the primary.
    pub(crate) async fn join_shard(
        &self,
        node: &Node,
        primary: &ClusterPeer,
        context: &CallContext,
    ) -> Result<Done> {
        self.start_until(node, context, is_ready).await?;
        self.sharding(&node.plan)?.follow(node, primary).await?;
        let has_slots = |observation: &NodeObservation| {
            observation.role == Some(NodeRole::Primary)
                && observation.shard.as_ref().is_some_and(|shard| !shard.slots.is_empty())
        };
        let has_joined =
            |observation: &NodeObservation| is_caught_up(observation) || has_slots(observation);
        self.start_until(node, context, has_joined).await?;
        Ok(Done {})
    }

    pub(crate) async fn check_conversion(
        &self,
        verb: CheckConversion,
        _: &CallContext,
    ) -> Result<Done> {
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.check_conversion(&node).await?;
        Ok(Done {})
    }

    /// Closes the primary to clients, and prepares its data so that it can start as a shard.
    pub(crate) async fn prepare_conversion(
        &self,
        verb: PrepareConversion,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.running_node(&verb.plan).await?;
        self.capability(&verb.plan, "accounts", |capabilities| capabilities.accounts)?
            .refuse_clients(&node)
            .await?;
        with_heartbeat(
            &context.progress,
            "preparing the data",
            self.sharding(&verb.plan)?.prepare_conversion(&node),
        )
        .await?;
        Ok(Done {})
    }

    pub(crate) async fn assign_slots(
        &self,
        verb: AssignSlots,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.assign_slots(&node, &verb.slots).await?;
        Ok(Done {})
    }

    /// Introduces the node to the other nodes of its cluster.
    pub(crate) async fn meet_nodes(&self, verb: MeetNodes, context: &CallContext) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.meet(&node).await?;
        Ok(Done {})
    }

    /// Makes a running node forget the nodes that leave. An outdated call does no harm, as a node's
    /// address is not used again while other nodes remember it.
    pub(crate) async fn forget_nodes(&self, verb: ForgetNodes, _: &CallContext) -> Result<Done> {
        if self.is_running(&verb.plan.id).await? {
            self.sharding(&verb.plan)?.forget(&self.node(&verb.plan).await?, &verb.leaving).await?;
        }
        Ok(Done {})
    }

    /// Promotes the replica to the primary of its shard, with `force` even if that loses writes.
    pub(crate) async fn take_over_shard(
        &self,
        verb: TakeOverShard,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.running_node(&verb.plan).await?;
        with_heartbeat(
            &context.progress,
            "promoting the node",
            self.sharding(&verb.plan)?.take_over(&node, verb.force),
        )
        .await?;
        Ok(Done {})
    }

    /// Returns the slots of other shards that the primary is importing or has keys of.
    pub(crate) async fn list_incoming_slots(
        &self,
        verb: ListIncomingSlots,
        _: &CallContext,
    ) -> Result<HashSlots> {
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.incoming_slots(&node).await
    }

    pub(crate) async fn move_slots(&self, verb: MoveSlots, context: &CallContext) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.running_node(&verb.plan).await?;
        self.sharding(&verb.plan)?
            .move_slots(&node, &verb.target, &verb.slots, &context.progress)
            .await?;
        Ok(Done {})
    }

    /// Restores the settings that a move of slots has changed.
    pub(crate) async fn end_move(&self, verb: EndMove, _: &CallContext) -> Result<Done> {
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.end_move(&node).await?;
        Ok(Done {})
    }

    /// Finds the keys that are so large that moving them blocks clients.
    pub(crate) async fn find_large_keys(
        &self,
        verb: FindLargeKeys,
        _: &CallContext,
    ) -> Result<LargeKeys> {
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.large_keys(&node, &verb.slots).await
    }

    /// Ends the primary's unfinished moves of slots.
    pub(crate) async fn close_slots(
        &self,
        verb: CloseSlots,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let sharding = self.sharding(&verb.plan)?;
        let node = self.running_node(&verb.plan).await?;
        sharding.close_slots(&node).await?;
        Ok(Done {})
    }
}
