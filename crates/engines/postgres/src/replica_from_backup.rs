//! Creates a replica from a backup of its primary, instead of with `pg_basebackup`.

use crate::{
    Postgres,
    config::slot_name,
    connect::connect_peer,
    replicate::{configure_as_replica, ensure_slot},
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
        ensure_slot(&connect_peer(node, upstream).await?, &slot_name(&node.plan.name)).await
    }

    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        for name in ["recovery.signal", "backup_manifest"] {
            remove_file(&node.paths.data.join(name)).await?;
        }
        configure_as_replica(node, upstream, &node.paths.data).await
    }
}
