//! Takes back a `DROP DATABASE` that had begun, but was not committed, where a replay ends.
//!
//! The statement marks the database as invalid, waits for a checkpoint, and only then deletes the
//! files. No rollback removes that mark, because the server has discarded the database's buffers.
//! A replay has discarded nothing, so the database is intact unless the backup had the mark already.

use crate::{
    cells::Cells,
    connect::{Session, sql},
    names::Name,
    partial::heap::{filenode_map, scan},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
};
use mainstay_engine_support::{private_file, remove_file};
use std::path::PathBuf;

const PG_DATABASE: u32 = 1262;
/// The offsets of two columns in a row of `pg_database`.
const OID_OFFSET: usize = 0;
const DATCONNLIMIT_OFFSET: usize = 80;
/// The connection limit that marks a database as invalid.
const INVALID: i32 = -2;

/// The file that has the OIDs of the backup's invalid databases during the replay.
fn list_path(node: &Node) -> PathBuf {
    node.paths.data.join("mainstay_invalid_databases")
}

/// Records which databases are invalid in the backup. It must run before the replay.
pub(super) async fn record_before_replay(node: &Node) -> Result<()> {
    let global = node.paths.data.join("global");
    let filenode = filenode_map(&global)?.get(&PG_DATABASE).copied().unwrap_or(PG_DATABASE);
    let lines = scan(&global, filenode, |row| {
        let is_invalid = row.oid(DATCONNLIMIT_OFFSET)?.cast_signed() == INVALID;
        is_invalid.then_some(format!("{}\n", row.oid(OID_OFFSET)?))
    })?;
    node.put_files(vec![private_file(list_path(node), lines.concat())]).await
}

/// Makes the databases valid again that the replay has marked. Returns a note for each database
/// that was marked, by the replay or before.
pub(super) async fn take_back(node: &Node, session: &Session) -> Result<Vec<String>> {
    const ACTION: &str = "looking for databases that were being dropped";
    const MARKED: &str =
        "SELECT oid, textsend(datname::text) FROM pg_database WHERE datconnlimit = $1 ORDER BY 2";
    const UNMARK: &str = "UPDATE pg_database SET datconnlimit = -1 WHERE oid = $1";
    let invalid_before = unblocked::read_to_string(list_path(node)).await?;
    let mut notes = vec![];
    for row in session.query(MARKED, &[&INVALID]).await.map_err(sql(ACTION))? {
        let oid: u32 = row.cell(0)?;
        let name = Name::new(row.cell(1)?);
        let was_invalid = invalid_before.lines().any(|line| line.parse() == Ok(oid));
        let has_files = files::is_file(node.paths.data.join(format!("base/{oid}/PG_VERSION")));
        if was_invalid || !has_files {
            notes.push(format!(
                "database {name} cannot be opened, because its DROP DATABASE began earlier; \
                 to get it back, restore to a time before that statement"
            ));
            continue;
        }
        session.execute(UNMARK, &[&oid]).await.map_err(sql(ACTION))?;
        notes.push(format!(
            "database {name} was being dropped then, and is back without a connection limit"
        ));
    }
    remove_file(&list_path(node)).await?;
    Ok(notes)
}
