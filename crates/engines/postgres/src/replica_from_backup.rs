//! A replica that begins with a backup of its primary, in place of `pg_basebackup`.

use crate::{
    Postgres,
    config::slot_name,
    connect::peer,
    replicate::{ensure_slot, write_following},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    delta::ReplicasFromBackups,
    engine::{ClusterPeer, Node},
};
use mainstay_engine_support::remove_file;

#[async_trait]
impl ReplicasFromBackups for Postgres {
    async fn reserve_wal(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        ensure_slot(&peer(node, upstream).await?, &slot_name(&node.plan.name)).await
    }

    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        for name in ["recovery.signal", "backup_manifest"] {
            remove_file(&node.paths.data.join(name)).await?;
        }
        write_following(node, upstream, &node.paths.data).await
    }
}
