//! Require TLS, or allow plain text: save the setting, then apply it at the gateways. Requiring TLS
//! ends the sessions without it.

use crate::{
    App,
    services::clusters::{routes, topology},
};
use mainstay_model::{ClusterId, Result, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub require_tls: bool,
    pub before: bool,
}

steps! {
    Record = db("record", "Save the setting", undo),
    Apply = effect("apply", "Apply it to the endpoints", undo),
}

pub struct SetTls;

impl Operation for SetTls {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_tls";
    const WORDING: Wording =
        Wording::new("Change TLS requirement", "could not change the TLS requirement of {}")
            .named("change TLS requirement")
            .progress("Changing the TLS requirement of {}", "Changed the TLS requirement of {}");
    /// This lock lets the change run during a backup, so that clients that were locked out by
    /// mistake do not have to wait.
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(
        &self,
        Effect::Apply: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, state.require_tls).await
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.before = record(tx, &state.cluster, state.require_tls).await?;
        Ok(())
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, state.before).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, &state.cluster, state.before).await.map(drop)
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Saves the setting, and returns the previous one.
async fn record(tx: &mut Tx, cluster: &ClusterId, require_tls: bool) -> Result<bool> {
    let mut cluster = store::clusters::get(tx, cluster).await?;
    let before = std::mem::replace(&mut cluster.setup.require_tls, require_tls);
    store::clusters::update(tx, &cluster).await?;
    Ok(before)
}

/// Sets the routes with `require_tls` in place of the stored value, because an undo applies the old
/// value before it saves it.
async fn apply(cx: &StepContext<App>, cluster: &ClusterId, require_tls: bool) -> Result<()> {
    let mut topology = topology::load(&cx.app, cluster).await?;
    topology.cluster.setup.require_tls = require_tls;
    routes::route_as_desired(cx, &topology).await
}
