//! Searches and downloads the logs of a node, including rotated files.

use super::{
    limits::with_timeout,
    log_search::{Search, Sink},
};
use crate::{
    agent::{Agent, CallContext},
    backup::download::ChunkWriter,
    host::files::blocking,
    text::clean_lines,
};
use mainstay_drivers::{
    engine::{Engine, NodePlan},
    files,
};
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    server_log::{LogEntry, LogFilter, LogSearchResult, LogSeverity},
};
use mainstay_rpc::verbs::{Done, DownloadLogs, SearchLogs};
use std::{
    collections::VecDeque,
    io::{self, BufReader, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

const SHOWN_ENTRY_BYTES: usize = 8 << 10;
const DOWNLOADED_ENTRY_BYTES: usize = 60 << 10;
/// The most bytes of each log in one reply.
const MAX_REPLY_BYTES: usize = 1 << 20;

/// The locations of a node's server log and slow log.
struct NodeLogs {
    engine: Arc<dyn Engine>,
    server: PathBuf,
    /// `None` if the engine writes no separate file of slow queries.
    slow: Option<PathBuf>,
    /// The numbered entries of a slow log that the server keeps in memory.
    slow_in_memory: Vec<(u64, LogEntry)>,
}

/// The ends of the server log and the slow log at the time of an earlier reply. Its text form is
/// `SERVER-SLOW-MICROSECONDS`.
#[derive(Clone, Copy)]
struct Cursor {
    server: u64,
    /// A byte offset, or for a slow log in memory the number of the next entry.
    slow: u64,
    at: Time,
}

impl Cursor {
    fn parse(text: &str) -> Result<Cursor> {
        match text.split('-').map(str::parse).collect::<Result<Vec<u64>, _>>().as_deref() {
            Ok(&[server, slow, micros]) => {
                Ok(Cursor { server, slow, at: Time::from_micros(micros.cast_signed()) })
            }
            _ => Err(Error::invalid("cursor", "this is not the cursor of an earlier reply")
                .with_code(ErrorCode::InvalidCursor)),
        }
    }
}

/// The last matching entries, and the number of all matches.
#[derive(Default)]
struct NewestEntries {
    entries: VecDeque<LogEntry>,
    bytes: usize,
    matches: u64,
}

impl NewestEntries {
    fn push(&mut self, entry: LogEntry, limit: usize) -> io::Result<()> {
        self.bytes += entry.text.len();
        self.matches += 1;
        self.entries.push_back(entry);
        while self.entries.len() > limit || self.bytes > MAX_REPLY_BYTES {
            self.bytes -= self.entries.pop_front().map_or(0, |oldest| oldest.text.len());
        }
        Ok(())
    }
}

impl Agent {
    /// Finds the node's log files, and fetches a slow log that the server keeps in memory. Fails if
    /// the filter needs a log format that the engine lacks.
    async fn open_logs(&self, plan: &NodePlan, filter: &LogFilter) -> Result<NodeLogs> {
        self.registry.get(&plan.id)?;
        let engine = self.engine(&plan.engine)?.clone();
        let node = self.node(plan).await?;
        let needs_format = filter.since.is_some()
            || filter.until.is_some()
            || filter.severity != LogSeverity::Info
            || filter.only_slow;
        if needs_format {
            self.capability(plan, "filtering logs by time or severity", |capabilities| {
                capabilities.log_format
            })?;
        }
        let slow_in_memory = match engine.capabilities().log_format {
            // The timeout is short, as the log files are needed most when the server does not
            // answer.
            Some(format) => tokio::time::timeout(
                crate::node::ready::ENGINE_PROBE_TIMEOUT,
                format.slow_entries(&node),
            )
            .await
            .ok(),
            None => None,
        };
        // Without an answer the slow log is left out. If only slow entries are wanted, the server
        // is asked again with a longer timeout, and an error counts.
        let slow_in_memory = match slow_in_memory {
            Some(Ok(entries)) => entries,
            _ if filter.only_slow
                && let Some(format) = engine.capabilities().log_format =>
            {
                with_timeout(plan, format.slow_entries(&node)).await?
            }
            _ => vec![],
        };
        let spec = engine.server()?.service(&node).spec;
        Ok(NodeLogs { engine, server: spec.log_file, slow: spec.slow_log_file, slow_in_memory })
    }

    /// Returns the newest matching entries of the server log and the slow log, oldest first, with a
    /// cursor from which the next call can continue.
    pub(crate) async fn search_logs(
        &self,
        verb: SearchLogs,
        _: &CallContext,
    ) -> Result<LogSearchResult> {
        let cursor = verb.cursor.as_deref().map(Cursor::parse).transpose()?;
        let limit = verb.limit as usize;
        let now = (self.config.clock)();
        let logs = self.open_logs(&verb.plan, &verb.filter).await?;
        blocking(move || {
            let search =
                Search::new(logs.engine.capabilities().log_format, &verb.filter, SHOWN_ENTRY_BYTES);
            let mut server = NewestEntries::default();
            let mut slow = NewestEntries::default();
            let server_end = read_log(
                &search,
                &logs.server,
                cursor.map(|cursor| (cursor.server, cursor.at)),
                &mut |entry| server.push(entry, limit),
            )?;
            let slow_end = logs.read_slow(&search, cursor, &mut |entry| slow.push(entry, limit))?;
            let matches = server.matches + slow.matches;
            let is_mixed = !slow.entries.is_empty();
            let mut entries: Vec<LogEntry> =
                server.entries.into_iter().chain(slow.entries).collect();
            if is_mixed {
                entries.sort_by_key(|entry| entry.at);
            }
            let newest = entries.split_off(entries.len().saturating_sub(limit));
            let entries = newest
                .into_iter()
                .map(|entry| LogEntry { text: clean_lines(&entry.text), ..entry })
                .collect();
            Ok(LogSearchResult {
                entries,
                matches,
                cursor: format!("{server_end}-{slow_end}-{}", now.micros()),
            })
        })
        .await
    }

    /// Sends the server log, then the slow log.
    pub(crate) async fn download_logs(
        &self,
        verb: DownloadLogs,
        context: &CallContext,
    ) -> Result<Done> {
        let logs = self.open_logs(&verb.plan, &verb.filter).await?;
        let mut writer = ChunkWriter::new(context.streams.clone());
        blocking(move || {
            let search = Search::new(
                logs.engine.capabilities().log_format,
                &verb.filter,
                DOWNLOADED_ENTRY_BYTES,
            );
            let mut write = |entry: LogEntry| writeln!(writer, "{}", clean_lines(&entry.text));
            read_log(&search, &logs.server, None, &mut write)?;
            logs.read_slow(&search, None, &mut write)?;
            writer.flush()?;
            Ok(Done {})
        })
        .await
    }
}

impl NodeLogs {
    /// Passes the slow log's entries after `cursor` to `sink`. Returns the value for the next
    /// cursor's field `slow`.
    fn read_slow(
        &self,
        search: &Search<'_>,
        cursor: Option<Cursor>,
        sink: &mut Sink<'_>,
    ) -> io::Result<u64> {
        if let Some(file) = &self.slow {
            return read_log(
                &search.in_slow_log(),
                file,
                cursor.map(|cursor| (cursor.slow, cursor.at)),
                sink,
            );
        }
        let first_unseen = cursor.map_or(0, |cursor| cursor.slow);
        let end = self.slow_in_memory.last().map_or(first_unseen, |(number, _)| number + 1);
        // The numbers begin again after a restart of the server.
        let has_restarted = end < first_unseen;
        let mut unseen = self
            .slow_in_memory
            .iter()
            .filter(|(number, _)| *number >= first_unseen || has_restarted);
        unseen
            .try_for_each(|(_, entry)| search.emit_entry_if_matching(entry.clone(), sink))
            .map(|()| end)
    }
}

/// Reads all of a log, or with `after` only what was written since the log had that length at that
/// time. Returns the length of the log.
fn read_log(
    search: &Search<'_>,
    log: &Path,
    after: Option<(u64, Time)>,
    sink: &mut Sink<'_>,
) -> io::Result<u64> {
    let read_from = |file: &Path, offset: u64, sink: &mut Sink<'_>| match files::open(file) {
        Ok(mut file) => Ok(file.seek(SeekFrom::Start(offset))?
            + search.read(BufReader::with_capacity(1 << 16, file), sink)?),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(0),
        Err(e) => Err(e),
    };
    match after {
        Some((offset, _))
            if files::metadata(log).map_or(0, |metadata| metadata.len()) >= offset =>
        {
            return read_from(log, offset, sink);
        }
        // The log was rotated since then.
        Some((_, since)) => read_from(&log.with_added_extension("1"), 0, &mut |entry| {
            if entry.at > Some(since) { sink(entry) } else { Ok(()) }
        })?,
        // The rotated files are read first, from the oldest.
        None => {
            read_from(&log.with_added_extension("2"), 0, sink)?
                + read_from(&log.with_added_extension("1"), 0, sink)?
        }
    };
    read_from(log, 0, sink)
}
