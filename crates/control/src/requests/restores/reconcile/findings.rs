//! The findings of reconciling a restored database, and access to the storages during that.

use crate::services::storages::{self, repositories};
use mainstay_drivers::{
    engine::Chunking,
    storage::{RepositoryKeys, RepositoryRef, Storage, Storages},
};
use mainstay_model::{
    ClusterId, Error, OptionalExtension, ProjectId, Result, StorageId, Time, cluster::Cluster,
};
use mainstay_store::{self as store, Store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use sqlx::AnyConnection;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReconcileReport {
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
    pub gaps: Gaps,
}

/// Why the storages may have newer data than is known. It is stored, as a recovery may be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    pub unread: Vec<UnreadStorage>,
    pub damage: Vec<Damage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadStorage {
    pub storage: StorageId,
    /// `None` if nothing in the storage could be read.
    pub cluster: Option<ClusterId>,
    pub why: String,
}

/// A backup or a part of a WAL archive that is in a storage, and cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    pub cluster: ClusterId,
    /// When it was stored, if that can be read.
    pub at: Option<Time>,
    pub sentence: String,
}

const GAPS: &str = "recovery_gaps";

impl Gaps {
    pub(crate) async fn load(conn: &mut AnyConnection) -> Result<Gaps> {
        store::kv::get(conn, GAPS).await?.map_or(Ok(Gaps::default()), |json| {
            serde_json::from_str(&json).map_err(Error::internal)
        })
    }

    pub(crate) async fn save(&self, opened: &Store) -> Result<()> {
        let mut tx = opened.begin_write().await?;
        store::kv::put(&mut tx, GAPS, &serde_json::to_string(self).map_err(Error::internal)?)
            .await?;
        store::commit(tx).await
    }
}

impl ReconcileReport {
    pub(crate) fn note_unread(&mut self, row: &StorageRow, cluster: Option<&Cluster>, e: Error) {
        let part = cluster
            .map(|cluster| format!("the data of cluster {}: ", cluster.name))
            .unwrap_or_default();
        self.unseen.push(format!("{}: {part}{}", row.name, e.message));
        self.gaps.unread.push(UnreadStorage {
            storage: row.id.clone(),
            cluster: cluster.map(|cluster| cluster.id.clone()),
            why: e.message,
        });
    }

    pub(crate) fn note_damage(
        &mut self,
        row: &StorageRow,
        cluster: &ClusterId,
        at: Option<Time>,
        what: &str,
        why: &str,
    ) {
        let when = at.map(|at| format!(" from {at}")).unwrap_or_default();
        let sentence = format!(
            "{what}{when} in storage {} is damaged: {}",
            row.name,
            why.replace(char::is_control, " ")
        );
        self.gaps.damage.push(Damage { cluster: cluster.clone(), at, sentence });
    }
}

pub(crate) type Lying = HashSet<(ProjectId, ClusterId)>;
pub(crate) type Seen = HashMap<StorageId, Lying>;

/// The project ID in the path of the cluster's repositories.
pub(crate) async fn path(
    conn: &mut AnyConnection,
    project: &ProjectId,
    cluster: &ClusterId,
) -> Result<ProjectId> {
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
    let key =
        store::secrets::get(&mut conn, opened.sealer(), &owner, repositories::OWN_KEY).await?;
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
