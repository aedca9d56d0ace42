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
    pub before: Option<Pooling>,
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

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => choose(cx, s).await,
            Effect::Apply => {
                // An agent ends the pooler of a route that has none.
                let topology =
                    apply(cx, &s.cluster, |c| c.setup.pooling.clone_from(&s.after)).await?;
                pooling::ensure_running(&cx.app, &topology).await
            }
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(tx, &s.cluster, |c| c.setup.pooling.clone_from(&s.after)).await
    }

    /// The task `pooling` brings the poolers in line.
    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        apply(cx, &s.cluster, |c| c.setup.pooling.clone_from(&s.before)).await.map(drop)
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(tx, &s.cluster, |c| c.setup.pooling.clone_from(&s.before)).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::ClusterOutput { cluster: s.cluster.clone() }
    }
}

async fn choose(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let cluster = cx.app.cluster(&s.cluster).await?;
    s.before = cluster.setup.pooling.clone();
    s.after = match (s.wanted, s.before.clone()) {
        (None, _) => None,
        (Some((mode, size)), Some(before)) => Some(Pooling { mode, size, ..before }),
        (Some((mode, size)), None) => {
            Some(Pooling { mode, size, route: addresses::pooled_route(&cx.app, &cluster).await? })
        }
    };
    Ok(())
}
