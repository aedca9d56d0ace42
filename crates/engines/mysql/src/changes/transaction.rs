//! Collects what the events of one transaction do.

use super::{
    ddl::{self, Actions},
    row_events::{ROW_EVENTS, TableMap, effect_kind, table_id},
};
use crate::binlog::{
    end::QUERY_EVENT,
    events::{TABLE_MAP, query_database, query_text},
    walk::read_u64,
};
use mainstay_model::change::EffectKind;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// Its body begins with a byte that is 1 for `XA COMMIT … ONE PHASE`.
pub(super) const XA_PREPARE_EVENT: u8 = 38;
/// The events that change nothing themselves: a stop or rotation of the log, the context of a
/// statement, a commit, the text of a row event's statement, a change of a group's members, and
/// MariaDB's checkpoint.
const HARMLESS_EVENTS: [u8; 12] = [3, 4, 5, 13, 14, 16, 28, 29, 36, 37, 160, 161];

#[derive(Serialize, Deserialize)]
pub(super) struct RowCount {
    pub database: String,
    pub table: String,
    pub kind: EffectKind,
    pub rows: u64,
}

/// The rows that a transaction has written.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Writes {
    pub counts: Vec<RowCount>,
    /// Whether any event could not be read.
    pub is_incomplete: bool,
}

/// How a transaction ends. The names are XIDs, as the log prints them.
#[derive(Default)]
pub(super) enum Outcome {
    #[default]
    Committed,
    RolledBack,
    Prepared(String),
    CommitsPrepared(String),
    RollsBackPrepared(String),
}

#[derive(Default)]
pub(super) struct Transaction {
    pub actions: Actions,
    pub writes: Writes,
    pub outcome: Outcome,
    xid: String,
    tables: HashMap<usize, TableMap>,
    /// The length that `journal` had at each savepoint, by its name in lower case.
    savepoints: HashMap<String, usize>,
    /// What was added to `writes` since the first savepoint: the index of a count, and rows.
    journal: Vec<(usize, u64)>,
}

impl Transaction {
    /// Takes the next event. `body` is without its checksum.
    pub fn add_event(&mut self, kind: u8, body: &[u8]) {
        let read = match kind {
            QUERY_EVENT => self.add_statement(body),
            TABLE_MAP => self.add_table(body),
            XA_PREPARE_EVENT => body.first().map(|is_one_phase| {
                if *is_one_phase == 0 {
                    self.outcome = Outcome::Prepared(self.xid.clone());
                }
            }),
            _ if ROW_EVENTS.contains(&kind) => self.add_rows(kind, body),
            _ => HARMLESS_EVENTS.contains(&kind).then_some(()),
        };
        self.writes.is_incomplete |= read.is_none();
    }

    fn add_table(&mut self, body: &[u8]) -> Option<()> {
        let id = table_id(body)?;
        self.tables.remove(&id);
        self.tables.insert(id, TableMap::parse(body)?);
        Some(())
    }

    fn add_rows(&mut self, event: u8, body: &[u8]) -> Option<()> {
        /// MariaDB may end a statement with an event without rows, which has this ID.
        const NO_TABLE: usize = 0xff_ffff;
        let id = table_id(body)?;
        let Some(map) = self.tables.get(&id) else { return (id == NO_TABLE).then_some(()) };
        let rows = map.count_rows(event, body)?;
        let kind = effect_kind(event);
        let counts = &mut self.writes.counts;
        let is_same =
            |c: &RowCount| c.kind == kind && c.table == map.table && c.database == map.database;
        let index = counts.iter().rposition(is_same).unwrap_or_else(|| {
            let database = map.database.clone();
            counts.push(RowCount { database, table: map.table.clone(), kind, rows: 0 });
            counts.len() - 1
        });
        counts[index].rows += rows;
        if !self.savepoints.is_empty() {
            self.journal.push((index, rows));
        }
        Some(())
    }

    fn add_statement(&mut self, body: &[u8]) -> Option<()> {
        let text = query_text(body)?;
        let after = |words: &str| {
            text.strip_prefix(words.as_bytes())
                .map(|rest| String::from_utf8_lossy(rest).to_lowercase())
        };
        // The server writes these statements itself, and always in the same way.
        if let Some(name) = after("SAVEPOINT ") {
            self.savepoints.insert(unquoted(&name), self.journal.len());
        } else if let Some(name) = after("ROLLBACK TO ") {
            let length = *self.savepoints.get(&unquoted(&name))?;
            for (index, rows) in self.journal.split_off(length.min(self.journal.len())) {
                self.writes.counts[index].rows -= rows;
            }
        } else if text == b"ROLLBACK" {
            // The rows of tables without transactions are logged by themselves.
            self.outcome = Outcome::RolledBack;
        } else if let Some(xid) = after("XA END ") {
            self.xid = xid;
        } else if let Some(xid) = after("XA COMMIT ") {
            self.outcome = Outcome::CommitsPrepared(xid);
        } else if let Some(xid) = after("XA ROLLBACK ") {
            self.outcome = Outcome::RollsBackPrepared(xid);
        } else {
            let database = String::from_utf8_lossy(query_database(body)?);
            self.actions.extend(ddl::parse(&database, text, has_backslash_escapes(body))?);
        }
        Some(())
    }
}

/// The quotes of a name depend on the session's settings.
fn unquoted(name: &str) -> String {
    name.trim_matches(['`', '"']).into()
}

/// Reads `sql_mode` from the session's variables in a query event. Each is a code and a value. They
/// begin at byte 13 with the flags (code 0, four bytes), which the mode follows (code 1).
fn has_backslash_escapes(body: &[u8]) -> bool {
    const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
    match body.get(13..) {
        Some([0, _, _, _, _, 1, mode @ ..]) => read_u64(mode) & NO_BACKSLASH_ESCAPES == 0,
        _ => true,
    }
}
