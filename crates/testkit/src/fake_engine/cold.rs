//! With the switch [`COLD`], the fake engine has cold backups.

use super::FakeEngine;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ColdBackups, Node},
    progress::Progress,
    storage::SnapshotSource,
};
use std::path::Path;

pub const COLD: &str = "engine.cold";

#[async_trait]
impl ColdBackups for FakeEngine {
    async fn capture(&self, node: &Node, _: &Progress) -> Result<Box<dyn SnapshotSource>> {
        self.capture_member(node, None).await
    }

    async fn capture_member(
        &self,
        node: &Node,
        copy: Option<&Path>,
    ) -> Result<Box<dyn SnapshotSource>> {
        self.faults.before("engine.capture").await?;
        let mut node = node.clone();
        if let Some(copy) = copy {
            node.paths.data = copy.to_owned();
        }
        Ok(Box::new(self.capture_now(&node)?))
    }
}
