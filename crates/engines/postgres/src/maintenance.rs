//! Periodic maintenance of a running server: roles, privileges, trusted extensions and changed
//! collations.

use crate::{
    Postgres, collations, configure,
    connect::connect_admin,
    extensions::{enforcement, updates, upkeep},
    grants, monitoring, privileges, roles,
    trusted::CompareFiles,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, maintenance::ServerMaintenance, progress::Progress};

#[async_trait]
impl ServerMaintenance for Postgres {
    async fn repair(&self, node: &Node) -> Result<()> {
        enforcement::apply(node).await?;
        monitoring::repair(node).await?;
        grants::update_earlier_users(&connect_admin(node).await?, node).await?;
        privileges::ensure_or_warn(node).await;
        if let Err(e) = crate::parameters::custom::allow_stored(node).await {
            tracing::warn!(
                "the owner of {} cannot change all its settings yet: {e}",
                node.plan.name
            );
        }
        roles::ensure_manageable(node).await?;
        upkeep::maintain(node).await?;
        configure::trust_extensions(node, CompareFiles::All).await?;
        updates::catch_up(node).await
    }

    async fn maintain(&self, node: &Node) -> Result<()> {
        let granted = privileges::ensure(node).await;
        let updated = upkeep::maintain(node).await;
        granted.and(updated).and(configure::trust_extensions(node, CompareFiles::Controls).await)
    }

    async fn changed_collations(&self, node: &Node) -> Result<Vec<String>> {
        collations::describe_changes(node).await
    }

    async fn reindex(&self, node: &Node, progress: &Progress) -> Result<u64> {
        collations::reindex(node, collations::ReindexScope::Changed, progress).await
    }
}
