//! Advances the sequences of a live table that are behind those of the backup, as after `TRUNCATE …
//! RESTART IDENTITY`. They would repeat the numbers of the restored rows. No sequence goes back.

use super::{
    super::links::sequences_query,
    errors::{ACTION, row_error},
};
use crate::{
    cells::Cells,
    connect::{Session, literal, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio_postgres::Row;

/// The positions of the sequences in the restored data, by the name of their table.
pub(super) type SavedSequences = BTreeMap<String, Vec<SequencePosition>>;

/// A live sequence that is behind.
pub(super) struct LaggingSequence {
    /// The quoted name.
    pub name: String,
    /// 1 if it ascends, and -1 if it descends.
    way: i32,
    /// The last number that it has given to a restored row.
    wanted: i64,
}

/// The last number that the sequence of a column has given.
#[derive(Serialize, Deserialize)]
pub(super) struct SequencePosition {
    pub column: String,
    pub way: i32,
    pub last: i64,
}

impl SequencePosition {
    /// Returns the last number that the sequence may have given to one of the rows. A number beyond
    /// its position was chosen by hand, and could use the sequence up.
    pub fn last_number(&self, column: usize, rows: &[&undo::Row]) -> Option<i64> {
        let rank = |number: i64| i128::from(number) * i128::from(self.way);
        let number = |text: &[u8]| str::from_utf8(text).ok()?.parse().ok();
        let texts = rows.iter().filter_map(|row| row[column].as_deref());
        let numbers = texts.map(|text| number(text).unwrap_or(self.last));
        numbers.filter(|number| rank(*number) <= rank(self.last)).max_by_key(|n| rank(*n))
    }
}

/// Reads the positions of the sequences of the table with this OID and name.
pub(super) async fn positions(
    admin: &Session,
    table: u32,
    name: &str,
) -> Result<Vec<SequencePosition>> {
    let query = format!(
        "SELECT attname::text, way::int, last
         FROM ({}) s, pg_sequence_last_value(name::regclass) last
         WHERE relname = $2::text AND last IS NOT NULL",
        sequences_query("$1")
    );
    let position = |row: &Row| {
        Ok(SequencePosition { column: row.cell(0)?, way: row.cell(1)?, last: row.cell(2)? })
    };
    admin.query(&query, &[&table, &name]).await.map_err(sql(ACTION))?.iter().map(position).collect()
}

/// Finds the sequences of a live table's column that have not given the `wanted` number yet.
pub(super) async fn lagging(
    cluster: &Session,
    table: u32,
    name: &str,
    column: &str,
    wanted: i64,
) -> Result<Vec<LaggingSequence>> {
    let query = format!(
        "SELECT name, way::int
         FROM ({}) s JOIN pg_sequence ON seqrelid = name::regclass
         WHERE relname = $2::text
             AND attname = $3::text
             AND NOT seqcycle
             AND $4::bigint BETWEEN seqmin AND seqmax
             AND coalesce(pg_sequence_last_value(seqrelid) * way < $4::bigint * way, true)",
        sequences_query("$1")
    );
    let rows =
        cluster.query(&query, &[&table, &name, &column, &wanted]).await.map_err(sql(ACTION))?;
    let sequence =
        |row: &Row| Ok(LaggingSequence { name: row.cell(0)?, way: row.cell(1)?, wanted });
    rows.iter().map(sequence).collect()
}

impl LaggingSequence {
    /// `ALTER SEQUENCE` changes nothing, but keeps clients from taking numbers meanwhile.
    pub async fn advance(&self, cluster: &Session) -> Result<()> {
        let LaggingSequence { name, way, wanted } = self;
        let advance = format!(
            "ALTER SEQUENCE {name} NO CYCLE;
             SELECT setval({}, {wanted}) FROM {name} WHERE last_value::numeric * {way} <= {wanted}::numeric * {way}",
            literal(name)
        );
        cluster.batch_execute(&advance).await.map_err(row_error(name))
    }

    pub fn note(&self) -> String {
        format!(
            "sequence {} is advanced past {}, so that it does not repeat restored numbers",
            self.name, self.wanted
        )
    }
}
