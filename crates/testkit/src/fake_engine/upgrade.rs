//! Upgrade of the fake engine: it copies the files and begins a new timeline. While the switch
//! [`HAS_LEVEL`] is on, the engine also has a feature level, which is raised to finalize a minor
//! upgrade.

use super::{
    FakeEngine,
    database::{read_db, write_db},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    upgrade::{MinorUpgrades, Upgrades},
};
use mainstay_model::backup::Check;

/// While this switch is on, an upgrade to another minor version must be finalized.
pub const HAS_LEVEL: &str = "engine.has_level";
/// While this switch is on, a node cannot return to an older minor version.
pub const NO_DOWNGRADE: &str = "engine.no_downgrade";
/// This file is in the data directory once the level was raised.
const RAISED: &str = "level-raised";

#[async_trait]
impl MinorUpgrades for FakeEngine {
    fn level_name(&self) -> Option<&'static str> {
        Some("level")
    }

    fn can_downgrade(&self) -> bool {
        !self.faults.is_on(NO_DOWNGRADE)
    }

    async fn check_upgrade(&self, _: &Node, _: &str) -> Result<Vec<String>> {
        Ok(vec![])
    }

    async fn check_level(&self, node: &Node) -> Result<Option<String>> {
        Ok((!node.paths.data.join(RAISED).exists()).then(|| "the level will be raised".into()))
    }

    async fn raise_level(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.raise_level").await?;
        std::fs::write(node.paths.data.join(RAISED), "")?;
        self.faults.after("engine.raise_level")
    }
}

#[async_trait]
impl Upgrades for FakeEngine {
    async fn convert(&self, old: &Node, new: &Node, _: &Progress) -> Result<()> {
        self.faults.before("engine.convert").await?;
        std::fs::create_dir(&new.paths.data)?;
        std::fs::copy(old.paths.data.join("log"), new.paths.data.join("log"))?;
        self.faults.before("engine.convert.half").await?;
        let mut db = read_db(&old.paths.data)?;
        db.timeline += 1;
        db.slots.clear();
        write_db(&new.paths.data, &db)?;
        self.faults.after("engine.convert")
    }

    async fn finish(&self, _: &Node, _: &Progress) -> Result<Vec<Check>> {
        self.faults.before("engine.finish_upgrade").await?;
        Ok(vec![Check::new("statistics", true, "rows were counted")])
    }
}
