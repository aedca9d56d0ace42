//! Create a database, or back the cluster up and delete one.

use crate::{App, app::act, ops::child_backup, state::topology::Topology};
use mainstay_model::{
    BackupId, ClusterId, Result,
    backup::{BackupKind, ReadFrom},
    error::shown,
};
use mainstay_operations::{Cx, Operation, Step, Undo, steps};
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
    enum Steps {
        Create = Step::effect("create", "Create the database", Undo::Nothing("clients may have written to it already")).no_return(),
        BackUp = Step::effect("back_up", "Back up the cluster", Undo::Nothing("a good backup stays")),
        Delete = Step::effect("delete", "Delete the database", Undo::Nothing("only a backup has it")).no_return(),
    }
}

pub struct SetDatabase;

impl Operation for SetDatabase {
    type World = App;
    type State = State;
    const KIND: &'static str = "set_database";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = Steps::ALL;

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match Steps::named(step)? {
            Steps::BackUp => {
                let (why, days) = (format!("before database {} was deleted", shown(&s.name)), Some(cx.world.options.final_backup_days));
                let made = child_backup::child(cx, &s.cluster, "safety", BackupKind::PreRestore, why, days, ReadFrom::Primary).await;
                s.backup = Some(made.map_err(|e| e.with_hint("to delete the database without a backup, add --skip-backup"))?);
                Ok(())
            }
            Steps::Create | Steps::Delete => {
                let plan = Topology::load(&cx.world, &s.cluster).await?.primary_plan()?;
                act(cx, verbs::SetDatabase { plan, name: s.name.clone(), wanted: s.wanted }).await.map(drop)
            }
        }
    }

    fn needs(&self, step: &str, s: &State) -> bool {
        match Steps::named(step) {
            Ok(Steps::Create) => s.wanted,
            Ok(Steps::BackUp) => !s.wanted && !s.skips_backup,
            _ => !s.wanted,
        }
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster, "database": s.name, "created": s.wanted, "backup": s.backup })
    }
}
