//! What a node with `MEMORY` tables does when it starts or changes its role.
//!
//! Every start empties these tables. So a replica that has any applies changes idempotently, and
//! skips those of rows that it lacks. The servers can do that only for all tables at once, so it
//! lasts only until `replicate::refill` has copied the rows.
//!
//! A server logs a `TRUNCATE` for such a table when it first opens it after a start. That tells the
//! replicas of a primary, but on a replica it would be a transaction that the primary lacks.

use crate::{
    connect::{Session, ident},
    dialect::{Vendor, dialect},
    joined_deletes,
};
use mainstay_drivers::{Result, engine::Node};

const FROM_TABLES: &str = "FROM information_schema.TABLES WHERE ENGINE = 'MEMORY' \
    AND TABLE_SCHEMA NOT IN ('information_schema', 'performance_schema')";
const QUOTED_NAME: &str =
    "CONCAT('`', REPLACE(TABLE_SCHEMA, '`', '``'), '`.`', REPLACE(TABLE_NAME, '`', '``'), '`')";

/// A table gets its size limit from the session that creates or first opens it. A client may have
/// raised its own limit on the primary, so copies of the table get at least this one. It cannot be
/// huge, because MariaDB allocates a share of it at once.
pub(crate) const LARGEST_TABLE_BYTES: u64 = 1 << 30;

/// Returns the statement that gives a session's tables that limit.
pub(crate) fn allow_large_tables() -> String {
    format!(
        "SET SESSION max_heap_table_size = CAST(GREATEST(@@GLOBAL.max_heap_table_size, {LARGEST_TABLE_BYTES}) AS UNSIGNED)"
    )
}

/// The SQL with which a running replica remembers that its tables may lack rows.
pub(crate) struct LackingRows {
    /// The statement that records this, and makes the replica idempotent.
    set: &'static str,
    pub clear: &'static str,
    /// The condition that is true while the replica has all rows.
    pub is_clear: &'static str,
}

pub(crate) fn lacking_rows(node: &Node) -> LackingRows {
    match dialect(node).vendor {
        Vendor::MariaDb => LackingRows {
            set: "SET GLOBAL slave_exec_mode = 'IDEMPOTENT'",
            clear: "SET GLOBAL slave_exec_mode = 'STRICT'",
            is_clear: "@@GLOBAL.slave_exec_mode = 'STRICT'",
        },
        // MySQL is also made idempotent for `joined_deletes`, so its mode does not show that rows
        // are lacking. That is recorded in `init_replica`, as a statement without effect.
        Vendor::MySql => LackingRows {
            set: "SET GLOBAL replica_exec_mode = 'IDEMPOTENT', GLOBAL init_replica = 'DO 0'",
            clear: "SET GLOBAL init_replica = ''",
            is_clear: "IFNULL(@@GLOBAL.init_replica, '') = ''",
        },
    }
}

/// Sets a MySQL replica's `replica_exec_mode`. It is `STRICT` only if the `MEMORY` tables have all
/// rows and some table needs that mode: see `joined_deletes`.
pub(crate) async fn update_mode(node: &Node, session: &mut Session) -> Result<()> {
    if dialect(node).vendor != Vendor::MySql {
        return Ok(());
    }
    let statement = joined_deletes::set_replica_mode(lacking_rows(node).is_clear);
    session.run("setting its replication mode", &statement).await
}

/// Lists the `MEMORY` tables by database and name.
pub(crate) async fn list_tables(session: &mut Session) -> Result<Vec<(String, String)>> {
    let query = format!("SELECT TABLE_SCHEMA, TABLE_NAME {FROM_TABLES} ORDER BY 1, 2");
    let rows = session.rows("looking for MEMORY tables", &query).await?;
    let names = rows.into_iter().filter_map(|row| match <[Option<String>; 2]>::try_from(row) {
        Ok([Some(database), Some(table)]) => Some((database, table)),
        _ => None,
    });
    Ok(names.collect())
}

/// Returns the lines that a starting replica runs before it replicates. They use each table for the
/// first time, without logging that. They must not run in a server that has started already.
pub(crate) fn replica_script(node: &Node) -> String {
    let LackingRows { set: idempotent, is_clear, .. } = lacking_rows(node);
    let tables = format!("SELECT {QUOTED_NAME} AS name {FROM_TABLES}");
    let ignore_errors = "DECLARE CONTINUE HANDLER FOR SQLEXCEPTION BEGIN END";
    let each_table = match dialect(node).vendor {
        Vendor::MariaDb => format!(
            "BEGIN NOT ATOMIC FOR t IN ({tables}) DO BEGIN {ignore_errors}; {idempotent}; \
             EXECUTE IMMEDIATE CONCAT('DO (SELECT 1 FROM ', t.name, ' LIMIT 0)'); END; END FOR; END;"
        ),
        // MySQL logs the first opening whatever the session says, but `TRUNCATE` opens nothing. It
        // has loops only in procedures.
        Vendor::MySql => format!(
            "DROP PROCEDURE IF EXISTS mysql.mainstay_start;\n\
             DELIMITER $$\n\
             CREATE PROCEDURE mysql.mainstay_start() SQL SECURITY INVOKER BEGIN DECLARE name TEXT CHARACTER SET utf8mb4; \
             DECLARE tables CURSOR FOR {tables}; DECLARE EXIT HANDLER FOR NOT FOUND BEGIN END; OPEN tables; \
             LOOP FETCH tables INTO name; BEGIN {ignore_errors}; {idempotent}; SET @truncation = CONCAT('TRUNCATE TABLE ', name); \
             PREPARE truncation FROM @truncation; EXECUTE truncation; END; END LOOP; END$$\n\
             DELIMITER ;\n\
             CALL mysql.mainstay_start();\n\
             DROP PROCEDURE mysql.mainstay_start;\n\
             {};",
            joined_deletes::set_replica_mode(is_clear)
        ),
    };
    let large_tables = allow_large_tables();
    format!(
        "SET NAMES utf8mb4;\n\
         SET SESSION sql_log_bin = 0, sql_mode = '';\n\
         {large_tables};\n\
         {each_table}\n\
         SET SESSION sql_log_bin = 1;\n"
    )
}

/// Prepares a running server for another primary, whose `MEMORY` tables may have other rows.
pub(crate) async fn before_following(node: &Node, session: &mut Session) -> Result<()> {
    if list_tables(session).await?.is_empty() {
        return update_mode(node, session).await;
    }
    session.run("following its primary", lacking_rows(node).set).await
}

/// Opens each table of a primary, so that nothing is left to log once it is a replica.
pub(crate) async fn before_demotion(session: &mut Session) -> Result<()> {
    for (database, table) in list_tables(session).await? {
        // This statement waits for no client's lock. The table may have been dropped by now.
        let open = format!("SHOW CREATE TABLE {}.{}", ident(&database), ident(&table));
        let _ = session.run("opening its MEMORY tables", &open).await;
    }
    Ok(())
}
