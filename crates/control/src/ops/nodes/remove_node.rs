//! Remove a replica: stop sending clients to it, delete it, and remove its replication state from
//! the primary.

use crate::{
    App,
    ops::{
        clusters::addresses,
        nodes::{cold_start, node_steps},
    },
    services::{
        clusters::{preconditions, routes, topology},
        nodes::{destroy, shards},
    },
};
use mainstay_drivers::{engine::ClusterPeer, multi_primary::StopReason};
use mainstay_model::{
    ClusterId, NodeId, Result,
    cluster::{Cluster, DesiredState},
    output,
};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The node as the other nodes know it, so that they can forget it after it is deleted.
    pub peer: ClusterPeer,
    /// Whether the read-only endpoint is removed too, because the cluster had it only while its
    /// single node was moved.
    #[serde(default)]
    pub ends_read_only: bool,
    /// Whether a user has accepted the loss of writes that only this node may have.
    #[serde(default)]
    pub accepts_loss: bool,
}

steps! {
    Drain = effect("drain", "Stop sending clients to the node", undo).disrupts(),
    Remove = effect("remove", "Stop the node and delete its data", no_undo("past the point of no return")).no_return(),
    CleanUp = effect("clean_up", "Remove the node's replication state from the primary", no_undo("past the point of no return")),
    Forget = db("forget", "Remove the node from the cluster", no_undo("past the point of no return")),
    OpenEndpoint = effect("open_endpoint", "Update client routing", no_undo("past the point of no return")),
}

pub struct RemoveNode;

impl Operation for RemoveNode {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "remove_node";
    const WORDING: Wording = Wording::new("Remove node", "could not remove a node of {}")
        .progress("Removing a node from {}", "Removed a node from {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        let topology = shards::load(app, &state.cluster).await?;
        preconditions::require_not_interrupted(&topology.cluster)?;
        preconditions::require_hosts(app, topology.node(&state.node).ok()).await?;
        destroy::require_removable(app, &topology, &state.node, state.accepts_loss).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Drain => drain(cx, state).await,
            Effect::Remove => {
                let topology = shards::load(&cx.app, &state.cluster).await?;
                // The last argument is a future that has not run yet: `remove_node` awaits it
                // before it deletes the node.
                destroy::remove_node(
                    cx,
                    &topology,
                    &state.node,
                    state.accepts_loss,
                    cold_start::leave_early(cx, &state.cluster, &state.node),
                )
                .await
            }
            Effect::CleanUp => clean_up(cx, state).await,
            Effect::OpenEndpoint => open_endpoint(cx, state).await,
        }
    }

    async fn db(
        &self,
        Db::Forget: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let endpoints: &[&str] = if state.ends_read_only { &["ro"] } else { &[] };
        addresses::release(tx, &state.cluster, &[], endpoints).await?;
        if state.ends_read_only {
            let cluster = store::clusters::get(tx, &state.cluster).await?;
            store::clusters::update(tx, &Cluster { read_only: None, ..cluster }).await?;
        }
        store::restores::forget_replaced_data(tx, &state.node).await?;
        addresses::forget_node(tx, &state.cluster, &state.node).await
    }

    async fn undo(
        &self,
        UndoEffect::Drain: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        // `false` ends the evacuation that `drain` has begun.
        cold_start::evacuate(
            cx,
            &topology::load(&cx.app, &state.cluster).await?,
            &state.node,
            false,
        )
        .await?;
        open_endpoint(cx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodeOutput { cluster: state.cluster.clone(), node: state.node.clone() }
    }
}

/// Checks that the cluster can do without the node, and moves its jobs, data and clients to the
/// other nodes. The endpoints of a stopped cluster stay closed.
async fn drain(cx: &StepContext<App>, state: &State) -> Result<()> {
    cold_start::may_stop(cx, &state.cluster, &state.node, StopReason::Removal).await?;
    cold_start::hand_over_jobs(cx, &state.cluster, &state.node).await?;
    let topology = topology::load(&cx.app, &state.cluster).await?;
    cold_start::evacuate(cx, &topology, &state.node, true).await?;
    match topology.cluster.desired_state {
        DesiredState::Running => {
            node_steps::lead_past_replica(cx, &state.cluster, &state.node).await
        }
        DesiredState::Stopped | DesiredState::Deleted => Ok(()),
    }
}

async fn open_endpoint(cx: &StepContext<App>, state: &State) -> Result<()> {
    routes::route_as_desired(cx, &topology::load(&cx.app, &state.cluster).await?).await
}

async fn clean_up(cx: &StepContext<App>, state: &State) -> Result<()> {
    cold_start::forget(cx, &topology::load(&cx.app, &state.cluster).await?, state.peer.clone())
        .await
}
