//! Keeps the binary logs and temporary files of MariaDB and MySQL within the disk.

use crate::{
    MariaDb,
    binlog::purge::purge,
    config::first_two_values,
    connect::{CLIENT_IDS, admin_session},
    dialect::{Vendor, dialect},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_limits::{CleanupLevel, DiskLimits, LimitRequest, round_down_to_step, size_of_entries},
    engine::{Node, NodePaths},
};
use mainstay_model::{ActionKind, Error, ErrorCode, disk::DiskUseKind};

/// Only whole binary logs can be deleted, so this size is lowered on a small disk.
const MAX_BINLOG_SIZE: &str = "max_binlog_size";
const MIN_BINLOG_BYTES: u64 = 16 << 20;

/// How the names of the redo logs begin: InnoDB's in MariaDB and in MySQL, and Aria's.
const REDO_LOGS: &[&str] = &["ib_logfile", "#innodb_redo", "aria_log."];
/// The same for undo logs, the shared temporary tablespace, doublewrite files and Galera's cache.
const ENGINE_FILES: &[&str] =
    &["undo0", "undo_0", "ibtmp1", "#ib_", "galera.cache", "gcache.page."];

/// Selects the limits that follow the disk. MySQL has no limit for temporary files. MariaDB has one
/// for each table, and from 11.5 on one for all files.
const SHOW_LIMITS: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('max_binlog_size', 'tmp_disk_table_size', 'max_tmp_total_space_usage')";

/// Neither server reports which session owns a temporary file. These conditions find the statements
/// that sort or fill a temporary table.
const SORTS_IN_MARIADB: &str =
    "(STATE LIKE '%sort%' OR STATE LIKE '%tmp table%' OR STATE LIKE '%group table%')";
const SORTS_IN_MYSQL: &str = "ID IN (SELECT t.PROCESSLIST_ID
    FROM performance_schema.events_statements_current s JOIN performance_schema.threads t USING (THREAD_ID)
    WHERE s.END_EVENT_ID IS NULL AND s.SORT_SCAN + s.SORT_RANGE + s.CREATED_TMP_DISK_TABLES > 0)";

#[async_trait]
impl DiskLimits for MariaDb {
    fn wal_bytes(&self, paths: &NodePaths) -> u64 {
        size_of_entries(&paths.data, "binlog.") + size_of_entries(&paths.data, "relay.")
    }

    fn temporary_bytes(&self, paths: &NodePaths) -> u64 {
        size_of_entries(&paths.run, "#sql") + size_of_entries(&paths.data, "#innodb_temp")
    }

    fn internal_bytes(&self, paths: &NodePaths) -> Vec<(DiskUseKind, u64)> {
        let size = |prefixes: &[&str]| -> u64 {
            prefixes.iter().map(|prefix| size_of_entries(&paths.data, prefix)).sum()
        };
        vec![
            (DiskUseKind::RedoLog, size(REDO_LOGS)),
            (DiskUseKind::EngineFiles, size(ENGINE_FILES)),
        ]
    }

    async fn apply_limits(
        &self,
        node: &Node,
        request: &LimitRequest<'_>,
    ) -> Result<Option<String>> {
        // The server would wait for space, and hold the lock of its logs meanwhile.
        if request.space.is_full() {
            let release = ActionKind::ReleaseDiskReserve.action();
            let message = format!(
                "{} needs 1MB of free space to delete its logs; run {release} first",
                node.plan.name
            );
            return Err(Error::failed(ErrorCode::NoSpace, message).with_action(release));
        }
        // Galera nodes have no binary log. The members of a MySQL group have one.
        let has_log = node.plan.peers.is_none() || !dialect(node).has_galera;
        let loss = if has_log { purge(node, request).await? } else { None };
        if request.goal == CleanupLevel::Routine {
            set_limits(node, request).await?;
        }
        Ok(loss)
    }

    /// Cancels the longest-running client statement that may be writing temporary files. Returns
    /// whether there was one.
    async fn cancel_spilling_query(&self, node: &Node) -> Result<bool> {
        const ACTION: &str = "cancelling a query";
        let (is_spilling, kill_scope) = match dialect(node).vendor {
            Vendor::MariaDb => (SORTS_IN_MARIADB, "QUERY"),
            // MySQL keeps a session's temporary tablespace until the session ends.
            Vendor::MySql => (SORTS_IN_MYSQL, "CONNECTION"),
        };
        let mut session = admin_session(node).await?;
        let longest = session
            .scalar(
                ACTION,
                &format!("{CLIENT_IDS} AND TIME >= 1 AND {is_spilling} ORDER BY TIME DESC LIMIT 1"),
            )
            .await?;
        let Ok(id) = longest.parse::<u64>() else { return Ok(false) };
        session.run(ACTION, &format!("KILL {kill_scope} {id}")).await.map(|()| true)
    }
}

/// Sets the limits in the running server. They last until its next start.
async fn set_limits(node: &Node, request: &LimitRequest<'_>) -> Result<()> {
    const ACTION: &str = "setting its limits of disk space";
    let mut session = admin_session(node).await?;
    for (name, current) in
        session.rows(ACTION, SHOW_LIMITS).await?.into_iter().filter_map(first_two_values)
    {
        let Ok(current) = current.parse::<u64>() else { continue };
        // A binary log may take a fortieth of the disk, and its size limit is only ever lowered.
        // The other variables limit temporary files.
        let wanted = match name.as_str() {
            MAX_BINLOG_SIZE => round_down_to_step(request.space.total_bytes / 40)
                .max(MIN_BINLOG_BYTES)
                .min(current),
            _ => request.space.temporary_files_limit(request.temporary_bytes),
        };
        if wanted != current {
            session.run(ACTION, &format!("SET GLOBAL {name} = {wanted}")).await?;
        }
    }
    Ok(())
}
