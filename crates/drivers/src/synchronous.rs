//! Synchronous replication: the primary acknowledges a write only when a replica has it too.

use crate::{
    Result,
    node::{ClusterPeer, Node},
};
use async_trait::async_trait;
use mainstay_model::node::WalPosition;
use std::{collections::BTreeMap, net::SocketAddr};

/// Configures and monitors synchronous replication, in which a write is acknowledged only when a
/// replica has it too.
#[async_trait]
pub trait SyncReplication: Send + Sync {
    /// Sets the primary's synchronous replicas, and returns the position from which that applies. A
    /// write is then acknowledged only when one of `replicas` has it on disk; other replicas do not
    /// count. An empty list turns this off, and releases waiting writes. The setting survives
    /// restarts, but no replica or restored backup inherits it.
    async fn set_sync_replicas(&self, node: &Node, replicas: &[ClusterPeer])
    -> Result<WalPosition>;

    /// Opens a session that monitors replication on the running primary.
    async fn open_monitor(&self, node: &Node) -> Result<Box<dyn ReplicationMonitor>>;

    /// The highest position that the running replica has ever confirmed. Fails while that is
    /// unknown, such as just after its start.
    async fn confirmed_position(&self, node: &Node) -> Result<WalPosition>;

    /// `Some` if the primary cannot name its replicas. [`Self::set_sync_replicas`] then only turns
    /// the waiting on or off, and the monitor knows no replica's position.
    fn grants(&self) -> Option<&dyn AckGrants> {
        None
    }
}

/// A monitoring session that stays open, as a primary is polled twice a second and a login costs
/// far more than the query.
#[async_trait]
pub trait ReplicationMonitor: Send + Sync {
    /// Returns the primary's position and, by name, the position in bytes that each caught-up
    /// replica has on disk. Fails if the node is no longer a primary.
    async fn flushed_positions(&self) -> Result<(WalPosition, BTreeMap<String, u64>)>;

    /// `None` unless the replicas need [grants](AckGrants).
    async fn ack_state(&self) -> Result<Option<AckState>> {
        Ok(None)
    }

    /// Lets the writes end that wait although a replica with a grant has `received` them. A replica
    /// does not acknowledge what it had before it connected.
    async fn release_writes(&self, _received: u64) -> Result<()> {
        Ok(())
    }

    /// Whether a write that waits for a replica may be what keeps new sessions from logging in.
    async fn may_block_logins(&self) -> Result<bool> {
        Ok(false)
    }

    /// Stops waiting for replicas, if such a write could otherwise keep
    /// [`SyncReplication::set_sync_replicas`] from logging in. Only call it just before that turns
    /// the waiting off.
    async fn unblock_logins(&self) -> Result<()> {
        Ok(())
    }
}

/// The state of a primary whose replicas need [grants](AckGrants).
#[derive(Debug, Clone, Copy)]
pub struct AckState {
    /// Whether a write waits for an acknowledgement.
    pub waits: bool,
    /// The number of connections whose acknowledgement counts.
    pub acknowledgers: usize,
    /// Whether a client other than Mainstay's own reads the primary's log.
    pub has_other_readers: bool,
}

/// For an engine whose primary counts the acknowledgement of any replica that sends one. A replica
/// sends none without a grant, and loses that when it restarts or follows another primary.
#[async_trait]
pub trait AckGrants: Send + Sync {
    /// Opens a session on the running node, which is kept between polls.
    async fn open_link(&self, node: &Node) -> Result<Box<dyn ReplicaLink>>;

    /// Waits until the replica has applied every write that it has ever acknowledged, so that no
    /// restart can lose one. Readers whose locks are in the way are disconnected.
    async fn apply_received(&self, node: &Node) -> Result<()>;

    /// Returns how far a disconnected replica has received, if it has not caught up since its
    /// start. It may have acknowledged more before.
    async fn position_after_restart(&self, node: &Node) -> Result<Option<WalPosition>>;
}

/// Reads and changes a replica's connection to `primary`. A node that does not follow that address
/// has the default state, and is not changed.
#[async_trait]
pub trait ReplicaLink: Send {
    async fn read(&mut self, primary: SocketAddr) -> Result<LinkState>;

    /// Does what [`LinkState::needs_update`] has found. The caller holds the node's lock.
    async fn update(
        &mut self,
        node: &Node,
        primary: SocketAddr,
        is_granted: bool,
    ) -> Result<LinkState>;
}

/// The state of a replica's connection to its primary.
#[derive(Debug, Clone, Copy, Default)]
pub struct LinkState {
    /// The position in bytes, while the replica is connected and applies changes.
    pub received: Option<u64>,
    pub is_applying: bool,
    /// Whether an earlier update has stopped the receiving, and did not start it again.
    pub is_interrupted: bool,
    /// Whether the replica is known to have every write that it has ever acknowledged.
    pub has_caught_up: bool,
    pub acknowledges: bool,
}

impl LinkState {
    pub fn should_acknowledge(&self, is_granted: bool) -> bool {
        is_granted && self.is_applying && self.has_caught_up
    }

    pub fn needs_update(&self, is_granted: bool) -> bool {
        self.acknowledges != self.should_acknowledge(is_granted)
            || self.is_interrupted
            || self.received.is_some() && !self.has_caught_up
    }
}
