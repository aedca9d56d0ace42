//! Set the allow list: save it, then apply it at the gateway. Sessions from addresses that are no
//! longer allowed end.

use crate::{
    App,
    ops::clusters::endpoint_setting::{apply, record},
};
use mainstay_model::{AllowEntry, ClusterId, Result, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use serde::{Deserialize, Serialize};
use std::mem::replace;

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
    const WORDING: Wording =
        Wording::new("Apply allow-list", "could not change the allow-list of {}")
            .progress("Applying the allow-list of {}", "Applied the allow-list of {}");
    /// This lock lets the change run during a backup, so that blocked clients are cut off at once.
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(
        &self,
        Effect::Apply: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, |cluster| cluster.allow_list.clone_from(&state.allow_list))
            .await
            .map(drop)
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let list = state.allow_list.clone();
        state.before =
            record(tx, &state.cluster, |cluster| replace(&mut cluster.allow_list, list)).await?;
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, |cluster| cluster.allow_list.clone_from(&state.before))
            .await
            .map(drop)
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, &state.cluster, |cluster| cluster.allow_list.clone_from(&state.before)).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}
