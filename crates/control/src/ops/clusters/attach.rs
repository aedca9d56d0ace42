//! Attach a cluster that runs without Mainstay, or change its address. The rows are written
//! together with the operation.

use crate::{
    App,
    app::call_agent,
    ops::clusters::create_cluster,
    services::nodes::destroy,
    services::{clusters::topology, monitoring::probe},
};
use mainstay_model::{ClusterId, NodeId, Result, output};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::BootstrapNode;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the cluster is being attached. `false` if only its address changes: then a failure
    /// does not remove it.
    pub is_new: bool,
}

impl State {
    /// A state for `create_cluster::ready` and `create_cluster::forget`. Only its cluster matters,
    /// because an attached cluster gets no addresses.
    fn as_created(&self) -> create_cluster::State {
        create_cluster::State {
            cluster: self.cluster.clone(),
            default_port: 0,
            placing: Default::default(),
            with_read_only: false,
            first_backup: Default::default(),
        }
    }
}

steps! {
    Register = effect("register", "Register the cluster with this host", undo),
    Ready = db("ready", "Mark the cluster as attached", no_undo("removed when the operation ends")),
}

pub struct AttachCluster;

impl Operation for AttachCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "attach_cluster";
    const WORDING: Wording = Wording::new("Attach cluster", "could not attach {}")
        .progress("Attaching {}", "Attached {}");

    async fn effect(
        &self,
        Effect::Register: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        call_agent(cx, BootstrapNode { plan: topology.primary_plan()? }).await?;
        probe::probe_cluster(&cx.app, &topology).await.map(drop)
    }

    async fn db(
        &self,
        Db::Ready: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        create_cluster::ready(&cx.app, tx, &state.as_created()).await
    }

    async fn undo(
        &self,
        UndoEffect::Register: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        if state.is_new { destroy::remove_own_node(cx, &state.node).await } else { Ok(()) }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match end {
            OperationOutcome::Failed(_)
            | OperationOutcome::Cancelled
            | OperationOutcome::Abandoned
                if state.is_new =>
            {
                create_cluster::forget(tx, &state.as_created()).await
            }
            _ => Ok(()),
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}
