//! Implements `Sharding` with the modules beside this one.

use super::{form, large_keys, merge, move_settings, moving, slot};
use crate::{RedisFamily, connect::admin};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Node, Upstream},
    progress::Progress,
    sharding::{LargeKeys, RestoredPart, Sharding},
};
use mainstay_model::{backup::Check, shard::HashSlots};

#[async_trait]
impl Sharding for RedisFamily {
    async fn check_conversion(&self, node: &Node) -> Result<()> {
        merge::only_database_0(&admin(node).await?.info().await?, "the cluster")
    }

    async fn prepare_conversion(&self, node: &Node) -> Result<()> {
        self.check_conversion(node).await?;
        form::prepare_conversion(node).await
    }

    async fn claim(&self, node: &Node, slots: &HashSlots) -> Result<()> {
        form::claim(node, slots).await
    }

    async fn meet(&self, node: &Node) -> Result<()> {
        form::meet(node, &mut admin(node).await?).await
    }

    async fn follow(&self, node: &Node, primary: &Upstream) -> Result<()> {
        form::follow(node, primary).await
    }

    async fn take_over(&self, node: &Node, force: bool) -> Result<()> {
        form::take_over(node, force).await
    }

    async fn forget(&self, node: &Node, leaving: &[Upstream]) -> Result<()> {
        form::forget(node, leaving).await
    }

    async fn incoming(&self, node: &Node) -> Result<HashSlots> {
        moving::incoming(node).await
    }

    async fn move_slots(
        &self,
        node: &Node,
        target: &Upstream,
        slots: &HashSlots,
        progress: &Progress,
    ) -> Result<()> {
        moving::move_slots(node, target, slots, progress).await
    }

    async fn close_slots(&self, node: &Node) -> Result<()> {
        moving::close(node).await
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
        parts: &[RestoredPart],
        slots: Option<&HashSlots>,
    ) -> Result<Vec<Check>> {
        merge::merge(self.flavour, node, parts, slots).await
    }

    async fn slot_of(&self, node: &Node, question: &str) -> Result<Option<u16>> {
        slot::of_command(&mut admin(node).await?, &crate::command::words(question)?).await
    }
}
