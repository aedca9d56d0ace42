//! The steps of a switchover. The primary stops writes with a fast shutdown, and sends its shutdown
//! checkpoint to the replicas before it exits. A replica that has replayed that record has all
//! writes, and the old primary can follow it without a rewind.

use crate::{
    Postgres,
    config::slot_name,
    connect::{Session, admin, peer, sql, try_admin},
    edition,
    probe::ServerStatus,
    replicate::{ensure_slot, write_following},
    salvage_wal,
    tools::{ControlData, parse_lsn},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, ManagedServer, Node, SalvagedWal, WritesStopped},
    files,
    runtime::{InstanceState, StopMode},
};
use mainstay_engine_support::served_instance;
use mainstay_model::{Error, ErrorCode, backup::UnloggedTable, node::WalPosition};
use std::{path::Path, time::Duration};
use tokio::time::{Instant, sleep};

#[async_trait]
impl FailoverControl for Postgres {
    async fn unlogged_tables(&self, node: &Node) -> Result<Vec<UnloggedTable>> {
        super::unlogged::all(node).await
    }

    async fn position(&self, node: &Node) -> Result<WalPosition> {
        match try_admin(node).await {
            Ok(session) => {
                standing(&session).await?.position().ok_or_else(|| unknown_position(node))
            }
            Err(_) if !is_running(node).await? => last_position(node).await,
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
        Ok(WritesStopped { position: last_position(node).await?, stopped: true })
    }

    async fn resume_writes(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let session = admin(node).await?;
        let deadline = Instant::now() + timeout;
        loop {
            let now = standing(&session).await?;
            let missing = missing(node, &now, wanted)?;
            if missing == 0 {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let sentence = format!(
                    "{} is still missing {missing} bytes of WAL up to {} after {timeout:?}",
                    node.plan.name, wanted.text
                );
                return Err(Error::timed_out(sentence).with_code(ErrorCode::ReplicaBehind));
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn promote(&self, node: &Node, replicas: &[ClusterPeer]) -> Result<()> {
        let session = admin(node).await?;
        for replica in replicas {
            ensure_slot(&session, &slot_name(&replica.name)).await?;
        }
        if node.plan.archives_wal {
            // Before the new history begins: none of it may go before its keeper comes.
            ensure_slot(&session, crate::config::ARCHIVE_SLOT).await?;
        }
        if !standing(&session).await?.recovering {
            return Ok(());
        }
        let done: bool = session
            .query_one_scalar("SELECT pg_promote(true, 30)", &[])
            .await
            .map_err(sql("promoting"))?;
        if !done {
            return Err(Error::timed_out(format!(
                "{} was not promoted within 30 s",
                node.plan.name
            )));
        }
        if let Some(edition) = edition::of(node) {
            edition.update(node).await?;
        }
        // A rewind of another node needs the new timeline in the control file, and replicas need a
        // restart point on it; nobody waits for that here.
        tokio::spawn(async move { session.batch_execute("CHECKPOINT").await });
        Ok(())
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        if !is_running(node).await? {
            return follow_stopped(node, upstream).await;
        }
        let is_replica = match try_admin(node).await {
            Ok(session) => standing(&session).await?.recovering,
            // One that cannot be asked yet (it still replays) is known by its own file.
            Err(_) => files::is_file(node.paths.data.join("standby.signal")),
        };
        if !is_replica {
            let sentence = format!(
                "{} is running as a primary; stop it before it can follow {}",
                node.plan.name, upstream.name
            );
            return Err(Error::conflict(ErrorCode::RunningPrimary, sentence));
        }
        ensure_slot(&peer(node, upstream).await?, &slot_name(&node.plan.name)).await?;
        write_following(node, upstream, &node.paths.data).await?;
        node.runtime.reload(&served_instance(node)).await
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        salvage_wal::take(node, lost).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node).await.map(Some)
    }
}

/// Writes the files only; whoever starts the node after this starts a replica.
async fn follow_stopped(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    let was_replica = files::is_file(node.paths.data.join("standby.signal"));
    let control = ControlData::read(node).await?;
    if !was_replica && !control.is_shut_down() {
        let sentence = format!(
            "{} was a primary and did not shut down cleanly ({}); it may have writes that {} never received, so rebuild it instead",
            node.plan.name, control.state, upstream.name
        );
        return Err(Error::conflict(ErrorCode::NotClean, sentence));
    }
    ensure_slot(&peer(node, upstream).await?, &slot_name(&node.plan.name)).await?;
    if !was_replica {
        crate::slots::remove_stopped(&node.paths.data).await?;
    }
    write_following(node, upstream, &node.paths.data).await
}

async fn is_running(node: &Node) -> Result<bool> {
    Ok(node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running)
}

async fn standing(session: &Session) -> Result<ServerStatus> {
    ServerStatus::look(session).await.map_err(sql("reading the WAL position"))
}

async fn last_position(node: &Node) -> Result<WalPosition> {
    let control = ControlData::read(node).await?;
    if control.is_shut_down() {
        return Ok(control.position());
    }
    let sentence = format!(
        "{} did not shut down cleanly ({}), so its last WAL position is unknown",
        node.plan.name, control.state
    );
    Err(Error::conflict(ErrorCode::NotClean, sentence))
}

fn unknown_position(node: &Node) -> Error {
    Error::unavailable(
        ErrorCode::PositionUnknown,
        format!("{} does not report its WAL position yet", node.plan.name),
    )
}

/// Bytes that were not replayed yet, 0 when all are there; an error where histories differ.
fn missing(node: &Node, now: &ServerStatus, wanted: &WalPosition) -> Result<u64> {
    let here = now
        .timeline
        .map(|t| format!("{}/{t}", now.system))
        .ok_or_else(|| unknown_position(node))?;
    if here == wanted.history {
        return Ok(wanted.bytes.saturating_sub(now.replayed.unwrap_or(0)));
    }
    // An earlier call may have promoted it: then its new timeline must have left the old one after
    // the wanted position.
    if !now.recovering && forked_after(node, now, wanted) {
        return Ok(0);
    }
    let sentence = format!(
        "{} is on timeline {here}, not on {}: it has different writes; rebuild it",
        node.plan.name, wanted.history
    );
    Err(Error::conflict(ErrorCode::Diverged, sentence))
}

/// Looks in the timeline's history file, `1<tab>0/60000A0<tab>why` a line.
fn forked_after(node: &Node, now: &ServerStatus, wanted: &WalPosition) -> bool {
    let Some((system, timeline)) = wanted.history.split_once('/') else { return false };
    let Some(current) = now.timeline.filter(|_| system == now.system) else { return false };
    let file = node.paths.data.join(format!("pg_wal/{current:08X}.history"));
    let text = files::read_to_string(file).unwrap_or_default();
    let fork = text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next() == Some(timeline)).then(|| words.next().and_then(parse_lsn)).flatten()
    });
    fork.is_some_and(|fork| fork >= wanted.bytes)
}
