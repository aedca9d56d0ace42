//! Finalizes an upgrade to another minor version: raises the cluster's feature level, after which
//! the old version cannot run on its data.

use crate::{
    App,
    app::call_agent,
    ops::clusters::resize::change,
    services::clusters::{preconditions, topology},
};
use mainstay_model::{ClusterId, Result, output};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{CheckFeatureLevel, RaiseFeatureLevel};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
}

const FORWARD: &str = "a feature level cannot be lowered";

steps! {
    Check = effect("check", "Check that all nodes support the new features", no_undo("only asks")),
    // It comes first, so that no undo is offered while it is unknown whether the level was raised.
    Commit = db("commit", "Record that the old version cannot return", no_undo(FORWARD)).no_return(),
    Raise = effect("raise", "Enable the features of the new version", no_undo(FORWARD)),
    Record = db("record", "Record that the upgrade is final", no_undo(FORWARD)),
}

pub struct FinalizeUpgrade;

impl Operation for FinalizeUpgrade {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "finalize_upgrade";
    const WORDING: Wording =
        Wording::new("Finalize upgrade", "could not finalize the upgrade of {}")
            .progress("Finalizing the upgrade of {}", "Finalized the upgrade of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
        match step {
            Effect::Check => call_agent(cx, CheckFeatureLevel { plan }).await.map(drop),
            Effect::Raise => call_agent(cx, RaiseFeatureLevel { plan }).await.map(drop),
        }
    }

    async fn db(
        &self,
        step: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        change(tx, &state.cluster, |setup| match step {
            Db::Commit => {
                if let Some(pending) = &mut setup.pending_upgrade {
                    pending.can_return = false;
                }
            }
            Db::Record => setup.pending_upgrade = None,
        })
        .await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}
