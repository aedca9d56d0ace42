//! Change settings: save them, then apply them to every node, by a reload if that is enough.

use crate::{
    App,
    app::call_agent,
    services::{
        clusters::{
            settings,
            topology::{self, Topology},
        },
        monitoring::alerts,
    },
};
use mainstay_drivers::engine::ConfigureOutcome;
use mainstay_model::{
    ClusterId, Result,
    alert::{AlertCondition, AlertKind},
    cluster::{Cluster, ClusterSetup},
    engine::RefusedSettings,
    output,
};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::ConfigureNode;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// All settings that the cluster is to have, not only the changed ones.
    pub settings: BTreeMap<String, String>,
    /// The previous settings, for an undo.
    pub before: BTreeMap<String, String>,
    pub restart_needed: bool,
    /// Whether settings that are not set use the server's own defaults instead of Mainstay's;
    /// `None` keeps this as it is.
    #[serde(default)]
    pub server_defaults: Option<bool>,
    /// Why Mainstay chose these values; `None` keeps the reasons as they are.
    #[serde(default)]
    pub reasons: Option<BTreeMap<String, String>>,
    /// The cluster's previous setup, from which an undo takes the fields that this operation
    /// changes.
    #[serde(default)]
    pub before_setup: Option<ClusterSetup>,
    /// Settings that the servers refused to start with, if this operation returns to the previous
    /// ones.
    #[serde(default)]
    pub refused: Option<RefusedSettings>,
}

impl State {
    /// Applies the cluster's current settings to its nodes again.
    pub fn of(cluster: &Cluster) -> State {
        State {
            cluster: cluster.id.clone(),
            settings: cluster.settings.clone(),
            before: BTreeMap::new(),
            restart_needed: false,
            server_defaults: None,
            reasons: None,
            before_setup: None,
            refused: None,
        }
    }
}

steps! {
    Record = db("record", "Save the settings", undo),
    Apply = effect("apply", "Apply them to every node", undo),
}

pub struct Configure;

impl Operation for Configure {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "configure";
    const WORDING: Wording = Wording::new("Apply settings", "could not apply the settings of {}")
        .named("apply settings")
        .progress("Applying the settings of {}", "Applied the settings of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;
    const PREEMPTIBLE: bool = true;

    async fn effect(
        &self,
        Effect::Apply: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        state.restart_needed = apply(cx, state).await?;
        Ok(())
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        record(tx, state).await
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        restore_settings(cx, state).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        undo_record(tx, state).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Succeeded { update_alert(cx, tx, state).await } else { Ok(()) }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterConfigured {
            cluster: state.cluster.clone(),
            restart_needed: state.restart_needed,
        }
    }
}

/// Saves the new settings, and keeps the previous ones in `state`.
async fn record(tx: &mut Tx, state: &mut State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    state.before_setup = Some(cluster.setup.clone());
    state.before = std::mem::replace(&mut cluster.settings, state.settings.clone());
    cluster.setup.server_defaults = state.server_defaults.unwrap_or(cluster.setup.server_defaults);
    cluster.setup.reasons = state.reasons.clone().unwrap_or(cluster.setup.reasons);
    cluster.setup.refused.clone_from(&state.refused);
    store::clusters::update(tx, &cluster).await
}

async fn undo_record(tx: &mut Tx, state: &State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    cluster.settings.clone_from(&state.before);
    // The rest, such as the expiry of a copy, may have been changed meanwhile.
    if let Some(before) = &state.before_setup {
        cluster.setup.server_defaults = before.server_defaults;
        cluster.setup.reasons.clone_from(&before.reasons);
        cluster.setup.refused.clone_from(&before.refused);
    }
    store::clusters::update(tx, &cluster).await
}

/// Applies the saved settings to all nodes. Returns whether a setting needs a restart.
async fn apply(cx: &StepContext<App>, state: &State) -> Result<bool> {
    configure(cx, &topology::load(&cx.app, &state.cluster).await?).await
}

/// Applies the previous settings to all nodes. The store still has the new ones at this point.
async fn restore_settings(cx: &StepContext<App>, state: &State) -> Result<()> {
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    topology.cluster.settings.clone_from(&state.before);
    topology.cluster.setup = state.before_setup.clone().unwrap_or(topology.cluster.setup);
    configure(cx, &topology).await.map(drop)
}

/// Applies the settings in `topology` to all nodes, and returns whether a setting needs a restart.
/// Replicas come first: some engines refuse a replica whose limits are lower than its primary's.
pub(crate) async fn configure(cx: &StepContext<App>, topology: &Topology) -> Result<bool> {
    let mut restart = false;
    for node in topology.replicas_first() {
        restart |= call_agent(cx, ConfigureNode { plan: topology.plan(node)? }).await?
            == ConfigureOutcome::RestartNeeded;
    }
    Ok(restart)
}

/// Raises the alert about refused settings if this operation has reverted such settings. Any other
/// change of the settings clears it.
async fn update_alert(cx: &StepContext<App>, tx: &mut Tx, state: &State) -> Result<()> {
    let kind = AlertKind::SettingsRefused;
    let now = cx.app.now();
    let Some(refused) = &state.refused else {
        return alerts::clear(tx, now, kind, state.cluster.as_str()).await;
    };
    let cluster = store::clusters::get(tx, &state.cluster).await?;
    let condition =
        AlertCondition::for_cluster(&cluster, kind, settings::refusal_message(&cluster, refused));
    alerts::raise(tx, now, &condition).await
}
