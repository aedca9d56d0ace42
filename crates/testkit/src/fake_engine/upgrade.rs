//! Upgrade of the fake engine: it copies the files and begins a new timeline.

use super::{
    FakeEngine,
    database::{read_db, write_db},
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, progress::Progress, upgrade::Upgrades};
use mainstay_model::backup::Check;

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
