//! Delegates promotion to PostgreSQL. The Keycloak server stops with the old primary and starts
//! beside the new one.

use super::{
    Keycloak,
    database::{POSTGRES, postgres_node, postgres_peer},
    server,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, Node, SalvagedWal, WritesStopped},
    synchronous::{ReplicationMonitor, SyncReplication},
};
use mainstay_model::node::WalPosition;
use std::{path::Path, time::Duration};

#[async_trait]
impl FailoverControl for Keycloak {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        POSTGRES.position(&postgres_node(node)).await
    }

    async fn prepare_stop(&self, node: &Node) -> Result<()> {
        POSTGRES.prepare_stop(&postgres_node(node)).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        POSTGRES.stop_writes(&postgres_node(node)).await
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        POSTGRES.resume_writes(&postgres_node(node)).await
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        position: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        POSTGRES.wait_for_position(&postgres_node(node), position, timeout).await
    }

    async fn promote(&self, node: &Node, replicas: &[ClusterPeer]) -> Result<()> {
        POSTGRES
            .promote(&postgres_node(node), &replicas.iter().map(postgres_peer).collect::<Vec<_>>())
            .await?;
        server::ensure_serving(node).await
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        server::stop(node).await?;
        POSTGRES.follow(&postgres_node(node), &postgres_peer(upstream)).await
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        POSTGRES.salvage_wal(&postgres_node(node), lost).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        POSTGRES.read_disk_state(&postgres_node(node)).await
    }
}

#[async_trait]
impl SyncReplication for Keycloak {
    async fn set_sync_replicas(
        &self,
        node: &Node,
        replicas: &[ClusterPeer],
    ) -> Result<WalPosition> {
        POSTGRES
            .set_sync_replicas(
                &postgres_node(node),
                &replicas.iter().map(postgres_peer).collect::<Vec<_>>(),
            )
            .await
    }

    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>> {
        POSTGRES.open_monitor(&postgres_node(node)).await
    }

    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition> {
        POSTGRES.confirmed_position(&postgres_node(node)).await
    }
}
