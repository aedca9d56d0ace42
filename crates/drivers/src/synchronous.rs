//! A primary that acknowledges a write only when a replica has it too.

use crate::{
    Result,
    node::{Node, Upstream},
};
use async_trait::async_trait;
use mainstay_model::node::Position;
use std::collections::BTreeMap;

#[async_trait]
pub trait Synchronous: Send + Sync {
    /// From the position that this returns on, the running primary acknowledges a write only when one of `replicas` has it on its
    /// disk, and takes no other replica's word for that. With none it acknowledges alone, also what waits now. It lasts through
    /// restarts, but no replica and no restored backup inherits it.
    async fn wait_for_one_of(&self, node: &Node, replicas: &[Upstream]) -> Result<Position>;

    /// Of the running primary.
    async fn watch(&self, node: &Node) -> Result<Box<dyn Watch>>;

    /// All that the running replica has ever confirmed. An error while that is not known, as just after its start.
    async fn received(&self, node: &Node) -> Result<Position>;
}

/// A session that stays open, as a primary is asked twice a second and a login costs far more than the question.
#[async_trait]
pub trait Watch: Send + Sync {
    /// The primary's position, and how much each replica that has caught up has on its disk, in bytes, by its name. An error if
    /// the node is no primary any more.
    async fn confirmed(&self) -> Result<(Position, BTreeMap<String, u64>)>;
}
