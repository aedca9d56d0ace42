//! Counts a stopped server's transactions from its last binary log: the GTID set at the start of
//! the file, plus the transactions in it.
//!
//! That set lacks the transactions that came with a clone or a restore, as this server never logged
//! them. Their number differs between the nodes of a group, so it is saved to a file while the
//! server runs.

use super::{
    events::{self, PREVIOUS_GTIDS, decode_gtid_set},
    gtid,
};
use crate::binlog::{
    end::TransactionEnd,
    walk::{FIRST_EVENT_OFFSET, walk},
};
use mainstay_drivers::files;
use std::{
    io,
    path::{Path, PathBuf},
};

/// The file with the number of transactions that were never in this server's binary log.
pub(super) const UNLOGGED_COUNT_FILE: &str = "mainstay-copied.txt";
/// The length of the checksum at the end of each event.
const CHECKSUM_BYTES: usize = 4;

const QUERY: u8 = 2;
/// The event types that begin a transaction, without and with a tag.
const GTID_EVENTS: [u8; 2] = [events::GTID, 42];

/// Counts all transactions of a stopped server.
pub(super) fn count_transactions(data: &Path) -> io::Result<u64> {
    let saved = files::read_to_string(data.join(UNLOGGED_COUNT_FILE))
        .ok()
        .and_then(|text| text.trim().parse::<u64>().ok());
    let unlogged = saved.ok_or_else(|| {
        invalid_data("it is not noted how many transactions the server was copied with")
    })?;
    let last = log_path(data, read_index(data)?.lines().next_back())?;
    Ok(unlogged + count_in_log(&last, CountScope::All)?)
}

/// Counts the transactions in the binary logs that the server has deleted.
pub(super) fn count_deleted(data: &Path) -> io::Result<u64> {
    let first = log_path(data, read_index(data)?.lines().next())?;
    count_in_log(&first, CountScope::Before)
}

fn read_index(data: &Path) -> io::Result<String> {
    files::read_to_string(data.join("binlog.index"))
}

fn log_path(data: &Path, name: Option<&str>) -> io::Result<PathBuf> {
    let name = name.ok_or_else(|| invalid_data("the server has no binary log"))?;
    Ok(data.join(name.trim_start_matches("./")))
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Whether only the transactions before a log are counted, or also those in it.
#[derive(Clone, Copy, PartialEq)]
enum CountScope {
    Before,
    All,
}

/// Counts complete transactions. A crash may leave a partial one, which the server rolls back.
fn count_in_log(log: &Path, scope: CountScope) -> io::Result<u64> {
    let mut total = 0;
    let mut open_transaction: Option<TransactionEnd> = None;
    walk(
        log,
        (FIRST_EVENT_OFFSET, files::metadata(log)?.len()),
        &[QUERY, PREVIOUS_GTIDS],
        |event| {
            let body = &event.body[..event.body.len().saturating_sub(CHECKSUM_BYTES)];
            if event.kind == PREVIOUS_GTIDS {
                total += gtid::count_transactions(&decode_gtid_set(body)?);
                return Ok(scope == CountScope::All);
            }
            if GTID_EVENTS.contains(&event.kind) {
                open_transaction = Some(TransactionEnd::after_gtid(event.kind, body));
            } else if open_transaction.take_if(|end| end.is_last(event.kind, body)).is_some() {
                total += 1;
            }
            Ok(true)
        },
    )?;
    Ok(total)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{super::events::written::numbers, *};
    use crate::binlog::walk::encode_event;

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        encode_event(kind, 0, 0, &[body, &[0; CHECKSUM_BYTES]].concat())
    }

    fn query(statement: &str) -> Vec<u8> {
        event(QUERY, &[&[0; 14][..], statement.as_bytes()].concat())
    }

    fn log(events: &[Vec<u8>]) -> Vec<u8> {
        [&b"\xfebin"[..], &events.concat()].concat()
    }

    fn counted(events: &[Vec<u8>]) -> u64 {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("binlog.000001");
        std::fs::write(&path, log(events)).unwrap();
        count_in_log(&path, CountScope::All).unwrap()
    }

    /// Otherwise a recently cloned node would count as older than one that has been down for long.
    #[test]
    fn what_a_server_was_copied_with_counts() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, content: &[u8]| std::fs::write(dir.path().join(name), content).unwrap();
        let earlier = |to: u64| {
            event(
                PREVIOUS_GTIDS,
                &[numbers(&[1]), vec![7; 16], numbers(&[1, 901, to + 1])].concat(),
            )
        };
        let one_more = [event(33, b"gtid"), query("DROP TABLE t")];
        write("binlog.000002", &log(&[&[earlier(903)][..], &one_more].concat()));
        write("binlog.000003", &log(&[&[earlier(904)][..], &one_more].concat()));
        write("binlog.index", b"./binlog.000002\n./binlog.000003\n");
        assert_eq!(count_deleted(dir.path()).unwrap(), 3);
        assert!(
            count_transactions(dir.path()).unwrap_err().to_string().contains("not noted"),
            "nobody guesses"
        );
        write(UNLOGGED_COUNT_FILE, b"900\n");
        assert_eq!(count_transactions(dir.path()).unwrap(), 905);
    }

    #[test]
    fn what_was_committed_counts() {
        // The set has one server, with the numbers 1 to 7 and 10.
        let earlier = [numbers(&[1]), vec![7; 16], numbers(&[2, 1, 8, 10, 11])].concat();
        let mut log = vec![event(15, b"format"), event(PREVIOUS_GTIDS, &earlier)];
        assert_eq!(counted(&log), 8);
        log.extend([event(33, b"gtid"), query("BEGIN"), event(30, b"rows"), query("SAVEPOINT a")]);
        assert_eq!(counted(&log), 8, "it was not committed");
        log.push(event(16, b"xid"));
        log.extend([event(33, b"gtid"), query("DROP TABLE t")]);
        assert_eq!(counted(&log), 10);
        log.push(event(33, b"gtid")[..20].to_vec());
        assert_eq!(counted(&log), 10, "a crash left a piece");
    }
}
