//! Create a database, or back the cluster up and delete one.
//!
//! Clients can write during that backup. Unless point-in-time recovery has those writes, the database
//! is deleted only if there were none.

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
    ActionKind, BackupId, ClusterId, Error, ErrorCode, Result, Time,
    backup::{BackupKind, ReadPreference},
    error::sanitize,
    output,
};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs;
use mainstay_store as store;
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
    /// Whether the user accepts the loss of volatile data, and of writes during the backup.
    #[serde(default)]
    pub allows_data_loss: bool,
    /// The fingerprint of the database from before the backup, if one was needed.
    #[serde(default)]
    pub fingerprint: Option<String>,
}

impl State {
    /// Fails if the database has volatile data, which the backup lacks, unless its loss is allowed.
    pub(crate) async fn guard_data(&self, app: &App) -> Result<()> {
        let cluster = app.cluster(&self.cluster).await?;
        let scope = Scope::Database(&self.name);
        data_loss::guard(app, &cluster, Disruption::Deletion, scope, self.allows_data_loss).await
    }
}

/// Whether point-in-time recovery is on, receives WAL, and has a backup onto which it replays that.
async fn has_open_window(app: &App, cluster: &ClusterId) -> Result<bool> {
    if app.cluster(cluster).await?.pitr.is_none() {
        return Ok(false);
    }
    let archive = store::wal::archive_state(&mut *app.store.read().await?, cluster).await?;
    if archive.is_some_and(|archive| archive.last_error.is_some()) {
        return Ok(false);
    }
    let inventory = offsite::load_inventory(&mut *app.store.read().await?, cluster).await?;
    Ok(inventory.restore_points(None).iter().any(|point| point.replays_wal))
}

async fn read_fingerprint(cx: &StepContext<App>, state: &State) -> Result<Option<String>> {
    let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
    let verb = verbs::FingerprintDatabase { plan, name: state.name.clone() };
    call_agent(cx, verb).await.map_err(|e| {
        let unknown = e.context("it is unknown whether clients write to the database");
        data_loss::with_advice(unknown, ActionKind::OptionAllowDataLoss.action())
    })
}

/// Fails unless the database still has the rows that it had before the backup.
async fn require_no_writes(cx: &StepContext<App>, state: &State) -> Result<()> {
    if read_fingerprint(cx, state).await? == state.fingerprint {
        return Ok(());
    }
    let verb = if state.fingerprint.is_some() { "have written" } else { "may have written" };
    let message = format!(
        "database {} is not deleted: clients {verb} to it during the backup, and those rows would be lost; stop these clients, and repeat the command",
        sanitize(&state.name)
    );
    let refusal = Error::conflict(ErrorCode::WouldLoseData, message);
    Err(data_loss::with_advice(refusal, ActionKind::OptionAllowDataLoss.action()))
}

steps! {
    Create = effect("create", "Create the database", no_undo("clients may have written to it already")).no_return(),
    Fingerprint = effect("fingerprint", "Prepare to detect writes during the backup", no_undo("changes no data")).added(),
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
            Effect::Fingerprint => {
                if !has_open_window(&cx.app, &state.cluster).await? {
                    state.fingerprint = read_fingerprint(cx, state).await?;
                }
                Ok(())
            }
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
                // The time is taken in this step, because the step that deletes may be repeated
                // when the database is already gone.
                state.until = has_open_window(&cx.app, &state.cluster).await?.then(|| cx.app.now());
                if state.until.is_none() && !state.allows_data_loss {
                    require_no_writes(cx, state).await?;
                }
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
            Steps::Fingerprint => !state.wanted && !state.skips_backup && !state.allows_data_loss,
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
