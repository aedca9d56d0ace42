//! Implements `Extractor` with the modules beside this one.

use super::{browse, copy, final_schema, transfer, whole_database};
use crate::{Postgres, privileges};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractAction, ExtractSpec, Extractor},
    partial::PartialRestores,
    progress::Progress,
};
use mainstay_model::{
    backup::BackupMetadata,
    backup_contents::{BackupContents, ExportFormat},
};
use std::fs::File;

#[async_trait]
impl Extractor for Postgres {
    async fn check(
        &self,
        target: &Node,
        facts: &BackupMetadata,
        part: &ExtractSpec,
    ) -> Result<Option<u64>> {
        match &part.name {
            Some(table) => final_schema::check(target, facts, part, table).await,
            None => whole_database::check(target, part).await.map(|()| None),
        }
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        part: &ExtractSpec,
        progress: &Progress,
    ) -> Result<CopiedItem> {
        match &part.name {
            Some(table) => copy::copy(source, target, part, table, progress).await,
            None => whole_database::copy(source, target, part, progress).await,
        }
    }

    async fn apply_action(
        &self,
        target: &Node,
        part: &ExtractSpec,
        placing: ExtractAction,
    ) -> Result<()> {
        transfer::forget_login(target, &part.stage).await?;
        match placing {
            _ if part.name.is_none() => whole_database::place(target, part, placing).await?,
            ExtractAction::Publish => final_schema::publish(target, part).await?,
            ExtractAction::Withdraw => final_schema::withdraw(target, part).await?,
            ExtractAction::Finish => final_schema::finish(target, part).await?,
        }
        // The administrator fires no event triggers, and may have created the table's schema.
        privileges::keep_or_warn(target).await;
        Ok(())
    }

    async fn list_contents(&self, source: &Node) -> Result<BackupContents> {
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
