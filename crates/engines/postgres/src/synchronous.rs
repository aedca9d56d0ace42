//! Synchronous replication. `synchronous_standby_names` is set in `postgresql.auto.conf`, from
//! which it is removed when a node becomes a replica or is restored.

use crate::{
    Postgres,
    cells::Cells,
    connect::{Session, connect_admin, sql},
    probe::ServerStatus,
    tools::parse_lsn,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    synchronous::{ReplicationMonitor, SyncReplication},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// Selects whether this session and every WAL sender have read the new list.
const IN_FORCE: &str = "
SELECT current_setting('synchronous_standby_names') = $1
    AND NOT EXISTS (
        SELECT FROM pg_stat_replication WHERE (sync_priority > 0) <> (application_name = ANY($2))
    )";

const FLUSH_LSNS: &str = "SELECT application_name, flush_lsn::text FROM pg_stat_replication
 WHERE usename = 'mainstay_replication' AND state = 'streaming' AND flush_lsn IS NOT NULL";

/// The time that the checkpointer gets to read the new list. Sessions learn from the checkpointer
/// that they must wait, and it does not report when it has read the list. It does so between two
/// writes of a checkpoint, which are at most 100 ms apart.
const CHECKPOINTER_DELAY: Duration = Duration::from_millis(300);

#[async_trait]
impl SyncReplication for Postgres {
    async fn set_sync_replicas(
        &self,
        node: &Node,
        replicas: &[ClusterPeer],
    ) -> Result<WalPosition> {
        let session = connect_admin(node).await?;
        let action = "changing which replicas confirm writes";
        // Node names have only lower-case letters, digits and dashes, and need no escaping.
        let names: Vec<&str> = replicas.iter().map(|replica| replica.name.as_str()).collect();
        let list = if names.is_empty() {
            String::new()
        } else {
            format!("ANY 1 (\"{}\")", names.join("\", \""))
        };
        let change = if names.is_empty() {
            "RESET synchronous_standby_names".into()
        } else {
            format!("SET synchronous_standby_names = '{list}'")
        };
        session.batch_execute(&format!("ALTER SYSTEM {change}")).await.map_err(sql(action))?;
        session.batch_execute("SELECT pg_reload_conf()").await.map_err(sql(action))?;
        let mut wait = Wait::new(Duration::from_secs(10), Duration::from_millis(10));
        loop {
            if session.query_one_scalar(IN_FORCE, &[&list, &names]).await.map_err(sql(action))? {
                sleep(if names.is_empty() { Duration::ZERO } else { CHECKPOINTER_DELAY }).await;
                return read_position(&session, node).await;
            }
            if !wait.tick().await {
                return Err(Error::timed_out(format!(
                    "{} has not applied which replicas confirm writes",
                    node.plan.name
                )));
            }
        }
    }

    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>> {
        Ok(Box::new(connect_admin(node).await?))
    }

    /// Fails until the replica has started streaming, which it does only after replaying the WAL on
    /// its own disk.
    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition> {
        let session = connect_admin(node).await?;
        let has_streamed =
            session.query_one_scalar("SELECT pg_last_wal_receive_lsn() IS NOT NULL", &[]).await;
        match has_streamed.map_err(sql("reading the WAL position"))? {
            true => read_position(&session, node).await,
            false => Err(unknown_position(node)),
        }
    }
}

#[async_trait]
impl ReplicationMonitor for Session {
    async fn flushed_positions(&self) -> Result<(WalPosition, BTreeMap<String, u64>)> {
        let result = tokio::try_join!(ServerStatus::read(self), self.query(FLUSH_LSNS, &[]));
        let (status, rows) = result.map_err(sql("reading what the replicas have"))?;
        let position = status.position().filter(|_| !status.is_in_recovery);
        let position = position
            .ok_or_else(|| Error::conflict(ErrorCode::NotPrimary, "the node is not the primary"))?;
        let mut confirmed = BTreeMap::new();
        for row in rows {
            if let Some(bytes) = row.cell::<Option<&str>>(1)?.and_then(parse_lsn) {
                confirmed.insert(row.cell(0)?, bytes);
            }
        }
        Ok((position, confirmed))
    }
}

async fn read_position(session: &Session, node: &Node) -> Result<WalPosition> {
    ServerStatus::read(session)
        .await
        .map_err(sql("reading the WAL position"))?
        .position()
        .ok_or_else(|| unknown_position(node))
}

fn unknown_position(node: &Node) -> Error {
    Error::unavailable(
        ErrorCode::PositionUnknown,
        format!("{} does not report its WAL position yet", node.plan.name),
    )
}
