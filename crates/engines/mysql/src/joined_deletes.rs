//! Works around MySQL's bug 102586, in replicas and replays.
//!
//! A `DELETE` of several tables may log a child row after its parent, as it was before the parent's
//! cascade. Where the log is applied, the cascade has deleted that row, so it must be skipped.
//!
//! After `ON DELETE SET NULL` the row still exists, and only a primary key finds it. Skipping it in
//! a table without one would keep a deleted row, so there it stays an error.

/// Selects the foreign keys, as `r`, whose rows must not be skipped.
const KEYLESS_CHILDREN: &str = "SELECT 1 FROM information_schema.REFERENTIAL_CONSTRAINTS r \
    WHERE r.DELETE_RULE = 'SET NULL' AND NOT EXISTS (\
        SELECT 1 FROM information_schema.TABLE_CONSTRAINTS k \
        WHERE k.TABLE_SCHEMA = r.CONSTRAINT_SCHEMA AND k.TABLE_NAME = r.TABLE_NAME \
            AND k.CONSTRAINT_TYPE = 'PRIMARY KEY')";

/// Returns the SQL expression for the mode in which a `DELETE` of these tables is replayed. Each is
/// named `database.table`, without backticks.
pub(crate) fn replay_mode(tables: &[String]) -> String {
    // The names are hexadecimal, because the log changes the session's character set.
    let names = Vec::from_iter(tables.iter().map(|name| format!("X'{}'", hex::encode(name))));
    let name = "CAST(REPLACE(CONCAT(r.CONSTRAINT_SCHEMA, '.', r.TABLE_NAME), '`', '') AS BINARY)";
    mode(&format!("{name} IN ({})", names.join(", ")))
}

/// Returns the statement that sets a replica's mode. That holds for all statements and tables, so
/// the replica is strict only if some table needs that, and `may_be_strict` is true.
pub(crate) fn set_replica_mode(may_be_strict: &str) -> String {
    format!("SET GLOBAL replica_exec_mode = {}", mode(may_be_strict))
}

fn mode(condition: &str) -> String {
    format!("IF(EXISTS({KEYLESS_CHILDREN} AND {condition}), 'STRICT', 'IDEMPOTENT')")
}
