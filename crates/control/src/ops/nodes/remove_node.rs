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
    pub peer: ClusterPeer,
    /// The read-only endpoint goes too: the cluster had it only while its single node was moved.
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

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        let topology = shards::load(app, &s.cluster).await?;
        preconditions::refuse_interrupted(&topology.cluster)?;
        preconditions::require_hosts(app, topology.node(&s.node).ok()).await?;
        destroy::allow_removal(app, &topology, &s.node, s.accepts_loss).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Drain => drain(cx, s).await,
            Effect::Remove => {
                let topology = shards::load(&cx.app, &s.cluster).await?;
                destroy::remove_node(
                    cx,
                    &topology,
                    &s.node,
                    s.accepts_loss,
                    cold_start::leave_early(cx, &s.cluster, &s.node),
                )
                .await
            }
            Effect::CleanUp => clean_up(cx, s).await,
            Effect::OpenEndpoint => open_endpoint(cx, s).await,
        }
    }

    async fn db(
        &self,
        Db::Forget: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        let endpoints: &[&str] = if s.ends_read_only { &["ro"] } else { &[] };
        addresses::release(tx, &s.cluster, &[], endpoints).await?;
        if s.ends_read_only {
            let cluster = store::clusters::get(tx, &s.cluster).await?;
            store::clusters::update(tx, &Cluster { read_only: None, ..cluster }).await?;
        }
        store::restores::forget_replaced_data(tx, &s.node).await?;
        addresses::forget_node(tx, &s.cluster, &s.node).await
    }

    async fn undo(
        &self,
        UndoEffect::Drain: UndoEffect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        cold_start::evacuate(cx, &topology::load(&cx.app, &s.cluster).await?, &s.node, false)
            .await?;
        open_endpoint(cx, s).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::NodeOutput { cluster: s.cluster.clone(), node: s.node.clone() }
    }
}

/// The endpoints of a stopped cluster stay closed.
async fn drain(cx: &StepContext<App>, s: &State) -> Result<()> {
    cold_start::may_stop(cx, &s.cluster, &s.node, StopReason::Removal).await?;
    cold_start::hand_over_jobs(cx, &s.cluster, &s.node).await?;
    let topology = topology::load(&cx.app, &s.cluster).await?;
    cold_start::evacuate(cx, &topology, &s.node, true).await?;
    match topology.cluster.desired_state {
        DesiredState::Running => node_steps::lead_past_replica(cx, &s.cluster, &s.node).await,
        DesiredState::Stopped | DesiredState::Deleted => Ok(()),
    }
}

async fn open_endpoint(cx: &StepContext<App>, s: &State) -> Result<()> {
    routes::route_as_desired(cx, &topology::load(&cx.app, &s.cluster).await?).await
}

async fn clean_up(cx: &StepContext<App>, s: &State) -> Result<()> {
    cold_start::forget(cx, &topology::load(&cx.app, &s.cluster).await?, s.peer.clone()).await
}
