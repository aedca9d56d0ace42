//! Rebuild the indexes that were built with other collation rules than the primary's host has now.
//! Replicas get them by replication.

use crate::{
    App,
    app::call_agent,
    services::{clusters::topology, monitoring::probe},
};
use mainstay_model::{ClusterId, Result, output};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// How many were rebuilt.
    pub indexes: u64,
}

steps! {
    Reindex = effect("reindex", "Rebuild the indexes whose sort order has changed", no_undo("a rebuilt index does no harm")),
}

pub struct Reindex;

impl Operation for Reindex {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "reindex";
    const WORDING: Wording = Wording::new("Rebuild indexes", "could not rebuild the indexes of {}")
        .progress("Rebuilding the indexes of {}", "Rebuilt the indexes of {}");

    async fn effect(
        &self,
        Effect::Reindex: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let topology = topology::load(&cx.app, &state.cluster).await?;
        state.indexes =
            call_agent(cx, verbs::RebuildIndexes { plan: topology.primary_plan()? }).await?;
        probe::probe_cluster(&cx.app, &topology).await.map(drop)
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterReindexed { cluster: state.cluster.clone(), indexes: state.indexes }
    }
}
