//! Semi-synchronous replication of MariaDB and MySQL: the primary's side.
//!
//! The primary waits without a time limit, also when no replica is connected, so that only its agent
//! can end that. The role file turns the waiting on at each start, before it allows writes.
//! MySQL's plugins are installed when they are first needed, which takes no restart.

mod positions;
mod replica;
pub(crate) mod status;
pub(crate) mod switches;

use crate::{
    MariaDb,
    connect::{Session, admin_session},
    dialect::{Vendor, dialect},
    mysql, role,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    synchronous::{AckGrants, AckState, ReplicationMonitor, SyncReplication},
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use positions::read_log_end;
use status::read_replica_status;
use std::{collections::BTreeMap, time::Duration};
use switches::{PREFIX, disable, ensure_plugin, read_status, sides, turn_off};
use tokio::{sync::Mutex, time::timeout};

const TEN_YEARS_MS: u64 = 315_360_000_000;

const COUNT_OTHER_READERS: &str = "SELECT COUNT(*) FROM information_schema.PROCESSLIST
 WHERE COMMAND LIKE 'Binlog Dump%' AND USER <> 'mainstay_replication'";

/// Finds the writes that wait for a replica. Only MariaDB runs the text in `/*M! … */`.
const WAITING_WRITES: &str = "FROM information_schema.PROCESSLIST
 WHERE STATE LIKE 'Waiting for semi-sync ACK%' /*M! AND TIME_MS > 50 */";

/// A write that has waited this long gets no acknowledgement from a connected replica.
const STALLED_SECONDS: u32 = 2;

/// How long MariaDB's empty transaction may wait for its acknowledgement.
const EMPTY_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes a change that only MariaDB's binary log notices, and fails if the server refuses that. It
/// has a session of its own, because the server cannot limit the wait for the acknowledgement.
async fn write_empty_transaction(node: &Node) -> Result<()> {
    // A primary that is handing over must not get ahead of its successor.
    const STATEMENTS: &str = "SET SESSION lock_wait_timeout = 0;
        IF @@read_only THEN SIGNAL SQLSTATE '45000'; END IF; FLUSH USER_RESOURCES";
    let write = async { admin_session(node).await?.run("writing to its log", STATEMENTS).await };
    // A timeout is no error. The replica is then cut off, and the cluster's replication mode
    // decides whether the writes keep waiting.
    timeout(EMPTY_WRITE_TIMEOUT, write).await.unwrap_or(Ok(()))
}

/// Returns the statement that makes a primary wait.
///
/// With `AFTER_SYNC`, a `KILL` of one commit makes MariaDB acknowledge all commits of its group.
/// MySQL's wait ignores `KILL`, so it can hide a write from readers until a replica has it.
fn enable_statement(vendor: Vendor) -> String {
    let (primary, replica) = sides(vendor);
    let wait_point = if vendor == Vendor::MariaDb { "AFTER_COMMIT" } else { "AFTER_SYNC" };
    let name = format!("{PREFIX}_{primary}");
    format!(
        "SET GLOBAL {name}_timeout = {TEN_YEARS_MS}, {name}_wait_no_{replica} = ON, \
         {name}_wait_point = '{wait_point}', {name}_enabled = ON"
    )
}

#[async_trait]
impl SyncReplication for MariaDb {
    async fn set_sync_replicas(
        &self,
        node: &Node,
        replicas: &[ClusterPeer],
    ) -> Result<WalPosition> {
        let vendor = dialect(node).vendor;
        let mut session = admin_session(node).await?;
        let statement = (!replicas.is_empty()).then(|| enable_statement(vendor));
        match &statement {
            Some(statement) => {
                role::require_primary(node)?;
                ensure_plugin(&mut session, sides(vendor).0).await?;
                session.run("waiting for replicas", statement).await?;
            }
            None => disable(&mut session, vendor).await?,
        }
        if let Err(e) = role::set_before_writes(node, PREFIX, statement.as_deref()).await {
            // The node has just become a replica, whose changes must not wait.
            if e.code == ErrorCode::NotAPrimary {
                disable(&mut session, vendor).await?;
            }
            return Err(e);
        }
        read_log_end(&mut session, vendor).await
    }

    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>> {
        let session = Mutex::new(admin_session(node).await?);
        Ok(Box::new(Monitor { session, node: node.clone(), vendor: dialect(node).vendor }))
    }

    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition> {
        replica::confirmed_position(node).await
    }

    fn grants(&self) -> Option<&dyn AckGrants> {
        Some(self)
    }
}

struct Monitor {
    session: Mutex<Session>,
    node: Node,
    vendor: Vendor,
}

#[async_trait]
impl ReplicationMonitor for Monitor {
    async fn flushed_positions(&self) -> Result<(WalPosition, BTreeMap<String, u64>)> {
        let mut session = self.session.lock().await;
        if read_replica_status(&mut session, self.vendor).await?.is_some() {
            return Err(Error::conflict(ErrorCode::NotAPrimary, "the node is not the primary"));
        }
        // The primary cannot name its replicas, so it knows none of their positions.
        Ok((read_log_end(&mut session, self.vendor).await?, BTreeMap::new()))
    }

    async fn ack_state(&self) -> Result<Option<AckState>> {
        const ACTION: &str = "reading which replicas acknowledge";
        let mut session = self.session.lock().await;
        let status = read_status(&mut session).await;
        let (waits, acknowledgers) =
            status.map_err(|e| crate::connect::sql_error("the primary", ACTION, &e))?;
        let has_other_readers = waits && session.scalar(ACTION, COUNT_OTHER_READERS).await? != "0";
        Ok(Some(AckState { waits, acknowledgers, has_other_readers }))
    }

    /// MySQL holds the lock on its accounts while a change of one waits.
    async fn may_block_logins(&self) -> Result<bool> {
        if self.vendor != Vendor::MySql {
            return Ok(false);
        }
        let query = format!("SELECT COUNT(*) {WAITING_WRITES} AND TIME >= {STALLED_SECONDS}");
        Ok(self.session.lock().await.scalar("reading which writes wait", &query).await? != "0")
    }

    /// Unlike [`disable`], this reads no variable, which would need the lock on the accounts.
    async fn unblock_logins(&self) -> Result<()> {
        let mut session = self.session.lock().await;
        if self.vendor == Vendor::MySql && matches!(read_status(&mut session).await, Ok((true, _)))
        {
            turn_off(&mut session, self.vendor).await?;
        }
        Ok(())
    }

    /// Releases the waiting writes if a replica has `received` all of them. A replica does not
    /// acknowledge what it had before it connected, so they would otherwise keep waiting.
    async fn release_writes(&self, received: u64) -> Result<()> {
        const ACTION: &str = "ending writes that a replica has";
        let mut session = self.session.lock().await;
        let id = if self.vendor == Vendor::MariaDb { "QUERY_ID" } else { "ID" };
        let waiting = session.rows(ACTION, &format!("SELECT {id} {WAITING_WRITES}")).await?;
        if waiting.is_empty() {
            return Ok(());
        }
        // The position is read last, so that it includes all these writes.
        let end = read_log_end(&mut session, self.vendor).await?;
        if end.bytes > received {
            return Ok(());
        }
        // The acknowledgement of an empty transaction covers all earlier ones.
        if self.vendor == Vendor::MariaDb {
            if write_empty_transaction(&self.node).await.is_ok() {
                return Ok(());
            }
            // Nothing can be written while a backup waits for its lock. A killed write is committed,
            // and its client gets a success, but no answer to further statements of the same request.
            for id in waiting.into_iter().flatten().flatten() {
                // The statement may have ended by now.
                let _ = session.run(ACTION, &format!("KILL QUERY ID {id}")).await;
            }
            return Ok(());
        }
        // MySQL logs an empty transaction if it is given a GTID, so this one gets the next number.
        let server = session.scalar(ACTION, "SELECT @@server_uuid").await?;
        let number = mysql::gtid::highest_number(&end.text, &server) + 1;
        let empty = format!("SET gtid_next = '{server}:{number}'; BEGIN; COMMIT");
        session.run(ACTION, &format!("{empty}; SET gtid_next = AUTOMATIC")).await
    }
}
