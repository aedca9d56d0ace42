//! Finds backup storages and reads their rows.

pub(crate) mod comparison;
pub mod read_budget;
pub mod repositories;
pub(crate) mod retire;
pub mod traffic;
pub mod undeletable;
pub mod write_queue;

use crate::{App, plan::storages::location};
use mainstay_drivers::storage::{StorageLocation, StorageSpec};
use mainstay_model::{
    Error, ErrorCode, Name, ProjectId, Result, StorageId, storage_limits::StorageLimits,
};
use mainstay_store as store;
use mainstay_store::{Store, storages::StorageRow};

pub const DEFAULT: &str = "local";
/// After a change of its encryption key, the old storage's name gets this suffix and a number.
pub const EDITION: &str = "-edition-";

/// The name of the secret with the storage's credentials.
pub(crate) const SECRET: &str = "storage_login";

pub(crate) fn row(
    project: &ProjectId,
    name: &str,
    place: &StorageLocation,
    region: Option<String>,
    now: mainstay_model::Time,
) -> Result<StorageRow> {
    Ok(StorageRow {
        id: StorageId::new(),
        project: project.clone(),
        name: Name::parse(name)?,
        kind: place.kind().into(),
        region,
        place: serde_json::to_value(place).map_err(Error::internal)?,
        created_at: now,
        limits: StorageLimits::default(),
        edition: 1,
        followed_by: None,
        last_check: None,
        offsite: None,
    })
}

/// Returns the storage with its decrypted credentials. The result is for the agent, and must never
/// be stored.
pub async fn spec(store: &Store, row: &StorageRow) -> Result<StorageSpec> {
    let place = location::place_of(row)?;
    let mut conn = store.read().await?;
    let secret = store::secrets::get(&mut conn, store.sealer(), row.id.as_str(), SECRET).await?;
    let holds_backups = store::backups::are_expected_in(&mut conn, &row.id).await?
        || !store::wal::clusters_in(&mut conn, &row.id).await?.is_empty();
    Ok(StorageSpec {
        id: row.id.clone(),
        name: row.name.to_string(),
        place,
        secret,
        limits: row.limits,
        edition: row.edition,
        holds_backups,
    })
}

pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<StorageRow> {
    let mut conn = app.store.read().await?;
    let row = match StorageId::parse(id_or_name) {
        Some(id) => store::storages::get(&mut conn, &id).await?,
        None => store::storages::by_name(&mut conn, project, id_or_name).await?,
    };
    if &row.project != project {
        return Err(Error::not_found("storage", id_or_name));
    }
    Ok(row)
}

/// An error if the storage's encryption key was changed: its successor takes the backups. Also if
/// it is read-only.
pub fn takes_backups(row: &StorageRow) -> Result<()> {
    if let Some(time) = location::as_of(row) {
        let why = format!(
            "storage {0} is read-only: it shows its bucket as of {time}; run `mainstay storage undelete {0}` first",
            row.name
        );
        return Err(Error::conflict(ErrorCode::StorageReadOnly, why).with_field("storage"));
    }
    match row.followed_by {
        None => Ok(()),
        Some(_) => {
            let name = row.name.as_str().split(EDITION).next().unwrap_or_default();
            let why = format!(
                "storage {} only keeps its existing backups since its encryption key was changed; new backups go to {name}",
                row.name
            );
            Err(Error::conflict(ErrorCode::StorageRekeyed, why).with_field("storage"))
        }
    }
}

pub async fn list(app: &App, project: &ProjectId) -> Result<Vec<StorageRow>> {
    store::storages::list(&mut *app.store.read().await?, project).await
}
