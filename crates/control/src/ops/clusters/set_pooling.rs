//! Turn connection pooling on or off, or change it. Its ports stay the same while it is on.

use crate::{
    App,
    ops::clusters::{
        addresses,
        endpoint_setting::{apply, record},
    },
    services::clusters::pooling,
};
use mainstay_model::{
    ClusterId, Result, output,
    pooling::{PoolMode, Pooling},
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The pool's mode and size. `None` disables pooling.
    pub wanted: Option<(PoolMode, u32)>,
    /// The setting before this operation, for an undo.
    pub before: Option<Pooling>,
    /// The new setting with its ports, as the first step has chosen it.
    pub after: Option<Pooling>,
}

steps! {
    FindPorts = effect("find_ports", "Find free ports", no_undo("nothing listens there yet")),
    Record = db("record", "Save the setting", undo),
    Apply = effect("apply", "Apply it to the endpoint and the pooler", undo),
}

pub struct SetPooling;

impl Operation for SetPooling {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_pooling";
    const WORDING: Wording =
        Wording::new("Change connection pooling", "could not change connection pooling for {}")
            .progress(
                "Changing the connection pooling of {}",
                "Changed the connection pooling of {}",
            );
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => choose(cx, state).await,
            Effect::Apply => {
                // If the new route has no pooling, the agents stop the pooler by themselves.
                let topology = apply(cx, &state.cluster, |cluster| {
                    cluster.setup.pooling.clone_from(&state.after)
                })
                .await?;
                pooling::ensure_running(&cx.app, &topology).await
            }
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, &state.cluster, |cluster| cluster.setup.pooling.clone_from(&state.after)).await
    }

    /// Restores only the routes. The task `pooling` then starts or reconfigures the poolers.
    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, |cluster| cluster.setup.pooling.clone_from(&state.before))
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
        record(tx, &state.cluster, |cluster| cluster.setup.pooling.clone_from(&state.before)).await
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        step == Steps::FindPorts && state.wanted.is_none()
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

async fn choose(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let cluster = cx.app.cluster(&state.cluster).await?;
    state.before = cluster.setup.pooling.clone();
    state.after = match (state.wanted, state.before.clone()) {
        (None, _) => None,
        (Some((mode, size)), Some(before)) => Some(Pooling { mode, size, ..before }),
        (Some((mode, size)), None) => {
            Some(Pooling { mode, size, route: addresses::pooled_route(&cx.app, &cluster).await? })
        }
    };
    Ok(())
}
