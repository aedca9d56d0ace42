//! Deletion of a cluster, with its final backup, and permanent deletion from the recycle bin.

pub mod cluster;
pub mod final_backup;
pub mod purge;

use mainstay_model::{ClusterId, Result};
use mainstay_operations::Tx;
use mainstay_store as store;

/// Deletes what only a cluster with backups needs: schedules, assertions, retention, and the list
/// of its WAL archive.
async fn forget_backup_settings(tx: &mut Tx, cluster: &ClusterId) -> Result<()> {
    store::schedules::delete_of_cluster(tx, cluster).await?;
    store::assertions::delete_of_cluster(tx, cluster).await?;
    store::wal::delete_of_cluster(tx, cluster).await?;
    store::retention::delete_of_cluster(tx, cluster).await
}
