//! The steps of a switchover. The primary stops writes with a fast shutdown, and sends its shutdown
//! checkpoint to the replicas before it exits. A replica that has replayed that record has all
//! writes, and the old primary can follow it without a rewind.

use crate::{
    Postgres,
    config::slot_name,
    connect::{Session, connect_admin, connect_peer, sql, try_connect_admin},
    edition,
    probe::{ServerStatus, fork_lsn},
    replicate::{configure_as_replica, ensure_slot},
    salvage_wal,
    tools::ControlData,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, ManagedServer, Node, SalvagedWal, WritesStopped},
    files,
    runtime::{InstanceState, StopMode},
    wait::Wait,
};
use mainstay_engine_support::served_instance;
use mainstay_model::{Error, ErrorCode, backup::UnloggedTable, node::WalPosition};
use std::{path::Path, time::Duration};

#[async_trait]
impl FailoverControl for Postgres {
    async fn unlogged_tables(&self, node: &Node) -> Result<Vec<UnloggedTable>> {
        super::unlogged::list(node, None).await
    }

    async fn position(&self, node: &Node) -> Result<WalPosition> {
        match try_connect_admin(node).await {
            Ok(session) => {
                read_status(&session).await?.position().ok_or_else(|| unknown_position_error(node))
            }
            Err(_) if !is_running(node).await? => shutdown_position(node).await,
            Err(e) => Err(Error::unavailable(
                ErrorCode::EngineUnreachable,
                format!("node {} is running but does not answer: {e}", node.plan.name),
            )),
        }
    }

    async fn prepare_stop(&self, node: &Node) -> Result<()> {
        self.before_stop(node).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        if is_running(node).await? {
            self.before_stop(node).await?;
            node.runtime.stop(&served_instance(node), StopMode::Graceful).await?;
        }
        Ok(WritesStopped { position: shutdown_position(node).await?, stopped: true })
    }

    /// There is nothing to undo: `stop_writes` shuts the server down, and the agent starts it
    /// again.
    async fn resume_writes(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let session = connect_admin(node).await?;
        let mut wait = Wait::new(timeout, Duration::from_millis(5));
        loop {
            let status = read_status(&session).await?;
            let missing = missing_bytes(node, &status, wanted)?;
            if missing == 0 {
                return Ok(());
            }
            if !wait.tick().await {
                let message = format!(
                    "{} is still missing {missing} bytes of WAL up to {} after {timeout:?}",
                    node.plan.name, wanted.text
                );
                return Err(Error::timed_out(message).with_code(ErrorCode::ReplicaBehind));
            }
        }
    }

    /// Creates the slots for the future replicas and the WAL archive, and then ends recovery. On a
    /// node that is a primary already, it only creates the slots.
    async fn promote(&self, node: &Node, replicas: &[ClusterPeer]) -> Result<()> {
        let session = connect_admin(node).await?;
        for replica in replicas {
            ensure_slot(&session, &slot_name(&replica.name)).await?;
        }
        if node.plan.archives_wal {
            // The slot must exist before the new timeline begins, so that none of its WAL is
            // removed before `pg_receivewal` connects.
            ensure_slot(&session, crate::config::ARCHIVE_SLOT).await?;
        }
        if !read_status(&session).await?.is_in_recovery {
            return Ok(());
        }
        let is_promoted: bool = session
            .query_one_scalar("SELECT pg_promote(true, 30)", &[])
            .await
            .map_err(sql("promoting"))?;
        if !is_promoted {
            return Err(Error::timed_out(format!(
                "{} was not promoted within 30 s",
                node.plan.name
            )));
        }
        if let Err(e) = super::unlogged::repair_sequences(node, &session).await {
            tracing::warn!(node = %node.plan.name, "unlogged sequences may be unreadable: {e}");
        }
        if let Some(edition) = edition::for_node(node) {
            edition.update(node).await?;
        }
        // A rewind of another node needs the new timeline in the control file, and replicas need a
        // restartpoint on it. The promotion does not wait for this checkpoint.
        tokio::spawn(async move { session.batch_execute("CHECKPOINT").await });
        Ok(())
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        if !is_running(node).await? {
            return follow_stopped(node, upstream).await;
        }
        let is_replica = match try_connect_admin(node).await {
            Ok(session) => read_status(&session).await?.is_in_recovery,
            // A server that is still replaying accepts no login, so its signal file decides.
            Err(_) => files::is_file(node.paths.data.join("standby.signal")),
        };
        if !is_replica {
            let message = format!(
                "{} is running as a primary; stop it before it can follow {}",
                node.plan.name, upstream.name
            );
            return Err(Error::conflict(ErrorCode::RunningPrimary, message));
        }
        ensure_slot(&connect_peer(node, upstream).await?, &slot_name(&node.plan.name)).await?;
        configure_as_replica(node, upstream, &node.paths.data).await?;
        node.runtime.reload(&served_instance(node)).await
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        salvage_wal::salvage(node, lost).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node).await.map(Some)
    }
}

/// Configures a stopped node as a replica of `upstream`, without starting it.
async fn follow_stopped(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    let was_replica = files::is_file(node.paths.data.join("standby.signal"));
    let control = ControlData::read(node).await?;
    if !was_replica && !control.is_shut_down() {
        let message = format!(
            "{} was a primary and did not shut down cleanly ({}); it may have writes that {} never received, so rebuild it instead",
            node.plan.name, control.state, upstream.name
        );
        return Err(Error::conflict(ErrorCode::NotClean, message));
    }
    ensure_slot(&connect_peer(node, upstream).await?, &slot_name(&node.plan.name)).await?;
    if !was_replica {
        crate::slots::remove_from_data_dir(&node.paths.data).await?;
    }
    configure_as_replica(node, upstream, &node.paths.data).await
}

async fn is_running(node: &Node) -> Result<bool> {
    Ok(node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running)
}

async fn read_status(session: &Session) -> Result<ServerStatus> {
    ServerStatus::read(session).await.map_err(sql("reading the WAL position"))
}

/// Returns the position of a stopped node's shutdown checkpoint.
async fn shutdown_position(node: &Node) -> Result<WalPosition> {
    let control = ControlData::read(node).await?;
    if control.is_shut_down() {
        return Ok(control.position());
    }
    let message = format!(
        "{} did not shut down cleanly ({}), so its last WAL position is unknown",
        node.plan.name, control.state
    );
    Err(Error::conflict(ErrorCode::NotClean, message))
}

fn unknown_position_error(node: &Node) -> Error {
    Error::unavailable(
        ErrorCode::PositionUnknown,
        format!("{} does not report its WAL position yet", node.plan.name),
    )
}

/// Returns the bytes of WAL up to `wanted` that the node has not replayed yet. Fails if the node is
/// on a diverged timeline.
fn missing_bytes(node: &Node, status: &ServerStatus, wanted: &WalPosition) -> Result<u64> {
    let history = status
        .timeline
        .map(|timeline| format!("{}/{timeline}", status.system))
        .ok_or_else(|| unknown_position_error(node))?;
    if history == wanted.history {
        return Ok(wanted.bytes.saturating_sub(status.replay_lsn.unwrap_or(0)));
    }
    // An earlier call may have promoted the node. Its new timeline must then have forked from the
    // old one at or after the wanted position.
    if !status.is_in_recovery && forked_after(node, status, wanted) {
        return Ok(0);
    }
    let message = format!(
        "{} is on timeline {history}, not on {}: it has different writes; rebuild it",
        node.plan.name, wanted.history
    );
    Err(Error::conflict(ErrorCode::Diverged, message))
}

/// Whether the node's timeline forked from that of `wanted` at or after its position.
fn forked_after(node: &Node, status: &ServerStatus, wanted: &WalPosition) -> bool {
    let Some((system, timeline)) = wanted.history.split_once('/') else { return false };
    if system != status.system {
        return false;
    }
    let timelines = status.timeline.zip(timeline.parse().ok());
    let fork = timelines.and_then(|(current, earlier)| fork_lsn(node, current, earlier));
    fork.is_some_and(|fork| fork >= wanted.bytes)
}
