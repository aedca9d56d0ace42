//! Create a database, or back the cluster up and delete one.

use crate::{App, app::call_agent, ops::backups::child_backup, services::clusters::topology};
use mainstay_model::{
    BackupId, ClusterId, Result,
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
    pub wanted: bool,
    pub backup: Option<BackupId>,
    #[serde(default)]
    pub skips_backup: bool,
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

    async fn effect(&self, step: Effect, cx: &StepContext<App>, s: &mut State) -> Result<()> {
        match step {
            Effect::BackUp => {
                let why = format!("before database {} was deleted", sanitize(&s.name));
                let days = Some(cx.app.options.final_backup_days);
                let made = child_backup::child(
                    cx,
                    &s.cluster,
                    "safety",
                    BackupKind::PreRestore,
                    why,
                    days,
                    ReadPreference::Primary,
                )
                .await;
                s.backup = Some(made.map_err(|e| {
                    e.with_hint("to delete the database without a backup, add --skip-backup")
                })?);
                Ok(())
            }
            Effect::Create | Effect::Delete => {
                let plan = topology::load(&cx.app, &s.cluster).await?.primary_plan()?;
                call_agent(cx, verbs::SetDatabase { plan, name: s.name.clone(), wanted: s.wanted })
                    .await
                    .map(drop)
            }
        }
    }

    fn needs_step(&self, step: Steps, s: &State) -> bool {
        match step {
            Steps::Create => s.wanted,
            Steps::BackUp => !s.wanted && !s.skips_backup,
            Steps::Delete => !s.wanted,
        }
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::DatabaseSet {
            cluster: s.cluster.clone(),
            database: s.name.clone(),
            created: s.wanted,
            backup: s.backup.clone(),
        }
    }
}
