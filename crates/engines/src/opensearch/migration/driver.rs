//! Implements `Migrator` for OpenSearch by delegating to the other migration modules.

use super::{
    check::{NO_DUMPS, USE_SOURCE, check, source_api},
    compare::compare,
    copy::Transfer,
    inventory::Inventory,
    options::Options,
    target,
};
use crate::opensearch::OpenSearch;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, MigrationPreflight, Migrator, SourceDatabase, SourceStaysWritable},
    progress::Progress,
};
use mainstay_engine_support::migrating::cancellable;
use mainstay_model::Error;
use std::{collections::BTreeMap, path::Path};

fn no_dumps() -> Error {
    Error::invalid("file", NO_DUMPS).with_hint(USE_SOURCE)
}

impl SourceStaysWritable for OpenSearch {}

#[async_trait]
impl Migrator for OpenSearch {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check(node, source).await
    }

    /// Leaves the source writable, and returns its fingerprints as JSON. `compare` gets them as
    /// `mark`, and fails if the source has changed since.
    async fn stop_writes(&self, _node: &Node, source: &SourceDatabase) -> Result<String> {
        let inventory = Inventory::read(&source_api(source)?, &Options::read(source)?).await?;
        serde_json::to_string(&inventory.fingerprints()).map_err(Error::internal)
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        target::clear(node).await?;
        let options = Options::read(source)?;
        let transfer = Transfer { node, source: source_api(source)?, options, progress };
        cancellable(progress, "copying the indices", transfer.run()).await
    }

    async fn load_dump(&self, _: &Node, _: &Path, _: &Progress) -> Result<Vec<String>> {
        Err(no_dumps())
    }

    /// Always fails, because it is called only after `load_dump`.
    async fn count_target(&self, _node: &Node) -> Result<MigratedData> {
        Err(no_dumps())
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        target::clear(node).await
    }

    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        _quickly: bool,
    ) -> Result<MigratedData> {
        let mark: BTreeMap<String, String> = serde_json::from_str(mark).map_err(Error::internal)?;
        compare(node, &source_api(source)?, &Options::read(source)?, &mark).await
    }
}
