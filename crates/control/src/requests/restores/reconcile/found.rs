//! The result of correcting a restored database, and access to the storages meanwhile.

use crate::state::storages::{self, repositories};
use mainstay_drivers::{
    engine::Chunking,
    storage::{RepositoryKeys, RepositoryRef, Storage, Storages},
};
use mainstay_model::{ClusterId, OptionalExtension, ProjectId, Result, StorageId};
use mainstay_store::{self as store, Store, storages::StorageRow};
use sqlx::AnyConnection;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settled {
    pub clusters: Vec<String>,
    /// The names of the other hosts.
    pub hosts: Vec<String>,
    pub interrupted_operations: u64,
    /// Copies of backups that are missing.
    pub lost_copies: u64,
    /// Backups that were finished or made in the meantime.
    pub found_backups: u64,
    /// Parts of WAL archives that were stored in the meantime.
    pub log_parts: u64,
    /// Storages that could not be searched, and why.
    pub unseen: Vec<String>,
    /// Schedules that still use a folder of the old machine, with that folder.
    pub to_old_folders: Vec<String>,
}

pub(crate) type Lying = HashSet<(ProjectId, ClusterId)>;
pub(crate) type Seen = HashMap<StorageId, Lying>;

/// The project ID in the path of the cluster's repositories.
pub(crate) async fn path(conn: &mut AnyConnection, project: &ProjectId, cluster: &ClusterId) -> Result<ProjectId> {
    let kept = store::kv::get(conn, &repositories::path_of(cluster)).await?;
    Ok(kept.as_deref().and_then(ProjectId::parse).unwrap_or_else(|| project.clone()))
}

/// `None` if there is no repository.
pub(crate) async fn open(
    opened: &Store,
    storages: &dyn Storages,
    cluster: &ClusterId,
    row: &StorageRow,
) -> Result<Option<Arc<dyn Storage>>> {
    let mut conn = opened.read().await?;
    let project = path(&mut conn, &row.project, cluster).await?;
    let owner = repositories::keys_owner(cluster);
    let key = store::secrets::get(&mut conn, opened.sealer(), &owner, repositories::OWN_KEY).await?;
    drop(conn);
    let Some(own) = key else { return Ok(None) };
    let repository = RepositoryRef {
        storage: storages::spec(opened, row).await?,
        project,
        cluster: cluster.clone(),
        // Ignored: an existing repository keeps the chunking that it was made with.
        chunking: Chunking::ContentDefined,
        keys: RepositoryKeys { own, recovery: vec![] },
    };
    storages.open(&repository, false).await.optional()
}
