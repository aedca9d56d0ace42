//! Delegates the disk limits for WAL and temporary files to PostgreSQL.

use super::{
    Keycloak,
    database::{POSTGRES, postgres_node},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_limits::{DiskLimits, LimitRequest},
    engine::{Node, NodePaths},
};

#[async_trait]
impl DiskLimits for Keycloak {
    fn wal_bytes(&self, paths: &NodePaths) -> u64 {
        POSTGRES.wal_bytes(paths)
    }

    fn temporary_bytes(&self, paths: &NodePaths) -> u64 {
        POSTGRES.temporary_bytes(paths)
    }

    async fn apply_limits(
        &self,
        node: &Node,
        request: &LimitRequest<'_>,
    ) -> Result<Option<String>> {
        POSTGRES.apply_limits(&postgres_node(node), request).await
    }

    async fn cancel_spilling_query(&self, node: &Node) -> Result<bool> {
        POSTGRES.cancel_spilling_query(&postgres_node(node)).await
    }
}
