//! Turn a cluster's extra endpoint on or off. Its port stays the same while it is on.
//!
//! The extra endpoint is a further port at the address of the read-write endpoint, for a second
//! protocol of the engine.

use crate::{
    App,
    ops::clusters::{
        addresses,
        endpoint_setting::{apply, record},
    },
    services::{clusters::gateways, hosts::tunnels},
};
use mainstay_model::{ClusterId, Result, output};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The port at which the search for a free one begins; `None` turns the endpoint off.
    pub wished_port: Option<u16>,
    /// The port before this operation; `None` if the endpoint was off.
    pub before: Option<u16>,
    /// The port that the first step has chosen; `None` if the endpoint is turned off.
    pub after: Option<u16>,
}

steps! {
    FindPort = effect("find_port", "Find a free port", no_undo("nothing listens there yet")),
    Record = db("record", "Save the setting", undo),
    Apply = effect("apply", "Open or close the endpoint", undo),
}

pub struct SetExtraEndpoint;

impl Operation for SetExtraEndpoint {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_extra_endpoint";
    const WORDING: Wording =
        Wording::new("Change extra endpoint", "could not change the extra endpoint of {}")
            .named("change extra endpoint")
            .progress("Changing the extra endpoint of {}", "Changed the extra endpoint of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match (step, state.after) {
            (Effect::FindPort, _) => choose_port(cx, state).await,
            (Effect::Apply, Some(port)) => {
                // The route comes first, because it sets the firewall rules for the tunnels' ports.
                apply(cx, &state.cluster, |cluster| cluster.setup.extra_port = Some(port)).await?;
                gateways::confirm_listening(&cx.app, &state.cluster).await?;
                tunnels::connect(&cx.app, &state.cluster).await
            }
            (Effect::Apply, None) => {
                apply(cx, &state.cluster, |cluster| cluster.setup.extra_port = None).await?;
                if cx.app.agent.is_single_host() {
                    return Ok(());
                }
                // The problems of single hosts that this returns are dropped, so that a host with
                // broken tunnels cannot keep the endpoint open.
                tunnels::update(&cx.app).await.map(drop)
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
        record(tx, &state.cluster, |cluster| cluster.setup.extra_port = state.after).await
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply(cx, &state.cluster, |cluster| cluster.setup.extra_port = state.before).await.map(drop)
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, &state.cluster, |cluster| cluster.setup.extra_port = state.before).await
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        step == Steps::FindPort && state.wished_port.is_none()
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

async fn choose_port(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let cluster = cx.app.cluster(&state.cluster).await?;
    state.before = cluster.setup.extra_port;
    state.after = match (state.wished_port, state.before) {
        (None, _) => None,
        (Some(_), Some(port)) => Some(port),
        (Some(preferred), None) => {
            Some(addresses::extra_port(&cx.app, &cluster.id, &cluster.read_write, preferred).await?)
        }
    };
    Ok(())
}
