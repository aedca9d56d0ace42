//! Backups and their copies. The copies are in the backup's document. A second table repeats which
//! storages hold one, so that backups can be queried by storage.
//!
//! A backup is good if it is restorable and verified ([`Backup::is_good`]); the column `good`
//! repeats that.

use crate::{
    Page, Paging, doc,
    error::{error, map_unique_violation},
    query::Query,
    select::Select,
};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, ProjectId, Result, ScheduleId, StorageId, Time,
    backup::{Backup, BackupKind, BackupStatus},
};
use sqlx::{AnyConnection, Row, any::AnyRow};
use std::collections::BTreeSet;

/// The name of this list in the cursors of its pages.
const LIST: &str = "backups";
const NEWEST_FIRST: &str = " ORDER BY created_at DESC, id DESC";
/// Lists the cluster of each backup that has expired by `$1`. It has no `DISTINCT` or `ORDER BY
/// cluster`, with which SQLite would scan all backups in the order of their clusters.
pub(crate) const SELECT_CLUSTERS_WITH_EXPIRED: &str =
    "SELECT cluster FROM backups WHERE lapses_at <= $1";
/// This is true of every backup. It lets a search use the indexes that begin with the project.
pub(crate) const IN_ANY_PROJECT: &str = "project IN (SELECT id FROM projects)";

/// The conditions of a list. A field that is `None` matches every row.
#[derive(Debug, Clone, Default)]
pub struct BackupFilter {
    pub project: Option<ProjectId>,
    pub cluster: Option<ClusterId>,
    /// If `cluster` is set, the backups of this cluster are listed too.
    pub recovered_from: Option<ClusterId>,
    pub status: Option<BackupStatus>,
    pub kind: Option<BackupKind>,
    /// Selects backups with a copy in this storage that has neither failed nor expired.
    pub storage: Option<StorageId>,
}

pub async fn insert(conn: &mut AnyConnection, backup: &Backup) -> Result<()> {
    let sql = "INSERT INTO backups (id, project, cluster, kind, status, good, created_at, \
        lapses_at, doc, schedule) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)";
    Query::new(sql)
        .bind(backup.id.as_str())
        .bind(backup.project.as_str())
        .bind(backup.cluster.as_str())
        .bind(doc::variant_name(&backup.kind)?)
        .bind(doc::variant_name(&backup.status)?)
        .bind(i64::from(backup.is_good()))
        .bind(backup.created_at.micros())
        .bind(expiry_column(backup))
        .bind(doc::write(backup)?)
        .bind(schedule(backup))
        .execute_raw(conn)
        .await
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::AlreadyExists, || {
                format!("a backup {} already exists", backup.id)
            })
        })?;
    insert_copies(conn, backup).await
}

/// Returns the value of `lapses_at`: the backup's next expiry, or the largest number if it has
/// none.
fn expiry_column(backup: &Backup) -> i64 {
    backup.next_expiry().map_or(i64::MAX, Time::micros)
}

/// Returns the value of the column `schedule`, which is empty for a backup without one.
fn schedule(backup: &Backup) -> &str {
    backup.schedule.as_ref().map_or("", |s| s.as_str())
}

async fn insert_copies(conn: &mut AnyConnection, backup: &Backup) -> Result<()> {
    for copy in &backup.copies {
        Query::new("INSERT INTO backup_copies (backup, storage, status) VALUES ($1, $2, $3)")
            .bind(backup.id.as_str())
            .bind(copy.storage.as_str())
            .bind(doc::variant_name(&copy.status)?)
            .execute_raw(conn)
            .await
            .map_err(|e| {
                map_unique_violation(e, ErrorCode::CopyExists, || {
                    format!("backup {} has two copies in storage {}", backup.id, copy.storage_name)
                })
            })?;
    }
    Ok(())
}

pub async fn get(conn: &mut AnyConnection, id: &BackupId) -> Result<Backup> {
    let row = Query::new("SELECT doc FROM backups WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("backup", id.as_str()))?)
}

/// Writes the whole backup, copies included.
pub async fn update(conn: &mut AnyConnection, backup: &Backup) -> Result<()> {
    let sql = "UPDATE backups \
        SET project = $2, cluster = $3, kind = $4, status = $5, good = $6, created_at = $7, \
        lapses_at = $8, doc = $9, schedule = $10 \
        WHERE id = $1";
    let affected_rows = Query::new(sql)
        .bind(backup.id.as_str())
        .bind(backup.project.as_str())
        .bind(backup.cluster.as_str())
        .bind(doc::variant_name(&backup.kind)?)
        .bind(doc::variant_name(&backup.status)?)
        .bind(i64::from(backup.is_good()))
        .bind(backup.created_at.micros())
        .bind(expiry_column(backup))
        .bind(doc::write(backup)?)
        .bind(schedule(backup))
        .execute_counted(conn)
        .await?;
    if affected_rows == 0 {
        return Err(Error::not_found("backup", backup.id.as_str()));
    }
    let delete = Query::new("DELETE FROM backup_copies WHERE backup = $1").bind(backup.id.as_str());
    delete.execute(conn).await?;
    insert_copies(conn, backup).await
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &BackupId) -> Result<()> {
    Query::new("DELETE FROM backups WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Returns a page of the matching rows, newest first.
pub async fn list(
    conn: &mut AnyConnection,
    filter: &BackupFilter,
    paging: &Paging,
) -> Result<Page<Backup>> {
    let in_storage = "id IN (SELECT backup FROM backup_copies WHERE storage = ? AND status NOT IN ('failed', 'expired'))";
    let both_clusters = filter
        .cluster
        .as_ref()
        .zip(filter.recovered_from.as_ref())
        .map(|(own, source)| (own.to_string(), source.to_string()));
    let select = Select::new("SELECT doc FROM backups")
        .and_if("project = ?", filter.project.as_ref().map(ToString::to_string))?
        .and_if(
            "cluster = ?",
            filter.cluster.as_ref().filter(|_| both_clusters.is_none()).map(ToString::to_string),
        )?
        .and_if_both("cluster IN (?, ?)", both_clusters)?
        .and_if("status = ?", filter.status.map(|s| doc::variant_name(&s)).transpose()?)?
        .and_if("kind = ?", filter.kind.map(|k| doc::variant_name(&k)).transpose()?)?
        .and_if(in_storage, filter.storage.as_ref().map(ToString::to_string))?
        .after("(created_at, id) < (?, ?)", paging.after(LIST)?)?;
    let is_by_status =
        filter.status.is_some() && filter.project.is_none() && filter.cluster.is_none();
    let select = if is_by_status { select.and(IN_ANY_PROJECT) } else { select };
    let items = select.docs(conn, NEWEST_FIRST, paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |b: &Backup| (b.created_at.micros(), b.id.to_string())))
}

/// Returns the cluster's newest good backup ([`Backup::is_good`]), even if its data was replaced.
pub async fn last_good(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Option<Backup>> {
    Ok(newest_good(conn, cluster, 1).await?.pop())
}

/// Returns all backups of a cluster, newest first.
pub async fn of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Vec<Backup>> {
    let sql = "SELECT doc FROM backups WHERE cluster = $1 ORDER BY created_at DESC, id DESC";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).fetch_all(conn).await?)
}

/// Returns up to `limit` backups of a cluster, newest first.
pub async fn newest(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    limit: i64,
) -> Result<Vec<Backup>> {
    let sql =
        "SELECT doc FROM backups WHERE cluster = $1 ORDER BY created_at DESC, id DESC LIMIT $2";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).bind(limit).fetch_all(conn).await?)
}

/// Returns up to `limit` good backups ([`Backup::is_good`]) of a cluster, newest first.
pub async fn newest_good(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    limit: i64,
) -> Result<Vec<Backup>> {
    let sql = "SELECT doc FROM backups WHERE cluster = $1 AND good = 1 \
        ORDER BY created_at DESC, id DESC LIMIT $2";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).bind(limit).fetch_all(conn).await?)
}

/// Storages with a good copy of a good backup of the cluster.
pub async fn storages_with_good(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Vec<StorageId>> {
    let sql = "SELECT DISTINCT c.storage FROM backups b JOIN backup_copies c ON c.backup = b.id \
        WHERE b.cluster = $1 AND b.good = 1 AND c.status = 'completed' ORDER BY c.storage";
    let rows: Vec<String> = Query::new(sql).bind(cluster.as_str()).fetch_texts(conn).await?;
    rows.into_iter().map(StorageId::try_from).collect()
}

/// Returns whether the storage should contain backups: it has a good copy, or had one that has
/// since gone missing.
pub async fn are_expected_in(conn: &mut AnyConnection, storage: &StorageId) -> Result<bool> {
    let good =
        "SELECT backup FROM backup_copies WHERE storage = $1 AND status = 'completed' LIMIT 1";
    if Query::new(good).bind(storage.as_str()).fetch_optional(conn).await?.is_some() {
        return Ok(true);
    }
    // A failed copy that has a snapshot was stored once. Only the newest failures are examined.
    let failed = "SELECT b.doc FROM backups b \
        JOIN backup_copies c ON c.backup = b.id AND c.storage = $1 AND c.status = 'failed' \
        ORDER BY b.created_at DESC LIMIT 20";
    let failed: Vec<Backup> =
        doc::read_all(&Query::new(failed).bind(storage.as_str()).fetch_all(conn).await?)?;
    Ok(failed.iter().flat_map(|b| &b.copies).any(|c| &c.storage == storage && c.snapshot.is_some()))
}

/// Returns the backups whose copy in this storage failed, when it was made or later.
pub async fn with_failed_copy(
    conn: &mut AnyConnection,
    storage: &StorageId,
) -> Result<Vec<Backup>> {
    let sql = "SELECT b.doc FROM backups b \
        JOIN backup_copies c ON c.backup = b.id AND c.storage = $1 AND c.status = 'failed'";
    doc::read_all(&Query::new(sql).bind(storage.as_str()).fetch_all(conn).await?)
}

/// Returns the backups that were made with this build of an engine and have neither failed nor
/// expired, newest first. `limit` applies to a rough text search, before the exact comparison.
pub async fn made_with(conn: &mut AnyConnection, build: &str, limit: i64) -> Result<Vec<Backup>> {
    let sql = "SELECT doc FROM backups \
        WHERE status NOT IN ('failed', 'expired') AND doc LIKE $1 \
        ORDER BY created_at DESC, id DESC LIMIT $2";
    let rows = Query::new(sql).bind(format!("%+{build}%")).bind(limit).fetch_all(conn).await?;
    let mut backups: Vec<Backup> = doc::read_all(&rows)?;
    backups
        .retain(|backup| mainstay_model::build::build_ids(&backup.engine_version).contains(&build));
    Ok(backups)
}

/// Returns the cluster's newest good backup that has a good copy in the storage.
pub async fn last_good_in(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    storage: &StorageId,
) -> Result<Option<Backup>> {
    let sql = "SELECT b.doc FROM backups b \
        JOIN backup_copies c ON c.backup = b.id AND c.storage = $2 AND c.status = 'completed' \
        WHERE b.cluster = $1 AND b.good = 1 ORDER BY b.created_at DESC, b.id DESC LIMIT 1";
    let row =
        Query::new(sql).bind(cluster.as_str()).bind(storage.as_str()).fetch_optional(conn).await?;
    row.as_ref().map(doc::read).transpose()
}

/// Returns the clusters with a backup that can be restored but is not good, because it is
/// suspicious or not yet verified.
pub async fn clusters_with_doubtful(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let sql = "SELECT DISTINCT cluster FROM backups \
        WHERE good = 0 AND status IN ('completed', 'partial') ORDER BY cluster";
    let rows: Vec<String> = Query::new(sql).fetch_texts(conn).await?;
    rows.into_iter().map(ClusterId::try_from).collect()
}

/// Returns the clusters with a backup or copy whose expiry ([`Backup::next_expiry`]) has been
/// reached.
pub async fn clusters_with_expired(
    conn: &mut AnyConnection,
    now: Time,
) -> Result<BTreeSet<ClusterId>> {
    let rows: Vec<String> =
        Query::new(SELECT_CLUSTERS_WITH_EXPIRED).bind(now.micros()).fetch_texts(conn).await?;
    rows.into_iter().map(ClusterId::try_from).collect()
}

/// Returns the last good backup of each cluster that is not deleted and has one. An unreadable
/// backup is an error only for its own cluster.
pub async fn last_good_of_all(
    conn: &mut AnyConnection,
) -> Result<Vec<(ClusterId, Result<Backup>)>> {
    let sql = "SELECT b.doc, b.cluster FROM clusters c \
        JOIN backups b ON b.id = (SELECT n.id FROM backups n \
        WHERE n.cluster = c.id AND n.good = 1 \
        ORDER BY n.created_at DESC, n.id DESC LIMIT 1) WHERE c.deleted_at IS NULL";
    read_with_clusters(Query::new(sql).fetch_all(conn).await?)
}

/// Like [`last_good_of_all`], but returns only the IDs.
pub async fn last_good_ids(conn: &mut AnyConnection) -> Result<Vec<(ClusterId, BackupId)>> {
    let sql = "SELECT b.cluster, b.id FROM clusters c \
        JOIN backups b ON b.id = (SELECT n.id FROM backups n \
        WHERE n.cluster = c.id AND n.good = 1 \
        ORDER BY n.created_at DESC, n.id DESC LIMIT 1) WHERE c.deleted_at IS NULL";
    let rows = Query::new(sql).fetch_all(conn).await?;
    let read = |row: &AnyRow| {
        let cluster = ClusterId::try_from(row.try_get::<String, _>(0).map_err(error)?)?;
        let backup = BackupId::try_from(row.try_get::<String, _>(1).map_err(error)?)?;
        Ok((cluster, backup))
    };
    rows.iter().map(read).collect()
}

/// Returns for each schedule the time of its last good backup that reached all its storages.
/// Schedules without such a backup are left out.
pub async fn last_complete_of_schedules(
    conn: &mut AnyConnection,
) -> Result<Vec<(ScheduleId, Time)>> {
    let sql = "SELECT s.id, (SELECT MAX(b.created_at) FROM backups b \
        WHERE b.schedule = s.id AND b.good = 1 AND b.status = 'completed') FROM schedules s";
    let rows = Query::new(sql).fetch_all(conn).await?;
    let read = |row: &AnyRow| {
        let at: Option<i64> = row.try_get(1).map_err(error)?;
        let id = ScheduleId::try_from(row.try_get::<String, _>(0).map_err(error)?)?;
        Ok(at.map(|at| (id, Time::from_micros(at))))
    };
    rows.iter().filter_map(|row| read(row).transpose()).collect()
}

/// Returns the newest finished backup of each cluster that is not deleted, if that backup is
/// partial or has failed.
pub async fn newest_bad_of_all(
    conn: &mut AnyConnection,
) -> Result<Vec<(ClusterId, Result<Backup>)>> {
    let sql = "SELECT b.doc, b.cluster FROM clusters c \
        JOIN backups b ON b.id = (SELECT n.id FROM backups n \
        WHERE n.cluster = c.id AND n.status IN ('completed', 'partial', 'failed') \
        ORDER BY n.created_at DESC, n.id DESC LIMIT 1) \
        WHERE c.deleted_at IS NULL AND b.status <> 'completed'";
    read_with_clusters(Query::new(sql).fetch_all(conn).await?)
}

/// Returns the newest restorable backup of each cluster that is not deleted, if that backup is not
/// good.
pub async fn newest_doubtful_of_all(
    conn: &mut AnyConnection,
) -> Result<Vec<(ClusterId, Result<Backup>)>> {
    let sql = "SELECT b.doc, b.cluster FROM clusters c \
        JOIN backups b ON b.id = (SELECT n.id FROM backups n \
        WHERE n.cluster = c.id AND n.status IN ('completed', 'partial') \
        ORDER BY n.created_at DESC, n.id DESC LIMIT 1) \
        WHERE c.deleted_at IS NULL AND b.good = 0";
    read_with_clusters(Query::new(sql).fetch_all(conn).await?)
}

/// Reads rows of a backup's document and its cluster's ID. Each document has its own result.
fn read_with_clusters(rows: Vec<AnyRow>) -> Result<Vec<(ClusterId, Result<Backup>)>> {
    let read = |row: &AnyRow| {
        Ok((ClusterId::try_from(row.try_get::<String, _>(1).map_err(error)?)?, doc::read(row)))
    };
    rows.iter().map(read).collect()
}

/// Returns the newest manual backup after `since` that has not failed and is not deleted or being
/// deleted.
pub async fn manual_since(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    since: Time,
) -> Result<Option<Backup>> {
    let sql = "SELECT doc FROM backups \
        WHERE cluster = $1 AND created_at > $2 AND kind = 'manual' AND status NOT IN ('failed', \
        'deleting', 'expired') \
        ORDER BY created_at DESC, id DESC LIMIT 1";
    let row =
        Query::new(sql).bind(cluster.as_str()).bind(since.micros()).fetch_optional(conn).await?;
    row.as_ref().map(doc::read).transpose()
}

impl doc::Document for Backup {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
