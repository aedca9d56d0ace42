//! Finds the storages, repositories and status of the backups of Mainstay's own database. The task
//! `self_backup` makes these backups, and calls each a *copy*.

use crate::{
    App,
    plan::storages::location,
    services::{
        backups::control_plane_key,
        people::projects,
        restores::recovery_keys,
        storages::{self, repositories},
    },
};
use mainstay_drivers::{
    engine::Chunking,
    storage::{REFLINK_KIND, RepositoryKeys, RepositoryRef, StorageSpec},
};
use mainstay_model::{ClusterId, ProjectId, Result, Time};
use mainstay_store::{self as store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How many copies each storage keeps.
pub(crate) const COPIES_KEPT: u64 = 14;
/// The key under which earlier versions stored the ID of their repository.
pub(crate) const LEGACY_REPOSITORY_KEY: &str = "control_plane_repository";
/// How long [`wait_for_copy_naming_successors`] waits at most.
const SUCCESSORS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The copies in one storage.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SelfBackupStatus {
    pub last: Option<LastSelfBackup>,
    pub(crate) tried_at: Option<Time>,
    pub error: Option<String>,
    /// Why the storage refused to delete older copies.
    #[serde(default, rename = "stays")]
    pub(crate) deletion_refusal: Option<String>,
    /// The end of the object lock that the last copy got when it was made.
    #[serde(default)]
    pub(crate) locked_until: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LastSelfBackup {
    pub at: Time,
    pub snapshot: String,
    pub data_bytes: u64,
    /// The fingerprint of the database state that the copy contains.
    pub(crate) covers: String,
    /// `None` if an earlier version made the copy, for the recovery keys of the project `default`.
    #[serde(default)]
    pub(crate) repository: Option<ClusterId>,
}

/// Returns the storages that get backups of Mainstay's own database.
pub(crate) async fn all_storages(app: &App) -> Result<Vec<StorageRow>> {
    let project = projects::resolve(app, projects::DEFAULT).await?;
    let mut rows = storages::list(app, &project.id).await?;
    // The copy contains the key to all secrets, so it is stored only where it is encrypted.
    rows.retain(|row| row.kind != REFLINK_KIND);
    Ok(rows)
}

/// Returns the off-site storages for Mainstay's own backups. A storage whose encryption key was
/// changed is listed once, without its predecessors.
pub async fn offsite_specs(app: &App) -> Result<Vec<StorageSpec>> {
    let mut specs = vec![];
    for row in all_storages(app)
        .await?
        .iter()
        .filter(|row| location::is_offsite(row) && location::accepts_new_backups(row))
    {
        specs.push(StorageSpec {
            holds_backups: false,
            ..storages::spec_with_credentials(&app.store, row).await?
        });
    }
    Ok(specs)
}

pub(crate) fn status_key(row: &StorageRow) -> String {
    format!("control_plane_backup/{}", row.id)
}

/// Returns the status of Mainstay's own backups in this storage.
pub(crate) async fn load_status(app: &App, row: &StorageRow) -> Result<SelfBackupStatus> {
    let stored = app.stored_value(&status_key(row)).await?;
    Ok(stored.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
}

/// Waits until this off-site storage has a copy that was made after all other off-site storages
/// were added. Call it before the storage is forgotten: a recovery kit that names only this storage
/// finds the later ones through the last copy there. If the copy fails or takes too long, this
/// still returns `Ok`.
pub(crate) async fn wait_for_copy_naming_successors(app: &App, row: &StorageRow) -> Result<()> {
    if app.options.self_backup_dir.is_none() || store::dry_run::is_active() {
        return Ok(());
    }
    let mut rows = all_storages(app).await?;
    rows.retain(|other| location::is_offsite(other) && location::accepts_new_backups(other));
    let Some(position) = rows.iter().position(|other| other.id == row.id) else { return Ok(()) };
    rows.remove(position);
    let newest_added_at = rows.iter().map(|other| other.created_at).max();
    let asked_at = app.now();
    // The wait is over after one new attempt, whatever its result.
    let is_outdated = |status: SelfBackupStatus| {
        status.tried_at < Some(asked_at)
            && status.last.is_some_and(|last| Some(last.at) <= newest_added_at)
    };
    if is_outdated(load_status(app, row).await?) {
        app.signals.control_plane_changed.notify_one();
    }
    let deadline = Instant::now() + SUCCESSORS_TIMEOUT;
    while is_outdated(load_status(app, row).await?) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Why the storage refused to delete older copies.
pub(crate) async fn deletion_refusal(app: &App, row: &StorageRow) -> Result<Option<String>> {
    Ok(load_status(app, row).await?.deletion_refusal)
}

/// Returns the repository for new copies. No key of a project opens it.
pub(crate) async fn repository(app: &App, row: &StorageRow) -> Result<RepositoryRef> {
    let keys = control_plane_key::load_or_generate(app).await?;
    build_repository_ref(app, row, keys.repository.clone(), keys.of_repository()).await
}

/// Returns the repository in which earlier versions stored their copies, or `None` if there were
/// none. Nothing is written there, because owners of the project may know its master key.
pub(crate) async fn legacy_repository(
    app: &App,
    row: &StorageRow,
) -> Result<Option<RepositoryRef>> {
    let stored = app.stored_value(LEGACY_REPOSITORY_KEY).await?;
    let Some(cluster) = stored.as_deref().and_then(ClusterId::parse) else { return Ok(None) };
    let keys = RepositoryKeys {
        own: repositories::own_key(app, &cluster).await?,
        recovery: recovery_keys::recovery_keys(app, &row.project).await?,
    };
    build_repository_ref(app, row, cluster, keys).await.map(Some)
}

async fn build_repository_ref(
    app: &App,
    row: &StorageRow,
    cluster: ClusterId,
    keys: RepositoryKeys,
) -> Result<RepositoryRef> {
    let storage = storages::spec_with_credentials(&app.store, row).await?;
    // A copy is an SQLite file, which changes page by page, so fixed chunks deduplicate it.
    Ok(RepositoryRef {
        storage,
        project: row.project.clone(),
        cluster,
        chunking: Chunking::Fixed(65_536),
        keys,
    })
}

/// The repositories that may have copies in the storages of this project, each with exactly the
/// keys that are to open it.
pub(crate) async fn repositories(app: &App, project: &ProjectId) -> Result<Vec<RepositoryRef>> {
    let mut all = Vec::new();
    for row in all_storages(app).await?.iter().filter(|row| &row.project == project) {
        if load_status(app, row).await?.last.is_some() {
            all.push(repository(app, row).await?);
            all.extend(legacy_repository(app, row).await?);
        }
    }
    Ok(all)
}
