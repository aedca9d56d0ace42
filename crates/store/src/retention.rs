//! Each cluster's backup policy, and the warnings of its last retention run.

use crate::{doc, error::error, query::Query};
use mainstay_model::{ClusterId, Result, Time, retention::BackupPolicy};
use serde::{Deserialize, Serialize};
use sqlx::{AnyConnection, Row};

/// Returns the cluster's backup policy, or the default if none was set.
pub async fn policy(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<BackupPolicy> {
    let row = Query::new("SELECT doc FROM backup_policies WHERE cluster = $1")
        .bind(cluster.as_str())
        .fetch_optional(conn)
        .await?;
    Ok(row.as_ref().map(doc::read).transpose()?.unwrap_or_default())
}

pub async fn put_policy(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    policy: &BackupPolicy,
) -> Result<()> {
    let sql = "INSERT INTO backup_policies (cluster, doc) VALUES ($1, $2) \
        ON CONFLICT (cluster) DO UPDATE SET doc = excluded.doc";
    Query::new(sql).bind(cluster.as_str()).bind(doc::write(policy)?).execute(conn).await
}

/// The warnings of a retention run: why backups that should be deleted are not.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Notes {
    pub at: Time,
    pub warnings: Vec<String>,
}

pub async fn notes(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Notes> {
    let row = Query::new("SELECT doc FROM retention_notes WHERE cluster = $1")
        .bind(cluster.as_str())
        .fetch_optional(conn)
        .await?;
    Ok(row.as_ref().map(doc::read).transpose()?.unwrap_or_default())
}

/// Returns the notes of every cluster that retention has checked.
pub async fn all_notes(conn: &mut AnyConnection) -> Result<Vec<(ClusterId, Notes)>> {
    let rows = Query::new("SELECT doc, cluster FROM retention_notes").fetch_all(conn).await?;
    let read = |row: &sqlx::any::AnyRow| {
        Ok((ClusterId::try_from(row.try_get::<String, _>(1).map_err(error)?)?, doc::read(row)?))
    };
    rows.iter().map(read).collect()
}

pub async fn put_notes(conn: &mut AnyConnection, cluster: &ClusterId, notes: &Notes) -> Result<()> {
    let sql = "INSERT INTO retention_notes (cluster, doc) VALUES ($1, $2) \
        ON CONFLICT (cluster) DO UPDATE SET doc = excluded.doc";
    Query::new(sql).bind(cluster.as_str()).bind(doc::write(notes)?).execute(conn).await
}

/// Returns the clusters that retention checks: all except deleted ones without backups.
pub async fn clusters(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let sql = "SELECT id FROM clusters c \
        WHERE deleted_at IS NULL OR EXISTS (SELECT 1 FROM backups b WHERE b.cluster = c.id) \
        ORDER BY id";
    let rows: Vec<String> = Query::new(sql).fetch_texts(conn).await?;
    rows.into_iter().map(ClusterId::try_from).collect()
}

/// Deletes the cluster's rows, if it has any. Call it when the cluster is deleted.
pub async fn delete_of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    for sql in [
        "DELETE FROM backup_policies WHERE cluster = $1",
        "DELETE FROM retention_notes WHERE cluster = $1",
    ] {
        Query::new(sql).bind(cluster.as_str()).execute(conn).await?;
    }
    Ok(())
}

impl doc::Document for BackupPolicy {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

impl doc::Document for Notes {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
