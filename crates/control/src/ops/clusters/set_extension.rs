//! Create or remove a database extension. Some extensions must be loaded when the server starts;
//! this setting waits for a restart.

use crate::{App, app::call_agent, ops::clusters::configure, services::clusters::topology};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    ClusterId, Error, Result,
    engine::{Extension, PRELOAD_SETTING},
    output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{ListExtensions, ListExtensionsIn, SetExtension as Set, SetExtensionIn};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// `None` for the cluster's own database.
    #[serde(default)]
    pub database: Option<String>,
    pub name: String,
    pub wanted: bool,
    /// Whether the extension existed before.
    pub was: bool,
    /// Whether the server must load it at start.
    pub preload: bool,
    /// The cluster's previous settings, if they change.
    pub before: Option<BTreeMap<String, String>>,
}

steps! {
    Look = effect("look", "Check what the database has installed", no_undo("reads only")),
    Record = db("record", "Save the libraries that the server loads at start", undo),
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

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::Look => read_state(cx, s).await,
            Effect::TellNodes => send_settings(cx, s, None).await,
            Effect::Apply => set(cx, s, s.wanted).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        record(tx, s).await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            // The settings in the store are restored in the next step of the undo.
            UndoEffect::TellNodes => send_settings(cx, s, s.before.as_ref()).await,
            UndoEffect::Apply => set(cx, s, s.was).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        let Some(before) = s.before.clone() else { return Ok(()) };
        let mut cluster = store::clusters::get(tx, &s.cluster).await?;
        cluster.settings = before;
        store::clusters::update(tx, &cluster).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::ExtensionSet {
            cluster: s.cluster.clone(),
            extension: s.name.clone(),
            restart_needed: s.before.is_some(),
        }
    }
}

/// Asks the primary of `plan`.
pub async fn list(app: &App, plan: NodePlan, database: Option<&str>) -> Result<Vec<Extension>> {
    match database {
        Some(database) => {
            app.agent.call(&ListExtensionsIn { plan, database: database.into() }).await
        }
        None => app.agent.call(&ListExtensions { plan }).await,
    }
}

async fn read_state(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    let plan = topology::load(&cx.app, &s.cluster).await?.primary_plan()?;
    let all = list(&cx.app, plan, s.database.as_deref()).await?;
    let missing = || Error::not_found("extension", &s.name);
    let found = all.iter().find(|e| e.name == s.name).ok_or_else(missing)?;
    s.was = found.created.is_some();
    s.preload = found.preload;
    Ok(())
}

async fn record(tx: &mut Tx, s: &mut State) -> Result<()> {
    // The cluster's own database may still need the library.
    if !s.preload || (s.database.is_some() && !s.wanted) {
        return Ok(());
    }
    let mut cluster = store::clusters::get(tx, &s.cluster).await?;
    let now = cluster.settings.get(PRELOAD_SETTING).cloned().unwrap_or_default();
    let mut loaded: BTreeSet<&str> = now.split(',').filter(|name| !name.is_empty()).collect();
    let changes = if s.wanted { loaded.insert(&s.name) } else { loaded.remove(s.name.as_str()) };
    if changes {
        s.before = Some(cluster.settings.clone());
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

/// Sends the stored settings to all nodes, or `others`.
async fn send_settings(
    cx: &StepContext<App>,
    s: &State,
    others: Option<&BTreeMap<String, String>>,
) -> Result<()> {
    if s.before.is_none() {
        return Ok(());
    }
    let mut topology = topology::load(&cx.app, &s.cluster).await?;
    topology.cluster.settings = others.cloned().unwrap_or(topology.cluster.settings);
    configure::configure(cx, &topology).await.map(drop)
}

async fn set(cx: &StepContext<App>, s: &State, wanted: bool) -> Result<()> {
    let plan = topology::load(&cx.app, &s.cluster).await?.primary_plan()?;
    let name = s.name.clone();
    match s.database.clone() {
        Some(database) => {
            call_agent(cx, SetExtensionIn { plan, database, name, wanted }).await.map(drop)
        }
        None => call_agent(cx, Set { plan, name, wanted }).await.map(drop),
    }
}
