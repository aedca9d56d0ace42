//! Nodes of sharded clusters: how they join, change roles, and move slots.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::going_on,
        lifecycle::Entry,
        ready::{is_in_step, is_ready},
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
        self.ability(plan, "shards", |can| can.sharding)
    }

    /// A node that has taken over since it joined stays the primary.
    pub(crate) async fn join_shard(
        &self,
        node: &Node,
        primary: &ClusterPeer,
        act: &CallContext,
    ) -> Result<Done> {
        self.run(node, act, is_ready).await?;
        self.sharding(&node.plan)?.follow(node, primary).await?;
        let has_slots = |seen: &NodeObservation| {
            seen.role == Some(NodeRole::Primary)
                && seen.shard.as_ref().is_some_and(|s| !s.slots.is_empty())
        };
        self.run(node, act, |seen| is_in_step(seen) || has_slots(seen)).await.map(|_| Done {})
    }

    pub(crate) async fn check_conversion(
        &self,
        verb: CheckConversion,
        _: &CallContext,
    ) -> Result<Done> {
        self.sharding(&verb.plan)?
            .check_conversion(&self.running_node(&verb.plan).await?)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn prepare_conversion(
        &self,
        verb: PrepareConversion,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.running_node(&verb.plan).await?;
        self.ability(&verb.plan, "accounts", |can| can.accounts)?.refuse_clients(&node).await?;
        going_on(
            &act.progress,
            "preparing the data",
            self.sharding(&verb.plan)?.prepare_conversion(&node),
        )
        .await
        .map(|()| Done {})
    }

    pub(crate) async fn assign_slots(&self, verb: AssignSlots, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        self.sharding(&verb.plan)?
            .assign_slots(&self.running_node(&verb.plan).await?, &verb.slots)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn meet_nodes(&self, verb: MeetNodes, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        self.sharding(&verb.plan)?
            .meet(&self.running_node(&verb.plan).await?)
            .await
            .map(|()| Done {})
    }

    /// Needs no generation, as a node's address is not used again while it is remembered.
    pub(crate) async fn forget_nodes(&self, verb: ForgetNodes, _: &CallContext) -> Result<Done> {
        if self.runs(&verb.plan.id).await? {
            self.sharding(&verb.plan)?.forget(&self.node(&verb.plan).await?, &verb.leaving).await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn take_over_shard(
        &self,
        verb: TakeOverShard,
        act: &CallContext,
    ) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.running_node(&verb.plan).await?;
        going_on(
            &act.progress,
            "promoting the node",
            self.sharding(&verb.plan)?.take_over(&node, verb.force),
        )
        .await
        .map(|()| Done {})
    }

    pub(crate) async fn list_incoming_slots(
        &self,
        verb: ListIncomingSlots,
        _: &CallContext,
    ) -> Result<HashSlots> {
        self.sharding(&verb.plan)?.incoming_slots(&self.running_node(&verb.plan).await?).await
    }

    pub(crate) async fn move_slots(&self, verb: MoveSlots, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let node = self.running_node(&verb.plan).await?;
        self.sharding(&verb.plan)?
            .move_slots(&node, &verb.target, &verb.slots, &act.progress)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn end_move(&self, verb: EndMove, _: &CallContext) -> Result<Done> {
        self.sharding(&verb.plan)?
            .end_move(&self.running_node(&verb.plan).await?)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn find_large_keys(
        &self,
        verb: FindLargeKeys,
        _: &CallContext,
    ) -> Result<LargeKeys> {
        self.sharding(&verb.plan)?
            .large_keys(&self.running_node(&verb.plan).await?, &verb.slots)
            .await
    }

    pub(crate) async fn close_slots(&self, verb: CloseSlots, act: &CallContext) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        self.sharding(&verb.plan)?
            .close_slots(&self.running_node(&verb.plan).await?)
            .await
            .map(|()| Done {})
    }
}
