//! Restores one table, with its partitions, indexes, sequences, owner and grants, or one whole
//! database ([`whole_database`]), from an isolated instance of a backup into the running cluster.
//!
//! In the isolated instance, the table is moved to a uniquely named [`staging`] schema. `pg_dump`
//! and `pg_restore` copy that schema into the cluster, and one transaction then moves the table to
//! its final schema.
//!
//! [`undo`] reverts the rows of one change in live tables instead, or adds those that they lack.

mod browse;
mod catalogue;
mod copy;
mod database_access;
mod database_setup;
mod delegate;
mod driver;
mod final_schema;
pub(crate) mod find;
mod links;
mod readers;
mod rows;
mod staging;
mod transfer;
pub(crate) mod undo;
mod unlink;
mod whole_database;

use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
};
use mainstay_drivers::{Result, engine::Node, extract::ExtractSpec};

/// Selects the OIDs of the table `$1` and of its partitions.
const PARTITION_TREE: &str =
    "SELECT relid::oid AS id FROM pg_partition_tree($1::oid::regclass) UNION SELECT $1::oid";

/// Returns the name of the database. It is the same on both sides, as a restored backup gets the
/// names of the target's plan.
fn database<'a>(node: &'a Node, spec: &'a ExtractSpec) -> &'a str {
    let default = || node.plan.accounts.user.database.as_deref();
    spec.database.as_deref().or_else(default).unwrap_or("postgres")
}

async fn table_oid(session: &Session, full_name: &str) -> Result<Option<u32>> {
    session
        .query_one_scalar("SELECT to_regclass($1::text)::oid", &[&full_name])
        .await
        .map_err(sql("looking for the table"))
}

/// Returns the OID and name of the only table in a schema, not counting partitions.
async fn only_table(session: &Session, schema: &str) -> Result<Option<(u32, String)>> {
    const TABLE: &str = "
        SELECT c.oid, c.relname::text
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE n.nspname = $1::text AND c.relkind IN ('r', 'p') AND NOT c.relispartition";
    let row =
        session.query_opt(TABLE, &[&schema]).await.map_err(sql("reading the copied table"))?;
    row.map(|row| Ok((row.cell(0)?, row.cell(1)?))).transpose()
}

/// Returns a schema's comment, or `None` if there is no such schema. A restore keeps its state in
/// the comments of its temporary schemas, such as the final name of the copy.
async fn schema_comment(session: &Session, schema: &str) -> Result<Option<String>> {
    const COMMENT: &str = "SELECT coalesce(obj_description(oid, 'pg_namespace'), '') FROM pg_namespace WHERE nspname = $1::text";
    let row = session
        .query_opt(COMMENT, &[&schema])
        .await
        .map_err(sql("reading the state of the copy"))?;
    row.map(|row| row.cell(0)).transpose()
}

/// Runs the statements in one transaction.
async fn execute_atomically(session: &Session, action: &str, statements: &[String]) -> Result<()> {
    let transaction = format!("BEGIN;\n{};\nCOMMIT", statements.join(";\n"));
    session.batch_execute(&transaction).await.map_err(sql(action))
}

fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", ident(schema), ident(name))
}
