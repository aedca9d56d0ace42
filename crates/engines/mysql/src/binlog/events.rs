//! Parses a MariaDB binary log: the offset, GTID and timestamp (in whole seconds) of each
//! transaction.

use super::walk::{Event, read_u32, read_u64, walk};
use crate::gtid::Gtid;
use mainstay_drivers::Result;
use mainstay_model::Error;
use std::path::Path;

/// The offsets of the fields in the body of a GTID event, which begins with the sequence number.
const DOMAIN_AT: usize = 8;
const GTID_FLAGS_AT: usize = 12;
/// The flag of a GTID event that has the ID of a group commit.
const IN_GROUP: u8 = 2;
/// The offsets of the fields in the body of a query event.
const DATABASE_LENGTH_AT: usize = 8;
const ERROR_CODE_AT: usize = 9;
const VARIABLES_LENGTH_AT: usize = 11;
const VARIABLES_AT: usize = 13;
/// An entry of a GTID list has the domain (4 bytes), the server ID (4) and the number (8).
const LIST_ENTRY_BYTES: usize = 16;

const QUERY: u8 = 2;
/// The type of the event that precedes a table's row events.
pub(crate) const TABLE_MAP: u8 = 19;
/// The type of the event that begins a transaction.
pub(crate) const GTID: u8 = 162;
/// The type of the event with the last GTID of each server before this file.
pub(crate) const GTID_LIST: u8 = 163;

/// What a replay needs to know about one transaction of a log.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Transaction {
    /// The offset in the file.
    pub offset: u64,
    /// The Unix time of its GTID event.
    pub second: i64,
    pub gtid: Gtid,
    /// The error with which its statement failed after it had changed something.
    pub error: Option<u16>,
    /// Whether the statement drops several objects. `DROP TABLE present, absent` fails and drops
    /// one table, but is logged with both names and without an error.
    pub drops_several: bool,
    /// Whether it has row events.
    pub has_rows: bool,
    /// `None` unless it is a half of an XA transaction.
    pub xa: Option<Xa>,
}

/// The two halves in which an XA transaction is logged, each with a checksum of its XID.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Xa {
    Prepared(u32),
    Ended(u32),
}

/// The content of a binary log, or of a part of one.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Events {
    /// The last GTID of the earlier logs. Only the start of a file has it.
    before: Option<Gtid>,
    pub transactions: Vec<Transaction>,
}

impl Events {
    /// Returns the number of the last transaction before the file. A server's first file has no
    /// GTID list, so its first transaction is used then.
    pub fn previous_number(&self) -> Option<u64> {
        let first = self.transactions.first().map(|t| t.gtid.number.saturating_sub(1));
        self.before.map(|gtid| gtid.number).or(first)
    }

    /// Returns the last GTID up to the end of these events.
    pub fn last(&self) -> Option<Gtid> {
        self.transactions.last().map(|t| t.gtid).or(self.before)
    }

    /// Whether another transaction has the number of this one: one of the two was lost with its
    /// primary.
    pub fn contradicts(&self, gtid: Gtid) -> bool {
        let known = self.before.into_iter().chain(self.transactions.iter().map(|t| t.gtid));
        known.filter(|other| other.number == gtid.number).any(|other| other != gtid)
    }
}

/// Reads the events between two offsets.
pub(super) fn read(path: &Path, from: u64, to: u64) -> Result<Events> {
    let mut events = Events::default();
    let walked = walk(path, (from, to), &[QUERY, GTID, GTID_LIST], |event| {
        add_event(&mut events, &event);
        Ok(true)
    });
    walked
        .map(|()| events)
        .map_err(|e| Error::from(e).context(format!("reading the binary log {}", path.display())))
}

/// Parses the body of a [`GTID_LIST`] event. Only the GTIDs of domain 0 are returned, because all
/// clusters write in that domain.
pub(crate) fn parse_gtid_list(body: &[u8]) -> Vec<Gtid> {
    // The four highest bits of the count are flags.
    let count = read_u32(body) & 0x0fff_ffff;
    let entries =
        body.get(4..).unwrap_or_default().chunks_exact(LIST_ENTRY_BYTES).take(count as usize);
    entries
        .filter(|entry| read_u32(entry) == 0)
        .map(|entry| Gtid { server: read_u32(&entry[4..]).into(), number: read_u64(&entry[8..]) })
        .collect()
}

/// Adds one event to `events`. A GTID event of domain 0 begins a transaction, and the events after
/// it add details to that transaction.
fn add_event(events: &mut Events, event: &Event<'_>) {
    let body = event.body;
    if event.kind == GTID_LIST {
        events.before = parse_gtid_list(body).into_iter().max_by_key(|gtid| gtid.number);
    } else if let Some(gtid) = parse_gtid(event) {
        events.transactions.push(Transaction {
            offset: event.offset,
            second: event.second.into(),
            gtid,
            error: None,
            drops_several: false,
            has_rows: false,
            xa: parse_xa(body),
        });
    } else if let Some(last) = events.transactions.last_mut() {
        last.has_rows |= event.kind == TABLE_MAP;
        // The error code follows the thread ID, the duration and the length of the database's name.
        if let (QUERY, Some(&[low, high])) =
            (event.kind, body.get(ERROR_CODE_AT..VARIABLES_LENGTH_AT))
        {
            last.error =
                last.error.or(Some(u16::from_le_bytes([low, high])).filter(|error| *error != 0));
            last.drops_several |= query_text(body).is_some_and(drops_several);
        }
    }
}

/// Returns the GTID of an event that begins a transaction of domain 0.
pub(crate) fn parse_gtid(event: &Event<'_>) -> Option<Gtid> {
    let domain = read_u32(event.body.get(DOMAIN_AT..GTID_FLAGS_AT)?);
    let gtid = Gtid { server: event.server.into(), number: read_u64(event.body) };
    (event.kind == GTID && domain == 0).then_some(gtid)
}

/// Whether a GTID event begins the start or the rollback of an `ALTER TABLE` that is logged in two
/// phases. More flags follow the first ones and the ID of a group commit.
pub(crate) fn is_uncommitted_alter(body: &[u8]) -> bool {
    const STARTED: u8 = 2;
    const ROLLED_BACK: u8 = 8;
    let Some(flags) = body.get(GTID_FLAGS_AT) else { return false };
    let more = body.get(if flags & IN_GROUP == 0 { 13 } else { 21 });
    parse_xa(body).is_none() && more.is_some_and(|more| more & (STARTED | ROLLED_BACK) != 0)
}

/// Returns the statement of a query event. It follows the fixed part, the session's variables, and
/// the database's name with a NUL.
pub(crate) fn query_text(body: &[u8]) -> Option<&[u8]> {
    let variables = u16::from_le_bytes(*body.get(VARIABLES_LENGTH_AT..)?.first_chunk()?);
    body.get(VARIABLES_AT + usize::from(variables) + usize::from(body[DATABASE_LENGTH_AT]) + 1..)
}

/// Returns the name of the database in which the statement of a query event ran.
pub(crate) fn query_database(body: &[u8]) -> Option<&[u8]> {
    let end = body.len() - query_text(body)?.len() - 1;
    body.get(end - usize::from(body[DATABASE_LENGTH_AT])..end)
}

/// Whether the statement is a `DROP` with a list of names. A comment may come first.
fn drops_several(statement: &[u8]) -> bool {
    let text = String::from_utf8_lossy(statement).to_ascii_uppercase();
    text.contains(',')
        && text
            .split(|c: char| !c.is_ascii_alphabetic())
            .find(|word| ["DROP", "CREATE", "ALTER"].contains(word))
            == Some("DROP")
}

/// Parses the XA part of a GTID event. After the number and the domain come flags, perhaps the ID
/// of a group commit, and the XID: its format, two lengths and its two parts.
fn parse_xa(body: &[u8]) -> Option<Xa> {
    const PREPARED: u8 = 64;
    const ENDED: u8 = 128;
    let flags = *body.get(GTID_FLAGS_AT).filter(|flags| **flags & (PREPARED | ENDED) != 0)?;
    // The flags end at byte 13. The ID of a group commit has 8 bytes.
    let id = body.get(if flags & IN_GROUP == 0 { 13 } else { 21 }..)?;
    // The format has 4 bytes, and each of the two lengths has one.
    let id = crc32c::crc32c(id.get(..6 + usize::from(*id.get(4)?) + usize::from(*id.get(5)?))?);
    Some(if flags & PREPARED == 0 { Xa::Ended(id) } else { Xa::Prepared(id) })
}

/// Builds binary logs for tests.
#[cfg(test)]
pub(super) mod written {
    use super::{super::walk::encode_event as event, *};

    /// A file that begins after `before` and has these transactions, each written in the second of
    /// its number.
    pub fn log(before: &[Gtid], transactions: &[Gtid]) -> Vec<u8> {
        let mut list = (before.len() as u32).to_le_bytes().to_vec();
        for gtid in before {
            list.extend(
                [&[0; 4][..], &(gtid.server as u32).to_le_bytes(), &gtid.number.to_le_bytes()]
                    .concat(),
            );
        }
        let mut all =
            [b"\xfebin".to_vec(), event(15, 0, 1, &[7; 80]), event(GTID_LIST, 0, 1, &list)]
                .concat();
        for gtid in transactions {
            let id = [&gtid.number.to_le_bytes()[..], &[0; 11]].concat();
            all.extend(event(GTID, gtid.number as u32, gtid.server as u32, &id));
            all.extend(event(2, gtid.number as u32, gtid.server as u32, &[0; 16]));
        }
        all
    }

    pub fn gtids(server: u64, numbers: std::ops::RangeInclusive<u64>) -> Vec<Gtid> {
        numbers.map(|number| Gtid { server, number }).collect()
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{
        super::walk::FIRST_EVENT_OFFSET,
        written::{gtids, log},
        *,
    };

    #[test]
    fn transactions_are_found_and_what_came_before_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("binlog.000001");
        let read_log = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            read(&path, FIRST_EVENT_OFFSET, bytes.len() as u64)
        };
        let found = read_log(&log(&gtids(7, 4..=5), &gtids(9, 6..=8))).unwrap();
        assert_eq!(
            (found.previous_number(), found.last()),
            (Some(5), Some(Gtid { server: 9, number: 8 }))
        );
        assert_eq!(found.transactions.iter().map(|t| t.second).collect::<Vec<_>>(), [6, 7, 8]);
        let bytes = std::fs::read(&path).unwrap();
        let second = found.transactions[1].offset;
        let rest = read(&path, second, bytes.len() as u64).unwrap();
        assert_eq!(rest.transactions, found.transactions[1..]);

        let first_of_a_copy = read_log(&log(&[], &gtids(9, 6..=6))).unwrap();
        assert_eq!(first_of_a_copy.previous_number(), Some(5));
        assert_eq!(read_log(&log(&[], &[])).unwrap(), Events::default());
        for cut in [1, 30] {
            assert_eq!(
                read_log(&bytes[..bytes.len() - cut]).unwrap(),
                found,
                "a crash has cut the last event off"
            );
        }
    }
}
