//! Planned switchover: writes are paused, the replica catches up with the primary, and they swap
//! roles.
//!
//! `CLIENT PAUSE` blocks writers until a timeout. The timeout is long: the control plane may be
//! down for a while and then continue with the promotion, which would lose any write acknowledged
//! meanwhile. Raising `min-replicas-to-write` would need no timeout, but the server checks it
//! before the pause, so writers would get errors instead of waiting.

use crate::{
    RedisFamily,
    accounts::add_replication_login,
    archive::{blocking, retained},
    connect::{admin_session, admin_session_if_running},
    info::Info,
    role::{self, Role},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, Node, WritesStopped},
    wait::Wait,
};
use mainstay_model::{
    Error, ErrorCode,
    node::{NodeRole, WalPosition},
};
use redis::{Pipeline, cmd, pipe};
use std::time::Duration;

/// The timeout of `CLIENT PAUSE`. It is longer than any switchover, even with an outage of the
/// control plane.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Pings to replicas advance the replication offset. After a ping behind the last position, the old
/// primary would be ahead of the new one and need a full resynchronization. So pings are suspended
/// while writes are stopped. A replica that misses them reconnects and continues.
const PING_PERIOD_SETTING: &str = "repl-ping-replica-period";
const SUSPENDED_PING_SECONDS: u64 = 24 * 3600;
const DEFAULT_PING_SECONDS: u64 = 10;
/// A replica applies what it receives at once, so only the network delays it.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[async_trait]
impl FailoverControl for RedisFamily {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        reported_position(node, &admin_session(node).await?.info().await?)
    }

    fn compares_files(&self) -> bool {
        true
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        let mut session = admin_session(node).await?;
        if session.info().await?.role() != Some(NodeRole::Primary) {
            let message = format!(
                "{} is not a primary, so it has no writes to stop; check the current state of the cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotAPrimary, message));
        }
        let mut stop = pipe();
        stop.cmd("CONFIG").arg("SET").arg(PING_PERIOD_SETTING).arg(SUSPENDED_PING_SECONDS).ignore();
        stop.cmd("CLIENT").arg("PAUSE").arg(PAUSE_TIMEOUT.as_millis() as u64).arg("WRITE").ignore();
        session.query_pipeline::<()>("stopping writes", &stop).await?;
        // Read the position after the pause, or a write acknowledged in between would be missing.
        Ok(WritesStopped {
            position: reported_position(node, &session.info().await?)?,
            stopped: false,
        })
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        let mut resume = pipe();
        add_resume_commands(&mut resume);
        admin_session(node).await?.query_pipeline("resuming writes", &resume).await
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        position: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let mut wait = Wait::new(timeout, POLL_INTERVAL);
        let mut session = admin_session(node).await?;
        loop {
            let info = session.info().await?;
            let bytes = missing_bytes(&info, position)
                .ok_or_else(|| other_history_error(node, position))?;
            if bytes == 0 {
                return Ok(());
            }
            if !wait.tick().await {
                let message = format!(
                    "{} is still missing {bytes} bytes of the primary's data after {timeout:?}",
                    node.plan.name
                );
                return Err(Error::timed_out(format!(
                    "{message}; check its connection and load, then try again"
                )));
            }
        }
    }

    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin_session(node).await?;
        let info = session.info().await?;
        let is_syncing =
            info.is("master_sync_in_progress", "1") || role::is_writing_first_aof(node, &info);
        if info.role() == Some(NodeRole::Replica) && is_syncing {
            let message = format!(
                "{} is still receiving its data and cannot be promoted; choose another replica or wait",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::ReplicaIncomplete, message));
        }
        if info.role() == Some(NodeRole::Replica) {
            let data = node.paths.data.clone();
            let archives_wal = node.plan.archives_wal;
            blocking(move || Ok(retained::restart(&data, archives_wal)?)).await?;
        }
        let former_role = role::read_text(node).await?;
        role::write(node, Role::Primary).await?;
        let mut promote = pipe();
        promote.cmd("REPLICAOF").arg("NO").arg("ONE").ignore();
        add_resume_commands(&mut promote);
        let result = session.query_pipeline::<()>("becoming primary", &promote).await;
        if result.as_ref().is_err_and(|e| !e.is_transient()) {
            // The server refused, so the role file is changed back. If it did not reply at all, it
            // may have been promoted, and the file stays as it is.
            role::write_text(node, former_role).await?;
        }
        result
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        role::write(node, Role::ReplicaOf(upstream)).await?;
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(()) };
        let mut login = pipe();
        add_replication_login(&mut login, node);
        session.query_pipeline::<()>("setting the replication login", &login).await?;
        let mut follow = cmd("REPLICAOF");
        follow.arg(upstream.address.to_string()).arg(upstream.port);
        session.query::<()>("following its primary", &follow).await?;
        // Unpause only now, so that waiting writers get the error of a replica instead of an
        // acknowledgement.
        let mut release = pipe();
        add_resume_commands(&mut release);
        session.query_pipeline("resuming client connections", &release).await
    }
}

/// Adds the commands that undo [`FailoverControl::stop_writes`].
fn add_resume_commands(pipeline: &mut Pipeline) {
    pipeline.cmd("CONFIG").arg("SET").arg(PING_PERIOD_SETTING).arg(DEFAULT_PING_SECONDS).ignore();
    pipeline.cmd("CLIENT").arg("UNPAUSE").ignore();
}

fn reported_position(node: &Node, info: &Info) -> Result<WalPosition> {
    info.position().ok_or_else(|| {
        Error::failed(
            ErrorCode::NoPosition,
            format!("{} does not report its replication position", node.plan.name),
        )
    })
}

/// Returns how many bytes the node is behind `position`, or `None` if it has another replication
/// ID. A node that was promoted meanwhile is measured by its former ID.
fn missing_bytes(info: &Info, position: &WalPosition) -> Option<u64> {
    let behind =
        |reached: Option<WalPosition>| reached.and_then(|reached| reached.bytes_behind(position));
    behind(info.position()).or_else(|| behind(info.position_before_promotion()))
}

fn other_history_error(node: &Node, position: &WalPosition) -> Error {
    let message = format!(
        "{} does not have the replication history {} that it needs to take over",
        node.plan.name, position.history
    );
    Error::conflict(
        ErrorCode::OtherHistory,
        format!("{message}; wait until it has caught up, or rebuild it"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_compared_within_one_history_only() {
        let at =
            |history: &str, bytes: u64| WalPosition::from_bytes(history, bytes.to_string(), bytes);
        let replica = Info::parse(
            "role:slave\r\nmaster_replid:a\r\nslave_repl_offset:90\r\nmaster_replid2:0\r\nsecond_repl_offset:-1\r\n",
        );
        assert_eq!(missing_bytes(&replica, &at("a", 100)), Some(10));
        assert_eq!(missing_bytes(&replica, &at("a", 90)), Some(0));
        assert_eq!(missing_bytes(&replica, &at("b", 10)), None);
        let promoted = Info::parse(
            "role:master\r\nmaster_replid:b\r\nmaster_repl_offset:120\r\nmaster_replid2:a\r\nsecond_repl_offset:101\r\n",
        );
        assert_eq!(missing_bytes(&promoted, &at("a", 100)), Some(0));
        assert_eq!(missing_bytes(&promoted, &at("a", 101)), Some(1));
    }
}
