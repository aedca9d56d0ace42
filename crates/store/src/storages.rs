//! Backup storages. A storage's location is JSON that its driver defines. Its credentials are
//! stored with the secrets, under its id.

use crate::{
    doc,
    error::{error, map_unique_violation},
    query::Query,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Name, ProjectId, Result, StorageId, Time, backup::LastHealthCheck,
    storage_limits::StorageLimits, wal::WalArchiveState,
};
use serde::{Deserialize, Serialize};
use sqlx::{AnyConnection, Row};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StorageRow {
    pub id: StorageId,
    pub project: ProjectId,
    pub name: Name,
    /// `local`, `s3`, `borg`, `sftp`: a driver's name.
    pub kind: String,
    /// A label by which storages in different regions are chosen.
    pub region: Option<String>,
    /// The storage's location, as a serialized `StorageLocation`.
    pub place: serde_json::Value,
    pub created_at: Time,
    #[serde(default)]
    pub limits: StorageLimits,
    /// The generation of repositories at this location that the storage uses. Each change of the
    /// encryption key begins a new one.
    #[serde(default = "first_edition")]
    pub edition: u32,
    /// The storage that takes new backups since this one's encryption key was changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub followed_by: Option<StorageId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_check: Option<LastHealthCheck>,
    /// Whether the storage survives the loss of this machine, if its owner said so. Otherwise its
    /// kind decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsite: Option<bool>,
}

fn first_edition() -> u32 {
    1
}

fn name_taken(e: sqlx::Error, storage: &StorageRow) -> Error {
    map_unique_violation(e, ErrorCode::NameTaken, || {
        format!("this project already has a storage \"{}\"", storage.name)
    })
}

pub async fn insert(conn: &mut AnyConnection, storage: &StorageRow) -> Result<()> {
    Query::new("INSERT INTO storages (id, project, name, doc) VALUES ($1, $2, $3, $4)")
        .bind(storage.id.as_str())
        .bind(storage.project.as_str())
        .bind(storage.name.as_str())
        .bind(doc::write(storage)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| name_taken(e, storage))
}

pub async fn get(conn: &mut AnyConnection, id: &StorageId) -> Result<StorageRow> {
    let row = Query::new("SELECT doc FROM storages WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("storage", id.as_str()))?)
}

pub async fn by_name(
    conn: &mut AnyConnection,
    project: &ProjectId,
    name: &str,
) -> Result<StorageRow> {
    let select = Query::new("SELECT doc FROM storages WHERE project = $1 AND name = $2")
        .bind(project.as_str())
        .bind(name);
    let row = select.fetch_optional(conn).await?;
    doc::read(&row.ok_or_else(|| Error::not_found("storage", name))?)
}

/// Returns the storages of all projects.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<StorageRow>> {
    doc::read_all(&Query::new("SELECT doc FROM storages ORDER BY id").fetch_all(conn).await?)
}

/// Returns the project's rows, oldest first.
pub async fn list(conn: &mut AnyConnection, project: &ProjectId) -> Result<Vec<StorageRow>> {
    let sql = "SELECT doc FROM storages WHERE project = $1 ORDER BY id";
    doc::read_all(&Query::new(sql).bind(project.as_str()).fetch_all(conn).await?)
}

/// The state of each cluster's WAL archive, which has the failed uploads to each storage.
pub async fn wal_archives(conn: &mut AnyConnection) -> Result<Vec<(ClusterId, WalArchiveState)>> {
    let rows = Query::new("SELECT doc, cluster FROM log_archives ORDER BY cluster")
        .fetch_all(conn)
        .await?;
    rows.iter()
        .map(|row| {
            Ok((ClusterId::try_from(row.try_get::<String, _>(1).map_err(error)?)?, doc::read(row)?))
        })
        .collect()
}

pub async fn update(conn: &mut AnyConnection, storage: &StorageRow) -> Result<()> {
    let affected_rows =
        Query::new("UPDATE storages SET project = $2, name = $3, doc = $4 WHERE id = $1")
            .bind(storage.id.as_str())
            .bind(storage.project.as_str())
            .bind(storage.name.as_str())
            .bind(doc::write(storage)?)
            .execute_raw(conn)
            .await
            .map_err(|e| name_taken(e, storage))?;
    if affected_rows == 0 { Err(Error::not_found("storage", storage.id.as_str())) } else { Ok(()) }
}

/// Deletes the storage, if it exists. The caller must first check that it holds no copies
/// ([`crate::backups::BackupFilter::storage`]).
pub async fn delete(conn: &mut AnyConnection, id: &StorageId) -> Result<()> {
    Query::new("DELETE FROM storages WHERE id = $1").bind(id.as_str()).execute(conn).await
}

impl doc::Document for StorageRow {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
