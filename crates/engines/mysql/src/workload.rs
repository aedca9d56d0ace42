//! Lists and ends the client sessions of MariaDB and MySQL, and reads their query statistics,
//! activity counters and table sizes.

use crate::{
    MariaDb,
    config::first_two_values,
    connect::{Session, admin_session},
    databases::{NOT_SYSTEM_DATABASE, statistics_session},
    dialect::{Vendor, dialect},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    workload::{ActivityCounters, StatementStats, WorkloadInspector},
};
use mainstay_model::{
    Error,
    workload::{
        DbSession, DbSessionState, LargeItem, LargestItems, MAX_LARGEST_ITEMS, MAX_QUERY_CHARS,
        QueryStats,
    },
};
use std::{collections::BTreeMap, path::Path, str::FromStr};

/// The condition that selects client sessions in the process list.
pub(super) const IS_CLIENT: &str = "USER NOT IN ('mainstay', 'mainstay_replication', 'system user', 'event_scheduler', 'unauthenticated user')";

/// Selects each session that waits for a metadata lock, with the session that holds it. The locks
/// of plain reads and writes do not conflict. `w` is the waiting lock and `b` the blocking one, and
/// `tw` and `tb` are their threads.
const TABLE_WAITS: &str = "
SELECT DISTINCT tw.PROCESSLIST_ID, tb.PROCESSLIST_ID
FROM performance_schema.metadata_locks w
JOIN performance_schema.metadata_locks b
    ON b.OBJECT_TYPE = w.OBJECT_TYPE
    AND b.OBJECT_SCHEMA <=> w.OBJECT_SCHEMA
    AND b.OBJECT_NAME <=> w.OBJECT_NAME
    AND b.OWNER_THREAD_ID <> w.OWNER_THREAD_ID
JOIN performance_schema.threads tw ON tw.THREAD_ID = w.OWNER_THREAD_ID
JOIN performance_schema.threads tb ON tb.THREAD_ID = b.OWNER_THREAD_ID
WHERE w.LOCK_STATUS = 'PENDING'
    AND b.LOCK_STATUS = 'GRANTED'
    AND NOT (
        w.LOCK_TYPE IN ('SHARED', 'SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE')
        AND b.LOCK_TYPE IN ('SHARED', 'SHARED_READ', 'SHARED_WRITE', 'INTENTION_EXCLUSIVE')
    )";

fn parse_cell<T: FromStr>(cell: &Option<String>) -> Option<T> {
    cell.as_ref()?.parse().ok()
}

/// Returns the ID of each session that waits for a lock, with the ID of a session that it waits
/// for.
pub(super) async fn lock_waits(node: &Node, session: &mut Session) -> Result<Vec<(u64, u64)>> {
    let (table, waiting, blocking) = match dialect(node).vendor {
        Vendor::MariaDb => {
            ("information_schema.INNODB_LOCK_WAITS", "requesting_trx_id", "blocking_trx_id")
        }
        Vendor::MySql => (
            "performance_schema.data_lock_waits",
            "REQUESTING_ENGINE_TRANSACTION_ID",
            "BLOCKING_ENGINE_TRANSACTION_ID",
        ),
    };
    let row_waits = format!(
        "SELECT DISTINCT w.trx_mysql_thread_id, b.trx_mysql_thread_id
         FROM {table}
         JOIN information_schema.INNODB_TRX w ON w.trx_id = {waiting}
         JOIN information_schema.INNODB_TRX b ON b.trx_id = {blocking}"
    );
    let rows =
        session.rows("reading the locks", &format!("{row_waits} UNION {TABLE_WAITS}")).await?;
    Ok(rows
        .iter()
        .filter_map(|row| parse_cell(row.first()?).zip(parse_cell(row.get(1)?)))
        .collect())
}

// The MySQL engine uses this implementation too. Query texts are read with one character more than
// `MAX_QUERY_CHARS`, so that the agent can tell which ones to mark as truncated.
#[async_trait]
impl WorkloadInspector for MariaDb {
    async fn sessions(&self, node: &Node) -> Result<Vec<DbSession>> {
        let query_sessions = format!(
            "SELECT
                 ID, USER, DB, COMMAND, TIME, NULLIF(STATE, ''),
                 LEFT(INFO, {MAX_QUERY_CHARS} + 1),
                 TIMESTAMPDIFF(SECOND, trx_started, UTC_TIMESTAMP()),
                 HOST
             FROM information_schema.PROCESSLIST
             LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = ID
             WHERE {IS_CLIENT}"
        );
        let mut admin = admin_session(node).await?;
        let rows = admin.rows("listing the sessions", &query_sessions).await?;
        let waits = lock_waits(node, &mut admin).await?;
        let session = |row: Vec<Option<String>>| {
            let [id, user, database, command, seconds, thread_state, query, transaction, host] =
                <[_; 9]>::try_from(row).ok()?;
            let id = parse_cell(&id)?;
            let blocked_by: Vec<u64> = waits
                .iter()
                .filter(|(waiting, _)| *waiting == id)
                .map(|(_, blocking)| *blocking)
                .collect();
            // Without the performance schema, only the thread state shows a wait for a metadata
            // lock.
            let waits_for_lock = thread_state.as_ref().is_some_and(|thread_state| {
                thread_state.starts_with("Waiting for") && thread_state.ends_with("lock")
            });
            let state = match command.as_deref() {
                _ if waits_for_lock || !blocked_by.is_empty() => DbSessionState::Blocked,
                Some("Sleep") if transaction.is_some() => DbSessionState::IdleInTransaction,
                Some("Sleep") => DbSessionState::Idle,
                _ => DbSessionState::Active,
            };
            Some(DbSession {
                node: node.plan.name.clone(),
                id,
                user: user?,
                database,
                application: None,
                client: None,
                // Only a TCP connection has a port in `HOST`. One through the socket has no peer.
                peer: host
                    .filter(|host| host.contains(':'))
                    .map(|host| host.replace("localhost", "127.0.0.1")),
                state: state.into(),
                wait: thread_state.filter(|_| state == DbSessionState::Blocked),
                seconds: parse_cell(&seconds).unwrap_or(0.0),
                transaction_seconds: parse_cell::<f64>(&transaction)
                    .map(|seconds| seconds.max(0.0)),
                query,
                // A prepared transaction has no session, so its thread ID is 0.
                blocked_by_prepared: blocked_by.contains(&0),
                blocked_by: blocked_by.into_iter().filter(|blocking| *blocking != 0).collect(),
            })
        };
        Ok(rows.into_iter().filter_map(session).collect())
    }

    async fn end_session(&self, node: &Node, id: u64, terminates: bool) -> Result<bool> {
        let mut session = admin_session(node).await?;
        let action = "ending the session";
        let count_query = format!(
            "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE ID = {id} AND {IS_CLIENT}"
        );
        if session.scalar(action, &count_query).await? == "0" {
            return Ok(false);
        }
        match session
            .run(action, &format!("KILL {} {id}", if terminates { "CONNECTION" } else { "QUERY" }))
            .await
        {
            // The session may have ended by itself since the first check.
            Err(_) if session.scalar(action, &count_query).await? == "0" => Ok(false),
            killed => killed.map(|()| true),
        }
    }

    async fn statement_stats(&self, node: &Node) -> Result<StatementStats> {
        let mut session = admin_session(node).await?;
        let action = "reading the statistics of queries";
        if session.scalar(action, "SELECT @@performance_schema").await? != "1" {
            return Ok(StatementStats::Off { setting: "performance_schema=on" });
        }
        // The row without a digest has all queries that did not fit into the table. The timers
        // count picoseconds.
        let digests_query = format!(
            "SELECT
                 CONCAT_WS('-', COALESCE(LEFT(DIGEST, 16), 'other'), CRC32(SCHEMA_NAME)),
                 COALESCE(LEFT(DIGEST_TEXT, {MAX_QUERY_CHARS} + 1), '(other queries)'),
                 SCHEMA_NAME, COUNT_STAR, SUM_TIMER_WAIT / 1e12,
                 SUM_ROWS_SENT + SUM_ROWS_AFFECTED
             FROM performance_schema.events_statements_summary_by_digest"
        );
        let stats = |row: Vec<Option<String>>| {
            let [id, query, database, calls, seconds, rows] = <[_; 6]>::try_from(row).ok()?;
            Some(QueryStats {
                id: id?,
                query,
                database,
                user: None,
                calls: parse_cell(&calls)?,
                total_seconds: parse_cell(&seconds)?,
                rows: parse_cell(&rows),
            })
        };
        let queries =
            session.rows(action, &digests_query).await?.into_iter().filter_map(stats).collect();
        Ok(StatementStats::Recorded {
            all: queries,
            uptime_seconds: global_status(&mut session)
                .await?
                .get("Uptime")
                .map_or(f64::MAX, |up| *up as f64),
        })
    }

    async fn largest(&self, node: &Node) -> Result<LargestItems> {
        let tables = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, DATA_LENGTH + INDEX_LENGTH AS bytes, TABLE_ROWS
             FROM information_schema.TABLES
             WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} AND TABLE_TYPE <> 'VIEW'
             ORDER BY bytes DESC
             LIMIT {MAX_LARGEST_ITEMS}"
        );
        let item = |row: Vec<Option<String>>| {
            let [database, name, bytes, rows] = <[_; 4]>::try_from(row).ok()?;
            Some(LargeItem {
                database: database?,
                name,
                kind: LargeItem::TABLE.into(),
                size_bytes: parse_cell(&bytes)?,
                rows: parse_cell(&rows),
            })
        };
        let rows = statistics_session(node)
            .await?
            .rows("reading the sizes of the tables", &tables)
            .await?;
        Ok(LargestItems { items: rows.into_iter().filter_map(item).collect(), note: None })
    }

    async fn counters(&self, node: &Node) -> Result<ActivityCounters> {
        // MySQL has no status variable for deadlocks.
        const DEADLOCKS: &str =
            "SELECT COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'lock_deadlocks'";
        let mut session = admin_session(node).await?;
        let status = global_status(&mut session).await?;
        let deadlocks = session.scalar("reading its statistics", DEADLOCKS).await?;
        let [operations, requests, cache_misses] =
            ["Questions", "Innodb_buffer_pool_read_requests", "Innodb_buffer_pool_reads"]
                .map(|name| status.get(name).copied().unwrap_or(0));
        Ok(ActivityCounters {
            operations,
            cache_hits: requests.saturating_sub(cache_misses),
            cache_misses,
            rollbacks: status.get("Com_rollback").copied(),
            deadlocks: deadlocks.parse().ok(),
            lock_waits: status.get("Innodb_row_lock_waits").copied(),
            rejected_connections: status.get("Connection_errors_max_connections").copied(),
            ..ActivityCounters::default()
        })
    }

    /// Sums the files of the user databases, each of which is a directory.
    async fn data_bytes(&self, node: &Node) -> Result<u64> {
        let data = node.paths.data.clone();
        let sum = move || {
            let is_user_database = |name: &str| {
                !name.starts_with('#') && !["mysql", "sys", "performance_schema"].contains(&name)
            };
            let entries = |dir: &Path| {
                files::read_dir(dir).into_iter().flatten().flatten().collect::<Vec<_>>()
            };
            let databases = entries(&data)
                .into_iter()
                .filter(|entry| is_user_database(&entry.file_name().to_string_lossy()));
            databases
                .flat_map(|database| entries(&database.path()))
                .filter_map(|file| Some(file.metadata().ok()?.len()))
                .sum()
        };
        tokio::task::spawn_blocking(sum).await.map_err(Error::internal)
    }
}

async fn global_status(session: &mut Session) -> Result<BTreeMap<String, u64>> {
    const STATUS: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Uptime', 'Questions', 'Innodb_buffer_pool_read_requests',
        'Innodb_buffer_pool_reads', 'Com_rollback', 'Innodb_row_lock_waits', 'Connection_errors_max_connections')";
    let rows = session.rows("reading its statistics", STATUS).await?;
    Ok(rows
        .into_iter()
        .filter_map(first_two_values)
        .filter_map(|(name, value)| Some((name, value.parse().ok()?)))
        .collect())
}
