//! Delete one backup: from every storage first, from the list last. The deletion of its cluster may take it away meanwhile.

use crate::{
    App,
    ops::delete::snapshots,
    state::{
        backups,
        undeletable::{self, Refusals},
    },
};
use mainstay_model::{
    BackupId, OptionalExtension, Result,
    backup::{BackupStatus, Deleting},
};
use mainstay_operations::{Cx, Operation, Step, Tx, Undo, unknown_step};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    pub status_before: BackupStatus,
    /// The deletion that retention had already announced, if any.
    #[serde(default)]
    pub deleting_before: Option<Deleting>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
}

pub struct DeleteBackup;

const FORWARD: Undo = Undo::Nothing("past the point of no return");

impl Operation for DeleteBackup {
    type World = App;
    type State = State;
    const KIND: &'static str = "delete_backup";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::db("mark", "Mark the backup as being deleted", Undo::With),
        Step::effect("remove", "Delete the backup from every storage and free the space", FORWARD).no_return(),
        Step::db("forget", "Remove the backup from the list", FORWARD),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "remove" => remove(cx, s).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => {
                backups::unread(tx, &s.backup).await?;
                let before = store::backups::get(tx, &s.backup).await?;
                (s.status_before, s.deleting_before) = (before.status, before.deleting);
                set_status(tx, s, BackupStatus::Deleting, None).await
            }
            "forget" => {
                let Some(backup) = store::backups::get(tx, &s.backup).await.optional()? else { return Ok(()) };
                undeletable::forget(tx, &backup, &s.stays, cx.world.now()).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "mark" => set_status(tx, s, s.status_before, s.deleting_before.clone()).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "backup": s.backup, "stays": s.stays })
    }
}

async fn set_status(tx: &mut Tx, s: &State, status: BackupStatus, deleting: Option<Deleting>) -> Result<()> {
    let Some(mut backup) = store::backups::get(tx, &s.backup).await.optional()? else { return Ok(()) };
    (backup.status, backup.deleting) = (status, deleting);
    store::backups::update(tx, &backup).await
}

async fn remove(cx: &Cx<App>, s: &mut State) -> Result<()> {
    let Some(backup) = backups::get(&cx.world, &s.backup).await.optional()? else { return Ok(()) };
    let copies: Vec<_> = backup.copies.iter().map(|copy| (&backup, copy)).collect();
    snapshots::delete_copies(cx, &copies, &mut s.stays).await
}
