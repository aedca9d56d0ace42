//! Copy a backup to another storage, or again to one where it failed.
//!
//! The data comes from a good copy, so the cluster does not have to exist. If the copying fails,
//! the backup stays as it was.

use crate::{
    Actor, App,
    app::call_agent,
    ops::backups::{
        back_up::{self, record_copy, settle},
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
        s: &mut State,
    ) -> Result<()> {
        copy(cx, s).await
    }

    async fn db(&self, step: Db, cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            Db::Reserve => reserve(cx, tx, s).await,
            Db::Record => record(tx, s).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Copy: UndoEffect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        undo_copy(cx, s).await
    }

    /// If the operation does not succeed, the copies stay as they were, unless the copy is
    /// required.
    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Succeeded) {
            return Ok(());
        }
        let mut backup = store::backups::get(tx, &s.backup).await?;
        if let Some(at) = backup
            .copies
            .iter()
            .position(|c| c.storage == s.storage && c.status == BackupStatus::Running)
        {
            match s.before.clone() {
                Some(before) => backup.copies[at] = before,
                None if s.is_required => {
                    backup.copies[at].status = BackupStatus::Failed;
                    backup.copies[at].error = end.failure();
                    backup.copies[at].error_actions = end.failure_actions();
                    settle(&mut backup);
                }
                None => drop(backup.copies.remove(at)),
            }
        }
        backups::update(tx, &backup).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::BackupOutput { backup: s.backup.clone() }
    }
}

async fn reserve(cx: &StepContext<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
    let mut backup = store::backups::get(tx, &s.backup).await?;
    let row = store::storages::get(tx, &s.storage).await?;
    copies::may_add(&backup, &row)?;
    let mut running = backups::copy(&row);
    // The replacement of a failed copy expires when that one would have. A copy that had expired
    // and is requested again is kept as long as its backup.
    let failed =
        backup.copies.iter().find(|c| c.storage == s.storage && c.status == BackupStatus::Failed);
    running.expires_at = failed.and_then(|c| c.expires_at).filter(|t| *t > cx.app.now());
    match backup.copies.iter_mut().find(|c| c.storage == s.storage) {
        Some(old) => s.before = Some(std::mem::replace(old, running)),
        None => backup.copies.push(running),
    }
    backups::update(tx, &backup).await
}

async fn copy(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    // Automatic retries wait for copies that a user requested.
    let _turn = write_queue::take(
        cx,
        cx.requested_by == Actor::mainstay().name,
        None,
        std::slice::from_ref(&s.storage),
    )
    .await?;
    let backup = backups::get(&cx.app, &s.backup).await?;
    let to = repositories::repository_of(&cx.app, &backup, &s.storage).await?;
    let damaged = s.before.as_ref().and_then(|b| b.snapshot.clone());
    if let Some(old) = &damaged {
        make_room(cx, &to, old).await?;
    }
    let stored = from_any(cx, &backup, &to).await?;
    if damaged.is_some() {
        // The new copy shares data with what was already there, and some of that was damaged.
        let verb = VerifySnapshot {
            repository: to,
            snapshot: stored.snapshot.clone(),
            depth: back_up::DEPTH,
        };
        call_agent(cx, verb).await?;
        s.siblings = shared_damage::find_repaired(cx, &backup, &s.storage).await?;
    }
    s.stored = Some(stored);
    Ok(())
}

/// Reads the damaged copy again. If it is still damaged, it is deleted, and the storage will not
/// reuse its damaged data.
async fn make_room(cx: &StepContext<App>, to: &RepositoryRef, old: &str) -> Result<()> {
    match call_agent(
        cx,
        VerifySnapshot { repository: to.clone(), snapshot: old.into(), depth: back_up::DEPTH },
    )
    .await
    {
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
        Ok(DeleteOutcome { refusal: Some(why) }) => Err(Error::conflict(
            ErrorCode::AppendOnly,
            format!("the damaged copy cannot be replaced, because it cannot be deleted: {why}"),
        )),
        _ => Ok(()),
    }
}

/// Copies from the first good copy that can be read.
async fn from_any(
    cx: &StepContext<App>,
    backup: &Backup,
    to: &RepositoryRef,
) -> Result<StoredSnapshot> {
    let mut last = backups::not_restorable(backup);
    for (good, snapshot) in
        backup.copies.iter().filter(|c| c.is_good()).filter_map(|c| Some((c, c.snapshot.clone()?)))
    {
        let from = repositories::repository_of(&cx.app, backup, &good.storage).await?;
        let verb = CopySnapshot { from, snapshot, to: to.clone(), backup: backup.id.clone() };
        let copied = tokio::select! {
            copied = call_agent(cx, verb) => copied,
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        };
        match copied {
            Ok(stored) => return Ok(stored),
            Err(e) => {
                last =
                    e.context(format!("copying from {} to {}", good.storage_name, to.storage.name))
            }
        }
    }
    Err(last)
}

/// Stops the copying and deletes what it has published.
async fn undo_copy(cx: &StepContext<App>, s: &State) -> Result<()> {
    call_agent(cx, CancelCalls { operation: cx.operation.to_string() }).await?;
    let backup = backups::get(&cx.app, &s.backup).await?;
    delete_unfinished(cx, &backup, &s.storage, s.stored.is_some()).await
}

async fn record(tx: &mut Tx, s: &State) -> Result<()> {
    let mut backup = store::backups::get(tx, &s.backup).await?;
    let stored =
        s.stored.clone().ok_or_else(|| Error::internal("recording a copy that was not made"))?;
    if let Some(copy) = backup.copies.iter_mut().find(|c| c.storage == s.storage) {
        record_copy(copy, &Ok(stored));
        copy.tries = 0;
        copy.tried_at = None;
        let name = copy.storage_name.clone();
        backup.checks.retain(|c| c.name != "verify" || c.ok || c.storage_name() != Some(&name));
    }
    if matches!(
        backup.status,
        BackupStatus::Completed | BackupStatus::Partial | BackupStatus::Failed
    ) {
        settle(&mut backup);
    }
    backups::update(tx, &backup).await?;
    damage::record(tx, &s.siblings).await?;
    damage::update_health(tx, &s.storage).await
}
