//! Parses a MySQL binary log: its transactions, and the GTID set of all earlier logs, with which
//! the file begins.

use crate::binlog::walk::{Event, FIRST_EVENT_OFFSET, read_u64, walk};
use mainstay_drivers::Result;
use mainstay_model::{Error, Time};
use std::{io, path::Path};

/// The offsets of the fields in the body of a GTID event.
pub(super) const SERVER_UUID_AT: usize = 1;
const NUMBER_AT: usize = 17;
pub(super) const NUMBER_END: usize = 25;
const IMMEDIATE_TIME_AT: usize = 42;
const ORIGINAL_TIME_AT: usize = 49;

/// The type of the event with the GTID set of all earlier logs.
pub(super) const PREVIOUS_GTIDS: u8 = 35;
/// The type of the event that begins a transaction. A tagged GTID, which only administrators can
/// assign, has another type.
pub(crate) const GTID: u8 = 33;
/// This bit of the immediate commit time says that the original commit time follows.
const HAS_ORIGINAL_TIME: u64 = 1 << 55;

pub(crate) struct Transaction {
    /// The offset in the file.
    pub offset: u64,
    /// The commit time on the server where the transaction originated.
    pub committed: Time,
    /// The UUID of the server where the transaction originated. With `number`, it forms the GTID.
    pub server: [u8; 16],
    pub number: u64,
}

impl Transaction {
    pub fn gtid(&self) -> String {
        format!("{}:{}", format_uuid(&self.server), self.number)
    }
}

/// The content of a binary log, or of a part of one.
#[derive(Default)]
pub(super) struct Events {
    /// The GTID set of all earlier logs. Only the start of a file has it.
    pub before: Option<String>,
    pub transactions: Vec<Transaction>,
}

/// Reads the events between two offsets.
pub(super) fn read(log: &Path, from: u64, to: u64) -> Result<Events> {
    let mut events = Events::default();
    let walked = walk(log, (from, to), &[GTID, PREVIOUS_GTIDS], |event| {
        match event.kind {
            PREVIOUS_GTIDS => events.before = Some(decode_gtid_set(event.body)?),
            GTID => events.transactions.extend(parse_transaction(&event)),
            _ => {}
        }
        Ok(true)
    });
    walked.map(|()| events).map_err(read_error(log))
}

/// Returns the GTID set of all logs before this one.
pub(super) fn previous_gtids(log: &Path) -> Result<String> {
    let mut before = None;
    let walked = walk(log, (FIRST_EVENT_OFFSET, u64::MAX), &[PREVIOUS_GTIDS], |event| {
        if event.kind == PREVIOUS_GTIDS {
            before = Some(decode_gtid_set(event.body)?);
        }
        Ok(before.is_none())
    });
    walked.map(|()| before.unwrap_or_default()).map_err(read_error(log))
}

fn read_error(log: &Path) -> impl Fn(io::Error) -> Error {
    move |e| Error::from(e).context(format!("reading the binary log {}", log.display()))
}

/// Parses a GTID event: flags, the server's UUID, the number, two logical timestamps, and the
/// commit time as 7 bytes of microseconds.
pub(crate) fn parse_transaction(event: &Event<'_>) -> Option<Transaction> {
    let time = |offset: usize| {
        let mut bytes = [0; 8];
        bytes[..7].copy_from_slice(event.body.get(offset..offset + 7)?);
        Some(u64::from_le_bytes(bytes))
    };
    let committed = match time(IMMEDIATE_TIME_AT)? {
        immediate if immediate & HAS_ORIGINAL_TIME == 0 => immediate,
        _ => time(ORIGINAL_TIME_AT)?,
    };
    let committed = match i64::try_from(committed) {
        Ok(micros) if micros > 0 => Time::from_micros(micros),
        // The originating server did not record the time.
        _ => Time(0).plus_seconds(event.second.into()),
    };
    Some(Transaction {
        offset: event.offset,
        committed,
        server: *event.body.get(SERVER_UUID_AT..NUMBER_AT)?.first_chunk()?,
        number: read_u64(event.body.get(NUMBER_AT..NUMBER_END)?),
    })
}

/// Decodes a binary GTID set into the server's notation: `UUID:1-5:7-7,…`. The set begins with the
/// number of servers. Each has its UUID (16 bytes), the number of its ranges, and the start and
/// exclusive end of each range. All numbers have 8 bytes.
pub(super) fn decode_gtid_set(bytes: &[u8]) -> io::Result<String> {
    let truncated = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the set of earlier transactions is not readable",
        )
    };
    let number = |offset: usize| bytes.get(offset..offset + 8).map(read_u64);
    let servers = number(0).filter(|count| *count < 1 << 32).ok_or_else(truncated)?;
    let mut offset = 8;
    let mut members = vec![];
    for _ in 0..servers {
        let mut member = format_uuid(bytes.get(offset..offset + 16).ok_or_else(truncated)?);
        let ranges = number(offset + 16).ok_or_else(truncated)?;
        offset += 24;
        for _ in 0..ranges {
            let (from, end) = number(offset).zip(number(offset + 8)).ok_or_else(truncated)?;
            member += &format!(":{from}-{}", end.saturating_sub(1));
            offset += 16;
        }
        members.push(member);
    }
    Ok(members.join(","))
}

/// Formats 16 bytes as a UUID.
pub(super) fn format_uuid(bytes: &[u8]) -> String {
    let digits = hex::encode(bytes);
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

/// Builds binary logs for tests.
#[cfg(test)]
pub(super) mod written {
    use super::*;
    use crate::binlog::walk::encode_event as event;

    pub fn numbers(numbers: &[u64]) -> Vec<u8> {
        numbers.iter().flat_map(|n| n.to_le_bytes()).collect()
    }

    /// A file that begins after the first `before` transactions of a server and has the next
    /// `count`, each committed in the second of its number.
    pub fn log(server: u8, before: u64, count: u64) -> Vec<u8> {
        let set = [numbers(&[1]), vec![server; 16], numbers(&[1, 1, before + 1])].concat();
        let set = if before == 0 { numbers(&[0]) } else { set };
        let mut all = [
            b"\xfebin".to_vec(),
            event(15, 0, 1, &[7; 80]),
            event(PREVIOUS_GTIDS, 0, 1, &[set, vec![0; 4]].concat()),
        ]
        .concat();
        for number in before + 1..=before + count {
            let time = (number * 1_000_000).to_le_bytes();
            let body =
                [&[0][..], &[server; 16], &number.to_le_bytes(), &[0; 17], &time[..7], &[9; 12]]
                    .concat();
            all.extend([event(GTID, 5, 1, &body), event(2, 5, 1, b"what was written")].concat());
        }
        all
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{written::log, *};

    #[test]
    fn transactions_are_found_and_what_came_before_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("binlog.000001");
        let bytes = log(0xab, 4, 3);
        std::fs::write(&path, &bytes).unwrap();
        let found = read(&path, FIRST_EVENT_OFFSET, bytes.len() as u64).unwrap();
        let server = "abababab-abab-abab-abab-abababababab";
        assert_eq!(
            (previous_gtids(&path).unwrap(), found.before.unwrap()),
            (format!("{server}:1-4"), format!("{server}:1-4"))
        );
        let seen: Vec<_> = found.transactions.iter().map(|t| (t.gtid(), t.committed)).collect();
        assert_eq!(seen, [5, 6, 7].map(|n| (format!("{server}:{n}"), Time(0).plus_seconds(n))));
        let rest = read(&path, found.transactions[1].offset, bytes.len() as u64 - 1).unwrap();
        assert_eq!(
            (rest.before, rest.transactions.len()),
            (None, 2),
            "a crash has cut the last event off, but not its beginning"
        );
        assert!(decode_gtid_set(&[1, 0, 0]).is_err());
    }

    #[test]
    fn a_transaction_of_another_server_was_committed_there() {
        let time = |micros: u64| micros.to_le_bytes()[..7].to_vec();
        let body = [vec![0; 42], time(9_000_000 | HAS_ORIGINAL_TIME), time(3_000_000), vec![0; 8]]
            .concat();
        let event = |body| Event { size: 0, offset: 4, second: 5, kind: GTID, server: 1, body };
        assert_eq!(parse_transaction(&event(&body)).unwrap().committed, Time(0).plus_seconds(3));
        assert_eq!(parse_transaction(&event(&[0; 60])).unwrap().committed, Time(0).plus_seconds(5));
    }
}
