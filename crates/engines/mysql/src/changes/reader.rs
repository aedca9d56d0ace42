//! Reads the changes from the binary logs in the spool. Transactions are numbered as in the spool,
//! so those that the logs of a new primary repeat are skipped by their numbers.

use super::{
    catalog::Catalog,
    row_events::ROW_EVENTS,
    transaction::{Outcome, Transaction, Writes, XA_PREPARE_EVENT},
};
use crate::{
    binlog::{
        end::{QUERY_EVENT, TransactionEnd},
        events::{self, TABLE_MAP},
        spool::{self, SpooledLog},
        walk::{Event, FIRST_EVENT_OFFSET, walk},
    },
    mysql,
};
use mainstay_drivers::{Result, changes::ChangeSink};
use mainstay_model::{Error, Time, change::Change, node::TRANSACTION_BYTES};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io, path::Path};

const FORMAT_EVENT: u8 = 15;
/// The events that begin a transaction: MariaDB's, and MySQL's plain, anonymous and tagged GTID.
const GTID_EVENTS: [u8; 4] = [events::GTID, mysql::events::GTID, 34, 42];
const CHECKSUM_BYTES: usize = 4;

/// What one call of the reader leaves for the next.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The number of the last transaction that was read.
    count: u64,
    /// The [`SpooledLog::source`] that has it, and the offset at which it ends.
    place: Option<(String, u64)>,
    /// The time of the last change.
    last_at: Time,
    /// The XA transactions that are prepared, by their XIDs.
    prepared: BTreeMap<String, Writes>,
    pub catalog: Catalog,
}

impl State {
    /// Returns the state with which reading begins after the transaction with this number.
    pub fn after(count: u64) -> State {
        State { count, ..State::default() }
    }
}

/// A transaction whose end was not read yet.
struct Open {
    number: u64,
    gtid: String,
    at: Time,
    end: TransactionEnd,
    content: Transaction,
}

impl Open {
    /// Begins at a GTID event that follows the transaction with the number `previous`. `None` for
    /// one that the spool does not count, which only an administrator can write.
    fn begin(event: &Event<'_>, previous: u64) -> Option<Open> {
        let mut content = Transaction::default();
        let (number, gtid, at) = if event.kind == mysql::events::GTID {
            let transaction = mysql::events::parse_transaction(event)?;
            (previous + 1, transaction.gtid(), transaction.committed)
        } else {
            // The position of a larger number would overflow.
            let gtid = events::parse_gtid(event).filter(|gtid| gtid.number < 1 << 53)?;
            if events::is_uncommitted_alter(event.body) {
                content.outcome = Outcome::RolledBack;
            }
            (gtid.number, gtid.position().text, Time(0).plus_seconds(event.second.into()))
        };
        let end = TransactionEnd::after_gtid(event.kind, event.body);
        Some(Open { number, gtid, at, end, content })
    }
}

pub(super) struct Reader {
    pub state: State,
    pub sink: ChangeSink,
    /// The number of the last transaction to read.
    pub last: u64,
    /// No transaction was committed later, whatever a session has set as its `timestamp`.
    pub now: Time,
}

impl Reader {
    pub fn read(mut self, spool: &Path) -> Result<State> {
        for log in spool::list(spool)? {
            if log.end_count().min(self.last) <= self.state.count {
                continue;
            }
            if log.from > self.state.count {
                self.skip_to(log.from.min(self.last))?;
            }
            self.read_log(&spool.join(log.name()), &log)?;
        }
        Ok(self.state)
    }

    /// Reports the transactions up to `number` as one change that could not be read.
    fn skip_to(&mut self, number: u64) -> Result<()> {
        let mut content = Transaction::default();
        content.writes.is_incomplete = true;
        let at = if self.state.last_at == Time::default() { self.now } else { self.state.last_at };
        self.state.place = None;
        self.finish(Open {
            number,
            gtid: String::new(),
            at,
            end: TransactionEnd::default(),
            content,
        })
    }

    fn read_log(&mut self, path: &Path, log: &SpooledLog) -> Result<()> {
        let failed =
            |e| Error::from(e).context(format!("reading the binary log {}", path.display()));
        let source = log.source();
        let (start, mut previous) = match &self.state.place {
            Some((known, offset)) if *known == source => (*offset, self.state.count),
            _ => (FIRST_EVENT_OFFSET, log.from),
        };
        let checksum_bytes = checksum_bytes(path, log.bytes).map_err(failed)?;
        let mut open: Option<Open> = None;
        let mut take = |event: Event<'_>| -> Result<bool> {
            let length = event.body.len().saturating_sub(checksum_bytes);
            let event = Event { body: &event.body[..length], ..event };
            if GTID_EVENTS.contains(&event.kind) {
                // An event of an unknown type has ended the last transaction.
                if let Some(mut unended) = open.take() {
                    unended.content.writes.is_incomplete = true;
                    self.finish(unended)?;
                    self.state.place = Some((source.clone(), event.offset));
                }
                let Some(next) = Open::begin(&event, previous) else { return Ok(true) };
                previous = next.number;
                open = Some(next).filter(|next| next.number > self.state.count);
                return Ok(previous <= self.last);
            }
            let Some(current) = &mut open else { return Ok(true) };
            current.content.add_event(event.kind, event.body);
            if let Some(ended) = open.take_if(|open| open.end.is_last(event.kind, event.body)) {
                self.finish(ended)?;
                self.state.place = Some((source.clone(), event.offset + event.size));
            }
            Ok(true)
        };
        let wanted = [&GTID_EVENTS[..], &ROW_EVENTS, &[QUERY_EVENT, TABLE_MAP, XA_PREPARE_EVENT]];
        let mut taken = Ok(true);
        // A transaction that is still open at the end was cut off by a crash, and never committed.
        let walked = walk(path, (start, log.bytes), &wanted.concat(), |event| {
            taken = take(event);
            Ok(matches!(taken, Ok(true)))
        });
        taken.and(walked.map_err(failed))
    }

    /// Passes a transaction on as a change, if it has committed anything that is listed.
    fn finish(&mut self, Open { number, gtid, at, content, .. }: Open) -> Result<()> {
        let state = &mut self.state;
        state.count = number;
        let writes = match content.outcome {
            Outcome::Committed => content.writes,
            Outcome::RolledBack => return Ok(()),
            Outcome::Prepared(xid) => {
                state.prepared.insert(xid, content.writes);
                return Ok(());
            }
            Outcome::RollsBackPrepared(xid) => {
                state.prepared.remove(&xid);
                return Ok(());
            }
            // It may have been prepared before reading began.
            Outcome::CommitsPrepared(xid) => state
                .prepared
                .remove(&xid)
                .unwrap_or(Writes { counts: vec![], is_incomplete: true }),
        };
        let mut effects = vec![];
        for (name, action) in content.actions {
            for effect in state.catalog.apply(number, name, action) {
                // A rename may pass through the same name twice.
                if !effects.contains(&effect) {
                    effects.push(effect);
                }
            }
        }
        effects.extend(state.catalog.count(writes.counts));
        let is_incomplete = writes.is_incomplete;
        if is_incomplete {
            state.catalog.invalidate(self.now);
        } else if effects.is_empty() {
            return Ok(());
        }
        state.last_at = at.min(self.now).max(Time(state.last_at.micros() + 1));
        let position = number * TRANSACTION_BYTES;
        (self.sink)(Change {
            at: state.last_at,
            position,
            transaction: gtid,
            effects,
            is_incomplete,
        })
    }
}

/// Returns the size of the checksum with which each event of a log ends. The first event has the
/// algorithm in the byte before its own checksum.
fn checksum_bytes(log: &Path, size: u64) -> io::Result<usize> {
    let mut has_checksums = false;
    walk(log, (FIRST_EVENT_OFFSET, size), &[FORMAT_EVENT], |event| {
        has_checksums = event.body.iter().nth_back(CHECKSUM_BYTES) == Some(&1);
        Ok(false)
    })?;
    Ok(if has_checksums { CHECKSUM_BYTES } else { 0 })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::{
        super::row_events::written::{rows, table_map},
        *,
    };
    use crate::binlog::walk::encode_event;
    use mainstay_model::{NodeId, node::WalPosition};
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::sync::mpsc;

    /// Encodes MariaDB's events, all of the same second. A number begins a transaction, `-N` deletes
    /// rows, `commit` is the event of that name, and all else is a statement.
    fn log(events: &str) -> Vec<u8> {
        let event = |kind, body: &[u8]| encode_event(kind, 9, 7, body);
        let encode = |text: &str| match text.parse::<i64>() {
            Ok(count @ ..0) => {
                [event(TABLE_MAP, &table_map("t")), event(25, &rows(-count as usize))].concat()
            }
            Ok(number) => event(events::GTID, &[&number.to_le_bytes()[..], &[0; 11]].concat()),
            Err(_) if text == "commit" => event(16, &[0; 8]),
            Err(_) => event(QUERY_EVENT, &[&[0; 14][..], text.as_bytes()].concat()),
        };
        let events = Vec::from_iter(events.split("; ").map(encode)).concat();
        [b"\xfebin".to_vec(), event(FORMAT_EVENT, &[0; 80]), events].concat()
    }

    /// Writes logs, each with the numbers of the transactions before it and at its end.
    fn write_spool(spool: &Path, logs: &[(u64, u64, Vec<u8>)]) {
        let mut list = vec![];
        for (number, (from, to, bytes)) in logs.iter().enumerate() {
            std::fs::write(spool.join(format!("binlog.{number:08}")), bytes).unwrap();
            let last = WalPosition::from_transactions(String::new(), String::new(), *to);
            list.push(serde_json::json!({
                "number": number, "node": NodeId::new(), "file": "binlog.000001",
                "from": from, "last": last, "bytes": bytes.len(),
            }));
        }
        std::fs::write(spool.join("list.json"), serde_json::to_vec(&list).unwrap()).unwrap();
    }

    /// Reads up to each of these numbers in turn.
    fn read(spool: &Path, lasts: &[u64]) -> Vec<Change> {
        let (sender, changes) = mpsc::channel();
        let mut state = State::after(0);
        for &last in lasts {
            let sender = sender.clone();
            let sink = Box::new(move |change| sender.send(change).map_err(Error::internal));
            let next = Reader { state, sink, last, now: Time(i64::MAX) }.read(spool).unwrap();
            state = serde_json::from_slice(&serde_json::to_vec(&next).unwrap()).unwrap();
        }
        changes.try_iter().collect()
    }

    const SAVEPOINTS: &str = "3; -1; SAVEPOINT `A`; -5; SAVEPOINT b; -7; ROLLBACK TO a; -2; commit";

    #[test]
    fn each_committed_transaction_is_reported_once() {
        let spool = tempfile::tempdir().unwrap();
        let crashed = log("1; -1; commit; 2; -2; commit; 3; -9");
        let promoted = log(&format!("2; -2; commit; {SAVEPOINTS}; 4; -9; ROLLBACK"));
        let after_gap = log("7; DELETE FROM t; commit; 8; -8; commit");
        write_spool(spool.path(), &[(0, 3, crashed), (1, 4, promoted), (6, 8, after_gap)]);
        let all = read(spool.path(), &[8]);
        let seen = all.iter().map(|change| {
            let rows = change.effects.first().and_then(|effect| effect.rows);
            (change.position / TRANSACTION_BYTES, rows, change.is_incomplete)
        });
        let counted = |number, rows| (number, Some(rows), false);
        assert_eq!(
            Vec::from_iter(seen),
            [
                counted(1, 1),
                counted(2, 2),
                counted(3, 3),
                (6, None, true),
                (7, None, true),
                counted(8, 8)
            ]
        );
        assert!(all.iter().zip(9_000_000..).all(|(change, micros)| change.at == Time(micros)));
        assert_eq!(read(spool.path(), &[1, 1, 2, 3, 4, 6, 7, 8, 8]), all);
    }

    #[test]
    fn damaged_logs_never_panic() {
        let spool = tempfile::tempdir().unwrap();
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for _ in 0..2000 {
            let mut bytes = log(&format!("1; DROP TABLE a; commit; 2; XA COMMIT x; {SAVEPOINTS}"));
            for _ in 0..random.random_range(1..8) {
                let index = random.random_range(0..bytes.len());
                bytes[index] = random.random();
            }
            write_spool(spool.path(), &[(0, 3, bytes)]);
            let changes = read(spool.path(), &[2, 3]);
            assert!(changes.is_sorted_by(|a, b| a.position < b.position && a.at < b.at));
        }
    }
}
