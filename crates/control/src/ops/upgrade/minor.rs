//! Change to a version that uses the same data: the nodes restart one by one, as with `cluster restart`.

use super::{record, release_of};
use crate::{
    App,
    ops::{start_stop::restart, submit::child},
};
use mainstay_model::{ClusterId, Error, ErrorCode, Result, cluster::Release};
use mainstay_operations::{Cx, Operation, Step, Tx, Undo, unknown_step};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub from: Release,
    pub to: Release,
}

pub struct UpdateCluster;

impl Operation for UpdateCluster {
    type World = App;
    type State = State;
    const KIND: &'static str = "update_cluster";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::db("record", "Record the new version", Undo::With),
        Step::effect("restart", "Restart the nodes one by one", Undo::Nothing("both versions serve the same data")),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "restart" => {
                let state = restart::State::new(&s.cluster);
                child::<restart::RestartCluster>(cx, "restart", &state).await.map(drop)
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "record" => {
                if release_of(&store::clusters::get(tx, &s.cluster).await?) != s.from {
                    return Err(Error::conflict(ErrorCode::ClusterChanged, "the cluster was changed by another request; reload and retry"));
                }
                record(tx, &s.cluster, &s.to).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "record" => record(tx, &s.cluster, &s.from).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "version": s.to.version })
    }
}
