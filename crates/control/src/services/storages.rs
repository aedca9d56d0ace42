//! Creates and finds the records of backup storages, and adds their credentials for the agent.
//!
//! A change of a storage's encryption key (a *rekey*) creates a successor with the same name. The
//! old record is renamed, keeps its backups, and names the successor in `followed_by`. `edition`
//! counts these generations from 1, and `place` is the storage's location, such as a bucket.

pub(crate) mod comparison;
pub(crate) mod local;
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
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{Store, storages::StorageRow};

/// The name of the built-in storage that every project has.
pub const LOCAL_STORAGE_NAME: &str = "local";
/// After a change of its encryption key, the old storage's name gets this suffix and a number.
pub const REKEYED_NAME_SUFFIX: &str = "-edition-";

/// The name of the secret with the storage's credentials.
pub(crate) const CREDENTIALS_SECRET: &str = "storage_login";

/// Builds the record of a new storage, without saving it.
pub(crate) fn new_storage_record(
    project: &ProjectId,
    name: &str,
    storage_location: &StorageLocation,
    region: Option<String>,
    now: mainstay_model::Time,
) -> Result<StorageRow> {
    Ok(StorageRow {
        id: StorageId::new(),
        project: project.clone(),
        name: Name::parse(name)?,
        kind: storage_location.kind().into(),
        region,
        place: serde_json::to_value(storage_location).map_err(Error::internal)?,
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
pub async fn spec_with_credentials(store: &Store, row: &StorageRow) -> Result<StorageSpec> {
    let place = location::location_of(row)?;
    let mut conn = store.read().await?;
    let secret =
        store::secrets::get(&mut conn, store.sealer(), row.id.as_str(), CREDENTIALS_SECRET).await?;
    let holds_backups = holds_backups(&mut conn, &row.id).await?;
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

/// Whether the storage should have backups or WAL of a cluster.
pub(crate) async fn holds_backups(conn: &mut Tx, storage: &StorageId) -> Result<bool> {
    Ok(store::backups::are_expected_in(conn, storage).await?
        || !store::wal::clusters_in(conn, storage).await?.is_empty())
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

/// Fails unless new backups can be written to the storage: it must be neither read-only nor
/// replaced by a rekey.
pub fn require_writable(row: &StorageRow) -> Result<()> {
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
            let name = row.name.as_str().split(REKEYED_NAME_SUFFIX).next().unwrap_or_default();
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
