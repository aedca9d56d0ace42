//! Copies the rows of `MEMORY` tables from the primary to a replica, whose tables are empty after
//! each start. Until it has the rows, the replica runs in `IDEMPOTENT` mode and skips the changes
//! of rows that it lacks.
//!
//! The tables are locked on the primary until the replica has applied all earlier transactions and
//! has the rows. Replication is never stopped, so an interrupted copy is simply repeated.

use crate::{
    connect::{Session, admin_session, ident, literal, sql_error, user_session_at},
    dialect::{Vendor, dialect},
    extract::{prepare_reading, rows::RowWriter},
    mysql::status::source_address,
    role::{
        self,
        memory_tables::{allow_large_tables, lacking_rows, list_tables, update_mode},
    },
    semi_sync::status::{is_applying, read_replica_status},
};
use mainstay_drivers::{Result, engine::Node, progress::Progress};

const ACTION: &str = "copying MEMORY tables";
const PRIMARY: &str = "the primary";
/// How long the replica may take to catch up, and the primary to grant the lock.
const WAIT_SECONDS: u32 = 2;
/// Copying more would keep the primary's clients waiting for too long.
const MAX_BYTES: u64 = 128 << 20;

/// Runs [`refill`] and only logs a failure, because the replica replicates without these rows too.
pub(crate) async fn refill_or_warn(node: &Node) {
    if let Err(e) = refill(node).await {
        tracing::warn!(node = node.plan.name, "its MEMORY tables may lack rows: {e}");
    }
}

/// Updates a replica's `replica_exec_mode`, and gives it the rows of its primary if it may lack
/// them. Does nothing on other nodes, and copies nothing while the replica lags.
async fn refill(node: &Node) -> Result<()> {
    if role::is_replica(&node.paths.data) != Some(true) {
        return Ok(());
    }
    let mut replica = admin_session(node).await?;
    update_mode(node, &mut replica).await?;
    let lacking = lacking_rows(node);
    if replica.scalar(ACTION, &format!("SELECT {}", lacking.is_clear)).await? == "1" {
        return Ok(());
    }
    let status = read_replica_status(&mut replica, dialect(node).vendor).await?;
    let Some((address, port)) = status.filter(is_applying).as_ref().and_then(source_address) else {
        return Ok(());
    };
    // Only the cluster's user can read the tables from another host.
    let mut primary = user_session_at(node, PRIMARY, address, port).await?;
    prepare_reading(&mut primary).await?;
    if !catch_up(node, &mut replica, &mut primary).await? {
        return Ok(());
    }
    let tables = list_tables(&mut replica).await?;
    if tables.is_empty() || copy_tables(node, &mut replica, &mut primary, &tables).await? {
        replica.run(ACTION, lacking.clear).await?;
    }
    Ok(())
}

/// Returns whether the replica has applied all that the primary has now, after a short wait.
async fn catch_up(node: &Node, replica: &mut Session, primary: &mut Session) -> Result<bool> {
    let (variable, wait) = match dialect(node).vendor {
        Vendor::MariaDb => ("gtid_binlog_pos", "MASTER_GTID_WAIT"),
        Vendor::MySql => ("gtid_executed", "WAIT_FOR_EXECUTED_GTID_SET"),
    };
    let position = primary.scalar(ACTION, &format!("SELECT @@GLOBAL.{variable}")).await?;
    let waiting = format!("SELECT {wait}({}, {WAIT_SECONDS})", literal(&position));
    Ok(replica.scalar(ACTION, &waiting).await? == "0")
}

/// Returns whether all `tables` were copied. The locks end with the sessions.
async fn copy_tables(
    node: &Node,
    replica: &mut Session,
    primary: &mut Session,
    tables: &[(String, String)],
) -> Result<bool> {
    let mut bytes = 0;
    for (database, table) in tables {
        match copyable_bytes(primary, database, table).await? {
            Some(size) if bytes + size <= MAX_BYTES => bytes += size,
            // The copy could never be complete, so no table is locked for it.
            _ => return Ok(false),
        }
    }
    let quoted =
        |(database, table): &(String, String)| format!("{}.{}", ident(database), ident(table));
    let lock = |kind: &str| {
        let names = Vec::from_iter(tables.iter().map(|table| format!("{} {kind}", quoted(table))));
        format!("SET SESSION lock_wait_timeout = {WAIT_SECONDS}; LOCK TABLES {}", names.join(", "))
    };
    primary.run(ACTION, &lock("READ")).await?;
    if !catch_up(node, replica, primary).await? || list_tables(replica).await? != tables {
        return Ok(false);
    }
    prepare_reading(replica).await?;
    let unlogged = "SET SESSION sql_log_bin = 0".into();
    replica.run_all(ACTION, &[unlogged, allow_large_tables(), lock("WRITE")]).await?;
    // The node may have been promoted meanwhile. Its clients' rows must not be overwritten.
    if role::is_replica(&node.paths.data) != Some(true) {
        return Ok(false);
    }
    for entry @ (database, table) in tables {
        let name = quoted(entry);
        replica.run(ACTION, &format!("TRUNCATE TABLE {name}")).await?;
        let mut writer = RowWriter {
            session: &mut *replica,
            target: node,
            table: name,
            read_error: |e| sql_error(PRIMARY, ACTION, &e),
        };
        writer.copy_rows(primary, database, table, &Progress::default()).await?;
    }
    Ok(true)
}

/// Returns the size of a table's rows, or `None` if inserting them would not give an exact copy:
/// an insert would fire the table's triggers, or change the times of its system versioning.
async fn copyable_bytes(primary: &mut Session, database: &str, table: &str) -> Result<Option<u64>> {
    let database = literal(database);
    let table = literal(table);
    let query = format!(
        "SELECT TABLE_ROWS * AVG_ROW_LENGTH FROM information_schema.TABLES
          WHERE TABLE_SCHEMA = {database} AND TABLE_NAME = {table} AND TABLE_TYPE = 'BASE TABLE'
            AND NOT EXISTS (SELECT 1 FROM information_schema.TRIGGERS
                 WHERE EVENT_OBJECT_SCHEMA = {database} AND EVENT_OBJECT_TABLE = {table}
                   AND EVENT_MANIPULATION = 'INSERT')"
    );
    Ok(primary.scalar(ACTION, &query).await?.parse().ok())
}
