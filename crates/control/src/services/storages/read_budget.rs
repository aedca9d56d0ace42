//! Counts the scrubs and automatic restore tests of each storage against its read budget.
//!
//! A *read budget* limits how often a month Mainstay reads all of a cluster's data in a storage
//! that charges for downloads. A *scrub* is such a read, to find damage.

use crate::{
    App,
    plan::storages::{
        location,
        read_budget::{self, FullRead, ReadHistory, Reader},
    },
    services::storages::repositories,
};
use mainstay_model::{
    ClusterId, Error, OptionalExtension, ProjectId, Result, StorageId, Time,
    alert::{AlertCondition, AlertKind},
    backup::Backup,
    cluster::Cluster,
    restore_test::RestoreTestOutcome,
};
use mainstay_rpc::verbs::GetRepositoryUsage;
use mainstay_store::{self as store, Paging, storages::StorageRow};
use sqlx::AnyConnection;
use std::collections::{HashMap, HashSet};

const KEY_PREFIX: &str = "full_reads/";
/// A postponed restore test is overdue this long after the longest interval that its budget causes.
const LATE_DAYS: i64 = 8;

fn key(storage: &StorageId, cluster: &ClusterId) -> String {
    format!("{KEY_PREFIX}{storage}/{cluster}")
}

/// Whether reading the storage may cost money, so that its reads are counted.
pub fn is_counted(row: &StorageRow) -> bool {
    row.limits.read_budget.is_some() || location::is_offsite(row)
}

/// The budgets of the project's storages that have one.
pub(crate) async fn budgets(
    conn: &mut AnyConnection,
    project: &ProjectId,
) -> Result<HashMap<StorageId, u32>> {
    let rows = store::storages::list(conn, project).await?;
    Ok(rows.into_iter().filter_map(|row| Some((row.id, row.limits.read_budget?))).collect())
}

async fn load(conn: &mut AnyConnection, key: &str) -> Result<ReadHistory> {
    let Some(text) = store::kv::get(conn, key).await? else { return Ok(ReadHistory::default()) };
    serde_json::from_str(&text).map_err(Error::internal)
}

pub(crate) async fn history(
    conn: &mut AnyConnection,
    storage: &StorageId,
    cluster: &ClusterId,
) -> Result<ReadHistory> {
    load(conn, &key(storage, cluster)).await
}

async fn update_history<T>(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
    apply: impl FnOnce(&mut ReadHistory) -> T,
) -> Result<T> {
    let mut tx = app.store.begin_write().await?;
    let mut history = history(&mut tx, storage, cluster).await?;
    let result = apply(&mut history);
    store::kv::put(
        &mut tx,
        &key(storage, cluster),
        &serde_json::to_string(&history).map_err(Error::internal)?,
    )
    .await?;
    store::commit(tx).await.map(|()| result)
}

/// Asks the storage for the size of the cluster's repository, and stores it in the read history.
/// The time of the attempt is stored even if it fails.
pub(crate) async fn measure(app: &App, storage: &StorageId, cluster: &Cluster) -> Result<()> {
    let repository = repositories::repository(app, cluster, storage).await?;
    let usage = app.agent.call(&GetRepositoryUsage { repository }).await;
    let bytes = usage.as_ref().ok().map(|usage| usage.repository_bytes);
    update_history(app, storage, &cluster.id, |history| {
        history.measured_at = Some(app.now());
        history.stored_bytes = bytes.or(history.stored_bytes);
    })
    .await?;
    usage.map(drop)
}

/// Estimates how many bytes one read downloads. A restore test reads the newest backup, and a scrub
/// the whole repository. Borg reads each backup separately, whatever data it shares with others.
pub(crate) async fn estimate(
    conn: &mut AnyConnection,
    row: &StorageRow,
    cluster: &ClusterId,
    reader: Reader,
) -> Result<u64> {
    let measured = history(conn, &row.id, cluster).await?.stored_bytes;
    let added = |backup: &Backup| {
        backup
            .copies
            .iter()
            .find(|c| c.storage == row.id && c.is_good())
            .map(|c| c.added_bytes.unwrap_or(0))
    };
    let mut backups = store::backups::of_cluster(conn, cluster).await?;
    backups.retain(|backup| added(backup).is_some());
    // Backups may have been added since the repository was measured.
    let stored = measured.unwrap_or(0).max(backups.iter().filter_map(added).sum());
    let mut sizes = backups.iter().map(|backup| backup.data_bytes.unwrap_or(stored).min(stored));
    Ok(match reader {
        Reader::RestoreTest => sizes.next().unwrap_or(0),
        Reader::Scrub if row.kind == "borg" => sizes.sum::<u64>().max(stored),
        Reader::Scrub => stored,
    })
}

/// Counts a read that is about to start. Returns `false`, and counts nothing, if the budget does
/// not allow it now.
pub(crate) async fn reserve(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
    reader: Reader,
) -> Result<bool> {
    let row = app.storage(storage).await.optional()?;
    let Some(row) = row.filter(is_counted) else { return Ok(true) };
    let bytes = estimate(&mut *app.store.read().await?, &row, cluster, reader).await?;
    let at = app.now();
    update_history(app, storage, cluster, |history| {
        let is_allowed = history.allows(reader, row.limits.read_budget, at);
        if is_allowed {
            history.record(FullRead { reader, at, bytes });
        }
        is_allowed
    })
    .await
}

/// Gives back a reserved read that downloaded nothing.
pub(crate) async fn release(
    app: &App,
    storage: &StorageId,
    cluster: &ClusterId,
    reader: Reader,
) -> Result<()> {
    if app.stored_value(&key(storage, cluster)).await?.is_none() {
        return Ok(());
    }
    update_history(app, storage, cluster, |history| history.take_back(reader)).await
}

/// The reads of the last month, also those of clusters that were deleted since.
pub(crate) async fn last_month(
    conn: &mut AnyConnection,
    storage: &StorageId,
    now: Time,
) -> Result<Vec<FullRead>> {
    let mut all = vec![];
    for key in store::kv::keys(conn, &format!("{KEY_PREFIX}{storage}/")).await? {
        all.extend(load(conn, &key).await?.last_month(now));
    }
    Ok(all)
}

/// Deletes the histories of removed storages and clusters, once they have no read of the last
/// month.
pub(crate) async fn forget_unused(
    app: &App,
    storages: &[StorageRow],
    clusters: &[Cluster],
) -> Result<()> {
    let storages: HashSet<&str> = storages.iter().map(|row| row.id.as_str()).collect();
    let clusters: HashSet<&str> = clusters.iter().map(|cluster| cluster.id.as_str()).collect();
    let is_used = |key: &&String| {
        key[KEY_PREFIX.len()..]
            .split_once('/')
            .is_some_and(|(s, c)| storages.contains(s) && clusters.contains(c))
    };
    let keys = store::kv::keys(&mut *app.store.read().await?, KEY_PREFIX).await?;
    for key in keys.iter().filter(|key| !is_used(key)) {
        let history = load(&mut *app.store.read().await?, key).await?;
        if history.last_month(app.now()).next().is_none() {
            let mut tx = app.store.begin_write().await?;
            store::kv::delete(&mut tx, key).await?;
            store::commit(tx).await?;
        }
    }
    Ok(())
}

/// Leaves out the alerts about overdue restore tests that only wait for a read budget.
pub(crate) async fn without_postponed_tests(
    app: &App,
    conditions: Vec<AlertCondition>,
) -> Result<Vec<AlertCondition>> {
    let mut remaining = vec![];
    for condition in conditions {
        match condition.cluster.as_ref().filter(|_| condition.kind == AlertKind::DrillOverdue) {
            Some(cluster) if is_test_postponed(app, cluster).await? => {}
            _ => remaining.push(condition),
        }
    }
    Ok(remaining)
}

/// Whether a read budget explains why the cluster had no restore test lately. That needs a budget
/// on every storage with a good copy of the last backup. The latest test, if any, must have passed.
async fn is_test_postponed(app: &App, id: &ClusterId) -> Result<bool> {
    let mut conn = app.store.read().await?;
    let cluster = store::clusters::get(&mut conn, id).await?;
    let budgets = budgets(&mut conn, &cluster.project).await?;
    // If there is no good backup, or its record cannot be read, the alert stays.
    let Ok(Some(backup)) = store::backups::last_good(&mut conn, id).await else { return Ok(false) };
    let good_copies = backup.copies.iter().filter(|copy| copy.is_good());
    let budgets_of_copies: Option<Vec<u32>> =
        good_copies.map(|copy| budgets.get(&copy.storage).copied()).collect();
    let largest = budgets_of_copies.and_then(|all| all.into_iter().max());
    let Some(interval) = largest.and_then(read_budget::longest_test_interval_seconds) else {
        return Ok(false);
    };
    let tests =
        store::restore_test_results::list(&mut conn, id, &Paging::new(Some(1), None)?).await?.items;
    let since = match tests.first() {
        Some(test) if test.result == RestoreTestOutcome::Passed => test.at,
        Some(_) => return Ok(false),
        None => cluster.created_at,
    };
    Ok(app.now() < since.plus_seconds(interval).plus_days(LATE_DAYS))
}
