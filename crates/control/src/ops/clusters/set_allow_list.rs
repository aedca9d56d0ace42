//! Set the allow list: save it, then apply it at the gateway. Sessions from addresses that are no
//! longer allowed end.

use crate::{
    App,
    services::clusters::{routes, topology},
};
use mainstay_model::{AllowEntry, ClusterId, Result, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub allow_list: Vec<AllowEntry>,
    pub before: Vec<AllowEntry>,
}

steps! {
    Record = db("record", "Save the list", undo),
    Apply = effect("apply", "Apply it to the endpoint", undo),
}

pub struct SetAllowList;

impl Operation for SetAllowList {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_allow_list";
    /// Nobody who is to be locked out stays in until a backup has ended.
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(
        &self,
        Effect::Apply: Effect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        apply(cx, s, s.allow_list.clone()).await
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        s.before = record(tx, s, s.allow_list.clone()).await?;
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        apply(cx, s, s.before.clone()).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(tx, s, s.before.clone()).await.map(drop)
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::ClusterOutput { cluster: s.cluster.clone() }
    }
}

async fn record(tx: &mut Tx, s: &State, list: Vec<AllowEntry>) -> Result<Vec<AllowEntry>> {
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    let before = std::mem::replace(&mut cluster.allow_list, list);
    store::clusters::update(tx, &cluster).await?;
    Ok(before)
}

async fn apply(cx: &StepContext<App>, s: &State, list: Vec<AllowEntry>) -> Result<()> {
    let mut topology = topology::load(&cx.app, &s.cluster).await?;
    topology.cluster.allow_list = list;
    routes::route_as_desired(cx, &topology).await
}
