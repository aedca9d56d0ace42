//! The temporary schemas in which a table waits: the copy before it is in place, and the table that
//! it replaces.
//!
//! The table itself is in a *base* schema. Its partitions from each other schema are in a schema
//! `<base>_p<number>`, whose comment names their real schema.

use super::PARTITION_TREE;
use crate::{
    cells::{Cells, first_column},
    connect::{Session, ident, literal, sql},
};
use mainstay_drivers::Result;

const ACTION: &str = "listing the partitions";

/// A condition: whether the schema `n` is the base schema `$1`, or has partitions of its table.
pub(super) const IS_STAGED: &str = "n.nspname ~ ('^' || $1::text || '(_p[0-9]+)?$')";

/// A temporary schema, and the schema that its tables belong in.
pub(super) struct StagedSchema {
    pub name: String,
    pub home: String,
}

/// Lists the base schema and the schemas of its partitions, each with its comment as its home. Of
/// two names such as `x_p1` and `x`, the longer comes first, so they can be replaced in a text.
pub(super) async fn list(session: &Session, base: &str) -> Result<Vec<StagedSchema>> {
    let query = format!(
        "SELECT nspname::text, coalesce(obj_description(oid, 'pg_namespace'), '')
         FROM pg_namespace n
         WHERE {IS_STAGED}
         ORDER BY nspname DESC"
    );
    let rows = session.query(&query, &[&base]).await.map_err(sql(ACTION))?;
    rows.iter().map(|row| Ok(StagedSchema { name: row.cell(0)?, home: row.cell(1)? })).collect()
}

/// Returns the statements that drop the base schema and the schemas of its partitions.
pub(super) async fn drop_statements(session: &Session, base: &str) -> Result<Vec<String>> {
    let drop = |schema: &StagedSchema| format!("DROP SCHEMA {} CASCADE", ident(&schema.name));
    Ok(list(session, base).await?.iter().map(drop).collect())
}

pub(super) fn comment_statement(schema: &str, comment: &str) -> String {
    format!("COMMENT ON SCHEMA {} IS {}", ident(schema), literal(comment))
}

/// Returns the statements that move a table to the existing schema `base`, and its partitions
/// there or to new schemas.
pub(super) async fn stage_statements(
    session: &Session,
    table: u32,
    base: &str,
) -> Result<Vec<String>> {
    let query = format!(
        "SELECT n.nspname::text
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.oid IN ({PARTITION_TREE})
         GROUP BY n.nspname
         ORDER BY bool_or(c.oid = $1) DESC, n.nspname"
    );
    let homes: Vec<String> = session.query_scalar(&query, &[&table]).await.map_err(sql(ACTION))?;
    let mut statements = vec![];
    for (number, home) in homes.iter().enumerate() {
        let schema = if number == 0 { base.to_string() } else { format!("{base}_p{number}") };
        if number > 0 {
            statements.push(format!("CREATE SCHEMA {}", ident(&schema)));
            statements.push(comment_statement(&schema, home));
        }
        statements.extend(move_statements(session, table, home, &schema).await?);
    }
    Ok(statements)
}

/// Returns the statements that move those of a table and its partitions that are in the schema
/// `from`, with their statistics objects. Indexes and sequences move with them.
pub(super) async fn move_statements(
    session: &Session,
    table: u32,
    from: &str,
    to: &str,
) -> Result<Vec<String>> {
    let query = format!(
        "WITH moved AS (
             SELECT c.oid
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             WHERE c.oid IN ({PARTITION_TREE}) AND n.nspname = $2::text
         )
         SELECT format('ALTER TABLE %s SET SCHEMA %I', oid::regclass, $3::text)
         FROM moved
         UNION ALL
         SELECT format(
             'ALTER STATISTICS %s.%I SET SCHEMA %I', stxnamespace::regnamespace, stxname, $3::text
         )
         FROM pg_statistic_ext
         WHERE stxrelid IN (TABLE moved)"
    );
    first_column(&session.query(&query, &[&table, &from, &to]).await.map_err(sql(ACTION))?)
}
