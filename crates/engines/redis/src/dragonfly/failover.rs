//! Planned switchover: clients lose their permissions, the replica catches up and takes over, and
//! the old primary exits by itself.
//!
//! `CLIENT PAUSE` is not used, as a takeover waits for paused commands. Positions count records of
//! the journal, not bytes.

use super::{
    Dragonfly, config,
    server::{info, save},
    startup,
};
use crate::{
    connect::{Session, admin_session, admin_session_with_timeout},
    info::Info,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState},
    engine::{AccountManager, ClusterPeer, FailoverControl, Node, WritesStopped},
    files::unblocked,
    runtime::StopMode,
    wait::Wait,
};
use mainstay_engine_support::{served_instance, staged::SERVER_STALL_TIMEOUT};
use mainstay_model::{
    Error, ErrorCode,
    node::{NodeRole, PositionUnit, WalPosition},
};
use redis::cmd;
use std::time::Duration;

const TAKEOVER_SECONDS: u32 = 10;

/// Reads the node's position. `None` for a replica that has not received all data yet.
pub(super) async fn position(session: &mut Session, info: &Info) -> Result<Option<WalPosition>> {
    if info.role() != Some(NodeRole::Primary) {
        return Ok(replica_position(info));
    }
    let records: u64 = session
        .query::<Vec<u64>>("reading its position", cmd("DFLY").arg("REPLICAOFFSET"))
        .await?
        .iter()
        .sum();
    Ok(info.text("master_replid").map(|history| WalPosition {
        history: history.into(),
        text: records.to_string(),
        bytes: records,
        unit: PositionUnit::Changes,
    }))
}

fn replica_position(info: &Info) -> Option<WalPosition> {
    info.position().map(|position| WalPosition { unit: PositionUnit::Changes, ..position })
}

fn replica_incomplete_error(node: &Node) -> Error {
    Error::conflict(
        ErrorCode::ReplicaIncomplete,
        format!("{} is still receiving its data; choose another replica or wait", node.plan.name),
    )
}

#[async_trait]
impl FailoverControl for Dragonfly {
    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        let flags = unblocked::read_to_string(node.paths.data.join(config::ROLE_FILE)).await?;
        let role =
            if flags.contains("--replicaof") { NodeRole::Replica } else { NodeRole::Primary };
        Ok(Some(NodeDiskState { role, data: DataOnDisk::Snapshot }))
    }

    async fn position(&self, node: &Node) -> Result<WalPosition> {
        let mut session = admin_session(node).await?;
        let info = info(&mut session).await?;
        position(&mut session, &info).await?.ok_or_else(|| replica_incomplete_error(node))
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        self.refuse_clients(node).await?;
        Ok(WritesStopped { position: self.position(node).await?, stopped: false })
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        self.ensure(node).await
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let name = &node.plan.name;
        let mut wait = Wait::new(timeout, Duration::from_millis(5));
        let mut session = admin_session(node).await?;
        loop {
            let info = info(&mut session).await?;
            if info.role() == Some(NodeRole::Primary) {
                // The node has taken over already.
                return Ok(());
            }
            let behind = replica_position(&info).and_then(|reached| reached.bytes_behind(wanted));
            let Some(missing) = behind else {
                return Err(Error::conflict(
                    ErrorCode::OtherHistory,
                    format!("{name} does not have the primary's data; rebuild it"),
                ));
            };
            if missing == 0 {
                return Ok(());
            }
            if !wait.tick().await {
                return Err(Error::timed_out(format!(
                    "{name} is still missing {missing} writes after {timeout:?}; check its load"
                )));
            }
        }
    }

    /// Writes the role last, after a new snapshot. Otherwise a restart would bring back an older
    /// snapshot as the primary's data.
    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin_session_with_timeout(node, SERVER_STALL_TIMEOUT).await?;
        let info = info(&mut session).await?;
        if info.role() == Some(NodeRole::Replica) {
            info.position().ok_or_else(|| replica_incomplete_error(node))?;
            let takeover = cmd("REPLTAKEOVER").arg(TAKEOVER_SECONDS).arg("SAVE").clone();
            // The old primary accepts no more writes, so a promotion without it loses nothing.
            if !info.is("master_link_status", "up")
                || session.query::<()>("taking over", &takeover).await.is_err()
            {
                session
                    .query::<()>("becoming primary", cmd("REPLICAOF").arg("NO").arg("ONE"))
                    .await?;
            }
        }
        startup::apply_pending_flags(node).await?;
        save(node, config::SNAPSHOT_PREFIX).await?;
        config::write_role(node, None).await
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        config::write_role(node, Some(upstream)).await?;
        if let Ok(mut session) = admin_session(node).await
            && let Ok(info) = info(&mut session).await
            && info.role() == Some(NodeRole::Replica)
        {
            let follows_already = info.is("master_host", &upstream.address.to_string())
                && info.is("master_link_status", "up");
            let follow =
                cmd("REPLICAOF").arg(upstream.address.to_string()).arg(upstream.port).clone();
            return if follows_already {
                Ok(())
            } else {
                session.query("following its primary", &follow).await
            };
        }
        // Stop an old primary, which may be exiting right now. It starts again as a replica.
        node.runtime.stop(&served_instance(node), StopMode::Graceful).await
    }
}
