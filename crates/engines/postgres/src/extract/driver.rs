//! Implements `Extractor`, which restores a part of a backup, with the modules beside this one. An
//! `ExtractSpec` with a `name` is for that table, and one without is for a whole database.

use super::{browse, copy, database, delegate, final_schema, transfer, whole_database};
use crate::{Postgres, privileges};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractAction, ExtractSpec, Extractor, RowRestorer},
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
        metadata: &BackupMetadata,
        spec: &ExtractSpec,
    ) -> Result<Option<u64>> {
        match &spec.name {
            Some(table) => final_schema::check(target, metadata, spec, table).await,
            None => whole_database::check(target, spec).await.map(|()| None),
        }
    }

    async fn check_replay(
        &self,
        target: &Node,
        metadata: &BackupMetadata,
        spec: &ExtractSpec,
    ) -> Result<()> {
        match &spec.name {
            Some(table) => final_schema::check_replay(target, metadata, spec, table).await,
            None => Ok(()),
        }
    }

    async fn copy(
        &self,
        source: &Node,
        target: &Node,
        spec: &ExtractSpec,
        progress: &Progress,
    ) -> Result<CopiedItem> {
        match &spec.name {
            Some(table) => copy::copy(source, target, spec, table, progress).await,
            None => whole_database::copy(source, target, spec, progress).await,
        }
    }

    async fn apply_action(
        &self,
        target: &Node,
        spec: &ExtractSpec,
        action: ExtractAction,
    ) -> Result<()> {
        transfer::remove_pass_file(target, &spec.stage).await?;
        match action {
            _ if spec.name.is_none() => whole_database::apply_action(target, spec, action).await?,
            ExtractAction::Publish => final_schema::publish(target, spec).await?,
            ExtractAction::Withdraw => final_schema::withdraw(target, spec).await?,
            ExtractAction::Finish => final_schema::finish(target, spec).await?,
        }
        if spec.name.is_some() {
            delegate::remove(target, database(target, spec), &spec.stage).await?;
        }
        // An event trigger normally grants read access to new objects. From version 17 on, the
        // administrator's sessions turn event triggers off, and one of them may have created the
        // table's schema. So the privileges are brought up to date here.
        privileges::ensure_or_warn(target).await;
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

    fn missing_rows(&self) -> Option<&dyn RowRestorer> {
        Some(self)
    }
}
