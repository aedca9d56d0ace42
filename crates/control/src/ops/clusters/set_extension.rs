//! Create or remove a database extension. Some extensions must be loaded when the server starts;
//! this setting waits for a restart. Others need a permission, which their creation grants.

use crate::{App, app::call_agent, ops::clusters::configure, services::clusters::topology};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, Error, Result,
    engine::{Extension, PRELOAD_SETTING},
    output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    CreateExtensionInSchema, ListExtensions, ListExtensionsIn, SetExtension as Set, SetExtensionIn,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// `None` for the cluster's own database.
    #[serde(default)]
    pub database: Option<String>,
    /// `None` lets the engine choose.
    #[serde(default)]
    pub schema: Option<String>,
    pub name: String,
    /// `true` creates the extension, `false` removes it.
    pub wanted: bool,
    /// Whether the extension existed before.
    pub was: bool,
    /// Whether the server must load it at start.
    pub preload: bool,
    /// The setting that has to be turned on for it.
    #[serde(default)]
    pub permission: Option<String>,
    /// The cluster's previous settings, if they change.
    pub before: Option<BTreeMap<String, String>>,
}

steps! {
    Look = effect("look", "Check what the database has installed", no_undo("reads only")),
    Record = db("record", "Save the settings that the extension needs", undo),
    TellNodes = effect("tell_nodes", "Update every node", undo),
    Apply = effect("apply", "Change the database", undo),
}

pub struct SetExtension;

impl Operation for SetExtension {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_extension";
    const WORDING: Wording = Wording::new("Set extension", "could not change the extensions of {}")
        .progress("Changing an extension of {}", "Changed an extension of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Look => read_state(cx, state).await,
            Effect::TellNodes => send_settings(cx, state, None).await,
            Effect::Apply => set(cx, state, state.wanted).await,
        }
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

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            // The settings in the store are restored in the next step of the undo.
            UndoEffect::TellNodes => send_settings(cx, state, state.before.as_ref()).await,
            // The extension existed before, so there is nothing to undo. Creating it once more
            // would only fail again.
            UndoEffect::Apply if state.was && state.wanted => Ok(()),
            UndoEffect::Apply => set(cx, state, state.was).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let Some(before) = state.before.clone() else { return Ok(()) };
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        cluster.settings = before;
        store::clusters::update(tx, &cluster).await
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        let needs_settings = state.preload || (state.wanted && state.permission.is_some());
        matches!(step, Steps::Record | Steps::TellNodes) && !needs_settings
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ExtensionSet {
            cluster: state.cluster.clone(),
            extension: state.name.clone(),
            restart_needed: state.preload && state.before.is_some(),
        }
    }
}

/// Lists the extensions of a database on the node of `plan`.
pub async fn list(app: &App, plan: NodePlan, database: Option<&str>) -> Result<Vec<Extension>> {
    match database {
        Some(database) => {
            app.agent.call(&ListExtensionsIn { plan, database: database.into() }).await
        }
        None => app.agent.call(&ListExtensions { plan }).await,
    }
}

/// Fills in what the extension is and needs, from the primary's list of extensions.
async fn read_state(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
    let extensions = list(&cx.app, plan, state.database.as_deref()).await?;
    let missing = || Error::not_found("extension", &state.name);
    let extension = extensions.iter().find(|e| e.name == state.name).ok_or_else(missing)?;
    state.was = extension.created.is_some();
    state.preload = extension.preload;
    let missing = extension.permission.as_ref().filter(|permission| !permission.granted);
    state.permission = missing.map(|permission| permission.setting.clone());
    Ok(())
}

/// Grants the extension's permission, or adds its library to those that the server loads at start,
/// or removes that. Sets `state.before` only if the settings change.
async fn record(tx: &mut Tx, state: &mut State) -> Result<()> {
    if let Some(setting) = state.permission.clone().filter(|_| state.wanted) {
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        state.before = Some(cluster.settings.clone());
        cluster.settings.insert(setting, "on".into());
        return store::clusters::update(tx, &cluster).await;
    }
    // After a removal from another database, the cluster's own may still need the library.
    if !state.preload || (state.database.is_some() && !state.wanted) {
        return Ok(());
    }
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    let current = cluster.settings.get(PRELOAD_SETTING).cloned().unwrap_or_default();
    let mut loaded: BTreeSet<&str> = current.split(',').filter(|name| !name.is_empty()).collect();
    let is_changed =
        if state.wanted { loaded.insert(&state.name) } else { loaded.remove(state.name.as_str()) };
    if is_changed {
        state.before = Some(cluster.settings.clone());
        match loaded.is_empty() {
            true => cluster.settings.remove(PRELOAD_SETTING),
            false => cluster
                .settings
                .insert(PRELOAD_SETTING.into(), loaded.into_iter().collect::<Vec<_>>().join(",")),
        };
        store::clusters::update(tx, &cluster).await?;
    }
    Ok(())
}

/// Sends the stored settings to all nodes, or `others` if given. Does nothing if this operation has
/// not changed the settings.
async fn send_settings(
    cx: &StepContext<App>,
    state: &State,
    others: Option<&BTreeMap<String, String>>,
) -> Result<()> {
    if state.before.is_none() {
        return Ok(());
    }
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    topology.cluster.settings = others.cloned().unwrap_or(topology.cluster.settings);
    configure::configure(cx, &topology).await.map(drop)
}

/// Creates the extension on the primary if `wanted`, and otherwise removes it.
async fn set(cx: &StepContext<App>, state: &State, wanted: bool) -> Result<()> {
    let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
    let name = state.name.clone();
    let database = state.database.clone();
    if let Some(schema) = state.schema.clone().filter(|_| wanted) {
        let verb = CreateExtensionInSchema { plan, database, name, schema };
        return call_agent(cx, verb).await.map(drop);
    }
    match database {
        Some(database) => {
            call_agent(cx, SetExtensionIn { plan, database, name, wanted }).await.map(drop)
        }
        None => call_agent(cx, Set { plan, name, wanted }).await.map(drop),
    }
}
