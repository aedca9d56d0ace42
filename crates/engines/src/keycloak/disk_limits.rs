//! Delegates the disk limits for WAL and temporary files to PostgreSQL.

use super::{
    Keycloak,
    database::{POSTGRES, database},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_limits::{DiskLimits, LimitRequest},
    engine::{Node, Paths},
};

#[async_trait]
impl DiskLimits for Keycloak {
    fn log_bytes(&self, paths: &Paths) -> u64 {
        POSTGRES.log_bytes(paths)
    }

    fn temporary_bytes(&self, paths: &Paths) -> u64 {
        POSTGRES.temporary_bytes(paths)
    }

    async fn limit(&self, node: &Node, request: &LimitRequest<'_>) -> Result<Option<String>> {
        POSTGRES.limit(&database(node), request).await
    }

    async fn cancel_temporary(&self, node: &Node) -> Result<bool> {
        POSTGRES.cancel_temporary(&database(node)).await
    }
}
