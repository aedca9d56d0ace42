//! Rebuild the indexes that were built with other collation rules than the primary's host has now.
//! Replicas get them by replication.

use crate::{
    App,
    app::act,
    state::{clusters::topology, monitoring::probe},
};
use mainstay_model::{ClusterId, Result, output};
use mainstay_operations::{Cx, Operation, steps};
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
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "reindex";

    async fn effect(&self, Effect::Reindex: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = topology::load(&cx.world, &s.cluster).await?;
        s.indexes = act(cx, verbs::Reindex { plan: topology.primary_plan()? }).await?;
        probe::look(&cx.world, &topology).await.map(drop)
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::Reindexed { cluster: s.cluster.clone(), indexes: s.indexes }
    }
}
