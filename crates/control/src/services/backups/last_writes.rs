//! Records where the writes of a stopped cluster end, and finds out whether they are off-site.
//!
//! The *spool* is the directory in which the primary's host collects WAL for upload.

use crate::{
    plan::{
        backups::{
            offsite::{Stop, UnsavedStop},
            restore_points::Inventory,
        },
        storages::location,
    },
    services::backups::{cluster_storages, histories},
};
use mainstay_model::{
    ClusterId, Result, StorageId, Time,
    cluster::{Cluster, DesiredState},
    node::WalPosition,
    wal::WalChain,
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// Where the WAL in a spool ends.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct WalEnd {
    pub chain: WalChain,
    pub position: WalPosition,
    /// The WAL has every write until then, by the clock of the primary's host.
    pub until: Time,
}

/// The last stop of a cluster. It has no meaning while the cluster runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LastWrites {
    /// No client could write after this time.
    pub at: Time,
    /// Set if the spool has received all writes.
    pub wal: Option<WalEnd>,
    /// Whether all storages of the WAL archive have got that WAL.
    pub is_archived: bool,
}

impl LastWrites {
    fn key(cluster: &ClusterId) -> String {
        format!("last_writes/{cluster}")
    }

    pub async fn load(conn: &mut Tx, cluster: &ClusterId) -> Result<Option<LastWrites>> {
        store::kv::get_json(conn, &Self::key(cluster)).await
    }

    pub async fn save(&self, tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
        store::kv::put_json(tx, &Self::key(cluster), self).await
    }

    pub async fn clear(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
        store::kv::delete(tx, &Self::key(cluster)).await
    }
}

/// Returns the off-site storages that get the cluster's backups or WAL: its own default storages,
/// those of its enabled schedules, and those of PITR. A cluster that was made as a copy of another
/// one needs no off-site data, so its list is empty.
pub(crate) async fn offsite_destinations(
    conn: &mut Tx,
    cluster: &Cluster,
) -> Result<Vec<StorageId>> {
    if cluster.setup.copy.is_some() {
        return Ok(vec![]);
    }
    let mut used = cluster_storages::load_ids(conn, cluster).await?;
    for schedule in store::schedules::of_cluster(conn, &cluster.id).await? {
        if schedule.enabled {
            used.extend(schedule.storages);
        }
    }
    if let Some(pitr) = &cluster.pitr {
        used.extend_from_slice(&pitr.storages);
    }
    let mut rows = store::storages::list(conn, &cluster.project).await?;
    rows.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    Ok(rows.into_iter().map(|row| row.id).filter(|id| used.contains(id)).collect())
}

/// Checks whether the last writes of a stopped cluster have reached an off-site storage, in a
/// backup or in the WAL archive. Returns the stop if they have not, and `None` if they have, if the
/// cluster runs, or if it uses no off-site storage.
pub(crate) async fn find_unsaved_stop(
    conn: &mut Tx,
    cluster: &Cluster,
) -> Result<Option<UnsavedStop>> {
    if cluster.desired_state != DesiredState::Stopped {
        return Ok(None);
    }
    let Some(last) = LastWrites::load(conn, &cluster.id).await? else { return Ok(None) };
    let destinations = offsite_destinations(conn, cluster).await?;
    if destinations.is_empty() {
        return Ok(None);
    }
    let gets_wal = |id: &StorageId| cluster.pitr.as_ref().is_some_and(|p| p.storages.contains(id));
    let archives: Vec<StorageId> = destinations.into_iter().filter(gets_wal).collect();
    // A backup counts in any off-site storage, also in one that the cluster no longer writes to.
    let rows = store::storages::list(conn, &cluster.project).await?;
    let offsite: Vec<StorageId> =
        rows.into_iter().filter(location::is_offsite).map(|row| row.id).collect();
    let inventory = Inventory {
        backups: store::backups::of_cluster(conn, &cluster.id).await?,
        parts: store::wal::parts(conn, &cluster.id).await?,
        lineage: histories::lineage(conn, &cluster.id).await?,
    };
    let stop = Stop { at: last.at, wal_until: last.wal.map(|end| end.until) };
    Ok(stop.unsaved(&inventory, &offsite, &archives))
}
