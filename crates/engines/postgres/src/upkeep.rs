//! What is checked now and then on a running server.

use crate::{Postgres, collations, monitoring, roles};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, progress::Progress, upkeep::Upkeep};

#[async_trait]
impl Upkeep for Postgres {
    async fn repair(&self, node: &Node) -> Result<()> {
        monitoring::repair(node).await?;
        roles::keep_manageable(node).await
    }

    async fn changed_collations(&self, node: &Node) -> Result<Vec<String>> {
        collations::changed(node).await
    }

    async fn reindex(&self, node: &Node, progress: &Progress) -> Result<u64> {
        collations::reindex(node, collations::Scope::Changed, progress).await
    }
}
