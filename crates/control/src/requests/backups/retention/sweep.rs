//! Runs retention for a cluster: announces deletions, carries out those that are due, and compares
//! the storages with the list of backups. Also deletes the clusters whose time in the recycle bin
//! is over.
//!
//! Deletions in a storage are suspended while its snapshots differ from that list (drift), and wait
//! while it does not answer.

use crate::{
    App,
    ops::{
        backups::{back_up, delete_expired},
        clusters::delete::purge,
        submit,
    },
    plan::{
        backups::retention::{Clock, CopyId, RetentionPlan},
        storages::drift::{Drift, SnapshotOfBackup, drift},
    },
    requests::backups::retention::{
        catalogue::Catalogue,
        marks::{self, AnnouncedCounts, StorageProblems},
    },
    services::{
        backups,
        storages::{comparison, repositories, undeletable},
    },
};
use mainstay_drivers::{storage::WAL_KIND, test_results::TEST_RESULTS_KIND};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorKind, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupStatus, StoredCopy},
    cluster::Cluster,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};
use mainstay_rpc::verbs::ListSnapshots;
use mainstay_store::{self as store, retention::Notes};
use std::collections::{BTreeMap, BTreeSet};

/// How often the storages are compared without another reason.
const COMPARE_SECONDS: i64 = 24 * 3600;
/// The most backups that one operation deletes.
const MAX_DELETIONS: usize = 500;

/// Whether the storages should be compared again.
pub(crate) fn is_storage_comparison_due(last: &Notes, now: Time) -> bool {
    last.at.plus_seconds(COMPARE_SECONDS) < now
}

/// Runs retention after a user has confirmed it: without the limit on deletions, and without doubts
/// about the clock.
pub(crate) async fn run_confirmed(app: &App, cluster: &ClusterId) -> Result<AnnouncedCounts> {
    let now = app.now();
    let confirmed = true;
    run(app, cluster, Clock { now, last: Some(now) }, confirmed).await
}

/// Runs retention for one cluster. `confirmed` lifts the limit on deletions.
pub(crate) async fn run(
    app: &App,
    id: &ClusterId,
    clock: Clock,
    confirmed: bool,
) -> Result<AnnouncedCounts> {
    let (catalogue, last_notes) = {
        let mut conn = app.store.read().await?;
        let Some(catalogue) = Catalogue::load(&mut conn, id, app.now()).await.optional()? else {
            return Ok(AnnouncedCounts::default());
        };
        (catalogue, store::retention::notes(&mut conn, id).await?)
    };
    if !catalogue.allows_deletions() {
        return Ok(AnnouncedCounts::default());
    }
    let plan = if confirmed { catalogue.plan_confirmed(clock) } else { catalogue.plan(clock) };
    let copies = catalogue.plan_copies(&catalogue.policy, &plan, clock);
    let is_paused = clock.distrust_reason().is_some() || catalogue.frozen.is_some();
    let deletions = if is_paused {
        DueDeletions::default()
    } else {
        due_deletions(&catalogue, copies.due, clock.now)
    };
    let is_comparison_due = is_storage_comparison_due(&last_notes, clock.now);
    let has_no_warnings = last_notes.warnings.is_empty() && catalogue.frozen.is_none();
    // The storages are listed only if there is something to delete, the daily comparison is due, or
    // a warning has to be updated.
    if plan.delete.is_empty()
        && copies.delete.is_empty()
        && deletions.is_empty()
        && !is_comparison_due
        && has_no_warnings
    {
        return Ok(AnnouncedCounts::default());
    }
    let compared = compare_storages(app, &catalogue).await?;
    record_missing(app, &compared).await?;
    let suspended = find_suspended_storages(app, &catalogue, &plan, &compared).await?;
    let problems = StorageProblems {
        suspended,
        unresponsive: compared.unresponsive.keys().cloned().collect(),
    };
    let announced = marks::announce_deletions(app, id, &problems, clock, confirmed).await?;
    let delay_warnings = submit_deletions(app, &catalogue.cluster, deletions, &compared).await?;
    let storage_warnings = compared.warnings(&announced, &catalogue);
    let warnings =
        catalogue.frozen.into_iter().chain(storage_warnings).chain(delay_warnings).collect();
    marks::save_warnings(app, id, warnings).await?;
    Ok(announced)
}

/// Backups whose deletion is due and can no longer be cancelled.
#[derive(Default)]
struct DueDeletions {
    backups: Vec<Backup>,
    /// Single copies of backups that stay.
    copies: Vec<(Backup, StorageId)>,
}

impl DueDeletions {
    fn is_empty(&self) -> bool {
        self.backups.is_empty() && self.copies.is_empty()
    }
}

fn due_deletions(catalogue: &Catalogue, copies: Vec<CopyId>, now: Time) -> DueDeletions {
    let is_grace_over = |b: &&Backup| {
        b.status == BackupStatus::Deleting && b.deleting.as_ref().is_some_and(|d| d.until <= now)
    };
    let is_deletable = |b: &&Backup| {
        !catalogue.pins.held.contains_key(&b.id) && catalogue.are_other_parts_deletable(&b.id)
    };
    let backups = catalogue
        .backups
        .iter()
        .filter(is_grace_over)
        .filter(is_deletable)
        .take(MAX_DELETIONS)
        .cloned()
        .collect();
    let copy = |(id, storage): CopyId| Some((catalogue.get(&id)?.clone(), storage));
    DueDeletions {
        backups,
        copies: copies.into_iter().take(MAX_DELETIONS).filter_map(copy).collect(),
    }
}

/// Returns the storages with differences, for this cluster and those that lose backups with it.
async fn find_suspended_storages(
    app: &App,
    own: &Catalogue,
    plan: &RetentionPlan,
    compared: &StorageComparison,
) -> Result<BTreeMap<ClusterId, BTreeMap<StorageId, String>>> {
    let mut all = BTreeMap::from([(own.cluster.id.clone(), compared.suspended.clone())]);
    for other in own.other_affected_clusters(plan) {
        all.insert(other.cluster.id.clone(), compare_storages(app, other).await?.suspended);
    }
    Ok(all)
}

/// The result of comparing the cluster's storages with the list of backups.
#[derive(Default)]
struct StorageComparison {
    /// The storages whose content differs from the list, each with its warning.
    suspended: BTreeMap<StorageId, String>,
    /// The storages that could not be listed, each with its warning.
    unresponsive: BTreeMap<StorageId, String>,
    /// The copies whose snapshot is not in its storage.
    missing: Vec<(BackupId, StorageId)>,
}

impl StorageComparison {
    /// The warnings about the storages, and about deletions that a user has to confirm.
    fn warnings(&self, announced: &AnnouncedCounts, catalogue: &Catalogue) -> Vec<String> {
        let until = format!(
            "until you confirm it with `mainstay cluster backup-policy {} --apply`",
            catalogue.cluster.name
        );
        let limit_warnings = announced.to_confirm.map(|limit| {
            format!(
                "the retention policy would delete {} of {} good backups at once; nothing is \
                 deleted {until}",
                limit.to_delete, limit.total
            )
        });
        let copies = announced.copies_to_confirm.as_ref().map(|(storage, limit)| {
            let known =
                catalogue.backups.iter().flat_map(|b| &b.copies).find(|c| &c.storage == storage);
            let name = known.map_or(storage.as_str(), |c| c.storage_name.as_str());
            format!(
                "the retention policy would delete {} of {} good copies from storage {name} at \
                 once; no copies are deleted {until}",
                limit.to_delete, limit.total
            )
        });
        let limit_warnings = limit_warnings.into_iter().chain(copies);
        self.suspended
            .values()
            .chain(self.unresponsive.values())
            .cloned()
            .chain(limit_warnings)
            .collect()
    }

    /// Whether the backup's deletion has to wait, because one of its storages differs or does not
    /// answer.
    fn blocks_deletion(&self, backup: &Backup) -> bool {
        let is_doubtful =
            |s: &StorageId| self.suspended.contains_key(s) || self.unresponsive.contains_key(s);
        backup.copies.iter().any(|c| c.snapshot.is_some() && is_doubtful(&c.storage))
    }
}

/// Lists the content of all storages that should have data of the cluster.
async fn compare_storages(app: &App, catalogue: &Catalogue) -> Result<StorageComparison> {
    let mut compared = StorageComparison::default();
    for (storage, (name, expected)) in expected_snapshots(&catalogue.backups) {
        let Some(repository) =
            repositories::find_repository(app, &catalogue.cluster, &storage).await?
        else {
            continue;
        };
        let listed = match app.agent.call(&ListSnapshots { repository }).await {
            Ok(listed) => listed,
            Err(e) => {
                let why = if e.kind == ErrorKind::NotFound {
                    "the repository was not found; is the storage mounted?".into()
                } else {
                    e.message
                };
                let warning = format!(
                    "the backups in storage {name} cannot be listed, so nothing is deleted there; Mainstay will retry: {why}"
                );
                compared.unresponsive.insert(storage, warning);
                continue;
            }
        };
        // A trial recovery on another installation leaves snapshots, which must not suspend
        // deletions for ever.
        let foreign = comparison::foreign_snapshots(app, &storage, &catalogue.cluster.id).await?;
        let backups = listed.into_iter().filter(|s| {
            !matches!(s.label.kind.as_str(), WAL_KIND | TEST_RESULTS_KIND)
                && !foreign.contains(&s.id)
        });
        let present: Vec<SnapshotOfBackup> = backups.map(|s| (s.id, s.label.backup)).collect();
        let known = known_backups(app, &catalogue.cluster.id).await?;
        compared.record_drift(storage, &name, drift(&expected, &present, &known));
    }
    Ok(compared)
}

/// Returns the IDs of the listed backups, and of deleted ones that a storage still keeps.
async fn known_backups(app: &App, cluster: &ClusterId) -> Result<BTreeSet<BackupId>> {
    let mut conn = app.store.read().await?;
    let listed_ids =
        store::backups::of_cluster(&mut conn, cluster).await?.into_iter().map(|b| b.id);
    Ok(listed_ids.chain(undeletable::deleted_backup_ids(&mut conn, cluster).await?).collect())
}

impl StorageComparison {
    /// If the storage differs from the list, suspends its deletions and notes the missing copies.
    fn record_drift(&mut self, storage: StorageId, name: &str, drift: Drift) {
        if drift.is_none() {
            return;
        }
        let mut parts = Vec::new();
        if !drift.unknown.is_empty() {
            parts.push(format!(
                "it has {} that Mainstay does not know ({})",
                snapshot_count(drift.unknown.len()),
                drift.unknown.join(", ")
            ));
        }
        if !drift.missing.is_empty() {
            let ids: Vec<_> = drift.missing.iter().map(ToString::to_string).collect();
            parts.push(format!(
                "{} that should be there are missing ({})",
                snapshot_count(ids.len()),
                ids.join(", ")
            ));
        }
        let advice =
            "find out who changed the storage, then delete or recover the unknown snapshots";
        self.suspended.insert(
            storage.clone(),
            format!(
                "deletions in storage {name} are suspended: {}; {advice}",
                parts.join(", and ")
            ),
        );
        self.missing.extend(drift.missing.into_iter().map(|b| (b, storage.clone())));
    }
}

fn snapshot_count(n: usize) -> String {
    if n == 1 { "1 snapshot".into() } else { format!("{n} snapshots") }
}

/// Returns the name of each storage, and the snapshots that must be there.
fn expected_snapshots(backups: &[Backup]) -> BTreeMap<StorageId, (String, Vec<SnapshotOfBackup>)> {
    let mut by_storage: BTreeMap<StorageId, (String, Vec<SnapshotOfBackup>)> = BTreeMap::new();
    // A copy that is being deleted may or may not exist.
    let is_being_removed =
        |c: &StoredCopy| c.status == BackupStatus::Deleting && c.deleting_until.is_none();
    for backup in
        backups.iter().filter(|b| b.status != BackupStatus::Deleting || b.deleting.is_some())
    {
        for copy in &backup.copies {
            let Some(snapshot) = copy.snapshot.clone() else { continue };
            let (_, snapshots) = by_storage
                .entry(copy.storage.clone())
                .or_insert_with(|| (copy.storage_name.clone(), vec![]));
            if copy.status != BackupStatus::Failed && !is_being_removed(copy) {
                snapshots.push((snapshot, backup.id.clone()));
            }
        }
    }
    by_storage
}

/// Marks missing copies as failed, or as expired if they were due and the backup has another good
/// one.
async fn record_missing(app: &App, compared: &StorageComparison) -> Result<()> {
    if compared.missing.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for (id, storage) in &compared.missing {
        let Some(mut backup) = store::backups::get(&mut tx, id).await.optional()? else { continue };
        let has_other_copy = backup.copies.iter().any(|c| &c.storage != storage && c.is_good());
        let Some(copy) = backup.copies.iter_mut().find(|c| &c.storage == storage) else { continue };
        copy.deleting_until = None;
        // The copy had expired, and there are other copies: a recovered Mainstay may not remember
        // that it deleted this one.
        if has_other_copy && copy.expires_at.is_some_and(|t| t <= app.now()) {
            copy.status = BackupStatus::Expired;
            copy.snapshot = None;
        } else {
            copy.status = BackupStatus::Failed;
            copy.error = Some("its snapshot is missing in the storage".into());
        }
        back_up::update_status_from_copies(&mut backup);
        backups::update(&mut tx, &backup).await?;
    }
    store::commit(tx).await
}

/// Submits the deletion of everything that is due. Returns why the rest has to wait.
async fn submit_deletions(
    app: &App,
    cluster: &Cluster,
    deletions: DueDeletions,
    compared: &StorageComparison,
) -> Result<Vec<String>> {
    let (waiting, to_delete): (Vec<Backup>, Vec<Backup>) =
        deletions.backups.into_iter().partition(|b| compared.blocks_deletion(b));
    let (copies_waiting, copies): (Vec<_>, Vec<_>) =
        deletions.copies.into_iter().partition(|(b, _)| compared.blocks_deletion(b));
    let storage_warnings = [
        waiting_warning(waiting.len(), "backup", "backups"),
        waiting_warning(copies_waiting.len(), "copy", "copies"),
    ];
    if !to_delete.is_empty() || !copies.is_empty() {
        let state = delete_expired::State {
            backups: to_delete.into_iter().map(|b| b.id).collect(),
            copies: copies.into_iter().map(|(b, storage)| (b.id, storage)).collect(),
            ..delete_expired::State::of(&cluster.id)
        };
        submit_or_retry::<delete_expired::ExpireBackups>(
            app,
            cluster,
            &format!("retention/{}", cluster.id),
            &state,
        )
        .await?;
    }
    Ok(storage_warnings.into_iter().flatten().collect())
}

fn waiting_warning(count: usize, singular: &str, plural: &str) -> Option<String> {
    let subject = if count == 1 {
        format!("1 {singular} is waiting")
    } else {
        format!("{count} {plural} are waiting")
    };
    (count > 0).then(|| format!("{subject} to be deleted; Mainstay retries every hour"))
}

/// Submits the operation with the lock `key`. If an earlier one of its kind is stuck with that
/// lock, that is retried instead. If another holds the lock, nothing is done.
async fn submit_or_retry<O: Operation>(
    app: &App,
    cluster: &Cluster,
    key: &str,
    state: &O::State,
) -> Result<()> {
    let subject = submit::subject_of(&cluster.project, cluster.name.as_str(), key);
    match app
        .runner
        .submit(submit::submission::<O>(state, Some(subject), LockMode::Exclusive, "retention")?)
        .await
    {
        Ok(_) => Ok(()),
        Err(Error { kind: ErrorKind::Conflict, .. }) => match app.runner.lock_holder(key).await? {
            Some(holder) if holder.kind == O::KIND && holder.status == ExecutionStatus::Stuck => {
                app.runner.retry(&holder.id, "retention").await.map(drop)
            }
            _ => Ok(()),
        },
        Err(e) => Err(e),
    }
}

/// Deletes clusters whose time in the recycle bin is over, unless the clock is doubtful or a backup
/// is pinned or in use.
pub(crate) async fn empty_bin(app: &App, clock: Clock) -> Result<()> {
    if clock.distrust_reason().is_some() {
        return Ok(());
    }
    let now = clock.now;
    let bin = store::clusters::in_bin(&mut *app.store.read().await?).await?;
    for cluster in
        bin.iter().filter(|c| c.bin.as_ref().and_then(|b| b.until).is_some_and(|t| t <= now))
    {
        let is_held = Catalogue::load(&mut *app.store.read().await?, &cluster.id, app.now())
            .await?
            .has_held_backup();
        if is_held {
            continue;
        }
        let state = purge::State {
            cluster: cluster.id.clone(),
            due_only: true,
            bin: None,
            stays: Default::default(),
        };
        submit_or_retry::<purge::PurgeCluster>(app, cluster, cluster.id.as_str(), &state).await?;
    }
    Ok(())
}
