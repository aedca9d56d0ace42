//! Fails a backup that lacks a MyISAM or Aria table which existed before it began. `mariadb-backup`
//! can silently skip such a table if it is renamed during the backup.

use crate::connect::{admin, literal};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode};
use std::collections::BTreeSet;

/// The server's clock, in whole seconds, as the times in [`is_older`] are.
pub(super) const CLOCK: &str = "SELECT UNIX_TIMESTAMP()";

/// With the names of their files, which have other characters. Nobody renames the server's own.
const TABLES: &str = "
SELECT TABLE_SCHEMA, TABLE_NAME,
       CONCAT(CAST(CONVERT(TABLE_SCHEMA USING filename) AS BINARY), '/', CAST(CONVERT(TABLE_NAME USING filename) AS BINARY))
  FROM information_schema.TABLES
 WHERE ENGINE IN ('MyISAM', 'Aria') AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Right after the tool has ended: whatever is renamed from then on would seem to be lost. `began`
/// is the server's clock before it started.
pub(super) async fn refuse_lost(
    node: &Node,
    captured: &BTreeSet<String>,
    began: &str,
) -> Result<()> {
    const DOING: &str = "looking for renamed tables";
    let mut session = admin(node).await?.patient();
    let mut lost = vec![];
    for row in session.rows(DOING, TABLES).await? {
        let [Some(database), Some(name), Some(path)] = row.as_slice() else { continue };
        if !captured.contains(path)
            && session.one(DOING, &is_older(database, name, began)).await? != "0"
        {
            lost.push(format!("{database}.{name}"));
        }
    }
    if lost.is_empty() {
        return Ok(());
    }
    let sentence = format!(
        "tables were renamed during the backup and are not in it: {}; run the backup again",
        lost.join(", ")
    );
    Err(Error::failed(ErrorCode::TablesRenamed, format!("node {}: {sentence}", node.plan.name)))
}

/// A table keeps its time of creation when it is renamed. One that was made in the second in which
/// the backup began may be younger than that. The server has to open a table for this, so it is
/// asked only for those that are missing.
fn is_older(database: &str, name: &str, began: &str) -> String {
    let table = format!("TABLE_SCHEMA = {} AND TABLE_NAME = {}", literal(database), literal(name));
    format!(
        "SELECT COUNT(*) FROM information_schema.TABLES WHERE {table} AND UNIX_TIMESTAMP(CREATE_TIME) < {began}"
    )
}
