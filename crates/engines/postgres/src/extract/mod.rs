//! Restores one table, with its partitions, indexes, sequences, owner and grants, or one whole
//! database ([`whole_database`]), from an isolated instance of a backup into the running cluster.
//!
//! In the isolated instance, the table is moved to a uniquely named staging schema. `pg_dump` and
//! `pg_restore` copy that schema into the cluster, and one transaction then moves the table to its
//! final schema.

mod browse;
mod catalogue;
mod copy;
mod driver;
mod final_schema;
pub(crate) mod find;
mod links;
mod rows;
mod transfer;
mod whole_database;

use crate::{
    cells::{Cells, first_column},
    connect::{Session, ident, sql},
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};

/// The ids of the table `$1` and of its partitions.
const TREE: &str =
    "SELECT relid::oid AS id FROM pg_partition_tree($1::oid::regclass) UNION SELECT $1::oid";

/// Both sides have the names of the target, as every restored backup gets those of its plan.
fn database<'a>(node: &'a Node, part: &'a ExtractSpec) -> &'a str {
    let own = || node.plan.accounts.user.database.as_deref();
    part.database.as_deref().or_else(own).unwrap_or("postgres")
}

/// Statements that move a table, its partitions and their statistics objects to another schema.
/// Indexes and sequences go with them.
async fn moves(session: &Session, table: u32, schema: &str) -> Result<Vec<String>> {
    let moves = format!(
        "WITH tree AS ({TREE}) SELECT format('ALTER TABLE %s SET SCHEMA %I', id::regclass, $2::text) FROM tree
         UNION ALL SELECT format('ALTER STATISTICS %s.%I SET SCHEMA %I', stxnamespace::regnamespace, stxname, $2::text)
                     FROM pg_statistic_ext WHERE stxrelid IN (TABLE tree)"
    );
    let rows =
        session.query(&moves, &[&table, &schema]).await.map_err(sql("listing the partitions"))?;
    first_column(&rows)
}

async fn existing(session: &Session, place: &str) -> Result<Option<u32>> {
    session
        .query_one_scalar("SELECT to_regclass($1::text)::oid", &[&place])
        .await
        .map_err(sql("looking for the table"))
}

/// The table of a schema that has one, with its partitions: its id and its name.
async fn only_table(session: &Session, schema: &str) -> Result<Option<(u32, String)>> {
    const TABLE: &str = "SELECT c.oid, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                          WHERE n.nspname = $1::text AND c.relkind IN ('r', 'p') AND NOT c.relispartition";
    let row =
        session.query_opt(TABLE, &[&schema]).await.map_err(sql("reading the copied table"))?;
    row.map(|row| Ok((row.cell(0)?, row.cell(1)?))).transpose()
}

/// What a schema's comment says; `None` where there is no such schema. The names that a copy is to
/// get are kept there.
async fn note(session: &Session, schema: &str) -> Result<Option<String>> {
    const NOTE: &str = "SELECT coalesce(obj_description(oid, 'pg_namespace'), '') FROM pg_namespace WHERE nspname = $1::text";
    let row =
        session.query_opt(NOTE, &[&schema]).await.map_err(sql("reading the state of the copy"))?;
    row.map(|row| row.cell(0)).transpose()
}

/// All or none of them.
async fn at_once(session: &Session, doing: &str, statements: &[String]) -> Result<()> {
    let all = format!("BEGIN;\n{};\nCOMMIT", statements.join(";\n"));
    session.batch_execute(&all).await.map_err(sql(doing))
}

fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", ident(schema), ident(name))
}
