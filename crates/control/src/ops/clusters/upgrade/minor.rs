//! Change to a version that uses the same data: the nodes restart one by one, as with `cluster restart`.

use super::{record, release_of};
use crate::{
    App,
    ops::{clusters::start_stop::restart, submit::child},
};
use mainstay_model::{ClusterId, Error, ErrorCode, Result, cluster::Release, output};
use mainstay_operations::{Cx, GivesWay, Operation, Tx, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub from: Release,
    pub to: Release,
}

steps! {
    Record = db("record", "Record the new version", undo),
    Restart = effect("restart", "Restart the nodes one by one", no_undo("both versions serve the same data")),
}

pub struct UpdateCluster;

impl Operation for UpdateCluster {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "update_cluster";
    const GIVES_WAY: GivesWay = GivesWay::Always;

    async fn effect(&self, Effect::Restart: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let state = restart::State::new(&s.cluster);
        child::<restart::RestartCluster>(cx, "restart", &state).await.map(drop)
    }

    async fn db(&self, Db::Record: Db, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        if release_of(&store::clusters::get(tx, &s.cluster).await?) != s.from {
            return Err(Error::conflict(ErrorCode::ClusterChanged, "the cluster was changed by another request; reload and retry"));
        }
        record(tx, &s.cluster, &s.to).await
    }

    async fn undo_db(&self, UndoDb::Record: UndoDb, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        record(tx, &s.cluster, &s.from).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::MinorUpgrade { cluster: s.cluster.clone(), version: s.to.version.clone() }
    }
}
