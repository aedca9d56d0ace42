//! Planned switchover: writes are paused, the replica catches up with the primary, and they swap
//! roles.
//!
//! `CLIENT PAUSE` blocks writers until a timeout. The timeout is long: the control plane may be
//! down for a while and then continue with the promotion, which would lose any write acknowledged
//! meanwhile. Raising `min-replicas-to-write` would need no timeout, but the server checks it
//! before the pause, so writers would get errors instead of waiting.

use crate::{
    RedisFamily,
    accounts::log_in_upstream,
    connect::{admin, admin_if_running},
    info::Info,
    role::{self, Role},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, Node, WritesStopped},
};
use mainstay_model::{
    Error, ErrorCode,
    node::{NodeRole, WalPosition},
};
use redis::{Pipeline, cmd, pipe};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longer than any hand-over takes, with the outage of whoever leads it.
const PAUSE: Duration = Duration::from_secs(24 * 3600);
/// A primary's signs of life count as part of its history. One that came after the last position
/// would make the old primary hold more than the new one knows, and all data be copied anew: while
/// writes are stopped there is none. A replica that misses them connects again and goes on.
const SIGN_OF_LIFE: &str = "repl-ping-replica-period";
const SILENT_SECONDS: u64 = 24 * 3600;
const USUAL_SECONDS: u64 = 10;
/// A replica applies what it receives at once; the wait is for the network.
const LOOK_EVERY: Duration = Duration::from_millis(2);

#[async_trait]
impl FailoverControl for RedisFamily {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        held(node, &admin(node).await?.info().await?)
    }

    fn compares_files(&self) -> bool {
        true
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        let mut session = admin(node).await?;
        if session.info().await?.role() != Some(NodeRole::Primary) {
            let sentence = format!(
                "{} is not a primary, so it has no writes to stop; check the current state of the cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotAPrimary, sentence));
        }
        let mut stop = pipe();
        stop.cmd("CONFIG").arg("SET").arg(SIGN_OF_LIFE).arg(SILENT_SECONDS).ignore();
        stop.cmd("CLIENT").arg("PAUSE").arg(PAUSE.as_millis() as u64).arg("WRITE").ignore();
        session.ask_all::<()>("stopping writes", &stop).await?;
        // Read after the pause, or a write acknowledged in between would be missing.
        Ok(WritesStopped { position: held(node, &session.info().await?)?, stopped: false })
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        let mut resume = pipe();
        go_on(&mut resume);
        admin(node).await?.ask_all("resuming writes", &resume).await
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        position: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let deadline = Instant::now() + timeout;
        let mut session = admin(node).await?;
        loop {
            let info = session.info().await?;
            match missing(&info, position) {
                Some(0) => return Ok(()),
                None => return Err(other_history(node, position)),
                Some(bytes) if Instant::now() >= deadline => {
                    let sentence = format!(
                        "{} is still missing {bytes} bytes of the primary's data after {timeout:?}",
                        node.plan.name
                    );
                    return Err(Error::timed_out(format!(
                        "{sentence}; check its connection and load, then try again"
                    )));
                }
                Some(_) => sleep(LOOK_EVERY).await,
            }
        }
    }

    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin(node).await?;
        let info = session.info().await?;
        let unfinished =
            info.is("master_sync_in_progress", "1") || role::writes_first_log(node, &info);
        if info.role() == Some(NodeRole::Replica) && unfinished {
            let sentence = format!(
                "{} is still receiving its data and cannot be promoted; choose another replica or wait",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::ReplicaIncomplete, sentence));
        }
        let former = role::read(node).await?;
        role::write(node, Role::Primary).await?;
        let mut promote = pipe();
        promote.cmd("REPLICAOF").arg("NO").arg("ONE").ignore();
        go_on(&mut promote);
        let done = session.ask_all::<()>("becoming primary", &promote).await;
        if done.as_ref().is_err_and(|e| !e.is_transient()) {
            // It said no. Had it not answered at all, it might have done it.
            role::put(node, former).await?;
        }
        done
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        role::write(node, Role::ReplicaOf(upstream)).await?;
        let Some(mut session) = admin_if_running(node).await? else { return Ok(()) };
        let mut login = pipe();
        log_in_upstream(&mut login, node);
        session.ask_all::<()>("reading its login", &login).await?;
        let mut follow = cmd("REPLICAOF");
        follow.arg(upstream.address.to_string()).arg(upstream.port);
        session.ask::<()>("following its primary", &follow).await?;
        // Only now: writers that waited here are told that this is a replica, not that they have
        // written.
        let mut release = pipe();
        go_on(&mut release);
        session.ask_all("resuming client connections", &release).await
    }
}

/// Ends what [`FailoverControl::stop_writes`] began.
fn go_on(session: &mut Pipeline) {
    session.cmd("CONFIG").arg("SET").arg(SIGN_OF_LIFE).arg(USUAL_SECONDS).ignore();
    session.cmd("CLIENT").arg("UNPAUSE").ignore();
}

fn held(node: &Node, info: &Info) -> Result<WalPosition> {
    info.position().ok_or_else(|| {
        Error::failed(
            ErrorCode::NoPosition,
            format!("{} does not report its replication position", node.plan.name),
        )
    })
}

/// Bytes between what the node holds and `position`; `None` where it has another history. A node
/// that was promoted meanwhile answers for the history it left.
fn missing(info: &Info, position: &WalPosition) -> Option<u64> {
    let behind = |held: Option<WalPosition>| held.and_then(|h| h.bytes_behind(position));
    behind(info.position()).or_else(|| behind(info.position_before_promotion()))
}

fn other_history(node: &Node, position: &WalPosition) -> Error {
    let sentence = format!(
        "{} does not have the replication history {} that it needs to take over",
        node.plan.name, position.history
    );
    Error::conflict(
        ErrorCode::OtherHistory,
        format!("{sentence}; wait until it has caught up, or rebuild it"),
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
        assert_eq!(missing(&replica, &at("a", 100)), Some(10));
        assert_eq!(missing(&replica, &at("a", 90)), Some(0));
        assert_eq!(missing(&replica, &at("b", 10)), None);
        let promoted = Info::parse(
            "role:master\r\nmaster_replid:b\r\nmaster_repl_offset:120\r\nmaster_replid2:a\r\nsecond_repl_offset:101\r\n",
        );
        assert_eq!(missing(&promoted, &at("a", 100)), Some(0));
        assert_eq!(missing(&promoted, &at("a", 101)), Some(1));
    }
}
