//! Implements `Sharding` with the modules beside this one.

use super::{large_keys, membership, merge, move_settings, moving, slot};
use crate::{RedisFamily, connect::admin_session};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
    sharding::{LargeKeys, RestoredShard, Sharding},
};
use mainstay_model::{backup::Check, shard::HashSlots};

#[async_trait]
impl Sharding for RedisFamily {
    async fn check_conversion(&self, node: &Node) -> Result<()> {
        merge::require_only_database_0(&admin_session(node).await?.info().await?, "the cluster")
    }

    async fn prepare_conversion(&self, node: &Node) -> Result<()> {
        self.check_conversion(node).await?;
        membership::prepare_conversion(node).await
    }

    async fn assign_slots(&self, node: &Node, slots: &HashSlots) -> Result<()> {
        membership::assign_slots(node, slots).await
    }

    async fn meet(&self, node: &Node) -> Result<()> {
        membership::meet(node, &mut admin_session(node).await?).await
    }

    async fn follow(&self, node: &Node, primary: &ClusterPeer) -> Result<()> {
        membership::follow(node, primary).await
    }

    async fn take_over(&self, node: &Node, force: bool) -> Result<()> {
        membership::take_over(node, force).await
    }

    async fn forget(&self, node: &Node, leaving: &[ClusterPeer]) -> Result<()> {
        membership::forget(node, leaving).await
    }

    async fn incoming_slots(&self, node: &Node) -> Result<HashSlots> {
        moving::incoming_slots(node).await
    }

    async fn move_slots(
        &self,
        node: &Node,
        target: &ClusterPeer,
        slots: &HashSlots,
        progress: &Progress,
    ) -> Result<()> {
        moving::move_slots(node, target, slots, progress).await
    }

    async fn close_slots(&self, node: &Node) -> Result<()> {
        moving::close_open_slots(node).await
    }

    async fn end_move(&self, node: &Node) -> Result<()> {
        move_settings::reset_all(node).await
    }

    async fn large_keys(&self, node: &Node, slots: &HashSlots) -> Result<LargeKeys> {
        large_keys::find(node, slots).await
    }

    async fn merge(
        &self,
        node: &Node,
        parts: &[RestoredShard],
        slots: Option<&HashSlots>,
    ) -> Result<Vec<Check>> {
        merge::merge(self.flavour, node, parts, slots).await
    }

    async fn query_slot(&self, node: &Node, query: &str) -> Result<Option<u16>> {
        slot::of_command(&mut admin_session(node).await?, &crate::command::split_words(query)?)
            .await
    }
}
