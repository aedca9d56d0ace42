//! Create a database, or back the cluster up and delete one.

use crate::{
    App,
    app::call_agent,
    ops::backups::child_backup,
    services::{
        backups::offsite,
        clusters::{
            data_loss::{self, Disruption, Scope},
            topology,
        },
    },
};
use mainstay_model::{
    BackupId, ClusterId, Result, Time,
    backup::{BackupKind, ReadPreference},
    error::sanitize,
    output,
};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub name: String,
    /// `true` creates the database, `false` deletes it.
    pub wanted: bool,
    /// The backup that was made before the deletion.
    pub backup: Option<BackupId>,
    #[serde(default)]
    pub skips_backup: bool,
    /// The moment just before the deletion, if point-in-time recovery can return to it.
    #[serde(default)]
    pub until: Option<Time>,
    /// Whether the user accepts the loss of volatile data.
    #[serde(default)]
    pub allows_data_loss: bool,
}

impl State {
    /// Fails if the database has volatile data, which the backup lacks, unless its loss is allowed.
    pub(crate) async fn guard_data(&self, app: &App) -> Result<()> {
        let cluster = app.cluster(&self.cluster).await?;
        let scope = Scope::Database(&self.name);
        data_loss::guard(app, &cluster, Disruption::Deletion, scope, self.allows_data_loss).await
    }
}

/// Whether point-in-time recovery is on, and has a backup onto which it replays the WAL archive.
async fn has_open_window(app: &App, cluster: &ClusterId) -> Result<bool> {
    if app.cluster(cluster).await?.pitr.is_none() {
        return Ok(false);
    }
    let inventory = offsite::load_inventory(&mut *app.store.read().await?, cluster).await?;
    Ok(inventory.restore_points(None).iter().any(|point| point.replays_wal))
}

steps! {
    Create = effect("create", "Create the database", no_undo("clients may have written to it already")).no_return(),
    BackUp = effect("back_up", "Back up the cluster", no_undo("a good backup stays")),
    Delete = effect("delete", "Delete the database", no_undo("only a backup has it")).no_return(),
}

pub struct SetDatabase;

impl Operation for SetDatabase {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_database";
    const WORDING: Wording =
        Wording::new("Create or delete database", "could not change the databases of {}")
            .named("create or delete database")
            .progress("Changing the databases of {}", "Changed the databases of {}");
    const PREEMPTIBLE: bool = true;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::BackUp => {
                let description = format!("before database {} was deleted", sanitize(&state.name));
                let days = Some(cx.app.options.final_backup_days);
                let result = child_backup::child(
                    cx,
                    &state.cluster,
                    "safety",
                    BackupKind::PreRestore,
                    description,
                    days,
                    ReadPreference::Primary,
                )
                .await;
                state.backup = Some(result.map_err(|e| {
                    e.with_hint("to delete the database without a backup, add --skip-backup")
                })?);
                // Clients may have written volatile data during the backup.
                state.guard_data(&cx.app).await?;
                // This is noted here, as a repeated deletion may come after the database is gone.
                state.until = has_open_window(&cx.app, &state.cluster).await?.then(|| cx.app.now());
                Ok(())
            }
            Effect::Create | Effect::Delete => {
                let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
                call_agent(
                    cx,
                    verbs::SetDatabase { plan, name: state.name.clone(), wanted: state.wanted },
                )
                .await
                .map(drop)
            }
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::Create => state.wanted,
            Steps::BackUp => !state.wanted && !state.skips_backup,
            Steps::Delete => !state.wanted,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::DatabaseSet {
            cluster: state.cluster.clone(),
            database: state.name.clone(),
            created: state.wanted,
            backup: state.backup.clone(),
            until: state.until,
        }
    }
}
