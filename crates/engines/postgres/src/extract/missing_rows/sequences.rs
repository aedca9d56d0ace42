//! Advances the sequences of a live table that are behind those of the backup, as after `TRUNCATE …
//! RESTART IDENTITY`. They would repeat the numbers of the restored rows. No sequence goes back.

use super::{super::links::sequences_query, ACTION, row_error, staged::StagedTable};
use crate::{
    cells::Cells,
    connect::{Session, literal, sql},
};
use mainstay_drivers::Result;
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;

/// A live sequence that is behind.
pub(crate) struct LaggingSequence {
    /// The quoted name.
    pub name: String,
    /// 1 if it ascends, and -1 if it descends.
    way: i32,
    /// The last number that it had given in the backup.
    wanted: i64,
}

/// The last number that the sequence of a column has given.
#[derive(Serialize, Deserialize)]
pub(crate) struct SequencePosition {
    pub column: String,
    pub way: i32,
    pub last: i64,
}

/// Reads the positions of the sequences of the table with this OID and name.
pub(crate) async fn positions(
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
pub(crate) async fn lagging(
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

/// Finds the lagging sequences. `backup` and `cluster` are sessions of the administrator.
pub(super) async fn find(
    backup: &Session,
    cluster: &Session,
    table: &StagedTable,
) -> Result<Vec<LaggingSequence>> {
    let live = &table.live.table;
    let mut found = vec![];
    for position in positions(backup, table.original.id, &table.original.name).await? {
        if let Some(pair) = table.pairs.iter().find(|pair| pair.backup == position.column) {
            found.extend(lagging(cluster, live.id, &live.name, &pair.live, position.last).await?);
        }
    }
    Ok(found)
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
