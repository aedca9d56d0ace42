//! Planned switchover: the primary stops writes, the replica catches up, and they swap roles. Both
//! servers keep running. A node needs a new copy of the data only if its history has diverged.

use crate::{
    MariaDb,
    binlog::salvage,
    connect::{NamedRow, Session, admin_session, admin_session_if_running},
    disk_state, events, gtid,
    role::{self, Role, memory_tables},
    semi_sync::status::resume_if_following,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::NodeDiskState,
    engine::{ClusterPeer, FailoverControl, Node, SalvagedWal, WritesStopped},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, Sensitive, node::WalPosition};
use std::{path::Path, time::Duration};
use tokio::time::{Instant, sleep};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long running write statements may continue after writes were stopped.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replica that is being promoted may make no progress in applying its relay log.
pub(super) const APPLY_STALL_TIMEOUT: Duration = Duration::from_secs(120);

#[async_trait]
impl FailoverControl for MariaDb {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        current_position(node, &mut admin_session(node).await?).await
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        apply_relay_log(node, &mut admin_session(node).await?).await?;
        salvage::mariadb(node, lost).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        disk_state::read(node, disk_state::mariadb_log_end).await
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        let mut session = admin_session(node).await?;
        let is_following = replica_status(&mut session).await?.is_some();
        stop_primary_writes(node, &mut session, is_following).await?;
        // The position is read after writes have stopped, so that it includes every acknowledged
        // write.
        Ok(WritesStopped { position: current_position(node, &mut session).await?, stopped: false })
    }

    /// Makes the server writable again, but only if its role file still says that it is the
    /// primary.
    async fn resume_writes(&self, node: &Node) -> Result<()> {
        match role::is_replica(&node.paths.data) {
            Some(false) => {
                admin_session(node)
                    .await?
                    .run("resuming writes", "SET GLOBAL read_only = OFF")
                    .await
            }
            _ => Ok(()),
        }
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let mut wait = Wait::new(timeout, POLL_INTERVAL);
        let mut session = admin_session(node).await?;
        loop {
            let executed = session.scalar("reading its position", gtid::SELECT_EXECUTED).await?;
            let missing = gtid::missing_bytes(&executed, wanted);
            if missing == Some(0) {
                return Ok(());
            }
            if replica_status(&mut session).await?.is_none() {
                return Err(not_following_error(node, wanted));
            }
            if !wait.tick().await {
                let bytes = missing.map_or("an unknown number of".into(), |n| format!("about {n}"));
                let message = format!(
                    "{} is still missing {bytes} bytes up to {} after {timeout:?}",
                    node.plan.name, wanted.text
                );
                return Err(Error::timed_out(message).with_code(ErrorCode::ReplicaBehind));
            }
        }
    }

    /// Applies the relay log, and makes the node a writable primary. A repeated call only enables
    /// the scheduled events.
    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin_session(node).await?;
        let is_primary = replica_status(&mut session).await?.is_none()
            && role::is_replica(&node.paths.data) == Some(false);
        if is_primary && session.scalar("reading its role", "SELECT @@read_only").await? == "0" {
            return events::enable_replicated(&mut session).await;
        }
        session.run("stopping replication", "STOP SLAVE IO_THREAD").await?;
        apply_relay_log(node, &mut session).await?;
        session.run("stopping replication", "STOP SLAVE").await?;
        role::apply_role(node, &mut session, "becoming primary", &Role::Primary).await?;
        events::enable_replicated(&mut session).await
    }

    /// Makes the node a replica of `upstream`. A stopped node only gets the role file for its next
    /// start.
    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let role = Role::ReplicaOf {
            address: upstream.address,
            port: upstream.port,
            password: &node.plan.accounts.replication,
        };
        let Some(mut session) = admin_session_if_running(node).await? else {
            return role::write(node, &node.paths.data, &role).await.map(drop);
        };
        if resume_if_following(node, &mut session, upstream).await? {
            return Ok(());
        }
        make_read_only(node, &mut session).await?;
        session.run("stopping replication", "STOP SLAVE").await?;
        role::apply_role(node, &mut session, "following its primary", &role).await
    }
}

async fn replica_status(session: &mut Session) -> Result<Option<NamedRow>> {
    session.named_row("reading its replication", "SHOW SLAVE STATUS").await
}

async fn current_position(node: &Node, session: &mut Session) -> Result<WalPosition> {
    let variable = if replica_status(session).await?.is_some() {
        "@@gtid_slave_pos"
    } else {
        "@@gtid_binlog_pos"
    };
    let gtids = session.scalar("reading its position", &format!("SELECT {variable}")).await?;
    gtid::position(&gtids).ok_or_else(|| {
        Error::failed(
            ErrorCode::NoPosition,
            format!("{} does not report its replication position", node.plan.name),
        )
    })
}

/// Stops the writes of a primary that is about to be demoted. Fails if the node follows another.
pub(super) async fn stop_primary_writes(
    node: &Node,
    session: &mut Session,
    is_following: bool,
) -> Result<()> {
    if is_following {
        let message = format!(
            "{} is not a primary, so it has no writes to stop; check the current state of the cluster",
            node.plan.name
        );
        return Err(Error::conflict(ErrorCode::NotAPrimary, message));
    }
    events::record_disabled_or_warn(node).await;
    memory_tables::before_demotion(session).await?;
    make_read_only(node, session).await
}

pub(super) fn not_following_error(node: &Node, wanted: &WalPosition) -> Error {
    let message = format!(
        "{} does not have the writes up to {} and does not follow any more; rebuild it",
        node.plan.name, wanted.text
    );
    Error::conflict(ErrorCode::OtherHistory, message)
}

/// `last_error` is the server's reason, which may be empty.
pub(super) fn not_applying_error(node: &Node, last_error: String) -> Error {
    let reason = Sensitive(last_error).to_string();
    let message = format!(
        "{} has received changes that it does not apply{}{reason}; choose another replica",
        node.plan.name,
        if reason.is_empty() { "" } else { ": " }
    );
    Error::conflict(ErrorCode::ReplicaIncomplete, message)
}

/// Makes the server read-only. Open transactions then fail at commit. If a statement is still
/// writing after [`LOCK_TIMEOUT`], all client sessions are killed.
pub(super) async fn make_read_only(node: &Node, session: &mut Session) -> Result<()> {
    let refusing = session.run("stopping writes", "SET GLOBAL read_only = ON");
    tokio::pin!(refusing);
    tokio::select! {
        done = &mut refusing => return done,
        () = sleep(LOCK_TIMEOUT) => {}
    }
    admin_session(node).await?.kill_clients().await?;
    refusing.await
}

/// Kills the client sessions of a replica that is being promoted, if it has applied nothing for
/// [`LOCK_TIMEOUT`]. Their locks could keep the cluster without a primary. `progress` is the time
/// when it last applied a change, and is reset by a kill.
pub(super) async fn kill_readers_if_stalled(
    session: &mut Session,
    progress: &mut Instant,
) -> Result<()> {
    if progress.elapsed() >= LOCK_TIMEOUT {
        *progress = Instant::now();
        session.kill_clients().await?;
    }
    Ok(())
}

/// Waits until the replica has applied its relay log.
pub(super) async fn apply_relay_log(node: &Node, session: &mut Session) -> Result<()> {
    let mut last_applied = None;
    let mut progress = Instant::now();
    let mut wait = Wait::new(APPLY_STALL_TIMEOUT, POLL_INTERVAL);
    while let Some(status) = replica_status(session).await? {
        let field = |key: &str| status.get(key).cloned().unwrap_or_default();
        let applied = (field("Relay_Master_Log_File"), field("Exec_Master_Log_Pos"));
        // The relay log may end with a partial transaction, which is never applied. So the GTIDs
        // are compared too.
        let executed = gtid::position(
            &session.scalar("reading its position", "SELECT @@gtid_slave_pos").await?,
        );
        if applied == (field("Master_Log_File"), field("Read_Master_Log_Pos"))
            || executed.is_some() && executed == gtid::position(&field("Gtid_IO_Pos"))
        {
            break;
        }
        if last_applied.as_ref() != Some(&applied) {
            last_applied = Some(applied);
            progress = Instant::now();
            wait.reset();
        }
        kill_readers_if_stalled(session, &mut progress).await?;
        if field("Slave_SQL_Running") != "Yes" || !wait.tick().await {
            return Err(not_applying_error(node, field("Last_SQL_Error")));
        }
    }
    Ok(())
}
