//! Reads the primary's binary logs before they are copied, and lets the spool end before the first
//! [unrepeatable](super::unrepeatable) statement. No archive has such a statement then, so no replay
//! can give other rows because of it.
//!
//! The *spool* is the directory in which the copies of the logs wait to be archived.

use super::{
    end::QUERY_EVENT,
    events::{GTID, TABLE_MAP, query_database, query_text},
    spool::{self, LogReader, MAX_BYTES_PER_CALL, SourceLog},
    unrepeatable::{TableName, Tables, Unrepeatable},
    walk::{FIRST_EVENT_OFFSET, walk},
};
use crate::{
    connect::{admin_session, ident},
    role::memory_tables::list_tables,
};
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_model::{Error, NodeId, Time};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    ops::Range,
    path::{Path, PathBuf},
};

const FILE: &str = "scan.json";
/// The types of the events that begin a transaction: MariaDB's, and the three of MySQL.
const GTID_EVENTS: [u8; 4] = [GTID, 33, 34, 42];
/// A compressed transaction of MySQL, which hides its tables.
const COMPRESSED_EVENT: u8 = 40;
const CHECKSUM_BYTES: usize = 4;
/// The offset of the length of the database's name, in the body of a table map event.
const DATABASE_LENGTH_AT: usize = 8;

/// The place before an unrepeatable statement.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stop {
    /// The log, as far as it precedes the statement.
    log: SourceLog,
    /// The last moment before the statement was committed.
    pub at: Time,
    pub reason: String,
}

/// The state of the scan, which the spool stores.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Scan {
    /// The last log that was read, as far as it was read.
    read: Option<(NodeId, SourceLog)>,
    tables: Tables,
    pub stop: Option<Stop>,
    /// The tables for which each replica has computed its own values, from the stop on.
    differing: BTreeSet<TableName>,
}

/// The logs of a running node, and the spool that they go to.
pub(super) struct ScanInput {
    pub node: NodeId,
    pub data: PathBuf,
    pub spool: PathBuf,
    /// The position up to which the spool has the logs, as `WalPosition::bytes`.
    pub spooled: Option<u64>,
    pub sources: Vec<SourceLog>,
}

impl Scan {
    /// Loads the scan's state from the spool, or starts a new one. If it is new although the spool
    /// `has_logs`, the tables' storage engines count as unknown: they may have changed since the
    /// spool's end.
    pub async fn load(node: &Node, spool: &Path, has_logs: bool) -> Result<Scan> {
        let stored = files::read(spool.join(FILE)).ok();
        let stored = stored.and_then(|bytes| serde_json::from_slice::<Scan>(&bytes).ok());
        let are_engines_unknown = stored.is_none() && has_logs;
        let mut scan = stored.unwrap_or_default();
        scan.tables.are_engines_unknown |= are_engines_unknown;
        if !scan.tables.has_server_list {
            let mut session = admin_session(node).await?.with_long_timeout();
            scan.tables.add_server_list(&list_tables(&mut session).await?);
        }
        Ok(scan)
    }

    /// Reads the new part of the logs, and cuts `input.sources` to what may be copied. Returns
    /// whether all logs were read.
    pub fn advance(&mut self, input: &mut ScanInput, format: &impl LogReader) -> Result<bool> {
        let Some((first, mut from)) = self.find_start(input, format)? else { return Ok(true) };
        let mut end = first;
        let mut bytes = 0;
        while end < input.sources.len() && bytes < MAX_BYTES_PER_CALL {
            let source = &input.sources[end];
            self.read_log(input, source, from, format)?;
            self.read = Some((input.node.clone(), source.clone()));
            bytes += source.bytes.saturating_sub(from);
            from = FIRST_EVENT_OFFSET;
            end += 1;
        }
        let is_complete = end == input.sources.len();
        self.tables.are_engines_unknown &= !is_complete;
        input.sources.truncate(end);
        if let Some(stop) = &self.stop
            && let Some(index) = index_of(&input.sources, &stop.log)
        {
            input.sources.truncate(index);
            input.sources.push(stop.log.clone());
        }
        // A state that a power cut loses is only computed again.
        let temporary = input.spool.join("scan.new");
        files::write(&temporary, serde_json::to_vec(&*self).map_err(Error::internal)?)?;
        files::rename(&temporary, input.spool.join(FILE))?;
        Ok(is_complete)
    }

    /// Returns the index of the first log to read, and an offset in it. `None` if no log of the node
    /// continues the spool.
    fn find_start(
        &mut self,
        input: &ScanInput,
        format: &impl LogReader,
    ) -> Result<Option<(usize, u64)>> {
        let ScanInput { node, data, spool, sources, .. } = input;
        if let Some((reader, log)) = &self.read
            && reader == node
            && self.stop.as_ref().is_none_or(|stop| index_of(sources, &stop.log).is_some())
            && let Some(index) = index_of(sources, log)
        {
            return Ok(Some((index, log.bytes)));
        }
        self.stop = None;
        self.tables.forget_empty();
        let first = spool::first_uncopied(spool, node, data, sources, format)?;
        Ok(first.map(|index| (index, FIRST_EVENT_OFFSET)))
    }

    /// Searches a log from the offset `from` on for unrepeatable statements. The first one that is
    /// not in the spool yet becomes the [`Stop`].
    fn read_log(
        &mut self,
        input: &ScanInput,
        source: &SourceLog,
        from: u64,
        format: &impl LogReader,
    ) -> Result<()> {
        let path = input.data.join(&source.file);
        for (range, statement) in find_statements(&mut self.tables, &path, from..source.bytes)? {
            // The logs of a new primary begin before the spool's end, even before its start.
            let position = format.read(&path, FIRST_EVENT_OFFSET, range.end, None)?.last;
            if position.zip(input.spooled).is_some_and(|(own, spooled)| own.bytes <= spooled) {
                continue;
            }
            if self.stop.is_none() {
                let log = SourceLog { file: source.file.clone(), bytes: range.start };
                let at = format.moment_before(&input.node, source, &path, range)?;
                self.stop =
                    Some(Stop { log, at: at.unwrap_or(Time(0)), reason: statement.reason() });
            }
            if let Unrepeatable::VolatileDefault(table) = statement {
                self.differing.insert(table);
            }
        }
        Ok(())
    }

    /// Whether replicas have other values than the primary. They have none in a table without rows.
    pub async fn do_replicas_differ(&self, node: &Node) -> Result<bool> {
        for (database, table) in &self.differing {
            let query = format!("SELECT 1 FROM {}.{} LIMIT 1", ident(database), ident(table));
            // A table that cannot be read may have another name by now.
            let rows = admin_session(node).await?.try_rows(&query).await;
            if !rows.is_ok_and(|rows| rows.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the index of the log that begins with `part`.
fn index_of(sources: &[SourceLog], part: &SourceLog) -> Option<usize> {
    sources.iter().position(|source| source.file == part.file && source.bytes >= part.bytes)
}

/// Returns the unrepeatable statements in a part of a log, each with the offsets of its transaction.
fn find_statements(
    tables: &mut Tables,
    log: &Path,
    part: Range<u64>,
) -> Result<Vec<(Range<u64>, Unrepeatable)>> {
    let mut found = vec![];
    let mut start = part.start;
    walk(log, (part.start, part.end), &[QUERY_EVENT, TABLE_MAP], |event| {
        if GTID_EVENTS.contains(&event.kind) {
            start = event.offset;
        } else if event.kind == QUERY_EVENT {
            let body = &event.body[..event.body.len().saturating_sub(CHECKSUM_BYTES)];
            let database = String::from_utf8_lossy(query_database(body).unwrap_or_default());
            let statement = tables.read_statement(&database, query_text(body).unwrap_or_default());
            found.extend(statement.map(|statement| (start..event.offset + event.size, statement)));
        } else if let Some(table) = mapped_table(event.body) {
            tables.note_rows(table);
        } else if [TABLE_MAP, COMPRESSED_EVENT].contains(&event.kind) {
            // The event's table is unknown, so no table can count as empty any more.
            tables.forget_empty();
        }
        Ok(true)
    })?;
    Ok(found)
}

/// Returns the table's name in a table map event. It follows the database's name, and each of them
/// has its length before it and a NUL after it.
fn mapped_table(body: &[u8]) -> Option<&[u8]> {
    let at = DATABASE_LENGTH_AT + usize::from(*body.get(DATABASE_LENGTH_AT)?) + 2;
    let (length, rest) = body.get(at..)?.split_first()?;
    rest.get(..usize::from(*length))
}
