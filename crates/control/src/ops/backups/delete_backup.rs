//! Delete one backup: first from every storage, then from the list. The deletion of its cluster may
//! remove the backup meanwhile.

use crate::{
    App,
    ops::backups::delete_snapshots,
    services::{
        backups,
        storages::undeletable::{self, Refusals},
    },
};
use mainstay_model::{
    BackupId, OptionalExtension, Result,
    backup::{BackupStatus, PendingDeletion},
    output,
};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The backup's status before this operation, which an undo restores.
    pub status_before: BackupStatus,
    /// The deletion that retention had already announced, if any.
    #[serde(default)]
    pub deleting_before: Option<PendingDeletion>,
    /// Storages that refused the deletion, and why.
    #[serde(default)]
    pub stays: Refusals,
}

/// The reason why the last steps have no undo.
const FORWARD: &str = "past the point of no return";

steps! {
    Mark = db("mark", "Mark the backup as being deleted", undo),
    Remove = effect("remove", "Delete the backup from every storage and free the space", no_undo(FORWARD)).no_return(),
    Forget = db("forget", "Remove the backup from the list", no_undo(FORWARD)),
}

pub struct DeleteBackup;

impl Operation for DeleteBackup {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "delete_backup";
    const WORDING: Wording = Wording::new("Delete backup", "could not delete a backup of {}")
        .progress("Deleting a backup of {}", "Deleted a backup of {}");

    async fn effect(
        &self,
        Effect::Remove: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        remove(cx, state).await
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Mark => {
                backups::require_not_being_restored(tx, &state.backup).await?;
                let before = store::backups::get(tx, &state.backup).await?;
                state.status_before = before.status;
                state.deleting_before = before.deleting;
                set_status(tx, state, BackupStatus::Deleting, None).await
            }
            Db::Forget => {
                let Some(backup) = store::backups::get(tx, &state.backup).await.optional()? else {
                    return Ok(());
                };
                undeletable::forget_backup(tx, &backup, &state.stays, cx.app.now()).await
            }
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Mark: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        set_status(tx, state, state.status_before, state.deleting_before.clone()).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupDeleted { backup: state.backup.clone(), stays: state.stays.clone() }
    }
}

/// Sets the backup's status and its announced deletion, unless the backup no longer exists.
async fn set_status(
    tx: &mut Tx,
    state: &State,
    status: BackupStatus,
    deleting: Option<PendingDeletion>,
) -> Result<()> {
    let Some(mut backup) = store::backups::get(tx, &state.backup).await.optional()? else {
        return Ok(());
    };
    backup.status = status;
    backup.deleting = deleting;
    store::backups::update(tx, &backup).await
}

async fn remove(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let Some(backup) = backups::get(&cx.app, &state.backup).await.optional()? else {
        return Ok(());
    };
    let copies: Vec<_> = backup.copies.iter().map(|copy| (&backup, copy)).collect();
    delete_snapshots::delete_copies(cx, &copies, &mut state.stays).await
}
