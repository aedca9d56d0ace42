//! Corrects a running broker: once after each start, and about once a minute.

use super::{RabbitMq, copies, defaults, guest, permissions};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, maintenance::ServerMaintenance};

#[async_trait]
impl ServerMaintenance for RabbitMq {
    async fn repair(&self, node: &Node) -> Result<()> {
        self.maintain(node).await?;
        defaults::apply(node).await?;
        copies::add_local_members(node).await
    }

    async fn maintain(&self, node: &Node) -> Result<()> {
        guest::lock_out(node).await?;
        permissions::grant_new_virtual_hosts(node).await
    }
}
