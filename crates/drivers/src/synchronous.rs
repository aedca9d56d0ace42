//! A primary that acknowledges a write only when a replica has it too.

use crate::{
    Result,
    engine::{Node, Upstream},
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

    /// How much each replica that has caught up with the running primary has on its disk, in bytes, by its name.
    async fn confirmed(&self, node: &Node) -> Result<BTreeMap<String, u64>>;

    /// All that the running replica has ever confirmed. An error while that is not known, as just after its start.
    async fn received(&self, node: &Node) -> Result<Position>;
}
