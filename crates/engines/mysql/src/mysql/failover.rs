//! Planned switchover for MySQL, with the same steps as for MariaDB.

use super::{
    MySql, disk_state, gtid, login_cache,
    role::{apply_role, replica_of, require_no_errant_transactions, write_pending_replica_role},
    salvage,
    status::{replica_status, stop_replication},
};
use crate::{
    MariaDb,
    connect::{NamedRow, Session, admin_session, admin_session_if_running, literal},
    events,
    failover::{
        APPLY_STALL_TIMEOUT, POLL_INTERVAL, kill_readers_if_stalled, make_read_only,
        not_applying_error, not_following_error, stop_primary_writes,
    },
    role::{Role, is_replica},
    semi_sync::status::resume_if_following,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::{NodeDiskState, WalEnd},
    engine::{ClusterPeer, FailoverControl, Node, SalvagedWal, WritesStopped},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{path::Path, time::Duration};
use tokio::time::Instant;

/// Selects the scheduled events that MySQL disabled on a replica.
pub(crate) const DISABLED_ON_REPLICA: &str =
    "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, COLLATION_CONNECTION FROM information_schema.EVENTS
 WHERE STATUS IN ('REPLICA_SIDE_DISABLED', 'SLAVESIDE_DISABLED')";

/// Selects the server's UUID and its executed GTID set.
pub(super) const SELECT_EXECUTED: &str =
    "SELECT @@server_uuid AS server, @@GLOBAL.gtid_executed AS held";

#[async_trait]
impl FailoverControl for MySql {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        current_position(&mut admin_session(node).await?).await
    }

    async fn salvage_wal(&self, node: &Node, lost: &Path) -> Result<Option<SalvagedWal>> {
        apply_relay_log(node, &mut admin_session(node).await?).await?;
        salvage::run(node, lost).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node, disk_state::log_end).await
    }

    fn missing_bytes(&self, end: &WalEnd, replica: &WalPosition) -> u64 {
        disk_state::missing_bytes(end, replica)
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        let mut session = admin_session(node).await?;
        let is_following = replica_status(&mut session).await?.is_some();
        stop_primary_writes(node, &mut session, is_following).await?;
        // The position is read after writes have stopped, so that it includes every acknowledged
        // write.
        Ok(WritesStopped { position: current_position(&mut session).await?, stopped: false })
    }

    async fn resume_writes(&self, node: &Node) -> Result<()> {
        MariaDb.resume_writes(node).await
    }

    async fn wait_for_position(
        &self,
        node: &Node,
        wanted: &WalPosition,
        timeout: Duration,
    ) -> Result<()> {
        let mut wait = Wait::new(timeout, POLL_INTERVAL);
        let mut session = admin_session(node).await?;
        let query = format!(
            "SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed) AS lacking, @@GLOBAL.gtid_executed AS held",
            literal(&wanted.text)
        );
        loop {
            let row = session.named_row("reading its position", &query).await?.unwrap_or_default();
            let field = |key: &str| row.get(key).map(String::as_str).unwrap_or_default();
            let missing = gtid::missing_bytes(field("lacking"), field("held"), wanted);
            if missing == 0 {
                return Ok(());
            }
            if replica_status(&mut session).await?.is_none() {
                return Err(not_following_error(node, wanted));
            }
            if !wait.tick().await {
                let message = format!(
                    "{} is still missing about {missing} bytes up to {}",
                    node.plan.name, wanted.text
                );
                return Err(Error::timed_out(format!("{message} after {timeout:?}"))
                    .with_code(ErrorCode::ReplicaBehind));
            }
        }
    }

    /// Applies the relay log, and makes the node a writable primary. A repeated call only enables
    /// the scheduled events.
    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin_session(node).await?;
        let is_primary = replica_status(&mut session).await?.is_none()
            && is_replica(&node.paths.data) == Some(false);
        if is_primary
            && session.scalar("reading its role", "SELECT @@GLOBAL.read_only").await? == "0"
        {
            return events::enable_selected(&mut session, DISABLED_ON_REPLICA).await;
        }
        session.run("stopping replication", "STOP REPLICA IO_THREAD").await?;
        apply_relay_log(node, &mut session).await?;
        stop_replication(&mut session).await?;
        apply_role(node, &mut session, "becoming primary", &Role::Primary).await?;
        // The last changes that it applied may have altered an account.
        login_cache::fill(node).await;
        events::enable_selected(&mut session, DISABLED_ON_REPLICA).await
    }

    /// Makes the node a replica of `upstream`, unless it has transactions that `upstream` lacks. A
    /// stopped node only gets the role file, and is compared after its next start.
    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let role = replica_of(node, upstream.address, upstream.port);
        let Some(mut session) = admin_session_if_running(node).await? else {
            return write_pending_replica_role(node, &node.paths.data, &role).await;
        };
        if resume_if_following(node, &mut session, upstream).await? {
            return Ok(());
        }
        make_read_only(node, &mut session).await?;
        // The role file is written before the steps that may fail, so that the node never starts as
        // a primary again.
        write_pending_replica_role(node, &node.paths.data, &role).await?;
        stop_replication(&mut session).await?;
        require_no_errant_transactions(node, &mut session, upstream.address, upstream.port).await?;
        apply_role(node, &mut session, "following its primary", &role).await
    }
}

pub(super) async fn current_position(session: &mut Session) -> Result<WalPosition> {
    let replica_row = replica_status(session).await?;
    let executed =
        session.named_row("reading its position", SELECT_EXECUTED).await?.unwrap_or_default();
    Ok(parse_position(&executed, replica_row.as_ref()))
}

/// Builds the position from a row of [`SELECT_EXECUTED`]. A replica that has not reached its
/// primary yet does not know the primary's UUID, so its position compares with no other.
pub(crate) fn parse_position(executed: &NamedRow, replica_row: Option<&NamedRow>) -> WalPosition {
    let field = |row: &NamedRow, key: &str| row.get(key).cloned().unwrap_or_default();
    let primary = replica_row
        .map_or_else(|| field(executed, "server"), |status| field(status, "Master_UUID"));
    gtid::position(&field(executed, "held"), &primary)
}

/// Waits until the replica has applied its relay log.
pub(crate) async fn apply_relay_log(node: &Node, session: &mut Session) -> Result<()> {
    let mut last_unapplied = None;
    let mut progress = Instant::now();
    let mut wait = Wait::new(APPLY_STALL_TIMEOUT, POLL_INTERVAL);
    while let Some(status) = replica_status(session).await? {
        let field = |key: &str| status.get(key).cloned().unwrap_or_default();
        let query = format!(
            "SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed)",
            literal(&field("Retrieved_Gtid_Set"))
        );
        let unapplied = session.scalar("reading its position", &query).await?;
        if unapplied.is_empty() {
            break;
        }
        if last_unapplied.as_ref() != Some(&unapplied) {
            last_unapplied = Some(unapplied);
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

#[cfg(test)]
mod tests {
    use super::super::status::source_address;
    use super::super::status::with_mariadb_names;
    use super::*;

    #[test]
    fn replication_is_read_under_shared_names() {
        let columns = [
            ("Replica_IO_Running", "Yes"),
            ("Source_Host", "127.64.0.1"),
            ("Source_Port", "3306"),
            ("Source_UUID", "a"),
        ];
        let status =
            with_mariadb_names(columns.map(|(k, v)| (k.to_string(), v.to_string())).into());
        assert_eq!(status["Slave_IO_Running"], "Yes");
        assert_eq!(source_address(&status), Some(("127.64.0.1".parse().unwrap(), 3306)));
        let executed: NamedRow = [("server", "b"), ("held", "a:1-3,b:1")]
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .into();
        assert_eq!(parse_position(&executed, Some(&status)).history, "gtid/a:1");
        assert_eq!(parse_position(&executed, None).history, "gtid/b:3");
    }
}
