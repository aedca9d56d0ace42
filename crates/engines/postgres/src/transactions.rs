//! Finds the client transactions that are prepared, last long, or wait long for a lock.

use crate::{
    cells::Cells,
    connect::{Session, literal, sql},
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    health::{SLOW_SESSION_SECONDS, SlowSession},
    workload::{MAX_PREPARED, PreparedTransaction},
};
use tokio_postgres::Row;

const ACTION: &str = "reading the open transactions";
const IS_CLIENT: &str =
    "backend_type = 'client backend' AND usename NOT IN ('mainstay', 'mainstay_replication')";

pub(super) async fn list_prepared(
    session: &Session,
    node: &Node,
) -> Result<Vec<PreparedTransaction>> {
    let query = format!(
        "SELECT
             textsend(gid), textsend(owner::text), textsend(database::text),
             extract(epoch FROM now() - prepared)::bigint
         FROM pg_prepared_xacts
         ORDER BY prepared
         LIMIT {MAX_PREPARED}"
    );
    let transaction = |row: &Row| -> Result<PreparedTransaction> {
        let text = |column: usize| {
            row.cell::<Option<&[u8]>>(column)
                .map(|bytes| bytes.map(|bytes| Name::new(bytes).to_string()))
        };
        let name = literal(&text(0)?.unwrap_or_default()).trim_start().to_string();
        let rollback = format!("ROLLBACK PREPARED {name}");
        Ok(PreparedTransaction {
            node: node.plan.name.clone(),
            name,
            user: text(1)?,
            database: text(2)?,
            seconds: row.count(3)?,
            rollback,
        })
    };
    session.query(&query, &[]).await.map_err(sql(ACTION))?.iter().map(transaction).collect()
}

pub(super) async fn longest_transaction(session: &Session) -> Result<Option<SlowSession>> {
    oldest_slow_session(
        session,
        &format!("SELECT pid, xact_start AS since FROM pg_stat_activity WHERE {IS_CLIENT}"),
    )
    .await
}

/// Ignores advisory locks, for which applications wait on purpose, for example to elect a leader.
pub(super) async fn longest_lock_wait(session: &Session) -> Result<Option<SlowSession>> {
    let waiting_sessions = format!(
        "SELECT pid, waitstart AS since FROM pg_locks JOIN pg_stat_activity USING (pid)
          WHERE NOT granted AND locktype <> 'advisory' AND {IS_CLIENT}"
    );
    oldest_slow_session(session, &waiting_sessions).await
}

/// Returns pairs of a waiting session and a session that blocks it.
pub(super) async fn blocking_pairs(session: &Session) -> Result<Vec<(u64, u64)>> {
    const WAITS: &str = "SELECT pid::bigint, unnest(pg_blocking_pids(pid))::bigint FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let mut pairs = vec![];
    for row in session.query(WAITS, &[]).await.map_err(sql(ACTION))? {
        pairs.extend(row.count(0)?.zip(row.count(1)?));
    }
    Ok(pairs)
}

/// Returns the oldest slow session. The query `sessions` selects `pid` and `since`.
async fn oldest_slow_session(session: &Session, sessions: &str) -> Result<Option<SlowSession>> {
    let query = format!(
        "SELECT pid::bigint, extract(epoch FROM now() - since)::bigint FROM ({sessions}) sessions
          WHERE since < now() - interval '{SLOW_SESSION_SECONDS} seconds' ORDER BY since LIMIT 1"
    );
    let Some(row) = session.query_opt(&query, &[]).await.map_err(sql(ACTION))? else {
        return Ok(None);
    };
    Ok(row.count(0)?.zip(row.count(1)?).map(|(session, seconds)| SlowSession {
        session,
        seconds,
        lock_holder: None,
    }))
}
