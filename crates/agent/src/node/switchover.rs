//! Performs the steps of a promotion, which the control plane calls in order. Each leaves the node
//! in a state from which the next step or the undo can continue.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, require_current_generation_if_given},
        ready::{is_ready, is_replicating},
        registry::{DesiredRunState, Record},
    },
};
use mainstay_drivers::engine::{FailoverControl, Node, SalvagedWal, WritesStopped};
use mainstay_model::{Error, ErrorCode, Result, node::NodeRole};
use mainstay_rpc::verbs::{
    Done, FollowPrimary, PrepareStop, PromoteReplica, ResumeWrites, SalvageWal, StopWrites,
    WaitForPosition,
};
use std::time::Duration;

impl Agent {
    /// Does work in advance that shortens the stop of writes, such as a checkpoint. It changes no
    /// data, so it takes no lock.
    pub(crate) async fn prepare_stop(&self, verb: PrepareStop, _: &CallContext) -> Result<Done> {
        let node = self.node(&verb.plan).await?;
        self.failover_control(&node)?.prepare_stop(&node).await?;
        Ok(Done {})
    }

    /// Stops the primary from accepting writes, and returns its last position.
    pub(crate) async fn stop_writes(
        &self,
        verb: StopWrites,
        context: &CallContext,
    ) -> Result<WritesStopped> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        let stop = self.failover_control(&node)?.stop_writes(&node);
        let stopped =
            with_heartbeat(&context.progress, "stopping writes on the old primary", stop).await?;
        // Some engines keep running and refuse writes only in memory. After a power failure they
        // would take writes next to the new primary, so such a node is not started without a
        // request.
        self.registry.change(&verb.plan.id, |r| r.wanted = DesiredRunState::Stopped).await?;
        Ok(stopped)
    }

    /// Undoes [`Agent::stop_writes`], and starts the node if that has stopped it.
    pub(crate) async fn resume_writes(
        &self,
        verb: ResumeWrites,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        self.start_until(&node, context, is_ready).await?;
        self.failover_control(&node)?.resume_writes(&node).await?;
        Ok(Done {})
    }

    /// Waits until the replica has reached the position. This changes nothing, so it takes no lock,
    /// and only outdated calls are refused.
    pub(crate) async fn wait_for_position(
        &self,
        verb: WaitForPosition,
        context: &CallContext,
    ) -> Result<Done> {
        require_current_generation_if_given(
            &self.registry.get(&verb.plan.id)?,
            context.generation,
        )?;
        let node = self.node(&verb.plan).await?;
        self.failover_control(&node)?
            .wait_for_position(&node, &verb.position, Duration::from_millis(verb.timeout_ms))
            .await?;
        Ok(Done {})
    }

    /// Copies the remaining WAL of the lost primary. That node must be fenced, so that nothing
    /// writes to its WAL any more. Returns `None` unless it is a fenced node of this host and has
    /// usable WAL.
    pub(crate) async fn salvage_wal(
        &self,
        verb: SalvageWal,
        context: &CallContext,
    ) -> Result<Option<SalvagedWal>> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        if !self.registry.find(&verb.lost)?.is_some_and(|record| record.fenced) {
            return Ok(None);
        }
        let lost_data = self.volumes.node_paths(&verb.lost).data;
        let salvaging = self.failover_control(&node)?.salvage_wal(&node, &lost_data);
        with_heartbeat(
            &context.progress,
            "copying the remaining changes from the old primary",
            salvaging,
        )
        .await
    }

    pub(crate) async fn promote_replica(
        &self,
        verb: PromoteReplica,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        with_heartbeat(
            &context.progress,
            "promoting the node",
            self.failover_control(&node)?.promote(&node, &verb.replicas),
        )
        .await?;
        let mark_primary = |record: &mut Record| {
            record.role = Some(NodeRole::Primary);
            // The promotion may begin a new timeline or replication ID, which a probe records.
            record.history = None;
        };
        self.registry.change(&verb.plan.id, mark_primary).await?;
        Ok(Done {})
    }

    pub(crate) async fn follow_primary(
        &self,
        verb: FollowPrimary,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        self.failover_control(&node)?.follow(&node, &verb.upstream).await?;
        self.start_until(&node, context, is_replicating).await?;
        Ok(Done {})
    }

    pub(crate) fn failover_control(&self, node: &Node) -> Result<&dyn FailoverControl> {
        let engine = self.engine(&node.plan.engine)?;
        engine.capabilities().failover.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoHandOver,
                format!("{} does not support a switchover", engine.info().title),
            )
        })
    }
}
