//! Reads the last transactions from the binary logs of a data directory.

use super::{
    events::query_text,
    walk::{FIRST_EVENT_OFFSET, walk},
};
use mainstay_drivers::{Result, files};
use std::path::{Path, PathBuf};

const QUERY_EVENT: u8 = 2;
/// The event types that end a transaction: a commit, an XA prepare, and a compressed transaction.
const END_EVENTS: [u8; 3] = [16, 38, 40];
/// The starts of the logged statements after which a transaction is still open.
const INSIDE_A_TRANSACTION: [&[u8]; 4] = [b"BEGIN", b"XA START", b"XA END", b"SAVEPOINT"];

/// The event types that differ between MariaDB and MySQL.
pub(crate) struct EventTypes {
    /// The type of the event that lists the GTIDs of earlier files.
    pub list: u8,
    /// The type of the event that begins a transaction.
    pub gtid: u8,
}

/// Reads the newest log that has its GTID list, and returns the body of that event. `visit` gets
/// the server ID and the GTID event of each complete transaction in the log. Returns `None` if no
/// log has such a list.
pub(crate) fn read_newest_log(
    data: &Path,
    types: &EventTypes,
    mut visit: impl FnMut(u32, &[u8]),
) -> Result<Option<Vec<u8>>> {
    let numbered = |path: PathBuf| {
        Some((
            path.file_name()?.to_str()?.strip_prefix("binlog.")?.parse::<u64>().ok()?,
            path.clone(),
        ))
    };
    let mut logs: Vec<(u64, PathBuf)> =
        files::read_dir(data)?.flatten().filter_map(|entry| numbered(entry.path())).collect();
    logs.sort();
    for (_, log) in logs.iter().rev() {
        let mut list = None;
        let mut open_transaction = None;
        walk(
            log,
            (FIRST_EVENT_OFFSET, files::metadata(log)?.len()),
            &[types.list, types.gtid, QUERY_EVENT],
            |event| {
                if event.kind == types.list {
                    list.get_or_insert_with(|| event.body.to_vec());
                } else if event.kind == types.gtid {
                    open_transaction = Some((event.server, event.body.to_vec()));
                } else if let Some((server, gtid)) =
                    open_transaction.take_if(|_| ends_transaction(event.kind, event.body))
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

/// Whether this event is the last of its transaction: one of [`END_EVENTS`], or a statement that is
/// not in [`INSIDE_A_TRANSACTION`], such as DDL.
fn ends_transaction(kind: u8, body: &[u8]) -> bool {
    let is_standalone =
        |statement: &[u8]| !INSIDE_A_TRANSACTION.iter().any(|start| statement.starts_with(start));
    END_EVENTS.contains(&kind) || kind == QUERY_EVENT && query_text(body).is_some_and(is_standalone)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{super::walk::encode_event, *};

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
