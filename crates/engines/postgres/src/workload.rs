//! Reads sessions, top queries and sizes. Text is read as bytes, as each database has its own
//! encoding.

use crate::{
    Postgres,
    cells::Cells,
    connect::{connect_admin, connect_admin_to, list_databases, sql},
    monitoring,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    workload::{ActivityCounters, StatementStats, WorkloadInspector},
};
use mainstay_model::workload::{
    DbSession, DbSessionState, LargeItem, LargestItems, MAX_LARGEST_ITEMS, MAX_QUERY_CHARS,
    QueryStats,
};
use tokio_postgres::Row;

const FROM_CLIENTS: &str = "FROM pg_stat_activity
 WHERE backend_type IN ('client backend', 'walsender') AND usename NOT IN ('mainstay', 'mainstay_replication')";

/// The ID of a row of `pg_stat_statements`. It is the same on a replica.
pub(super) const QUERY_ID: &str = "concat_ws('-', queryid, dbid, userid)";

/// An expression for the bytes of the table `c` with its indexes and TOAST data. The size functions
/// would wait behind an `ALTER TABLE`, so it takes the larger of `relpages`, which may be old, and
/// the first file, which has at most 1 GB.
pub(super) const TABLE_BYTES: &str = "
(
    SELECT sum(
        greatest(p.relpages::bigint * 8192, (pg_stat_file(pg_relation_filepath(p.oid), true)).size)
    )::bigint
    FROM pg_class p
    WHERE p.oid = ANY(
        ARRAY[c.oid, c.reltoastrelid] || ARRAY(
            SELECT indexrelid FROM pg_index WHERE indrelid IN (c.oid, c.reltoastrelid)
        )
    )
)";

/// Reads a column of bytes as text. Returns `None` if it is NULL or empty.
fn lossy_text(row: &Row, column: usize) -> Result<Option<String>> {
    Ok(row
        .cell::<Option<&[u8]>>(column)?
        .filter(|bytes| !bytes.is_empty())
        .map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
}

#[async_trait]
impl WorkloadInspector for Postgres {
    async fn sessions(&self, node: &Node) -> Result<Vec<DbSession>> {
        let query = format!(
            "SELECT
                 pid::bigint, textsend(usename::text), textsend(datname::text),
                 textsend(application_name),
                 state,
                 textsend(
                     CASE WHEN state = 'active' THEN wait_event_type || ': ' || wait_event END
                 ),
                 extract(epoch FROM now() - coalesce(state_change, backend_start))::float8,
                 extract(epoch FROM now() - xact_start)::float8,
                 substr(textsend(query), 1, {MAX_QUERY_CHARS} * 4),
                 CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) END,
                 host(client_addr) || ':' || client_port {FROM_CLIENTS}"
        );
        let session = |row: &Row| {
            let blocked_by: Vec<u64> = row
                .cell::<Option<Vec<i32>>>(9)?
                .into_iter()
                .flatten()
                .map(|pid| pid.unsigned_abs().into())
                .collect();
            Ok(DbSession {
                node: node.plan.name.clone(),
                id: row.count(0)?.unwrap_or_default(),
                user: lossy_text(row, 1)?.unwrap_or_default(),
                database: lossy_text(row, 2)?,
                application: lossy_text(row, 3)?,
                client: None,
                peer: row.cell(10)?,
                state: match row.cell::<Option<&str>>(4)? {
                    _ if !blocked_by.is_empty() => DbSessionState::Blocked,
                    Some("idle") | None => DbSessionState::Idle,
                    Some("idle in transaction" | "idle in transaction (aborted)") => {
                        DbSessionState::IdleInTransaction
                    }
                    Some(_) => DbSessionState::Active,
                }
                .into(),
                wait: lossy_text(row, 5)?,
                seconds: row.cell::<Option<f64>>(6)?.unwrap_or_default().max(0.0),
                transaction_seconds: row.cell::<Option<f64>>(7)?.map(|seconds| seconds.max(0.0)),
                query: lossy_text(row, 8)?,
                // `pg_blocking_pids` reports a prepared transaction as process 0.
                blocked_by_prepared: blocked_by.contains(&0),
                blocked_by: blocked_by.into_iter().filter(|pid| *pid != 0).collect(),
            })
        };
        connect_admin(node)
            .await?
            .query(&query, &[])
            .await
            .map_err(sql("listing the sessions"))?
            .iter()
            .map(session)
            .collect()
    }

    async fn end_session(&self, node: &Node, id: u64, terminates: bool) -> Result<bool> {
        let call =
            if terminates { "pg_terminate_backend(pid, 5000)" } else { "pg_cancel_backend(pid)" };
        let rows = connect_admin(node)
            .await?
            .query(&format!("SELECT {call} {FROM_CLIENTS} AND pid = {id}"), &[])
            .await;
        Ok(!rows.map_err(sql("ending the session"))?.is_empty())
    }

    async fn statement_stats(&self, node: &Node) -> Result<StatementStats> {
        const UPTIME: &str = "
            SELECT extract(epoch FROM now() - pg_postmaster_start_time())::float8
            FROM pg_settings
            WHERE name = 'pg_stat_statements.track'
                AND current_setting('shared_preload_libraries') LIKE '%pg_stat_statements%'";
        let session = connect_admin(node).await?;
        let action = "reading the statistics of queries";
        let uptime = session.query_opt_scalar(UPTIME, &[]).await.map_err(sql(action))?;
        let is_turned_off =
            node.plan.settings.get(monitoring::TRACK_SETTING).is_some_and(|track| track == "none");
        // The query has no row unless the server has loaded `pg_stat_statements`.
        let (Some(uptime_seconds), false) = (uptime, is_turned_off) else {
            return Ok(StatementStats::Off { setting: "pg_stat_statements.track=top" });
        };
        monitoring::ensure(&session, node).await?;
        let query = format!(
            "
            SELECT
                {QUERY_ID},
                substr(textsend(query), 1, {MAX_QUERY_CHARS} * 4),
                textsend(datname::text), textsend(rolname::text), calls, total_exec_time / 1000,
                rows
            FROM public.pg_stat_statements
            LEFT JOIN pg_database d ON d.oid = dbid
            LEFT JOIN pg_roles r ON r.oid = userid
            WHERE toplevel AND coalesce(rolname, '') NOT IN ('mainstay', 'mainstay_replication')"
        );
        let stats = |row: &Row| {
            Ok(QueryStats {
                id: row.cell(0)?,
                query: lossy_text(row, 1)?,
                database: lossy_text(row, 2)?,
                user: lossy_text(row, 3)?,
                calls: row.count(4)?.unwrap_or_default(),
                total_seconds: row.cell(5)?,
                rows: row.count(6)?,
            })
        };
        let all = session
            .query(&query, &[])
            .await
            .map_err(sql(action))?
            .iter()
            .map(stats)
            .collect::<Result<_>>()?;
        Ok(StatementStats::Recorded { all, uptime_seconds })
    }

    async fn largest(&self, node: &Node) -> Result<LargestItems> {
        let tables = format!(
            "SELECT
                 textsend(format('%I.%I', n.nspname, c.relname)),
                 {TABLE_BYTES} AS bytes, c.reltuples::bigint
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
             WHERE c.relkind IN ('r', 'm')
                 AND n.nspname <> 'information_schema'
                 AND n.nspname !~ '^pg_'
             ORDER BY bytes DESC NULLS LAST
             LIMIT {MAX_LARGEST_ITEMS}"
        );
        let mut largest = LargestItems::default();
        for (_, database) in list_databases(&connect_admin(node).await?).await? {
            let Some(session) = connect_admin_to(node, &database).await? else { continue };
            for row in &session
                .query(&tables, &[])
                .await
                .map_err(sql("reading the sizes of the tables"))?
            {
                let kind = LargeItem::TABLE.into();
                let size_bytes = row.count(1)?.unwrap_or_default();
                largest.items.push(LargeItem {
                    database: database.to_string(),
                    name: lossy_text(row, 0)?,
                    kind,
                    size_bytes,
                    rows: row.count(2)?,
                });
            }
            largest.keep_largest();
        }
        Ok(largest)
    }

    /// The database `postgres` is left out, as Mainstay's own queries run there.
    async fn counters(&self, node: &Node) -> Result<ActivityCounters> {
        const TOTALS: &str = "
            SELECT
                sum(xact_commit + xact_rollback)::bigint,
                sum(blks_hit)::bigint, sum(blks_read)::bigint,
                sum(xact_rollback)::bigint,
                sum(deadlocks)::bigint, sum(temp_bytes)::bigint
            FROM pg_stat_database
            WHERE datname <> 'postgres'";
        let row = connect_admin(node)
            .await?
            .query_one(TOTALS, &[])
            .await
            .map_err(sql("reading its statistics"))?;
        let [operations, cache_hits, cache_misses] =
            [row.count(0)?, row.count(1)?, row.count(2)?].map(Option::unwrap_or_default);
        Ok(ActivityCounters {
            operations,
            cache_hits,
            cache_misses,
            rollbacks: row.count(3)?,
            deadlocks: row.count(4)?,
            temp_file_bytes: row.count(5)?,
            ..ActivityCounters::default()
        })
    }

    async fn data_bytes(&self, node: &Node) -> Result<u64> {
        const TOTAL: &str = "SELECT sum(pg_database_size(oid))::bigint FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres'";
        Ok(connect_admin(node)
            .await?
            .query_one(TOTAL, &[])
            .await
            .map_err(sql("reading the size of the data"))?
            .count(0)?
            .unwrap_or_default())
    }
}
