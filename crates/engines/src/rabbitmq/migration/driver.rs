//! Implements `Migrator` for RabbitMQ. A broker cannot be made read-only, so the comparison checks
//! that nobody uses the source.
//!
//! The *mark* that `stop_writes` returns, and that the later steps get, is the JSON list of the
//! source's nonempty queues and their lengths before the copy.

use super::{
    check,
    queues::{self, REPORT_DELAY},
    selection, shovels,
    source::Source,
    target,
};
use crate::rabbitmq::{
    RabbitMq,
    api::{self, current_queues},
    definitions,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, MigrationPreflight, Migrator, SourceDatabase, SourceStaysWritable},
    progress::Progress,
};
use mainstay_engine_support::migrating::{open_decompressed, unreadable};
use mainstay_model::{ActionKind, Error, ErrorCode, migration::MigrationCheck};
use serde_json::Value;
use std::{io::Read, path::Path};
use tokio::time::sleep;

/// The management API refuses a larger import.
const MAX_DUMP_BYTES: u64 = 20_000_000;

impl SourceStaysWritable for RabbitMq {}

#[async_trait]
impl Migrator for RabbitMq {
    async fn check(
        &self,
        node: &Node,
        source: Option<&SourceDatabase>,
    ) -> Result<MigrationPreflight> {
        check::check(node, source).await
    }

    async fn check_dump(&self, node: &Node, dump: &Path) -> Result<Vec<MigrationCheck>> {
        let dump = dump.to_path_buf();
        let reading = tokio::task::spawn_blocking(move || read_dump(&dump));
        Ok(match reading.await.map_err(Error::internal)? {
            Ok(exported) => check::check_definitions(node, &exported, "", vec![]),
            Err(e) => vec![MigrationCheck::stop("dump", e.message, "upload another file")],
        })
    }

    /// Stops nothing, as a broker cannot be made read-only. It waits until all queues have reported
    /// their lengths, and returns the mark.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        sleep(REPORT_DELAY).await;
        let source_queues = Source::new(node, source)?.queues().await?;
        Ok(Value::Array(queues::nonempty_movable_queues(&source_queues)?).to_string())
    }

    /// The copy ignores a cancellation until it is done, because the broker would continue an
    /// import whose request was dropped.
    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        progress.start_phase("copying the definitions");
        let broker = Source::new(node, source)?;
        let exported = broker.definitions().await?;
        let selection = target::select(node, &exported, &source.database)?;
        target::import_definitions(node, &selection.definitions).await?;
        let unmoved = check::unmoved_message_notes(&broker.queues().await?);
        let users = Vec::from_iter(selection::users_note(&selection.definitions));
        Ok([users, selection.notes, unmoved].concat())
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        progress.start_phase("importing the definitions");
        let dump = dump.to_path_buf();
        let reading = tokio::task::spawn_blocking(move || read_dump(&dump));
        let exported = reading.await.map_err(Error::internal)??;
        let mut selection = target::select(node, &exported, "")?;
        target::import_definitions(node, &selection.definitions).await?;
        selection.notes.extend(selection::users_note(&selection.definitions));
        selection
            .notes
            .push("a file of definitions has no messages, so all queues are empty".into());
        Ok(selection.notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        let tables = current_queues(&api::management_api(node)).await?.len() as u64;
        Ok(MigratedData { tables, rows: None, notes: vec![] })
    }

    async fn clear_target(&self, node: &Node) -> Result<()> {
        target::clear(node).await
    }

    /// Fails if the source has consumers, has more messages than at `mark`, or has definitions that
    /// the cluster lacks. No message has been moved at this point.
    async fn compare(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        _quickly: bool,
    ) -> Result<MigratedData> {
        sleep(REPORT_DELAY).await;
        let broker = Source::new(node, source)?;
        let source_queues = broker.queues_in_detail().await?;
        if let Some(consumed) = queues::names_with_consumers(&source_queues) {
            return Err(source_in_use_error(&format!(
                "these queues of the source have consumers: {consumed}"
            )));
        }
        // Only growth counts: expiring messages make the queues shorter without any client.
        if queues::total_messages(&queues::nonempty_movable_queues(&source_queues)?)
            > queues::total_messages(&read_mark(mark)?)
        {
            return Err(source_in_use_error(
                "messages were published to the source during the migration",
            ));
        }
        let exported = broker.definitions().await?;
        let wanted = target::select(node, &exported, &source.database)?.definitions;
        let imported = definitions::export(node).await?;
        if let Some(difference) = selection::first_difference(&wanted, &imported) {
            return Err(source_in_use_error(&format!(
                "the definitions of both sides differ ({difference})"
            )));
        }
        self.count_target(node).await
    }

    /// Moves the messages, which empties the source's queues. The result counts queues as `tables`
    /// and messages as `rows`.
    async fn drain_source(
        &self,
        node: &Node,
        source: &SourceDatabase,
        mark: &str,
        progress: &Progress,
    ) -> Result<MigratedData> {
        let before = read_mark(mark)?;
        let broker = Source::new(node, source)?;
        shovels::drain(node, &broker, progress).await?;
        let target_queues = target::queues(node).await?;
        let after = queues::nonempty_movable_queues(&target_queues)?;
        let mut notes = queues::length_difference_notes(&before, &after);
        if !after.is_empty() {
            notes.push(format!(
                "the source's queues were emptied, and no backup has their messages yet; to make \
                 one, run {}",
                ActionKind::BackUpWithStop.on(&node.plan.cluster_name)
            ));
        }
        Ok(MigratedData {
            tables: target_queues.len() as u64,
            rows: Some(queues::total_messages(&after)),
            notes,
        })
    }
}

fn read_mark(mark: &str) -> Result<Vec<Value>> {
    serde_json::from_str(mark).map_err(Error::internal)
}

fn source_in_use_error(finding: &str) -> Error {
    let message = format!(
        "{finding}; no message was moved. Stop the applications that use the source, and start the \
         migration again"
    );
    Error::conflict(ErrorCode::SourceChanged, message)
}

fn read_dump(dump: &Path) -> Result<Value> {
    let mut bytes = vec![];
    open_decompressed(dump)?
        .take(MAX_DUMP_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > MAX_DUMP_BYTES {
        let message = "the dump is larger than 20 MB, which RabbitMQ does not import at once";
        return Err(Error::invalid("file", message));
    }
    let exported: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if !exported["vhosts"].is_array() {
        let message = "the dump is not the definitions of a whole broker in JSON; make it with \
                        `rabbitmqctl export_definitions FILE`";
        return Err(Error::invalid("file", message));
    }
    Ok(exported)
}
