//! Synchronous replication. `synchronous_standby_names` is set in `postgresql.auto.conf`, from
//! which it is removed when a node becomes a replica or is restored.

use crate::{
    Postgres,
    cells::Cells,
    connect::{Session, admin, sql},
    probe::ServerStatus,
    tools::parse_lsn,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    synchronous::{ReplicationMonitor, SyncReplication},
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// Whether this session and every WAL sender have read the new list.
const IN_FORCE: &str = "
SELECT current_setting('synchronous_standby_names') = $1
   AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE (sync_priority > 0) <> (application_name = ANY($2)))";

const CONFIRMED: &str = "SELECT application_name, flush_lsn::text FROM pg_stat_replication
 WHERE usename = 'mainstay_replication' AND state = 'streaming' AND flush_lsn IS NOT NULL";

/// Sessions learn from the checkpointer that they have to wait, and that does not say when it has
/// read the list. It does so between two writes of a checkpoint, which are at most 100 ms apart.
const FOR_CHECKPOINTER: Duration = Duration::from_millis(300);

#[async_trait]
impl SyncReplication for Postgres {
    async fn set_sync_replicas(
        &self,
        node: &Node,
        replicas: &[ClusterPeer],
    ) -> Result<WalPosition> {
        let session = admin(node).await?;
        let doing = "changing which replicas confirm writes";
        // Names of nodes are lower-case letters, digits and dashes.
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
        session.batch_execute(&format!("ALTER SYSTEM {change}")).await.map_err(sql(doing))?;
        session.batch_execute("SELECT pg_reload_conf()").await.map_err(sql(doing))?;
        for _ in 0..200 {
            if session.query_one_scalar(IN_FORCE, &[&list, &names]).await.map_err(sql(doing))? {
                sleep(if names.is_empty() { Duration::ZERO } else { FOR_CHECKPOINTER }).await;
                return position(&session, node).await;
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(Error::timed_out(format!(
            "{} has not applied which replicas confirm writes",
            node.plan.name
        )))
    }

    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>> {
        Ok(Box::new(admin(node).await?))
    }

    /// It asks its primary for more only when it has replayed what is on its own disk.
    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition> {
        let session = admin(node).await?;
        let has_asked =
            session.query_one_scalar("SELECT pg_last_wal_receive_lsn() IS NOT NULL", &[]).await;
        match has_asked.map_err(sql("reading the WAL position"))? {
            true => position(&session, node).await,
            false => Err(unknown(node)),
        }
    }
}

#[async_trait]
impl ReplicationMonitor for Session {
    async fn flushed_positions(&self) -> Result<(WalPosition, BTreeMap<String, u64>)> {
        let asked = tokio::try_join!(ServerStatus::look(self), self.query(CONFIRMED, &[]));
        let (standing, rows) = asked.map_err(sql("reading what the replicas have"))?;
        let position = standing.position().filter(|_| !standing.recovering);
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

async fn position(session: &Session, node: &Node) -> Result<WalPosition> {
    ServerStatus::look(session)
        .await
        .map_err(sql("reading the WAL position"))?
        .position()
        .ok_or_else(|| unknown(node))
}

fn unknown(node: &Node) -> Error {
    Error::unavailable(
        ErrorCode::PositionUnknown,
        format!("{} does not report its WAL position yet", node.plan.name),
    )
}
