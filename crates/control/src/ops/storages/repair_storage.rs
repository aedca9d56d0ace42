//! Repair a storage: read all its data, rebuild what it can rebuild itself, and copy the rest from
//! other storages.
//!
//! Each finding is recorded at once, so the backup catalogue stays accurate if the operation is
//! cancelled or fails.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::copy_backup::{self, CopyBackup},
        submit,
    },
    plan,
    plan::backups::pitr,
    services::{
        backups::{
            self,
            damage::{self, Scrub, SnapshotFilter, SnapshotHealth},
        },
        monitoring::alerts,
        storages::repositories,
    },
};
use mainstay_drivers::storage::{ScrubDepth, ScrubReport};
use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, ErrorKind, OptionalExtension, Result, StorageId,
    alert::AlertKind,
    backup::{BackupStatus, StoredCopy},
    cluster::Cluster,
    output,
    scrub::ScrubRecord,
    text::pluralize,
    wal::WalPart,
};
use mainstay_operations::{
    ExecutionStatus, Operation, OperationFilter, OperationView, StepContext, Wording, steps,
};
use mainstay_rpc::verbs::{CopyWalPart, DeleteSnapshots, RepairRepository};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};

/// The error names at most this many losses.
const MAX_NAMED_LOSSES: usize = 50;
/// The page size for listing active copy operations. It is large enough for all of them.
const MAX_ACTIVE_COPIES: usize = 1000;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub storage: StorageId,
    /// The files that were found damaged or missing.
    pub files: BTreeSet<String>,
    /// The backups and parts of archives that were found damaged.
    pub damaged: BTreeSet<BackupId>,
    /// The entries of `damaged` that are parts of WAL archives.
    pub parts: BTreeSet<BackupId>,
    /// The entries of `damaged` that could not be repaired, each with a description.
    pub lost: Vec<(BackupId, String)>,
    /// The errors that prevented a check or a repair for another reason.
    pub failures: Vec<String>,
}

impl State {
    pub fn new(storage: &StorageId) -> State {
        State {
            storage: storage.clone(),
            files: BTreeSet::new(),
            damaged: BTreeSet::new(),
            parts: BTreeSet::new(),
            lost: vec![],
            failures: vec![],
        }
    }

    /// Adds these snapshots to `damaged`, and those that are WAL also to `parts`.
    fn note(&mut self, damaged: &[SnapshotHealth]) {
        self.damaged.extend(damaged.iter().map(|snapshot| snapshot.backup.clone()));
        self.parts.extend(
            damaged
                .iter()
                .filter(|snapshot| snapshot.part_of.is_some())
                .map(|snapshot| snapshot.backup.clone()),
        );
    }
}

steps! {
    Repair = effect("repair", "Read all data, rebuild the index, and copy damaged data from other storages",
        no_undo("what was repaired stays repaired")),
    Conclude = effect("conclude", "List what stays damaged", no_undo("changes nothing")),
}

pub struct RepairStorage;

impl Operation for RepairStorage {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "repair_storage";
    const WORDING: Wording = Wording::new("Repair storage", "could not repair the storage");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Repair => repair_all(cx, state).await,
            Effect::Conclude => report_remaining_damage(state),
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        let lost: Vec<BackupId> = state.lost.iter().map(|(id, _)| id.clone()).collect();
        let (parts, repaired): (Vec<_>, Vec<_>) = state
            .damaged
            .iter()
            .filter(|id| !lost.contains(id))
            .cloned()
            .partition(|id| state.parts.contains(id));
        let summary = output::StorageRepair {
            damaged_files: state.files.iter().cloned().collect(),
            repaired,
            repaired_wal_parts: parts.len(),
        };
        output::StorageRepaired { storage: state.storage.clone(), summary, lost }
    }
}

/// Repairs the repository of each cluster, and lists in `state` what is lost and what has failed.
async fn repair_all(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    state.lost = vec![];
    state.failures = vec![];
    wait_for_own_copy(cx).await?;
    let ids = store::clusters::ids(&mut *cx.app.store.read().await?).await?;
    for id in ids {
        let cluster = cx.app.cluster(&id).await?;
        if !damage::snapshots_in_storage(&cx.app, &id, &state.storage, SnapshotFilter::All)
            .await?
            .is_empty()
        {
            let repaired = repair(cx, &cluster, state).await;
            note_failure(state, &cluster, repaired)?;
        }
        copy_missing(cx, &cluster, state).await?;
        for snapshot in
            damage::snapshots_in_storage(&cx.app, &id, &state.storage, SnapshotFilter::Damaged)
                .await?
        {
            match describe_loss(&cx.app, &cluster, &snapshot).await? {
                Some(description) => state.lost.push((snapshot.backup, description)),
                None => drop(state.damaged.remove(&snapshot.backup)),
            }
        }
    }
    let mut tx = cx.app.store.begin_write().await?;
    damage::update_health(&mut tx, &state.storage).await?;
    store::commit(tx).await
}

/// Records a permanent failure, so that the repair can go on with the rest. A transient error, a
/// cancellation and a stuck child operation are returned instead.
fn note_failure(state: &mut State, cluster: &Cluster, result: Result<()>) -> Result<()> {
    match result {
        Err(e) if e.is_transient() || matches!(e.code, ErrorCode::Cancelled | ErrorCode::Stuck) => {
            return Err(e);
        }
        Err(e) => state.failures.push(format!("cluster {}: {}", cluster.name, e.message)),
        Ok(()) => {}
    }
    Ok(())
}

/// Repairs one cluster's repository: reads all its data, lets the storage rebuild what it can, and
/// copies what is still damaged from other storages.
async fn repair(cx: &StepContext<App>, cluster: &Cluster, state: &mut State) -> Result<()> {
    let app = &cx.app;
    let storage = state.storage.clone();
    let list_damaged =
        || damage::snapshots_in_storage(app, &cluster.id, &storage, SnapshotFilter::Damaged);
    state.note(&list_damaged().await?);
    let scrubbed = scrub(cx, cluster, &storage, SnapshotFilter::All, ScrubDepth::Data).await?;
    count_as_scrub(app, cluster, &storage, scrubbed.damaged.is_empty()).await?;
    let damaged_before = list_damaged().await?;
    if scrubbed.damaged_files.is_empty() && damaged_before.is_empty() {
        return Ok(());
    }
    state.files.extend(scrubbed.damaged_files);
    state.note(&damaged_before);
    for snapshot in &damaged_before {
        clear_failed_test(app, snapshot).await?;
    }
    let repaired = repair_repository(cx, cluster, &storage).await;
    note_failure(state, cluster, repaired)?;
    let still_damaged = list_damaged().await?;
    for snapshot in &still_damaged {
        let copied = if snapshot.part_of.is_some() {
            copy_part(cx, cluster, snapshot).await
        } else {
            copy_backup(cx, snapshot).await
        };
        note_failure(state, cluster, copied)?;
    }
    // If anything was copied, a second repair removes the damaged files that the copies have
    // replaced.
    if list_damaged().await?.len() < still_damaged.len() {
        repair_repository(cx, cluster, &storage).await
    } else {
        Ok(())
    }
}

/// If the last scrub has failed, records this full read as a new one, which ends the alert about
/// that failure. The read budget may not allow another scrub for weeks.
async fn count_as_scrub(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
    is_good: bool,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let last = store::scrubs::get(&mut tx, &cluster.id, storage).await?;
    let Some(last) = last.filter(|reading| reading.error.is_some()) else { return Ok(()) };
    let good_at = if is_good { Some(app.now()) } else { last.good_at };
    store::scrubs::put(
        &mut tx,
        &ScrubRecord { at: app.now(), good_at, error: None, found_damage: false, ..last },
    )
    .await?;
    let scrub_records = store::scrubs::all(&mut tx).await?;
    store::commit(tx).await?;
    alerts::settle(
        app,
        &[AlertKind::CopyUnreadable],
        &plan::storages::scrub::conditions(&scrub_records),
    )
    .await
}

/// Reads the snapshots that `filter` selects, and records their health.
async fn scrub(
    cx: &StepContext<App>,
    cluster: &Cluster,
    storage: &StorageId,
    filter: SnapshotFilter,
    depth: ScrubDepth,
) -> Result<ScrubReport> {
    let scrub = Scrub::new(&cx.app, &cluster.id, storage, filter, depth).await?;
    let scrubbed = match call_agent(cx, scrub.verb.clone()).await {
        // The whole repository is gone, and copies from other storages begin a new one.
        Err(e) if e.kind == ErrorKind::NotFound => ScrubReport {
            damaged: scrub
                .verb
                .snapshots
                .iter()
                .map(|id| (id.clone(), e.message.clone()))
                .collect(),
            ..ScrubReport::default()
        },
        scrubbed => scrubbed?,
    };
    scrub.record(&cx.app, &scrubbed).await.map(|()| scrubbed)
}

/// Lets the storage repair what it can without copies from other storages.
async fn repair_repository(
    cx: &StepContext<App>,
    cluster: &Cluster,
    storage: &StorageId,
) -> Result<()> {
    call_agent(
        cx,
        RepairRepository { repository: repositories::repository(&cx.app, cluster, storage).await? },
    )
    .await
    .optional()?;
    scrub(cx, cluster, storage, SnapshotFilter::Damaged, ScrubDepth::DataNotRecentlyRead)
        .await
        .map(drop)
}

async fn clear_failed_test(app: &App, damaged: &SnapshotHealth) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    if let Some(mut backup) = store::backups::get(&mut tx, &damaged.backup).await.optional()? {
        damage::clear_failed_test(&mut tx, &mut backup, &damaged.storage).await?;
        backups::update(&mut tx, &backup).await?;
    }
    store::commit(tx).await
}

/// Makes the copies that were never stored here, or were lost together with the storage's content.
async fn copy_missing(cx: &StepContext<App>, cluster: &Cluster, state: &mut State) -> Result<()> {
    let cluster_backups = cx.app.cluster_backups(&cluster.id).await?;
    for backup in cluster_backups {
        let Some(copy) = backup.copies.iter().find(|copy| copy.storage == state.storage) else {
            continue;
        };
        let is_missing = copy.status == BackupStatus::Failed && copy.snapshot.is_none();
        if is_missing
            && backup.is_restorable()
            && copy.expires_at.is_none_or(|end| end > cx.app.now())
        {
            let copied = copy_from_another(cx, backup.id.clone(), &state.storage).await;
            state.damaged.extend(copied.is_ok().then_some(backup.id));
            note_failure(state, cluster, copied)?;
        }
    }
    Ok(())
}

/// Waits for a copy that this operation began before a restart. While it runs, its backup does not
/// show as damaged.
async fn wait_for_own_copy(cx: &StepContext<App>) -> Result<()> {
    let copies = || OperationFilter {
        kind: Some(CopyBackup::KIND.into()),
        active_only: true,
        ..OperationFilter::default()
    };
    let is_own = |copy: &OperationView| {
        copy.parent.as_ref() == Some(&cx.operation) && copy.status != ExecutionStatus::Stuck
    };
    while !cx.is_cancelled() {
        let active = cx.app.runner.list(copies(), None, MAX_ACTIVE_COPIES).await?.items;
        let Some(copy) = active.into_iter().find(is_own) else { break };
        cx.progress(None, &copy.sentence);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Copies a damaged backup again from another storage, if it is still damaged and has a good copy.
async fn copy_backup(cx: &StepContext<App>, damaged: &SnapshotHealth) -> Result<()> {
    let Some(backup) = backups::get(&cx.app, &damaged.backup).await.optional()? else {
        return Ok(());
    };
    // Copying an earlier backup may already have replaced the data that both share.
    let is_still_damaged = |copy: &StoredCopy| copy.storage == damaged.storage && copy.is_damaged();
    if !backup.is_restorable() || !backup.copies.iter().any(is_still_damaged) {
        return Ok(());
    }
    copy_from_another(cx, backup.id, &damaged.storage).await
}

async fn copy_from_another(
    cx: &StepContext<App>,
    backup: BackupId,
    storage: &StorageId,
) -> Result<()> {
    let key = backup.to_string();
    let state = copy_backup::State::new(&backup, storage);
    submit::child::<CopyBackup>(cx, &key, &state).await.map(drop)
}

/// Replaces a damaged part of a WAL archive, and then deletes it. Storages cut their archives into
/// parts at different places, so all overlapping parts of another storage are copied.
async fn copy_part(
    cx: &StepContext<App>,
    cluster: &Cluster,
    damaged: &SnapshotHealth,
) -> Result<()> {
    let app = &cx.app;
    let parts = app.wal_parts(&cluster.id).await?;
    let Some(part) = parts.iter().find(|part| part.id == damaged.backup && part.damage.is_some())
    else {
        return Ok(());
    };
    let Some(sources) = pitr::replacement_parts(&parts, part) else { return Ok(()) };
    let to = repositories::repository(app, cluster, &part.storage).await?;
    for source in sources {
        let from = repositories::repository(app, cluster, &source.storage).await?;
        let id = BackupId::new();
        let stored = call_agent(
            cx,
            CopyWalPart {
                from,
                snapshot: source.snapshot.clone(),
                to: to.clone(),
                part: id.clone(),
            },
        )
        .await?;
        let copy = WalPart {
            id,
            storage: part.storage.clone(),
            snapshot: stored.snapshot,
            lock: None,
            ..source.clone()
        };
        let mut tx = app.store.begin_write().await?;
        store::wal::put_part(&mut tx, &copy).await?;
        store::commit(tx).await?;
    }
    call_agent(
        cx,
        DeleteSnapshots { repository: to, snapshots: vec![part.snapshot.clone()], prune: false },
    )
    .await?;
    let mut tx = app.store.begin_write().await?;
    store::wal::remove_part(&mut tx, &part.id).await?;
    store::commit(tx).await
}

/// Describes a damaged backup or WAL part. `None` for a backup that has expired, which is no loss.
async fn describe_loss(
    app: &App,
    cluster: &Cluster,
    lost: &SnapshotHealth,
) -> Result<Option<String>> {
    let mut conn = app.store.read().await?;
    if let Some(part) = store::wal::parts(&mut conn, &cluster.id)
        .await?
        .into_iter()
        .find(|part| part.id == lost.backup)
    {
        return Ok(Some(format!(
            "the WAL archive of {} from about {} to {}",
            cluster.name, part.stored_at, part.until
        )));
    }
    let backup = store::backups::get(&mut conn, &lost.backup).await.optional()?;
    let Some(backup) = backup.filter(|backup| backup.status != BackupStatus::Deleting) else {
        return Ok(None);
    };
    let other = backup
        .copies
        .iter()
        .find(|copy| copy.is_good())
        .map(|copy| format!(", good in storage {}", copy.storage_name));
    Ok(Some(format!(
        "backup {} ({}, {}{})",
        backup.id,
        cluster.name,
        backup.created_at,
        other.unwrap_or_default()
    )))
}

/// An error that lists the remaining damage and the failures, if there are any.
fn report_remaining_damage(state: &State) -> Result<()> {
    let failures = state.failures.join("; ");
    if state.lost.is_empty() {
        let incomplete = Error::failed(
            ErrorCode::CopyUnreadable,
            format!("the repair is incomplete: {failures}"),
        );
        return if failures.is_empty() { Ok(()) } else { Err(incomplete) };
    }
    let mut lost: Vec<String> = state
        .lost
        .iter()
        .take(MAX_NAMED_LOSSES)
        .map(|(_, description)| description.clone())
        .collect();
    lost.extend(
        (state.lost.len() > MAX_NAMED_LOSSES)
            .then(|| format!("and {} more", state.lost.len() - MAX_NAMED_LOSSES)),
    );
    let repaired =
        state.damaged.iter().filter(|id| state.lost.iter().all(|(lost, _)| lost != *id)).count();
    let failure_note =
        if failures.is_empty() { String::new() } else { format!(" What failed: {failures}.") };
    let delete = ActionKind::DeleteBackup.action();
    let sentence = format!(
        "{repaired} of {} could be repaired. Still damaged: {}.{failure_note} Make a new backup; it stores \
         the damaged data again if the database still has it. Then repeat the repair, and delete \
         the backups that are good in no storage with {delete}",
        pluralize(repaired + state.lost.len(), "damaged item"),
        lost.join("; "),
    );
    Err(Error::integrity(sentence).with_action(delete))
}
