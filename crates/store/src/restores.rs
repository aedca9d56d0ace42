//! Restores. They outlive the backup they came from and the cluster they went to.
//!
//! The `previous_*` fields describe the data that a restore has replaced, which is kept for an
//! undo.

use crate::{Page, Paging, doc, error::map_unique_violation, query::Query, select::Select};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, NodeId, ProjectId, RestoreId, Result, Time,
    restore::{Restore, RestoreStatus},
};
use sqlx::AnyConnection;

const LIST: &str = "restores";

/// The conditions of a list. A field that is `None` matches every row.
#[derive(Debug, Clone, Default)]
pub struct RestoreFilter {
    pub project: Option<ProjectId>,
    /// The cluster that was restored to.
    pub target: Option<ClusterId>,
    pub backup: Option<BackupId>,
    pub status: Option<RestoreStatus>,
}

/// Returns the value of the column `previous_until`, which is set only while replaced data is kept.
fn previous_until(restore: &Restore) -> Option<i64> {
    restore.previous_label.as_ref().and(restore.previous_until).map(Time::micros)
}

pub async fn insert(conn: &mut AnyConnection, restore: &Restore) -> Result<()> {
    let sql = "INSERT INTO restores (id, project, backup, target, status, started_at, \
        previous_until, doc) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8)";
    Query::new(sql)
        .bind(restore.id.as_str())
        .bind(restore.project.as_str())
        .bind(restore.backup.as_str())
        .bind(restore.target.as_str())
        .bind(doc::variant_name(&restore.status)?)
        .bind(restore.started_at.micros())
        .bind(previous_until(restore))
        .bind(doc::write(restore)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::AlreadyExists, || {
                format!("a restore {} already exists", restore.id)
            })
        })
}

pub async fn get(conn: &mut AnyConnection, id: &RestoreId) -> Result<Restore> {
    let row = Query::new("SELECT doc FROM restores WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("restore", id.as_str()))?)
}

pub async fn update(conn: &mut AnyConnection, restore: &Restore) -> Result<()> {
    let sql = "UPDATE restores \
        SET project = $2, backup = $3, target = $4, status = $5, started_at = $6, \
        previous_until = $7, doc = $8 \
        WHERE id = $1";
    let affected_rows = Query::new(sql)
        .bind(restore.id.as_str())
        .bind(restore.project.as_str())
        .bind(restore.backup.as_str())
        .bind(restore.target.as_str())
        .bind(doc::variant_name(&restore.status)?)
        .bind(restore.started_at.micros())
        .bind(previous_until(restore))
        .bind(doc::write(restore)?)
        .execute_counted(conn)
        .await?;
    if affected_rows == 0 { Err(Error::not_found("restore", restore.id.as_str())) } else { Ok(()) }
}

/// Returns the restores whose replaced data has expired, the longest overdue first.
pub async fn with_expired_replaced_data(
    conn: &mut AnyConnection,
    now: Time,
) -> Result<Vec<Restore>> {
    let sql = "SELECT doc FROM restores WHERE previous_until <= $1 ORDER BY previous_until, id";
    doc::read_all(&Query::new(sql).bind(now.micros()).fetch_all(conn).await?)
}

/// Records that the replaced data on this node is gone. Call it when the node is deleted.
pub async fn forget_replaced_data(conn: &mut AnyConnection, node: &NodeId) -> Result<()> {
    // With the latest possible time, this finds every restore that still keeps replaced data.
    for mut restore in with_expired_replaced_data(conn, Time(i64::MAX))
        .await?
        .into_iter()
        .filter(|r| r.previous_node.as_ref() == Some(node))
    {
        restore.previous_label = None;
        restore.previous_until = None;
        update(conn, &restore).await?;
    }
    Ok(())
}

/// Returns the backups from which a restore is running.
pub async fn backups_in_use(conn: &mut AnyConnection) -> Result<Vec<BackupId>> {
    let sql = "SELECT DISTINCT backup FROM restores WHERE status = 'running'";
    let rows: Vec<String> = Query::new(sql).fetch_texts(conn).await?;
    rows.into_iter().map(BackupId::try_from).collect()
}

/// Deletes the restores that started before `before` and keep no replaced data. The restore that a
/// cluster's data comes from stays, as the cluster's next backup is compared with its source.
pub async fn prune(conn: &mut AnyConnection, before: Time) -> Result<()> {
    let sql = "DELETE FROM restores WHERE started_at < $1 AND status <> 'running' AND previous_until IS NULL AND (
        status NOT IN ('completed', 'undone')
        OR NOT EXISTS (SELECT 1 FROM clusters c WHERE c.id = restores.target AND c.deleted_at IS NULL)
        OR EXISTS (SELECT 1 FROM restores later WHERE later.target = restores.target AND later.started_at > restores.started_at
            AND later.status IN ('completed', 'undone')))";
    Query::new(sql).bind(before.micros()).execute(conn).await
}

/// Returns a page of the matching rows, newest first.
pub async fn list(
    conn: &mut AnyConnection,
    filter: &RestoreFilter,
    paging: &Paging,
) -> Result<Page<Restore>> {
    let select = Select::new("SELECT doc FROM restores")
        .and_if("project = ?", filter.project.as_ref().map(ToString::to_string))?
        .and_if("target = ?", filter.target.as_ref().map(ToString::to_string))?
        .and_if("backup = ?", filter.backup.as_ref().map(ToString::to_string))?
        .and_if("status = ?", filter.status.map(|s| doc::variant_name(&s)).transpose()?)?
        .after("(started_at, id) < (?, ?)", paging.after(LIST)?)?;
    let items = select.docs(conn, " ORDER BY started_at DESC, id DESC", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |r: &Restore| {
        (r.started_at.micros(), r.id.to_string())
    }))
}

impl doc::Document for Restore {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
