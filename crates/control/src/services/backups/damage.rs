//! Records which copies of backups and which parts of WAL archives are damaged.
//!
//! All of a cluster's snapshots in one storage share data. If some of it is damaged, all that use
//! it are damaged; if it is stored again, all of them are good again.
//!
//! A *scrub* reads a repository to find damage. Its result also appears as one line of the
//! storage's health check.

use crate::{
    App,
    services::{backups, storages::repositories},
};
use mainstay_drivers::storage::{ScrubDepth, ScrubReport};
use mainstay_model::{
    ActionKind, BackupId, ClusterId, Message, OptionalExtension, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Check, SIZE_CHECK, StoredCopy, Verification},
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
    text::pluralize,
    wal::WalPart,
};
use mainstay_operations::Tx;
use mainstay_rpc::verbs::ScrubRepository;
use mainstay_store::{self as store, Paging, storages::StorageRow};
use serde::{Deserialize, Serialize};

/// The name of the line in a storage's health check that reports damage.
pub const DAMAGE_CHECK: &str = "data";

/// The state of a backup's copy, or of a part of an archive.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotHealth {
    pub backup: BackupId,
    pub storage: StorageId,
    pub snapshot: String,
    /// When this state was read or found.
    pub(crate) at: Time,
    /// `None` if it is good.
    pub damage: Option<String>,
    /// The cluster, if `backup` is the ID of a part of its archive.
    #[serde(default)]
    pub part_of: Option<ClusterId>,
}

/// Which snapshots a check is about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SnapshotFilter {
    Good,
    Damaged,
    All,
}

/// A scrub that is ready to run. The caller sends `verb` to the agent.
pub struct Scrub {
    pub verb: ScrubRepository,
    /// The recorded state of the snapshots before the check.
    pub before: Vec<SnapshotHealth>,
}

/// The cluster's copies and parts in a storage.
pub async fn snapshots_in_storage(
    app: &App,
    cluster: &ClusterId,
    storage: &StorageId,
    filter: SnapshotFilter,
) -> Result<Vec<SnapshotHealth>> {
    let mut conn = app.store.read().await?;
    let to_health = |backup, snapshot, damage, part_of| SnapshotHealth {
        backup,
        storage: storage.clone(),
        snapshot,
        at: app.now(),
        damage,
        part_of,
    };
    let mut snapshots = vec![];
    for backup in store::backups::of_cluster(&mut conn, cluster).await? {
        let Some(copy) =
            backup.copies.iter().find(|c| &c.storage == storage && (c.is_good() || c.is_damaged()))
        else {
            continue;
        };
        let damage = copy.is_damaged().then(|| copy.error.clone().unwrap_or_default());
        snapshots.extend(
            copy.snapshot
                .clone()
                .map(|snapshot| to_health(backup.id.clone(), snapshot, damage, None)),
        );
    }
    let parts = store::wal::parts(&mut conn, cluster)
        .await?
        .into_iter()
        .filter(|part| &part.storage == storage);
    snapshots.extend(
        parts.map(|part| to_health(part.id, part.snapshot, part.damage, Some(part.cluster))),
    );
    snapshots.retain(|health| {
        filter == SnapshotFilter::All
            || health.damage.is_some() == (filter == SnapshotFilter::Damaged)
    });
    Ok(snapshots)
}

impl Scrub {
    /// Prepares a check. A damaged snapshot becomes good again only if its data was read, so
    /// `ScrubDepth::Structure` is allowed only with [`SnapshotFilter::Good`].
    pub async fn new(
        app: &App,
        cluster: &ClusterId,
        storage: &StorageId,
        filter: SnapshotFilter,
        depth: ScrubDepth,
    ) -> Result<Scrub> {
        debug_assert!(depth != ScrubDepth::Structure || filter == SnapshotFilter::Good);
        let row = app.cluster(cluster).await?;
        let before = snapshots_in_storage(app, cluster, storage, filter).await?;
        let snapshots = before.iter().map(|health| health.snapshot.clone()).collect();
        Ok(Scrub {
            verb: ScrubRepository {
                repository: repositories::repository(app, &row, storage).await?,
                snapshots,
                depth,
            },
            before,
        })
    }

    /// The snapshots whose state is different now.
    pub fn changes(&self, scrubbed: &ScrubReport, at: Time) -> Vec<SnapshotHealth> {
        let updated = |health: &SnapshotHealth| SnapshotHealth {
            damage: scrubbed.damaged.get(&health.snapshot).cloned(),
            at,
            ..health.clone()
        };
        self.before
            .iter()
            .filter(|health| {
                health.damage.is_some() != scrubbed.damaged.contains_key(&health.snapshot)
            })
            .map(updated)
            .collect()
    }

    /// Records the result in a transaction of its own.
    pub async fn record(&self, app: &App, scrubbed: &ScrubReport) -> Result<()> {
        let changes = self.changes(scrubbed, app.now());
        if changes.is_empty() {
            return Ok(());
        }
        let mut tx = app.store.begin_write().await?;
        record(&mut tx, &changes).await?;
        store::commit(tx).await?;
        app.signals.backup_alerts_due.notify_one();
        Ok(())
    }
}

/// Records the state of these snapshots. Copies and parts that were deleted or made again in the
/// meantime are left alone.
pub async fn record(tx: &mut Tx, results: &[SnapshotHealth]) -> Result<()> {
    for health in results {
        match &health.part_of {
            Some(cluster) => record_part(tx, cluster, health).await?,
            None => record_copy(tx, health).await?,
        }
    }
    let mut storages: Vec<&StorageId> = results.iter().map(|health| &health.storage).collect();
    storages.dedup();
    for storage in storages {
        update_health(tx, storage).await?;
    }
    Ok(())
}

async fn record_part(tx: &mut Tx, cluster: &ClusterId, result: &SnapshotHealth) -> Result<()> {
    let mut parts = store::wal::parts(tx, cluster).await?.into_iter();
    let Some(part) =
        parts.find(|part| part.id == result.backup && part.snapshot == result.snapshot)
    else {
        return Ok(());
    };
    store::wal::put_part(tx, &WalPart { damage: result.damage.clone(), ..part }).await
}

async fn record_copy(tx: &mut Tx, result: &SnapshotHealth) -> Result<()> {
    let Some(mut backup) = store::backups::get(tx, &result.backup).await.optional()? else {
        return Ok(());
    };
    let is_same = |c: &&mut StoredCopy| {
        c.storage == result.storage
            && c.snapshot.as_ref() == Some(&result.snapshot)
            && !c.is_discarded()
    };
    let Some(copy) = backup.copies.iter_mut().find(is_same) else { return Ok(()) };
    let name = copy.storage_name.clone();
    let (status, detail) = match &result.damage {
        Some(why) => (
            BackupStatus::Failed,
            format!("{name}: it uses data that is damaged in this storage: {why}"),
        ),
        None => (
            BackupStatus::Completed,
            format!("{name}: the data it uses was damaged and is good again"),
        ),
    };
    copy.status = status;
    copy.verified_at = result.damage.is_none().then_some(result.at);
    copy.error = result.damage.clone();
    backup.checks.retain(|c| c.name != "verify" || c.storage_name() != Some(&name));
    backup.checks.push(Check::new("verify", result.damage.is_none(), detail).with_storage(&name));
    backups::update_status_from_copies(&mut backup);
    if result.damage.is_none() {
        restore_verification(&mut backup);
    } else if backup.copies.iter().any(StoredCopy::is_good) {
        clear_failed_test(tx, &mut backup, &result.storage).await?;
    }
    backups::update(tx, &backup).await
}

/// Clears the backup's failed restore test if all failed tests read the damaged copy in this
/// storage. They say nothing about the backup's other copies.
pub async fn clear_failed_test(
    tx: &mut Tx,
    backup: &mut Backup,
    damaged: &StorageId,
) -> Result<()> {
    if backup.restore_test.as_ref().is_none_or(|test| test.ok) {
        return Ok(());
    }
    let mut tests =
        store::restore_test_results::list(tx, &backup.cluster, &Paging::new(Some(500), None)?)
            .await?
            .items;
    tests.retain(|test| test.backup == backup.id && test.result == RestoreTestOutcome::Failed);
    let read_damaged_copy =
        |test: &RestoreTestRecord| test.storage.as_ref().is_some_and(|(id, _)| id == damaged);
    // A test with a failed check has read the data, so its failure is not due to the damage.
    if !tests.is_empty()
        && tests
            .iter()
            .all(|test| read_damaged_copy(test) && !test.checks.iter().any(Check::failed))
    {
        backup.restore_test = None;
        backups::update_status_from_copies(backup);
        restore_verification(backup);
    }
    Ok(())
}

/// Sets the verification level of a backup whose data is good again back to what it was after the
/// backup was made.
fn restore_verification(backup: &mut Backup) {
    if backup.verification == Verification::None && backup.is_restorable() {
        // The check `base` has failed if the backup builds on one that failed its restore test.
        let is_doubted = backup
            .checks
            .iter()
            .any(|c| c.failed() && [SIZE_CHECK, "base"].contains(&c.name.as_str()));
        backup.verification = if is_doubted || backup.is_incomplete() {
            Verification::Suspicious
        } else {
            Verification::Verified
        };
    }
}

/// Builds the line about damage for a storage's health check. Returns `None` if no damage is known.
pub async fn damage_check(conn: &mut Tx, storage: &StorageRow) -> Result<Option<Check>> {
    let failed = store::backups::with_failed_copy(conn, &storage.id).await?;
    let backups = failed
        .iter()
        .filter(|b| {
            b.status != BackupStatus::Deleting
                && b.copies.iter().any(|c| c.storage == storage.id && c.is_damaged())
        })
        .count();
    let mut parts = 0;
    for cluster in store::wal::clusters_in(conn, &storage.id).await? {
        parts += store::wal::parts(conn, &cluster)
            .await?
            .iter()
            .filter(|p| p.storage == storage.id && p.damage.is_some())
            .count();
    }
    let counts = [
        (backups > 0).then(|| pluralize(backups, "backup")),
        (parts > 0).then(|| format!("{} of WAL archives", pluralize(parts, "part"))),
    ];
    let affected = counts.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    let repair = ActionKind::RepairStorage.target(&storage.name);
    let detail =
        format!("damaged or missing data affects {affected}; check the storage, then run {repair}");
    let detail = Message::new(detail, [repair]);
    Ok((!affected.is_empty()).then(|| Check::new(DAMAGE_CHECK, false, detail)))
}

/// Updates the line about damage in the storage's last health check.
pub async fn update_health(tx: &mut Tx, storage: &StorageId) -> Result<()> {
    let Some(before) = store::storages::get(tx, storage).await.optional()? else { return Ok(()) };
    let Some(mut check) = before.last_check.clone() else { return Ok(()) };
    check.rows.retain(|row| row.name != DAMAGE_CHECK);
    check.rows.extend(damage_check(tx, &before).await?);
    check.ok = !check.rows.iter().any(Check::failed);
    if before.last_check.as_ref() == Some(&check) {
        return Ok(());
    }
    store::storages::update(tx, &StorageRow { last_check: Some(check), ..before }).await
}
