//! Implements `Migrator` for Kafka by delegating to the other migration modules.
//!
//! A mark is the fingerprint of the source from before the copy. It shows later whether clients
//! have changed the source.

use super::{
    check::{self, NO_DUMP},
    copy::{self, source_changed_error},
    inventory::TopicInventory,
    mirror,
    source::SourceBrokers,
    target::TargetBrokers,
};
use crate::kafka::{Kafka, manifest::CommittedOffset, wire::retry};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, MigrationPreflight, Migrator, SourceDatabase, SourceStaysWritable},
    progress::Progress,
};
use mainstay_engine_support::migrating::cancellable;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use std::{collections::BTreeMap, path::Path};

async fn source_inventory(node: &Node, login: &SourceDatabase) -> Result<TopicInventory> {
    let source = retry(|| SourceBrokers::open(node, login)).await?;
    retry(|| TopicInventory::read(&source)).await
}

/// Counts the topics and messages. Imported partitions start at offset 0 and have no transaction
/// markers, so their end offsets count the messages even after retention has deleted some.
fn count_migrated(target: &TopicInventory) -> MigratedData {
    let messages = target.offset_ranges.values().map(|span| span.end.unsigned_abs()).sum();
    MigratedData { tables: target.topics.len() as u64, rows: Some(messages), notes: vec![] }
}

/// Describes the first difference in topics, settings or groups. A group only needs offsets in the
/// same partitions, because the values were translated.
fn first_difference(source: &TopicInventory, target: &TopicInventory) -> Option<String> {
    if source.topics != target.topics {
        return Some("topics or their numbers of partitions".into());
    }
    for (topic, settings) in &source.settings {
        if let Some(name) = settings.first_difference(&target.settings[topic]) {
            return Some(format!("{name} of the topic {topic}"));
        }
    }
    for (group, offsets) in &source.groups {
        let copied = target.groups.get(group).into_iter().flatten();
        let partitions = offsets.iter().map(CommittedOffset::partition_name);
        if !partitions.eq(copied.map(CommittedOffset::partition_name)) {
            return Some(format!("the offsets of the group {}", sanitize(group)));
        }
    }
    None
}

/// Compares topics, settings and groups. A difference is a transient error, because brokers learn
/// of new settings a moment after the controller.
async fn compare_target(source: &TopicInventory, target: &TargetBrokers) -> Result<MigratedData> {
    let copied = TopicInventory::read(target).await?;
    let Some(difference) = first_difference(source, &copied) else {
        return Ok(count_migrated(&copied));
    };
    let message = format!("the cluster differs from the source in {difference}");
    Err(Error::unavailable(ErrorCode::EngineBusy, message))
}

impl SourceStaysWritable for Kafka {}

#[async_trait]
impl Migrator for Kafka {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check::check(node, source).await
    }

    /// Leaves the source writable, and only returns the mark.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        Ok(source_inventory(node, source).await?.fingerprint())
    }

    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let copying = Box::pin(copy::copy(node, source, progress));
        let notes = cancellable(progress, "copying the topics", copying).await?;
        mirror::remove_files(node).await?;
        Ok(notes)
    }

    async fn load_dump(&self, _: &Node, _: &Path, _: &Progress) -> Result<Vec<String>> {
        Err(Error::invalid("file", NO_DUMP))
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        let target = TargetBrokers::open(node).await?;
        Ok(count_migrated(&retry(|| TopicInventory::read(&target)).await?))
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        TargetBrokers::open(node).await?.clear_except(&BTreeMap::new()).await?;
        mirror::remove_files(node).await
    }

    /// Compares everything except the messages. `copy` has compared those, because the topics may
    /// delete and compact afterwards, and the mark shows that its result still holds.
    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        _quickly: bool,
    ) -> Result<MigratedData> {
        let inventory = source_inventory(node, source).await?;
        if inventory.fingerprint() != mark {
            return Err(source_changed_error("messages, topics or the offsets of groups"));
        }
        let target = TargetBrokers::open(node).await?;
        retry(|| compare_target(&inventory, &target)).await
    }
}
