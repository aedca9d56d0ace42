//! Implements `Migrator` for RabbitMQ. A broker cannot be made read-only, so the comparison checks
//! that nobody uses the source.

use super::{
    check,
    queues::{self, REPORT_TIME},
    selection, shovels,
    source::Source,
    target,
};
use crate::rabbitmq::{
    RabbitMq,
    api::{self, placed_queues},
    definitions,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigratedData, MigrationPreflight, Migrator, SourceDatabase, SourceStaysWritable},
    progress::Progress,
};
use mainstay_engine_support::migrating::{unpacked, unreadable};
use mainstay_model::{Error, ErrorCode};
use serde_json::Value;
use std::{io::Read, path::Path};
use tokio::time::sleep;

/// The management API refuses a larger import.
const LARGEST_DUMP: u64 = 20_000_000;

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

    /// The mark lists the queues that have messages, with their lengths.
    async fn stop_writes(&self, node: &Node, source: &SourceDatabase) -> Result<String> {
        sleep(REPORT_TIME).await;
        let all = Source::new(node, source)?.queues().await?;
        Ok(Value::Array(queues::filled(&all)?).to_string())
    }

    /// The broker would go on with an import that was dropped, so a cancellation waits for it.
    async fn copy(
        &self,
        node: &Node,
        source: &SourceDatabase,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        progress.start_phase("copying the definitions");
        let broker = Source::new(node, source)?;
        let all = broker.definitions().await?;
        let selection = target::select(node, &all, &source.database)?;
        target::fill(node, &selection.definitions).await?;
        let left_behind = check::left_behind(&broker.queues().await?);
        let users = Vec::from_iter(selection::users_note(&selection.definitions));
        Ok([users, selection.notes, left_behind].concat())
    }

    async fn load_dump(
        &self,
        node: &Node,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        progress.start_phase("importing the definitions");
        let dump = dump.to_path_buf();
        let read = tokio::task::spawn_blocking(move || read_dump(&dump));
        let all = read.await.map_err(Error::internal)??;
        let mut selection = target::select(node, &all, "")?;
        target::fill(node, &selection.definitions).await?;
        selection.notes.extend(selection::users_note(&selection.definitions));
        selection
            .notes
            .push("a file of definitions has no messages, so all queues are empty".into());
        Ok(selection.notes)
    }

    async fn count_target(&self, node: &Node) -> Result<MigratedData> {
        let tables = placed_queues(&api::api(node)).await?.len() as u64;
        Ok(MigratedData { tables, rows: None, notes: vec![] })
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
        sleep(REPORT_TIME).await;
        let broker = Source::new(node, source)?;
        let all = broker.queues_in_detail().await?;
        if let Some(consumed) = queues::consumed(&all) {
            return Err(in_use(&format!("these queues of the source have consumers: {consumed}")));
        }
        // Messages that expire make the queues shorter without any client.
        if queues::total(&queues::filled(&all)?) > queues::total(&read_mark(mark)?) {
            return Err(in_use("messages were published to the source during the migration"));
        }
        let theirs = broker.definitions().await?;
        let wanted = target::select(node, &theirs, &source.database)?.definitions;
        let found = definitions::export(node).await?;
        if let Some(other) = selection::first_difference(&wanted, &found) {
            return Err(in_use(&format!("the definitions of both sides differ ({other})")));
        }
        self.count_target(node).await
    }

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
        let all = target::queues(node).await?;
        let after = queues::filled(&all)?;
        let mut notes = queues::differences(&before, &after);
        if !after.is_empty() {
            notes.push(format!(
                "the source's queues were emptied, and no backup has their messages yet; to make \
                 one, run `mainstay backup create {} --stop-nodes`",
                node.plan.cluster_name
            ));
        }
        Ok(MigratedData { tables: all.len() as u64, rows: Some(queues::total(&after)), notes })
    }
}

fn read_mark(mark: &str) -> Result<Vec<Value>> {
    serde_json::from_str(mark).map_err(Error::internal)
}

fn in_use(found: &str) -> Error {
    let sentence = format!(
        "{found}; no message was moved. Stop the applications that use the source, and start the \
         migration again"
    );
    Error::conflict(ErrorCode::SourceChanged, sentence)
}

fn read_dump(dump: &Path) -> Result<Value> {
    let mut bytes = vec![];
    unpacked(dump)?.take(LARGEST_DUMP + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > LARGEST_DUMP {
        let sentence = "the dump is larger than 20 MB, which RabbitMQ does not import at once";
        return Err(Error::invalid("file", sentence));
    }
    let all: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if !all["vhosts"].is_array() {
        let sentence = "the dump is not the definitions of a whole broker in JSON; make it with \
                        `rabbitmqctl export_definitions FILE`";
        return Err(Error::invalid("file", sentence));
    }
    Ok(all)
}
