//! Implements `Extract` with the modules beside this one.

use super::{browse, copy, place, transfer, whole};
use crate::{Postgres, privileges};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{Copied, Extract, Part, Placing},
    partial::PartialRestores,
    progress::Progress,
};
use mainstay_model::{
    backup::Facts,
    contents::{BackupContents, ExportFormat},
};
use std::fs::File;

#[async_trait]
impl Extract for Postgres {
    async fn check(&self, target: &Node, facts: &Facts, part: &Part) -> Result<Option<u64>> {
        match &part.name {
            Some(table) => place::check(target, facts, part, table).await,
            None => whole::check(target, part).await.map(|()| None),
        }
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        part: &Part,
        progress: &Progress,
    ) -> Result<Copied> {
        match &part.name {
            Some(table) => copy::copy(source, target, part, table, progress).await,
            None => whole::copy(source, target, part, progress).await,
        }
    }

    async fn place(&self, target: &Node, part: &Part, placing: Placing) -> Result<()> {
        transfer::forget_login(target, &part.stage).await?;
        match placing {
            _ if part.name.is_none() => whole::place(target, part, placing).await?,
            Placing::Publish => place::publish(target, part).await?,
            Placing::Withdraw => place::withdraw(target, part).await?,
            Placing::Finish => place::finish(target, part).await?,
        }
        // The administrator fires no event triggers, and may have created the table's schema.
        privileges::keep_or_warn(target).await;
        Ok(())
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

    fn partial_restores(&self) -> Option<&dyn PartialRestores> {
        Some(self)
    }
}
