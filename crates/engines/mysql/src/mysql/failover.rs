//! Planned switchover for MySQL, with the same steps as for MariaDB.

use super::{
    MySql, disk_state, gtid, login_cache,
    role::{follow_later, refuse_other_history, replica_of, take},
    status::status,
};
use crate::{
    MariaDb,
    connect::{Named, Session, admin, admin_if_running, literal},
    events,
    failover::{LOOK_EVERY, STILL, refuse_writes},
    role::{Role, is_replica},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    disk_state::{NodeDiskState, WalEnd},
    engine::{ClusterPeer, FailoverControl, Node, WritesStopped},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::time::Duration;

/// Selects the scheduled events that MySQL disabled on a replica.
pub(crate) const ASLEEP: &str =
    "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, COLLATION_CONNECTION FROM information_schema.EVENTS
 WHERE STATUS IN ('REPLICA_SIDE_DISABLED', 'SLAVESIDE_DISABLED')";

/// Selects the server's UUID and its executed GTID set.
pub(super) const HELD: &str = "SELECT @@server_uuid AS server, @@GLOBAL.gtid_executed AS held";

#[async_trait]
impl FailoverControl for MySql {
    async fn position(&self, node: &Node) -> Result<WalPosition> {
        position(&mut admin(node).await?).await
    }

    async fn read_disk_state(&self, node: &Node) -> Result<Option<NodeDiskState>> {
        crate::disk_state::read(node, disk_state::log_end).await
    }

    fn missing_bytes(&self, end: &WalEnd, replica: &WalPosition) -> u64 {
        disk_state::lacks(end, replica)
    }

    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped> {
        let mut session = admin(node).await?;
        if status(&mut session).await?.is_some() {
            let sentence = format!(
                "{} is not a primary, so it has no writes to stop; check the current state of the cluster",
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::NotAPrimary, sentence));
        }
        refuse_writes(node, &mut session).await?;
        // The position is read after writes have stopped, so that it includes every acknowledged
        // write.
        Ok(WritesStopped { position: position(&mut session).await?, stopped: false })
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
        let mut wait = Wait::new(timeout, LOOK_EVERY);
        let mut session = admin(node).await?;
        let lacking = format!(
            "SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed) AS lacking, @@GLOBAL.gtid_executed AS held",
            literal(&wanted.text)
        );
        loop {
            let found = session.named("reading its position", &lacking).await?.unwrap_or_default();
            let text = |key: &str| found.get(key).map(String::as_str).unwrap_or_default();
            let missing = gtid::missing(text("lacking"), text("held"), wanted);
            if missing == 0 {
                return Ok(());
            }
            if status(&mut session).await?.is_none() {
                let sentence = format!(
                    "{} does not have the writes up to {} and does not follow any more",
                    node.plan.name, wanted.text
                );
                return Err(Error::conflict(
                    ErrorCode::OtherHistory,
                    format!("{sentence}; rebuild it"),
                ));
            }
            if !wait.tick().await {
                let sentence = format!(
                    "{} is still missing about {missing} bytes up to {}",
                    node.plan.name, wanted.text
                );
                return Err(Error::timed_out(format!("{sentence} after {timeout:?}"))
                    .with_code(ErrorCode::ReplicaBehind));
            }
        }
    }

    async fn promote(&self, node: &Node, _replicas: &[ClusterPeer]) -> Result<()> {
        let mut session = admin(node).await?;
        let is_primary =
            status(&mut session).await?.is_none() && is_replica(&node.paths.data) == Some(false);
        if is_primary && session.one("reading its role", "SELECT @@GLOBAL.read_only").await? == "0"
        {
            return events::wake_all(&mut session, ASLEEP).await;
        }
        session.run("stopping replication", "STOP REPLICA IO_THREAD").await?;
        apply_all(node, &mut session).await?;
        session.run("stopping replication", "STOP REPLICA").await?;
        take(node, &mut session, "becoming primary", &Role::Primary).await?;
        // The last changes that it applied may have altered an account.
        login_cache::fill(node).await;
        events::wake_all(&mut session, ASLEEP).await
    }

    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let role = replica_of(node, upstream.address, upstream.port);
        let Some(mut session) = admin_if_running(node).await? else {
            return follow_later(node, &node.paths.data, &role).await;
        };
        refuse_writes(node, &mut session).await?;
        // The role file is written before the steps that may fail, so that the node never starts as
        // a primary again.
        follow_later(node, &node.paths.data, &role).await?;
        session.run("stopping replication", "STOP REPLICA").await?;
        refuse_other_history(node, &mut session, upstream.address, upstream.port).await?;
        take(node, &mut session, "following its primary", &role).await
    }
}

pub(super) async fn position(session: &mut Session) -> Result<WalPosition> {
    let following = status(session).await?;
    let held = session.named("reading its position", HELD).await?.unwrap_or_default();
    Ok(position_of(&held, following.as_ref()))
}

/// Builds the position from a row of [`SELECT_EXECUTED`]. A replica that has not reached its
/// primary yet does not know the primary's UUID, so its position compares with no other.
pub(super) fn position_of(held: &Named, following: Option<&Named>) -> WalPosition {
    let text = |from: &Named, key: &str| from.get(key).cloned().unwrap_or_default();
    let primary =
        following.map_or_else(|| text(held, "server"), |status| text(status, "Master_UUID"));
    gtid::position(&text(held, "held"), &primary)
}

/// Waits until the replica has applied its relay log.
async fn apply_all(node: &Node, session: &mut Session) -> Result<()> {
    let mut last = None;
    let mut wait = Wait::new(STILL, LOOK_EVERY);
    while let Some(status) = status(session).await? {
        let text = |key: &str| status.get(key).cloned().unwrap_or_default();
        let lacking = format!(
            "SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed)",
            literal(&text("Retrieved_Gtid_Set"))
        );
        let lacking = session.one("reading its position", &lacking).await?;
        if lacking.is_empty() {
            break;
        }
        if last.as_ref() != Some(&lacking) {
            last = Some(lacking);
            wait.reset();
        }
        if text("Slave_SQL_Running") != "Yes" || !wait.tick().await {
            let why = text("Last_SQL_Error");
            let sentence = format!(
                "{} has received changes that it does not apply{}{why}",
                node.plan.name,
                if why.is_empty() { "" } else { ": " }
            );
            return Err(Error::conflict(
                ErrorCode::ReplicaIncomplete,
                format!("{sentence}; choose another replica"),
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::status::renamed;
    use super::super::status::source;
    use super::*;

    #[test]
    fn replication_is_read_under_shared_names() {
        let said = [
            ("Replica_IO_Running", "Yes"),
            ("Source_Host", "127.64.0.1"),
            ("Source_Port", "3306"),
            ("Source_UUID", "a"),
        ];
        let status = renamed(said.map(|(k, v)| (k.to_string(), v.to_string())).into());
        assert_eq!(status["Slave_IO_Running"], "Yes");
        assert_eq!(source(&status), Some(("127.64.0.1".parse().unwrap(), 3306)));
        let held: Named = [("server", "b"), ("held", "a:1-3,b:1")]
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .into();
        assert_eq!(position_of(&held, Some(&status)).history, "gtid/a:1");
        assert_eq!(position_of(&held, None).history, "gtid/b:3");
    }
}
