//! Fails a backup that lacks a MyISAM or Aria table which existed before it began. `mariadb-backup`
//! can silently skip such a table if it is renamed during the backup.

use crate::connect::{admin_session, literal};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode};
use std::collections::BTreeSet;

/// Selects the server's time in whole seconds, like the times in [`created_before_query`].
pub(super) const SELECT_TIME: &str = "SELECT UNIX_TIMESTAMP()";

/// Selects the MyISAM and Aria tables with the names of their files, which are encoded differently.
/// System tables are left out, because nobody renames them.
const TABLES: &str = "
SELECT
    TABLE_SCHEMA, TABLE_NAME,
    CONCAT(
        CAST(CONVERT(TABLE_SCHEMA USING filename) AS BINARY),
        '/',
        CAST(CONVERT(TABLE_NAME USING filename) AS BINARY)
    )
FROM information_schema.TABLES
WHERE ENGINE IN ('MyISAM', 'Aria')
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Fails if a table from before `started_at`, by the server's clock, is not in `captured`. Call it
/// right after the tool has ended, because a table that is renamed later would seem lost.
pub(super) async fn require_none_lost(
    node: &Node,
    captured: &BTreeSet<String>,
    started_at: &str,
) -> Result<()> {
    const ACTION: &str = "looking for renamed tables";
    let mut session = admin_session(node).await?.with_long_timeout();
    let mut lost = vec![];
    for row in session.rows(ACTION, TABLES).await? {
        let [Some(database), Some(name), Some(path)] = row.as_slice() else { continue };
        if !captured.contains(path)
            && session.scalar(ACTION, &created_before_query(database, name, started_at)).await?
                != "0"
        {
            lost.push(format!("{database}.{name}"));
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    let message = format!(
        "tables were renamed during the backup and are not in it: {}; run the backup again",
        lost.join(", ")
    );
    Err(Error::failed(ErrorCode::TablesRenamed, format!("node {}: {message}", node.plan.name)))
}

/// Returns a query that counts the table if it was created before `started_at`. A rename keeps the
/// creation time. A table from the same second may be newer than the backup, so it does not count.
/// The query opens the table, so it is run only for missing tables.
fn created_before_query(database: &str, name: &str, started_at: &str) -> String {
    let table = format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(name));
    format!(
        "SELECT COUNT(*) FROM information_schema.TABLES WHERE {table} AND UNIX_TIMESTAMP(CREATE_TIME) < {started_at}"
    )
}
