//! Asks the recovered server which files a table or database needs.

use super::relation::{FIRST_USER_OID, LARGE_OBJECTS, Relation};
use crate::{
    connect::{connect_admin_by_name, sql},
    extract::find::{INHERITANCE_TREE, Table, find_table, list_tables},
    names::Name,
    reader::Reader,
};
use mainstay_drivers::{Result, engine::Node, partial::OmittedFiles};
use mainstay_model::ErrorKind;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

const ACTION: &str = "listing the files that are needed";

/// Returns the omitted files that the table or database needs. One that does not exist needs none;
/// the step that reads it reports the error.
pub(super) async fn missing_files(
    node: &Node,
    database: &str,
    table: Option<&str>,
    omitted: &OmittedFiles,
) -> Result<BTreeSet<PathBuf>> {
    let session = match connect_admin_by_name(node, database).await {
        Err(e) if e.kind == ErrorKind::NotFound => return Ok(BTreeSet::new()),
        session => session?,
    };
    let Some(table_name) = table else {
        let paths = session
            .query_scalar("SELECT pg_relation_filepath(oid) FROM pg_class", &[])
            .await
            .map_err(sql(ACTION))?;
        return Ok(omitted_among(paths, omitted));
    };
    let all_tables = list_tables(&session).await?;
    let Ok(table) = find_table(table_name, &all_tables) else { return Ok(BTreeSet::new()) };
    let paths = session.query_scalar(&paths_query(), &[&table.id]).await.map_err(sql(ACTION))?;
    let missing = omitted_among(paths, omitted);
    if missing.is_empty() {
        plan_reading(node, database, table).await?;
    }
    Ok(missing)
}

/// Returns a query for the files that a copy of the table `$1` reads. Besides the table, those are
/// catalogues, sequences and the tables of extensions. Detaching a partition reads the tables that
/// refer to it, and TimescaleDB keeps compressed rows in tables that do not inherit from the
/// hypertable.
fn paths_query() -> String {
    format!(
        "WITH RECURSIVE own AS ({INHERITANCE_TREE}),
         referring (id) AS (
             SELECT conrelid
             FROM pg_constraint
             WHERE confrelid = $1 AND (SELECT relispartition FROM pg_class WHERE oid = $1)
             UNION
             SELECT inhrelid FROM pg_inherits JOIN referring ON inhparent = id
         ),
         chunks AS (
             SELECT oid, relname
             FROM pg_class
             WHERE relnamespace = to_regnamespace('_timescaledb_internal')
         ),
         heaps AS (
             TABLE own
             UNION
             TABLE referring
             UNION
             SELECT oid
             FROM pg_class
             WHERE oid < {FIRST_USER_OID} AND oid <> ALL (ARRAY{LARGE_OBJECTS:?}::oid[])
                 OR relkind = 'S'
             UNION
             SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
             UNION
             SELECT oid
             FROM chunks
             WHERE relname ~ 'compress' AND EXISTS (SELECT FROM chunks c JOIN own ON id = c.oid)
         ),
         toasted AS (TABLE heaps UNION SELECT reltoastrelid FROM pg_class JOIN heaps ON id = oid)
         SELECT pg_relation_filepath(id)
         FROM (
             TABLE toasted UNION SELECT indexrelid FROM pg_index JOIN toasted ON id = indrelid
         ) needed"
    )
}

fn omitted_among(paths: Vec<Option<String>>, omitted: &OmittedFiles) -> BTreeSet<PathBuf> {
    let needed: BTreeSet<Relation> =
        paths.iter().flatten().filter_map(|path| Relation::from_path(Path::new(path))).collect();
    omitted
        .keys()
        .filter(|path| Relation::from_path(path).is_some_and(|relation| needed.contains(&relation)))
        .cloned()
        .collect()
}

/// Plans a query of the table, to fail early if that needs an omitted file. Planning runs functions
/// of the table's owner, which may read any other table, and no catalogue shows that.
async fn plan_reading(node: &Node, database: &str, table: &Table) -> Result<()> {
    let reader = Reader::open(node, &Name::new(database.as_bytes())).await?;
    let explain = format!(
        "SET lock_timeout = '10s'; EXPLAIN SELECT * FROM {}.{}",
        table.quoted.0, table.quoted.1
    );
    reader
        .session
        .batch_execute(&explain)
        .await
        .map_err(sql("reading the table without the other tables"))
}
