//! Maintenance of the fake engine. Its collations count as changed while the switch
//! `engine.collation_changed` is on.

use super::FakeEngine;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, maintenance::ServerMaintenance, progress::Progress};

const CHANGED: &str = "engine.collation_changed";

#[async_trait]
impl ServerMaintenance for FakeEngine {
    async fn repair(&self, _: &Node) -> Result<()> {
        Ok(())
    }

    async fn changed_collations(&self, _: &Node) -> Result<Vec<String>> {
        Ok(Vec::from_iter(
            self.faults.is_on(CHANGED).then(|| "collation default was version 1 and is 2".into()),
        ))
    }

    async fn reindex(&self, _: &Node, _: &Progress) -> Result<u64> {
        self.faults.before("engine.reindex").await?;
        self.faults.switch(CHANGED, false);
        self.faults.after("engine.reindex").map(|()| 1)
    }
}
