//! Rebuild the indexes that were sorted by other rules than the primary's host has now. Replicas get them through replication.

use crate::{
    App,
    app::act,
    state::{probe, topology::Topology},
};
use mainstay_model::{ClusterId, Result};
use mainstay_operations::{Cx, Operation, Step, Undo, unknown_step};
use mainstay_rpc::verbs;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// How many were rebuilt.
    pub indexes: u64,
}

pub struct Reindex;

impl Operation for Reindex {
    type World = App;
    type State = State;
    const KIND: &'static str = "reindex";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] =
        &[Step::effect("reindex", "Rebuild the indexes whose sort order has changed", Undo::Nothing("a rebuilt index does no harm"))];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        if step != "reindex" {
            return Err(unknown_step(Self::KIND, step));
        }
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        s.indexes = act(cx, verbs::Reindex { plan: topology.primary_plan()? }).await?;
        probe::look(&cx.world, &topology).await.map(drop)
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "indexes": s.indexes })
    }
}
