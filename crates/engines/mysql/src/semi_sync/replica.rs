//! Semi-synchronous replication of MariaDB and MySQL: the replica's side.
//!
//! A replica acknowledges what it has in its relay log, which a restart or a new primary discards.
//! It may then lack writes that it has acknowledged, until it has *caught up* with a running
//! primary. It sends acknowledgements only while it has caught up and the agent *grants* that.
//! Neither state survives a restart. With acknowledgements turned on in its configuration, MariaDB
//! 10.11 would also truncate its binary log after a crash (MDEV-33465).

use super::{
    positions::{read_log_end, read_received, unknown_position},
    status::{field, is_applying, read_replica_status},
    switches::{PREFIX, acknowledges, ensure_plugin, set_mark, sides, switch_statement},
};
use crate::{
    MariaDb,
    connect::{Session, admin_session, peer_session_at},
    dialect::{Vendor, dialect},
    failover,
    mysql::{self, status::source_address},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    synchronous::{AckGrants, LinkState, ReplicaLink},
};
use mainstay_model::node::WalPosition;
use std::net::SocketAddr;

/// The value of `init_slave` (`init_replica` in MySQL) on a replica that has caught up. It is a
/// statement without effect. A server variable is used because a restart clears it together with
/// the relay log.
const CAUGHT_UP: &str = "DO 'caught up'";

async fn has_caught_up(session: &mut Session, vendor: Vendor) -> Result<bool> {
    let query = format!("SELECT @@GLOBAL.init_{}", sides(vendor).1);
    Ok(session.scalar("reading its replication", &query).await? == CAUGHT_UP)
}

/// Returns how far the replica has received. Fails unless it applies changes and has caught up.
pub(super) async fn confirmed_position(node: &Node) -> Result<WalPosition> {
    let vendor = dialect(node).vendor;
    let mut session = admin_session(node).await?;
    let status = read_replica_status(&mut session, vendor).await?.ok_or_else(unknown_position)?;
    let position = read_received(&mut session, vendor, &status).await?;
    match is_applying(&status) && has_caught_up(&mut session, vendor).await? {
        true => Ok(position),
        false => Err(unknown_position()),
    }
}

#[async_trait]
impl AckGrants for MariaDb {
    async fn open_link(&self, node: &Node) -> Result<Box<dyn ReplicaLink>> {
        let session = admin_session(node).await?;
        Ok(Box::new(Link { session, vendor: dialect(node).vendor, goal: None }))
    }

    async fn apply_received(&self, node: &Node) -> Result<()> {
        confirmed_position(node).await?;
        let mut session = admin_session(node).await?;
        match dialect(node).vendor {
            Vendor::MariaDb => failover::apply_relay_log(node, &mut session).await?,
            Vendor::MySql => mysql::failover::apply_relay_log(node, &mut session).await?,
        }
        // An empty relay log may also be one that was discarded meanwhile.
        confirmed_position(node).await.map(drop)
    }

    async fn position_after_restart(&self, node: &Node) -> Result<Option<WalPosition>> {
        let vendor = dialect(node).vendor;
        let mut session = admin_session(node).await?;
        let status = read_replica_status(&mut session, vendor).await?;
        let Some(status) = status.filter(|status| field(status, "Slave_IO_Running") != "Yes")
        else {
            return Ok(None);
        };
        if has_caught_up(&mut session, vendor).await? {
            return Ok(None);
        }
        read_received(&mut session, vendor, &status).await.map(Some)
    }
}

struct Link {
    session: Session,
    vendor: Vendor,
    /// The primary's address, and the position that this replica must receive to have caught up.
    goal: Option<(SocketAddr, u64)>,
}

impl Link {
    /// Marks the replica as caught up if `received` has all that it may ever have acknowledged.
    async fn try_mark(&mut self, node: &Node, primary: SocketAddr, received: u64) -> Result<()> {
        if self.goal.is_none_or(|(address, _)| address != primary) {
            let mut peer =
                peer_session_at(node, "its primary", primary.ip(), primary.port()).await?;
            self.goal = Some((primary, read_log_end(&mut peer, self.vendor).await?.bytes));
        }
        if self.goal.take_if(|(_, goal)| received >= *goal).is_none() {
            return Ok(());
        }
        ensure_plugin(&mut self.session, sides(self.vendor).1).await?;
        set_mark(&mut self.session, self.vendor, CAUGHT_UP).await
    }

    /// Turns acknowledgements on or off, which takes effect when the receiving thread reconnects.
    /// One message has all statements, so that the server finishes them if the call is cancelled.
    async fn switch(&mut self, state: LinkState, is_on: bool) -> Result<()> {
        let replica = sides(self.vendor).1;
        let mut statements = vec![];
        if self.vendor == Vendor::MariaDb {
            // Otherwise the thread tries for five seconds to say goodbye to a lost primary.
            statements.push(format!("SET GLOBAL {PREFIX}_slave_kill_conn_timeout = 1"));
        }
        statements.push(format!("STOP {replica} IO_THREAD"));
        statements.push(switch_statement(self.vendor, is_on));
        // With both threads stopped, MariaDB would discard the relay log.
        statements.extend(state.is_applying.then(|| format!("START {replica} IO_THREAD")));
        self.session.run("changing whether it acknowledges writes", &statements.join("; ")).await
    }
}

#[async_trait]
impl ReplicaLink for Link {
    async fn read(&mut self, primary: SocketAddr) -> Result<LinkState> {
        let session = &mut self.session;
        let status = read_replica_status(session, self.vendor).await?;
        let source = Some((primary.ip(), primary.port()));
        let Some(status) = status.filter(|status| source_address(status) == source) else {
            return Ok(LinkState::default());
        };
        let receiver = field(&status, "Slave_IO_Running");
        let is_applying = is_applying(&status);
        let received = match is_applying && receiver == "Yes" {
            true => Some(read_received(session, self.vendor, &status).await?.bytes),
            false => None,
        };
        Ok(LinkState {
            received,
            is_applying,
            is_interrupted: is_applying
                && receiver == "No"
                && field(&status, "Last_IO_Error").is_empty(),
            has_caught_up: has_caught_up(session, self.vendor).await?,
            acknowledges: acknowledges(session, self.vendor).await?,
        })
    }

    async fn update(
        &mut self,
        node: &Node,
        primary: SocketAddr,
        is_granted: bool,
    ) -> Result<LinkState> {
        let mut state = self.read(primary).await?;
        if let Some(received) = state.received.filter(|_| !state.has_caught_up) {
            self.try_mark(node, primary, received).await?;
            state = self.read(primary).await?;
        }
        let is_on = state.should_acknowledge(is_granted);
        if is_on == state.acknowledges && !state.is_interrupted {
            return Ok(state);
        }
        self.switch(state, is_on).await?;
        // The thread is connecting again, which is no reason to doubt the replica.
        Ok(LinkState { acknowledges: is_on, is_interrupted: false, ..state })
    }
}
