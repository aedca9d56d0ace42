//! Copy a backup to another storage, or again to one where it failed.
//!
//! The data comes from a good copy, so the cluster does not have to exist. If the copying fails,
//! the backup stays as it was.

use crate::{
    Actor, App,
    app::call_agent,
    ops::backups::{
        back_up::{self, record_copy, update_status_from_copies},
        delete_snapshots::delete_unfinished,
        shared_damage::{self, means_damage},
    },
    services::{
        backups::{self, copies, damage},
        storages::{repositories, write_queue},
    },
};
use mainstay_drivers::storage::{RepositoryRef, StoredSnapshot};
use mainstay_model::{
    BackupId, Error, ErrorCode, ErrorKind, Result, StorageId,
    backup::{Backup, BackupStatus, StoredCopy},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{
    CancelCalls, CopySnapshot, DeleteOutcome, DeleteSnapshots, VerifySnapshot,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    pub storage: StorageId,
    /// The failed copy that is replaced.
    pub before: Option<StoredCopy>,
    /// The new copy's snapshot, once it is written.
    pub stored: Option<StoredSnapshot>,
    /// Copies of other backups that this one repaired.
    #[serde(default)]
    pub siblings: Vec<damage::SnapshotHealth>,
    /// Whether a failure is recorded as a failed copy of the backup.
    #[serde(default)]
    pub is_required: bool,
}

impl State {
    pub fn new(backup: &BackupId, storage: &StorageId) -> State {
        State {
            backup: backup.clone(),
            storage: storage.clone(),
            before: None,
            stored: None,
            siblings: vec![],
            is_required: false,
        }
    }
}

steps! {
    Reserve = db("reserve", "Record that the copy was started", no_undo("its row says how it ended")),
    Copy = effect("copy", "Copy the backup from a good copy and verify it", undo),
    Record = db("record", "Record the result", no_undo("its row says how it ended")),
}

pub struct CopyBackup;

impl Operation for CopyBackup {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "copy_backup";
    const WORDING: Wording = Wording::new("Copy backup", "could not copy a backup of {}")
        .progress("Copying a backup of {}", "Copied a backup of {}");

    async fn effect(
        &self,
        Effect::Copy: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        copy(cx, state).await
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Reserve => reserve(cx, tx, state).await,
            Db::Record => record(tx, state).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Copy: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        undo_copy(cx, state).await
    }

    /// If the operation does not succeed, the copies stay as they were, unless the copy is
    /// required.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Succeeded) {
            return Ok(());
        }
        let mut backup = store::backups::get(tx, &state.backup).await?;
        if let Some(index) = backup
            .copies
            .iter()
            .position(|c| c.storage == state.storage && c.status == BackupStatus::Running)
        {
            match state.before.clone() {
                Some(before) => backup.copies[index] = before,
                None if state.is_required => {
                    backup.copies[index].status = BackupStatus::Failed;
                    backup.copies[index].error = end.failure();
                    backup.copies[index].error_actions = end.failure_actions();
                    update_status_from_copies(&mut backup);
                }
                None => drop(backup.copies.remove(index)),
            }
        }
        backups::update(tx, &backup).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupOutput { backup: state.backup.clone() }
    }
}

/// Adds a running copy to the backup's row. An earlier copy in that storage moves to
/// `state.before`, so that a failure can put it back.
async fn reserve(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    let mut backup = store::backups::get(tx, &state.backup).await?;
    let row = store::storages::get(tx, &state.storage).await?;
    copies::require_can_copy_to(&backup, &row)?;
    let mut running = backups::new_copy_record(&row);
    // The replacement of a failed copy expires when that one would have. A copy that had expired
    // and is requested again is kept as long as its backup.
    let failed = backup
        .copies
        .iter()
        .find(|c| c.storage == state.storage && c.status == BackupStatus::Failed);
    running.expires_at = failed.and_then(|c| c.expires_at).filter(|t| *t > cx.app.now());
    match backup.copies.iter_mut().find(|c| c.storage == state.storage) {
        Some(old) => state.before = Some(std::mem::replace(old, running)),
        None => backup.copies.push(running),
    }
    backups::update(tx, &backup).await
}

/// Writes the copy. If it replaces a damaged snapshot, that is deleted first if it is still
/// damaged, and the new one is verified afterwards.
async fn copy(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    // Automatic retries wait for copies that a user requested.
    let _permit = write_queue::acquire_permit(
        cx,
        cx.requested_by == Actor::mainstay().name,
        None,
        std::slice::from_ref(&state.storage),
    )
    .await?;
    let backup = backups::get(&cx.app, &state.backup).await?;
    let to = repositories::repository_of_backup(&cx.app, &backup, &state.storage).await?;
    let damaged = state.before.as_ref().and_then(|b| b.snapshot.clone());
    if let Some(old) = &damaged {
        delete_damaged_copy(cx, &to, old).await?;
    }
    let stored = copy_from_any_good(cx, &backup, &to).await?;
    if damaged.is_some() {
        // The new copy shares data with what was already there, and some of that was damaged.
        let verb = VerifySnapshot {
            repository: to,
            snapshot: stored.snapshot.clone(),
            depth: back_up::DEPTH,
            is_for_restore: false,
        };
        call_agent(cx, verb).await?;
        state.siblings = shared_damage::find_repaired(cx, &backup, &state.storage).await?;
    }
    state.stored = Some(stored);
    Ok(())
}

/// Reads the damaged copy again. If it is still damaged, it is deleted, and the storage will not
/// reuse its damaged data.
async fn delete_damaged_copy(cx: &StepContext<App>, to: &RepositoryRef, old: &str) -> Result<()> {
    let verb = VerifySnapshot {
        repository: to.clone(),
        snapshot: old.into(),
        depth: back_up::DEPTH,
        is_for_restore: false,
    };
    match call_agent(cx, verb).await {
        Ok(_) => return Ok(()),
        Err(e) if !means_damage(&e) => return Err(e),
        Err(_) => {}
    }
    match call_agent(
        cx,
        DeleteSnapshots { repository: to.clone(), snapshots: vec![old.into()], prune: false },
    )
    .await
    {
        Err(e) if e.kind != ErrorKind::NotFound => Err(e),
        // The new copy would have the same name.
        Ok(DeleteOutcome { refusal: Some(refusal) }) => Err(Error::conflict(
            ErrorCode::AppendOnly,
            format!("the damaged copy cannot be replaced, because it cannot be deleted: {refusal}"),
        )),
        _ => Ok(()),
    }
}

/// Copies from the first good copy that can be read.
async fn copy_from_any_good(
    cx: &StepContext<App>,
    backup: &Backup,
    to: &RepositoryRef,
) -> Result<StoredSnapshot> {
    let mut last_error = backups::not_restorable_error(backup);
    for (good, snapshot) in
        backup.copies.iter().filter(|c| c.is_good()).filter_map(|c| Some((c, c.snapshot.clone()?)))
    {
        let from = repositories::repository_of_backup(&cx.app, backup, &good.storage).await?;
        let verb = CopySnapshot { from, snapshot, to: to.clone(), backup: backup.id.clone() };
        let copied = tokio::select! {
            copied = call_agent(cx, verb) => copied,
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        };
        match copied {
            Ok(stored) => return Ok(stored),
            Err(e) => {
                last_error =
                    e.context(format!("copying from {} to {}", good.storage_name, to.storage.name))
            }
        }
    }
    Err(last_error)
}

/// Stops the copying and deletes what it has published.
async fn undo_copy(cx: &StepContext<App>, state: &State) -> Result<()> {
    call_agent(cx, CancelCalls { operation: cx.operation.to_string() }).await?;
    let backup = backups::get(&cx.app, &state.backup).await?;
    delete_unfinished(cx, &backup, &state.storage, state.stored.is_some()).await
}

/// Marks the copy as completed, and updates the health of the backup, the storage and the other
/// backups that the copy repaired.
async fn record(tx: &mut Tx, state: &State) -> Result<()> {
    let mut backup = store::backups::get(tx, &state.backup).await?;
    let stored = state
        .stored
        .clone()
        .ok_or_else(|| Error::internal("recording a copy that was not made"))?;
    if let Some(copy) = backup.copies.iter_mut().find(|c| c.storage == state.storage) {
        record_copy(copy, &Ok(stored));
        copy.tries = 0;
        copy.tried_at = None;
        let name = copy.storage_name.clone();
        // A failed verification in this storage was about the replaced copy, so it is removed.
        backup.checks.retain(|c| c.name != "verify" || c.ok || c.storage_name() != Some(&name));
    }
    if matches!(
        backup.status,
        BackupStatus::Completed | BackupStatus::Partial | BackupStatus::Failed
    ) {
        update_status_from_copies(&mut backup);
    }
    backups::update(tx, &backup).await?;
    damage::record(tx, &state.siblings).await?;
    damage::update_health(tx, &state.storage).await
}
