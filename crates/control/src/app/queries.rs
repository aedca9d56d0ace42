//! The most common reads of the store. Each takes a connection of its own, so none sees the writes
//! of an open transaction: inside one, call `store` with that transaction.

use super::App;
use crate::plan::backups::histories;
use mainstay_model::{
    BackupId, ClusterId, HostId, NodeId, ProjectId, Result, StorageId,
    alert::Alert,
    backup::Backup,
    cluster::Cluster,
    fleet::Host,
    node::Node,
    wal::{WalArchiveState, WalPart},
};
use mainstay_store::{self as store, storages::StorageRow};

impl App {
    /// The cluster, even if it is deleted.
    pub async fn cluster(&self, id: &ClusterId) -> Result<Cluster> {
        store::clusters::get(&mut *self.store.read().await?, id).await
    }

    /// The cluster that has this name now.
    pub async fn cluster_by_name(&self, project: &ProjectId, name: &str) -> Result<Cluster> {
        store::clusters::by_name(&mut *self.store.read().await?, project, name).await
    }

    /// The clusters of all projects that are not deleted, oldest first.
    pub async fn live_clusters(&self) -> Result<Vec<Cluster>> {
        store::clusters::all_alive(&mut *self.store.read().await?).await
    }

    pub async fn node(&self, id: &NodeId) -> Result<Node> {
        store::nodes::get(&mut *self.store.read().await?, id).await
    }

    /// The nodes of a cluster, by number.
    pub async fn cluster_nodes(&self, cluster: &ClusterId) -> Result<Vec<Node>> {
        store::nodes::of_cluster(&mut *self.store.read().await?, cluster).await
    }

    /// The nodes of all clusters, by cluster and number.
    pub async fn all_nodes(&self) -> Result<Vec<Node>> {
        store::nodes::all(&mut *self.store.read().await?).await
    }

    pub async fn host(&self, id: &HostId) -> Result<Host> {
        store::hosts::get(&mut *self.store.read().await?, id).await
    }

    /// All hosts, oldest first.
    pub async fn all_hosts(&self) -> Result<Vec<Host>> {
        store::hosts::all(&mut *self.store.read().await?).await
    }

    pub async fn backup(&self, id: &BackupId) -> Result<Backup> {
        store::backups::get(&mut *self.store.read().await?, id).await
    }

    /// All backups of a cluster, newest first.
    pub async fn cluster_backups(&self, cluster: &ClusterId) -> Result<Vec<Backup>> {
        store::backups::of_cluster(&mut *self.store.read().await?, cluster).await
    }

    /// The cluster's newest good backup. A backup of data that has since been replaced, as by a
    /// restore, counts only if there is no other.
    pub async fn last_good_backup(&self, cluster: &ClusterId) -> Result<Option<Backup>> {
        let conn = &mut *self.store.read().await?;
        let lineage = store::lineages::get(conn, cluster).await?.lineage;
        let newest = store::backups::last_good(conn, cluster).await?;
        if newest.as_ref().is_none_or(|backup| histories::is_current(&lineage, backup)) {
            return Ok(newest);
        }
        let all = store::backups::of_cluster(conn, cluster).await?;
        Ok(histories::latest(&lineage, all.iter().filter(|backup| backup.is_good())).cloned())
    }

    pub async fn storage(&self, id: &StorageId) -> Result<StorageRow> {
        store::storages::get(&mut *self.store.read().await?, id).await
    }

    /// The storages of all projects.
    pub async fn all_storages(&self) -> Result<Vec<StorageRow>> {
        store::storages::all(&mut *self.store.read().await?).await
    }

    /// The state of the cluster's WAL archive. `None` if it has no archive, not even one that still
    /// has to be ended.
    pub async fn wal_archive_state(&self, cluster: &ClusterId) -> Result<Option<WalArchiveState>> {
        store::wal::archive_state(&mut *self.store.read().await?, cluster).await
    }

    /// The parts of a cluster's WAL archive: oldest first, storage by storage.
    pub async fn wal_parts(&self, cluster: &ClusterId) -> Result<Vec<WalPart>> {
        store::wal::parts(&mut *self.store.read().await?, cluster).await
    }

    /// The active alerts of all projects, oldest first.
    pub async fn active_alerts(&self) -> Result<Vec<Alert>> {
        store::alerts::all_open(&mut *self.store.read().await?).await
    }

    /// The value of a key in the store's key-value table.
    pub async fn stored_value(&self, key: &str) -> Result<Option<String>> {
        store::kv::get(&mut *self.store.read().await?, key).await
    }
}
