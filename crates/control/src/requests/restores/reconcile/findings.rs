//! The findings of comparing Mainstay's own restored database with the storages, and access to the
//! storages during that. "In the meantime" means after the backup of that database was made.

use crate::services::storages::{self, repositories};
use futures::{StreamExt, TryStreamExt, stream};
use mainstay_drivers::{
    engine::Chunking,
    storage::{RepositoryKeys, RepositoryRef, Storage, Storages},
};
use mainstay_model::{
    ClusterId, ClusterName, Error, OptionalExtension, ProjectId, Result, StorageId, Time,
    cluster::Cluster,
};
use mainstay_store::{self as store, Store, storages::StorageRow};
use serde::{Deserialize, Serialize};
use sqlx::AnyConnection;
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

/// What the reconciliation has found and changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReconcileReport {
    /// The names of the clusters in the restored database.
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
    /// Storages that could not be searched, and why: `gaps.unread` as lines for the user.
    pub unseen: Vec<String>,
    /// Schedules that still use a folder of the old machine, with that folder.
    pub to_old_folders: Vec<String>,
    pub gaps: Gaps,
}

/// Why the storages may have newer data than is known. It is stored, as a recovery may be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    pub unread: Vec<UnreadStorage>,
    /// Backups and parts of WAL archives that are in a storage, and cannot be used.
    pub damage: Vec<Shortfall>,
    /// Data that is out of reach for another reason.
    #[serde(default)]
    pub shortfalls: Vec<Shortfall>,
    #[serde(default)]
    pub missing: Vec<MissingCluster>,
    /// Notes on data that the storages have, and that a recovery rightly leaves out.
    #[serde(default)]
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreadStorage {
    pub storage: StorageId,
    /// `None` if nothing in the storage could be read.
    pub cluster: Option<ClusterId>,
    pub why: String,
}

/// Data of a cluster that was stored, and that a recovery cannot use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub cluster: ClusterId,
    /// When it was stored, if that can be read.
    pub at: Option<Time>,
    pub sentence: String,
}

/// A cluster that has a repository, and that Mainstay's own backup lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingCluster {
    pub id: ClusterId,
    /// `None` if its repository could not be read.
    pub name: Option<ClusterName>,
    /// The name of its project. `None` if the backup lacks that too.
    pub project: Option<String>,
    pub storage: String,
}

impl MissingCluster {
    /// The cluster's name, or its ID if the name is unknown.
    pub fn label(&self) -> String {
        self.name.as_ref().map_or(self.id.to_string(), ToString::to_string)
    }

    /// Says how to get the cluster back by itself.
    pub fn advice(&self) -> String {
        let id = &self.id;
        match &self.project {
            Some(name) => format!(
                "when Mainstay runs, get it back with `mainstay project recovery-key {name} \
                 --with-storages --file project.kit` and `mainstay recover --key project.kit \
                 --project {name} --cluster {id}`"
            ),
            None => format!(
                "with the kit of its project, `mainstay recover --key KIT --cluster {id}` gets it back"
            ),
        }
    }

    /// Says why the recovery fails for this cluster, and what the user can do.
    pub fn reason(&self) -> String {
        format!(
            "storage {} has a repository of it, but Mainstay's own backup does not know it. If \
             there is a newer kit, start again with that. Otherwise, {}. To go on without it, add \
             --allow-data-loss {}",
            self.storage,
            self.advice(),
            self.id
        )
    }
}

const GAPS_KEY: &str = "recovery_gaps";

impl Gaps {
    pub(crate) fn note(&mut self, sentence: String) {
        if !self.notes.contains(&sentence) {
            self.notes.push(sentence);
        }
    }

    /// Adds the shortfall to the stored gaps. It replaces one of the same cluster and time.
    pub(crate) async fn add_shortfall(database: &Store, shortfall: Shortfall) -> Result<()> {
        let mut tx = database.begin_write().await?;
        let mut gaps = Gaps::load(&mut tx).await?;
        gaps.shortfalls
            .retain(|known| (&known.cluster, known.at) != (&shortfall.cluster, shortfall.at));
        gaps.shortfalls.push(shortfall);
        store::kv::put_json(&mut tx, GAPS_KEY, &gaps).await?;
        store::commit(tx).await
    }

    pub(crate) async fn load(conn: &mut AnyConnection) -> Result<Gaps> {
        store::kv::get(conn, GAPS_KEY).await?.map_or(Ok(Gaps::default()), |json| {
            serde_json::from_str(&json).map_err(Error::internal)
        })
    }

    pub(crate) async fn save(&self, database: &Store) -> Result<()> {
        let mut tx = database.begin_write().await?;
        store::kv::put(&mut tx, GAPS_KEY, &serde_json::to_string(self).map_err(Error::internal)?)
            .await?;
        store::commit(tx).await
    }
}

impl ReconcileReport {
    /// Records that the storage could not be read, or only the repository of `cluster` in it.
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

    /// Records that `what`, which was stored at the time `at`, is damaged in this storage.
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
        self.gaps.damage.push(Shortfall { cluster: cluster.clone(), at, sentence });
    }
}

/// The repositories in one storage, each by the project and the cluster in its path.
pub(crate) type RepositorySet = HashSet<(ProjectId, ClusterId)>;
/// The repositories in each storage that could be listed.
pub(crate) type RepositoriesByStorage = HashMap<StorageId, RepositorySet>;

/// The project ID in the path of the cluster's repositories: the one that is stored for the
/// cluster, or else `project`.
pub(crate) async fn path_project_id(
    conn: &mut AnyConnection,
    project: &ProjectId,
    cluster: &ClusterId,
) -> Result<ProjectId> {
    let stored = store::kv::get(conn, &repositories::path_project_entry(cluster)).await?;
    Ok(stored.as_deref().and_then(ProjectId::parse).unwrap_or_else(|| project.clone()))
}

/// Runs searches of repositories a few at a time, and returns their results in the same order. A
/// search mostly waits for the storage, but needs memory for the repository's index.
pub(super) async fn search_concurrently<T>(
    searches: Vec<impl Future<Output = Result<T>>>,
) -> Result<Vec<T>> {
    const CONCURRENT_SEARCHES: usize = 3;
    stream::iter(searches).buffered(CONCURRENT_SEARCHES).try_collect().await
}

/// Opens the cluster's repository in this storage. `None` if there is no repository, or the
/// database has no key for it.
pub(crate) async fn open_repository(
    database: &Store,
    storages: &dyn Storages,
    cluster: &ClusterId,
    row: &StorageRow,
) -> Result<Option<Arc<dyn Storage>>> {
    let mut conn = database.read().await?;
    let project = path_project_id(&mut conn, &row.project, cluster).await?;
    let owner = repositories::keys_owner(cluster);
    let key =
        store::secrets::get(&mut conn, database.sealer(), &owner, repositories::OWN_KEY_SECRET)
            .await?;
    drop(conn);
    let Some(own) = key else { return Ok(None) };
    let repository = RepositoryRef {
        storage: storages::spec_with_credentials(database, row).await?,
        project,
        cluster: cluster.clone(),
        // Ignored: an existing repository keeps the chunking that it was made with.
        chunking: Chunking::ContentDefined,
        keys: RepositoryKeys { own, recovery: vec![] },
    };
    storages.open(&repository, false).await.optional()
}
