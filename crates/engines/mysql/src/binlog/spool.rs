//! The spool: copies of the primary's binary logs that wait to be archived. The copies are numbered
//! consecutively, whichever node they come from, and `list.json` records the transaction range of
//! each.
//!
//! `bytes` has two meanings here. That of a log is the size of its file. That of a [`WalPosition`]
//! is no size: this engine counts transactions, but shared code measures lag in bytes, so a
//! position holds the count multiplied by [`TRANSACTION_BYTES`].

use super::walk::FIRST_EVENT_OFFSET;
use mainstay_drivers::{Result, files, wal_archive::WalArchiveEnd};
use mainstay_model::{
    Error, ErrorCode, NodeId, Time,
    node::{TRANSACTION_BYTES, WalPosition},
};
use serde::{Deserialize, Serialize};
use std::{
    io::{self, Read, Seek, SeekFrom, Write},
    ops::Range,
    path::Path,
};

const LIST_FILE: &str = "list.json";
/// In a spool that continues an archive, this file describes the archive's last log, which is not
/// in the spool.
const ARCHIVED_FILE: &str = "archived.json";
/// One call copies about this many bytes at most, so that it ends soon.
pub(super) const MAX_BYTES_PER_CALL: u64 = 1 << 30;

/// A copy of a binary log in the spool, as `list.json` stores it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SpooledLog {
    number: u32,
    /// The node that the log comes from.
    node: NodeId,
    /// The log's name on that node.
    file: String,
    /// The number of transactions before the log.
    pub from: u64,
    /// The last transaction up to the log's end.
    pub last: WalPosition,
    /// The size of the copy's file.
    pub bytes: u64,
}

impl SpooledLog {
    pub fn name(&self) -> String {
        log_name(self.number)
    }

    /// Names the original, of which every copy has the same offsets.
    pub fn source(&self) -> String {
        format!("{}/{}", self.node, self.file)
    }

    /// Returns the number of transactions up to the log's end.
    pub fn end_count(&self) -> u64 {
        // The position holds this count times a fixed factor, so the division is exact.
        self.last.bytes / TRANSACTION_BYTES
    }

    /// Whether this is a copy of `source`, or of its beginning.
    fn is_copy_of(&self, node: &NodeId, source: &SourceLog) -> bool {
        self.node == *node && self.file == source.file && self.bytes <= source.bytes
    }
}

fn log_name(number: u32) -> String {
    format!("binlog.{number:08}")
}

/// A binary log of a running node, as far as it is written.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SourceLog {
    pub file: String,
    pub bytes: u64,
}

/// The transactions in a part of a log. They are counted from the cluster's first transaction.
pub(crate) struct TransactionSpan {
    /// The number of transactions before the part, or `None` if the log does not show it.
    pub from: Option<u64>,
    /// The last transaction up to the part's end.
    pub last: Option<WalPosition>,
}

/// Reads one vendor's binary logs.
pub(crate) trait LogReader {
    /// Reads the events between two offsets. `before` is the number of transactions before `from`,
    /// unless that is the start of the log.
    fn read(&self, log: &Path, from: u64, to: u64, before: Option<u64>) -> Result<TransactionSpan>;

    /// Returns the last moment that a replay can reach without the transaction at these offsets of
    /// the node's log.
    fn moment_before(
        &self,
        node: &NodeId,
        log: &SourceLog,
        path: &Path,
        offsets: Range<u64>,
    ) -> Result<Option<Time>>;

    /// Gives the transactions in `copy` their commit times, from an offset on, if the server does
    /// not log those.
    fn correct_times(&self, _: &NodeId, _: &SourceLog, _copy: &Path, _from: u64) -> Result<()> {
        Ok(())
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum SpoolProgress {
    /// The spool has the logs up to the position `to`. `is_complete` says whether that is the
    /// node's last transaction.
    Copied { to: WalPosition, is_complete: bool },
    /// The node's logs lack the transactions that follow the spool's last one.
    Gap,
    /// A log on the node is shorter than its copy, because a crash of the host lost its end.
    Truncated,
}

/// Returns the logs that are still in the spool, oldest first.
pub(crate) fn list(spool: &Path) -> Result<Vec<SpooledLog>> {
    Ok(read_list(spool, LIST_FILE)?
        .into_iter()
        .filter(|log| files::is_file(spool.join(log.name())))
        .collect())
}

/// Returns the entry that [`resume`] has written. `None` if the spool has begun a new archive.
pub(super) fn last_archived(spool: &Path) -> Result<Option<SpooledLog>> {
    Ok(read_list(spool, ARCHIVED_FILE)?.pop())
}

/// Makes the spool continue an archive. Its logs are numbered on from the archive's last one,
/// because a replay takes them in that order. The entry for that log has only its number and its
/// end; the other fields are placeholders.
pub(super) fn resume(
    spool: &Path,
    node: &NodeId,
    WalArchiveEnd { position, last }: &WalArchiveEnd,
) -> Result<()> {
    let number = last.rsplit('.').next().and_then(|number| number.parse().ok());
    let number = number.ok_or_else(|| {
        Error::integrity(format!("the archive ends with {last}, which is no binary log"))
    })?;
    write_list(
        spool,
        ARCHIVED_FILE,
        &[SpooledLog {
            number,
            node: node.clone(),
            file: String::new(),
            from: 0,
            last: position.clone(),
            bytes: 0,
        }],
    )
}

fn read_list(spool: &Path, file: &str) -> Result<Vec<SpooledLog>> {
    match files::read(spool.join(file)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(vec![]),
        read => serde_json::from_slice(&read?).map_err(Error::internal),
    }
}

/// Copies the new part of the node's logs into the spool. `sources` are in `data`, oldest first.
pub(super) fn copy_new_logs(
    spool: &Path,
    node: &NodeId,
    data: &Path,
    sources: &[SourceLog],
    format: &impl LogReader,
) -> Result<SpoolProgress> {
    let mut logs = list(spool)?;
    let archived = last_archived(spool)?;
    let is_truncated = |log: &SpooledLog| {
        sources
            .iter()
            .any(|source| log.node == *node && log.file == source.file && log.bytes > source.bytes)
    };
    if logs.last().is_some_and(is_truncated) {
        return Ok(SpoolProgress::Truncated);
    }
    let Some(first) =
        first_new_source(logs.last().or(archived.as_ref()), node, data, sources, format)?
    else {
        return Ok(SpoolProgress::Gap);
    };
    let mut copied_bytes = 0;
    let mut is_complete = true;
    for source in &sources[first..] {
        if copied_bytes >= MAX_BYTES_PER_CALL {
            is_complete = false;
            break;
        }
        // A log that has grown is appended to its copy. Any other log gets the next number.
        let existing_copy = logs.pop_if(|log| log.is_copy_of(node, source));
        let known_bytes = existing_copy.as_ref().map_or(0, |log| log.bytes);
        copied_bytes += source.bytes - known_bytes;
        let number = match &existing_copy {
            Some(log) => log.number,
            None => logs.last().or(archived.as_ref()).map_or(1, |log| log.number + 1),
        };
        let copy = spool.join(log_name(number));
        append(&data.join(&source.file), &copy, known_bytes, source.bytes)?;
        format.correct_times(node, source, &copy, known_bytes)?;
        let (from, last) = read_span(&copy, source, existing_copy, format)?;
        if logs.last().is_some_and(|before| from > before.end_count()) {
            return Err(Error::integrity(format!(
                "the binary log before {} is damaged: transactions are missing in it",
                source.file
            )));
        }
        logs.push(SpooledLog {
            number,
            node: node.clone(),
            file: source.file.clone(),
            from,
            last,
            bytes: source.bytes,
        });
    }
    write_list(spool, LIST_FILE, &logs)?;
    let last = logs.last().ok_or_else(|| Error::internal("a server without a binary log"))?;
    Ok(SpoolProgress::Copied { to: last.last.clone(), is_complete })
}

/// Returns the index of the log with which [`copy_new_logs`] begins.
pub(super) fn first_uncopied(
    spool: &Path,
    node: &NodeId,
    data: &Path,
    sources: &[SourceLog],
    format: &impl LogReader,
) -> Result<Option<usize>> {
    let last = list(spool)?.pop().or(last_archived(spool)?);
    first_new_source(last.as_ref(), node, data, sources, format)
}

/// Returns the index of the node's first log that has anything new. A new spool begins with the
/// newest log. After a promotion, the new primary's logs overlap those of the old one. `last` is
/// the last log that was copied. Returns `None` if no log of the node continues it.
fn first_new_source(
    last: Option<&SpooledLog>,
    node: &NodeId,
    data: &Path,
    sources: &[SourceLog],
    format: &impl LogReader,
) -> Result<Option<usize>> {
    let Some(last) = last else { return Ok(sources.len().checked_sub(1)) };
    if let Some(index) = sources.iter().position(|source| last.is_copy_of(node, source)) {
        return Ok(Some(index));
    }
    for (index, source) in sources.iter().enumerate().rev() {
        let from =
            format.read(&data.join(&source.file), FIRST_EVENT_OFFSET, source.bytes, None)?.from;
        if from.is_some_and(|from| from <= last.end_count()) {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Returns the number of transactions before a copied log, and the last one in it. The part that is
/// already `existing_copy` is not read again.
fn read_span(
    copy: &Path,
    source: &SourceLog,
    existing_copy: Option<SpooledLog>,
    format: &impl LogReader,
) -> Result<(u64, WalPosition)> {
    let Some(existing_copy) = existing_copy else {
        let found = format.read(copy, FIRST_EVENT_OFFSET, source.bytes, None)?;
        let unknown = || {
            Error::unavailable(
                ErrorCode::PositionUnknown,
                "the server has not written any transaction yet",
            )
        };
        return found.from.zip(found.last).ok_or_else(unknown);
    };
    let found = format.read(
        copy,
        existing_copy.bytes.max(FIRST_EVENT_OFFSET),
        source.bytes,
        Some(existing_copy.end_count()),
    )?;
    Ok((existing_copy.from, found.last.unwrap_or(existing_copy.last)))
}

/// Appends the bytes between two offsets to the copy. Anything that an interrupted call wrote
/// beyond `from` is overwritten.
fn append(source: &Path, copy: &Path, from: u64, to: u64) -> Result<()> {
    let mut source = files::open(source)
        .map_err(|e| Error::from(e).context(format!("opening {}", source.display())))?;
    let mut copy = files::open_or_create(copy)?;
    copy.set_len(from)?;
    source.seek(SeekFrom::Start(from))?;
    copy.seek(SeekFrom::Start(from))?;
    if io::copy(&mut source.take(to - from), &mut copy)? < to - from {
        return Err(Error::unavailable(
            ErrorCode::LogUnreadable,
            "the binary log is shorter than the server says",
        ));
    }
    Ok(copy.sync_data()?)
}

/// Replaces a list file atomically.
fn write_list(spool: &Path, name: &str, logs: &[SpooledLog]) -> Result<()> {
    let temporary = spool.join("list.new");
    let mut file = files::create(&temporary)?;
    file.write_all(&serde_json::to_vec(logs).map_err(Error::internal)?)?;
    file.sync_data()?;
    Ok(files::rename(&temporary, spool.join(name))?)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{
        super::events::written::{gtids, log},
        *,
    };
    use crate::{MariaDb, gtid::Gtid};

    struct Server(NodeId, tempfile::TempDir);

    impl Server {
        fn new() -> Server {
            Server(NodeId::new(), tempfile::tempdir().unwrap())
        }

        fn write(&self, file: &str, bytes: &[u8]) -> SourceLog {
            std::fs::write(self.1.path().join(file), bytes).unwrap();
            SourceLog { file: file.into(), bytes: bytes.len() as u64 }
        }

        fn spooled(&self, spool: &Path, sources: &[SourceLog]) -> SpoolProgress {
            copy_new_logs(spool, &self.0, self.1.path(), sources, &MariaDb).unwrap()
        }
    }

    fn up(server: u64, number: u64) -> SpoolProgress {
        SpoolProgress::Copied { to: Gtid { server, number }.position(), is_complete: true }
    }

    fn spans(spool: &Path) -> Vec<(String, u64, u64)> {
        list(spool).unwrap().iter().map(|log| (log.name(), log.from, log.end_count())).collect()
    }

    #[test]
    fn a_log_is_taken_over_as_it_grows() {
        let spool = tempfile::tempdir().unwrap();
        let server = Server::new();
        let spool = spool.path();
        let old = server.write("binlog.000001", &log(&[], &gtids(7, 1..=3)));
        let partial = log(&gtids(7, 3..=3), &gtids(7, 4..=4));
        assert_eq!(
            server.spooled(spool, &[old.clone(), server.write("binlog.000002", &partial)]),
            up(7, 4)
        );
        // An interrupted call left something behind.
        std::fs::write(spool.join("binlog.00000001"), [&partial[..], b"half a trans"].concat())
            .unwrap();
        let whole = log(&gtids(7, 3..=3), &gtids(7, 4..=6));
        let sources = [
            old,
            server.write("binlog.000002", &whole),
            server.write("binlog.000003", &log(&gtids(7, 6..=6), &[])),
        ];
        for _ in 0..2 {
            assert_eq!(server.spooled(spool, &sources), up(7, 6));
        }
        assert_eq!(
            spans(spool),
            [("binlog.00000001".into(), 3, 6), ("binlog.00000002".into(), 6, 6)]
        );
        assert_eq!(std::fs::read(spool.join("binlog.00000001")).unwrap(), whole);
        std::fs::remove_file(spool.join("binlog.00000001")).unwrap();
        assert_eq!(spans(spool).len(), 1);
        let shorter = SourceLog { bytes: 100, ..sources[2].clone() };
        assert_eq!(server.spooled(spool, &[shorter]), SpoolProgress::Truncated);
    }

    #[test]
    fn another_primary_goes_on_where_the_last_one_was() {
        let spool = tempfile::tempdir().unwrap();
        let old = Server::new();
        let new = Server::new();
        let spool = spool.path();
        old.spooled(spool, &[old.write("binlog.000001", &log(&[], &gtids(7, 1..=5)))]);
        let copied_at_3 = new.write("binlog.000001", &log(&[], &gtids(7, 3..=4)));
        let promoted = [gtids(7, 5..=6), gtids(9, 7..=8)].concat();
        let promoted = new.write("binlog.000002", &log(&gtids(7, 4..=4), &promoted));
        let later = new.write(
            "binlog.000003",
            &log(&[gtids(7, 6..=6), gtids(9, 8..=8)].concat(), &gtids(9, 9..=9)),
        );
        assert_eq!(new.spooled(spool, &[copied_at_3, promoted, later.clone()]), up(9, 9));
        let span = |n: u32, from, to| (log_name(n), from, to);
        assert_eq!(spans(spool), [span(1, 0, 5), span(2, 4, 8), span(3, 8, 9)]);
        // Mainstay was stopped for so long that the server has deleted the next logs.
        let much_later = new.write("binlog.000009", &log(&gtids(9, 30..=30), &gtids(9, 31..=31)));
        assert_eq!(new.spooled(spool, &[much_later]), SpoolProgress::Gap);
    }
}
