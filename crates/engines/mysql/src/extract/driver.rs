//! Implements `Extract` with the modules beside this one.

use super::{browse, copy, place};
use crate::MariaDb;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{Copied, Extract, Part, Placing},
    progress::Progress,
};
use mainstay_model::{
    backup::Facts,
    contents::{BackupContents, ExportFormat},
};
use std::fs::File;

#[async_trait]
impl Extract for MariaDb {
    async fn check(&self, target: &Node, facts: &Facts, part: &Part) -> Result<Option<u64>> {
        place::check(target, facts, part).await
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        part: &Part,
        progress: &Progress,
    ) -> Result<Copied> {
        copy::copy(source, target, part, progress).await
    }

    async fn place(&self, target: &Node, part: &Part, placing: Placing) -> Result<()> {
        match placing {
            Placing::Publish => place::publish(target, part).await,
            Placing::Withdraw => place::withdraw(target, part).await,
            Placing::Finish => place::finish(target, part).await,
        }
    }

    async fn contents(&self, source: &Node) -> Result<BackupContents> {
        browse::contents(source).await
    }

    async fn export(
        &self,
        source: &Node,
        name: &str,
        format: ExportFormat,
        output: File,
    ) -> Result<()> {
        browse::export(source, name, format, output).await
    }
}
