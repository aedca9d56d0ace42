//! The repositories of a cluster's backups, and the keys that open them.
//!
//! A *repository* holds the backups of one cluster in one storage. The functions named `…_entry`
//! return keys of the store's key-value table.

use crate::{
    App, app,
    services::{restores::recovery_keys, storages},
};
use mainstay_drivers::storage::{RepositoryKeys, RepositoryRef};
use mainstay_model::{
    ClusterId, Error, OptionalExtension, ProjectId, Result, Secret, StorageId, backup::Backup,
    cluster::Cluster,
};
use mainstay_store as store;

/// The name of the secret that [`own_key`] returns.
pub(crate) const OWN_KEY_SECRET: &str = "repository_key";
pub(crate) const PRUNED_PREFIX: &str = "pruned/";

/// The cluster's repository in a storage, with the keys that open it.
pub async fn repository(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
) -> Result<RepositoryRef> {
    build_repository_ref(app, &cluster.project, &cluster.id, &cluster.engine, storage).await
}

/// Like [`repository`], for the cluster of a backup.
pub async fn repository_of_backup(
    app: &App,
    backup: &Backup,
    storage: &StorageId,
) -> Result<RepositoryRef> {
    build_repository_ref(app, &backup.project, &backup.cluster, &backup.engine, storage).await
}

/// Like [`repository`], but returns `None` if the storage was removed from Mainstay.
pub(crate) async fn find_repository(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
) -> Result<Option<RepositoryRef>> {
    repository(app, cluster, storage).await.optional()
}

/// Like [`find_repository`], for the cluster of a backup.
pub(crate) async fn find_repository_of_backup(
    app: &App,
    backup: &Backup,
    storage: &StorageId,
) -> Result<Option<RepositoryRef>> {
    repository_of_backup(app, backup, storage).await.optional()
}

async fn build_repository_ref(
    app: &App,
    project: &ProjectId,
    cluster: &ClusterId,
    engine: &str,
    storage: &StorageId,
) -> Result<RepositoryRef> {
    let properties = app.first_host_description().await?.engine_properties;
    let chunking = properties
        .get(engine)
        .map(|f| f.chunking)
        .ok_or_else(|| Error::internal(format!("no facts of engine {engine}")))?;
    let row = app.storage(storage).await?;
    let mut recovery = recovery_keys::recovery_keys(app, project).await?;
    recovery.extend(
        load_fallback_key(app, cluster, storage).await?.filter(|key| !recovery.contains(key)),
    );
    let keys = RepositoryKeys { own: own_key(app, cluster).await?, recovery };
    let project = path_project(app, project, cluster).await?;
    Ok(RepositoryRef {
        storage: storages::spec_with_credentials(&app.store, &row).await?,
        project,
        cluster: cluster.clone(),
        chunking,
        keys,
    })
}

/// The key for the project ID in the path of the cluster's repositories, if another installation
/// made them.
pub(crate) fn path_project_entry(cluster: &ClusterId) -> String {
    format!("repository/{cluster}")
}

/// The key for the time of the last daily prune of the cluster's repositories.
pub(crate) fn pruned_at_entry(cluster: &ClusterId) -> String {
    format!("{PRUNED_PREFIX}{cluster}")
}

/// Returns the project ID in the path of the cluster's repositories. That is `project`, unless
/// another installation made them.
pub(crate) async fn path_project(
    app: &App,
    project: &ProjectId,
    cluster: &ClusterId,
) -> Result<ProjectId> {
    let stored = app.stored_value(&path_project_entry(cluster)).await?;
    Ok(stored.as_deref().and_then(ProjectId::parse).unwrap_or_else(|| project.clone()))
}

/// The owner of the secrets for a cluster's repositories.
pub(crate) fn keys_owner(cluster: &ClusterId) -> String {
    format!("{cluster}/repository")
}

fn fallback_key_name(storage: &StorageId) -> String {
    format!("only_key/{storage}")
}

/// Returns the fallback key: the only one that opens a repository which could not take Mainstay's
/// own key when the cluster was recovered from it.
async fn load_fallback_key(
    app: &App,
    cluster: &ClusterId,
    storage: &StorageId,
) -> Result<Option<Secret>> {
    store::secrets::get(
        &mut *app.store.read().await?,
        app.store.sealer(),
        &keys_owner(cluster),
        &fallback_key_name(storage),
    )
    .await
}

pub(crate) async fn save_fallback_key(
    app: &App,
    cluster: &ClusterId,
    storage: &StorageId,
    key: &Secret,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::secrets::put(
        &mut tx,
        app.store.sealer(),
        &keys_owner(cluster),
        &fallback_key_name(storage),
        key,
    )
    .await?;
    store::commit(tx).await
}

/// Mainstay's own key for the cluster's repositories. Generated at the first use, and kept after
/// the cluster is deleted, as its backups may stay.
pub(crate) async fn own_key(app: &App, cluster: &ClusterId) -> Result<Secret> {
    let owner = keys_owner(cluster);
    if let Some(key) = store::secrets::get(
        &mut *app.store.read().await?,
        app.store.sealer(),
        &owner,
        OWN_KEY_SECRET,
    )
    .await?
    {
        return Ok(key);
    }
    let mut tx = app.store.begin_write().await?;
    if let Some(key) =
        store::secrets::get(&mut tx, app.store.sealer(), &owner, OWN_KEY_SECRET).await?
    {
        return Ok(key);
    }
    let key = app::new_password();
    store::secrets::put(&mut tx, app.store.sealer(), &owner, OWN_KEY_SECRET, &key).await?;
    store::commit(tx).await?;
    Ok(key)
}
