//! Reads the last transactions from the binary logs of a data directory.

use super::{
    events::{self, query_text},
    walk::{FIRST_EVENT_OFFSET, walk},
};
use mainstay_drivers::{Result, files};
use std::path::{Path, PathBuf};

pub(crate) const QUERY_EVENT: u8 = 2;
/// The event types that end a transaction: a commit, an XA prepare, and a compressed transaction.
const END_EVENTS: [u8; 3] = [16, 38, 40];
/// The offset of the flags in MariaDB's GTID event.
const GTID_FLAGS_AT: usize = 12;
/// MariaDB's flag for a single statement that no commit follows.
const STANDALONE_FLAG: u8 = 1;

/// The event types that differ between MariaDB and MySQL.
pub(crate) struct EventTypes {
    /// The type of the event that lists the GTIDs of earlier files.
    pub list: u8,
    /// The type of the event that begins a transaction.
    pub gtid: u8,
}

/// Lists the binary logs of a data directory, oldest first.
pub(super) fn numbered_logs(data: &Path) -> Result<Vec<PathBuf>> {
    let numbered = |path: PathBuf| {
        Some((
            path.file_name()?.to_str()?.strip_prefix("binlog.")?.parse::<u64>().ok()?,
            path.clone(),
        ))
    };
    let mut logs: Vec<(u64, PathBuf)> =
        files::read_dir(data)?.flatten().filter_map(|entry| numbered(entry.path())).collect();
    logs.sort();
    Ok(logs.into_iter().map(|(_, log)| log).collect())
}

/// Reads the newest log that has its GTID list, and returns the body of that event. `visit` gets
/// the server ID and the GTID event of each complete transaction in the log. Returns `None` if no
/// log has such a list.
pub(crate) fn read_newest_log(
    data: &Path,
    types: &EventTypes,
    mut visit: impl FnMut(u32, &[u8]),
) -> Result<Option<Vec<u8>>> {
    for log in numbered_logs(data)?.iter().rev() {
        let mut list = None;
        let mut open_transaction = None;
        let mut end = TransactionEnd::default();
        walk(
            log,
            (FIRST_EVENT_OFFSET, files::metadata(log)?.len()),
            &[types.list, types.gtid, QUERY_EVENT],
            |event| {
                if event.kind == types.list {
                    list.get_or_insert_with(|| event.body.to_vec());
                } else if event.kind == types.gtid {
                    open_transaction = Some((event.server, event.body.to_vec()));
                    end = TransactionEnd::after_gtid(event.kind, event.body);
                } else if end.is_last(event.kind, event.body)
                    && let Some((server, gtid)) = open_transaction.take()
                {
                    visit(server, &gtid);
                }
                Ok(true)
            },
        )?;
        if list.is_some() {
            return Ok(list);
        }
    }
    Ok(None)
}

/// Follows the events of one transaction to find its last one. A single statement, such as DDL,
/// ends by itself. Anything else needs a commit or a rollback.
#[derive(Default)]
pub(crate) struct TransactionEnd {
    needs_commit: bool,
}

impl TransactionEnd {
    /// Starts at the transaction's GTID event. MariaDB logs no `BEGIN`, and has a flag in its place.
    pub fn after_gtid(kind: u8, body: &[u8]) -> Self {
        let is_group = body.get(GTID_FLAGS_AT).is_some_and(|flags| flags & STANDALONE_FLAG == 0);
        Self { needs_commit: kind == events::GTID && is_group }
    }

    /// Takes the next event, and returns whether the transaction ends with it.
    pub fn is_last(&mut self, kind: u8, body: &[u8]) -> bool {
        if kind != QUERY_EVENT {
            return END_EVENTS.contains(&kind);
        }
        let Some(statement) = query_text(body) else { return false };
        let starts_with = |words: &str| statement.starts_with(words.as_bytes());
        self.needs_commit |= starts_with("BEGIN") || starts_with("XA START");
        let is_end =
            ["COMMIT", "ROLLBACK", "XA COMMIT", "XA ROLLBACK"].into_iter().any(starts_with);
        !self.needs_commit || is_end && !starts_with("ROLLBACK TO")
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{super::walk::encode_event, *};

    /// Returns whether each of these statements ends the transaction.
    fn ends<const N: usize>(mut end: TransactionEnd, statements: [&str; N]) -> [bool; N] {
        statements.map(|text| end.is_last(QUERY_EVENT, &[&[0; 14][..], text.as_bytes()].concat()))
    }

    #[test]
    fn a_statement_inside_a_transaction_does_not_end_it() {
        let mysql = TransactionEnd::default;
        for inside in ["SAVEPOINT a", "ROLLBACK TO `a`", "CREATE TABLE t START TRANSACTION"] {
            assert_eq!(ends(mysql(), ["BEGIN", inside, "COMMIT"]), [false, false, true]);
        }
        assert_eq!(ends(mysql(), ["BEGIN", "ROLLBACK"]), [false, true]);
        assert_eq!(ends(mysql(), ["XA START 'a'", "XA END 'a'"]), [false, false]);
        assert_eq!(ends(mysql(), ["XA COMMIT 'a'"]), [true]);
        let mariadb = |flags| TransactionEnd::after_gtid(events::GTID, &[flags; 19]);
        assert_eq!(ends(mariadb(0), ["CREATE TABLE t", "COMMIT"]), [false, true]);
        assert_eq!(ends(mariadb(STANDALONE_FLAG), ["CREATE TABLE t"]), [true]);
    }

    #[test]
    fn a_transaction_counts_only_with_its_last_event() {
        let dir = tempfile::tempdir().unwrap();
        let query =
            |text: &str| encode_event(QUERY_EVENT, 0, 7, &[&[0; 14][..], text.as_bytes()].concat());
        let gtid = |number: u8| encode_event(33, 0, 7, &[number]);
        let events = [
            gtid(1),
            query("CREATE TABLE t"),
            gtid(2),
            query("BEGIN"),
            encode_event(30, 0, 7, &[1; 50]),
            encode_event(16, 0, 7, &[0; 8]),
        ];
        let log = [b"\xfebin".to_vec(), encode_event(35, 0, 7, b"list"), events.concat()].concat();
        std::fs::write(dir.path().join("binlog.000010"), b"\xfebin").unwrap();
        std::fs::write(dir.path().join("binlog.index"), "").unwrap();
        let last = |bytes: &[u8]| {
            std::fs::write(dir.path().join("binlog.000009"), bytes).unwrap();
            let mut numbers = vec![];
            let list =
                read_newest_log(dir.path(), &EventTypes { list: 35, gtid: 33 }, |_, gtid| {
                    numbers.push(gtid[0])
                })
                .unwrap();
            list.map(|_| numbers)
        };
        assert_eq!(last(&log), Some(vec![1, 2]));
        assert_eq!(last(&log[..log.len() - 1]), Some(vec![1]));
        assert_eq!(last(&[&log[..log.len() - 27], &[0; 27]].concat()), Some(vec![1]));
        assert_eq!(last(&[]), None);
    }
}
