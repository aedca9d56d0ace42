//! Table counts and row estimates, recorded with a backup. The table counts are compared after a
//! restore.

use crate::connect::Session;
use mainstay_drivers::Result;
use mainstay_model::backup::BackupMetadata;
use std::collections::BTreeMap;

const TABLE_COUNTS: &str = "
SELECT CONCAT('tables.', TABLE_SCHEMA), COUNT(*)
FROM information_schema.TABLES
WHERE TABLE_TYPE = 'BASE TABLE'
    AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
GROUP BY TABLE_SCHEMA";

/// Selects the server's row estimates, without reading the tables.
const ROW_ESTIMATES: &str = "
SELECT CONCAT('live_rows.', database_name, '.', table_name), n_rows FROM mysql.innodb_table_stats
 WHERE database_name NOT IN ('mysql', 'sys')";

const MEMORY_TABLES: &str = "
SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME)
FROM information_schema.TABLES
WHERE TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema') AND ENGINE = 'MEMORY'
ORDER BY 1";

pub(super) type Counts = BTreeMap<String, u64>;

/// Counts the tables of each user database.
pub(super) async fn count_tables(session: &mut Session) -> Result<Counts> {
    read_counts(session, TABLE_COUNTS).await
}

/// Records the counts and the MEMORY tables at the end of a backup. A restore must find the same
/// numbers of tables, unless those have changed during the backup, which `tables_before` shows.
pub(super) async fn record(
    session: &mut Session,
    tables_before: &Counts,
    metadata: &mut BackupMetadata,
) -> Result<()> {
    let tables = count_tables(session).await?;
    metadata.estimates.extend(read_counts(session, ROW_ESTIMATES).await?);
    metadata.memory_tables = memory_tables(session).await?;
    metadata.estimates.extend(tables.clone());
    if tables == *tables_before {
        metadata.exact = tables;
    }
    Ok(())
}

/// Returns the names of the MEMORY tables, whose rows are in no backup.
pub(super) async fn memory_tables(session: &mut Session) -> Result<Vec<String>> {
    Ok(session
        .rows("looking for MEMORY tables", MEMORY_TABLES)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect())
}

async fn read_counts(session: &mut Session, statement: &str) -> Result<Counts> {
    let rows = session.rows("counting its tables", statement).await?;
    let parse_row = |row: &Vec<Option<String>>| {
        Some((row.first()?.clone()?, row.get(1)?.as_ref()?.parse().ok()?))
    };
    Ok(rows.iter().filter_map(parse_row).collect())
}
