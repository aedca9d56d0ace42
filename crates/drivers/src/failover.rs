//! Switchover and failover: moving the primary role from one node to another.

use crate::{
    Result,
    disk_state::{NodeDiskState, WalEnd},
    node::{ClusterPeer, Node},
};
use async_trait::async_trait;
use mainstay_model::{backup::UnloggedTable, node::WalPosition};
use serde::{Deserialize, Serialize};
use std::{path::Path, time::Duration};

/// The steps of a promotion. In a planned switchover the control plane calls `stop_writes(old)`,
/// `position(old)`, `wait_for_position(new, position)`, `promote(new)` and `follow(…)`, in this
/// order.
#[async_trait]
pub trait FailoverControl: Send + Sync {
    /// Reads the node's current WAL position.
    async fn position(&self, node: &Node) -> Result<WalPosition>;
    /// Does work in advance that shortens a following `stop_writes`. Clients are not interrupted,
    /// and nothing has to be undone.
    async fn prepare_stop(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    /// Stops `node` from acknowledging writes until `resume_writes`, a restart or `follow`. For
    /// PostgreSQL this is a fast shutdown, after which `position` reads the shutdown checkpoint;
    /// `stopped` says whether the process has ended. Client sessions end here at the latest.
    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped>;
    /// Undoes `stop_writes` on a node that still runs. (A stopped one is started by the agent.)
    async fn resume_writes(&self, node: &Node) -> Result<()>;
    /// Waits until the replica has reached `position`. The error says how many bytes are missing.
    async fn wait_for_position(
        &self,
        node: &Node,
        position: &WalPosition,
        timeout: Duration,
    ) -> Result<()>;
    /// Makes the replica a writable primary. `replicas` are the nodes that will follow it, so that
    /// their slots exist before they connect. Succeeds if the node is already primary.
    async fn promote(&self, node: &Node, replicas: &[ClusterPeer]) -> Result<()>;
    /// Makes the node replicate from `upstream`, keeping its data if their histories allow it.
    /// Works on a running replica, a running former primary (Redis family) and a cleanly stopped
    /// former primary (PostgreSQL: writes the files, and the agent then starts it). Idempotent.
    async fn follow(&self, node: &Node, upstream: &ClusterPeer) -> Result<()>;
    /// Replays on the running replica the WAL that it lacks from `lost`, the data directory of its
    /// former primary, which will not run again. Returns after the replay. `None` if the engine has
    /// no such WAL, or the WAL is of another history. Idempotent.
    async fn salvage_wal(&self, _node: &Node, _lost: &Path) -> Result<Option<SalvagedWal>> {
        Ok(None)
    }

    /// Reads from the node's files the role and position that it would start with. Changes nothing,
    /// and works whether the server runs or not. `None` if that cannot be determined.
    async fn read_disk_state(&self, _node: &Node) -> Result<Option<NodeDiskState>> {
        Ok(None)
    }

    /// Whether the check that no replica is ahead of a starting primary reads a running replica's
    /// files, not its reported position. This is needed if the position also counts things other
    /// than writes, such as published messages.
    fn compares_files(&self) -> bool {
        false
    }

    /// The bytes of WAL that the replica has and the primary lacks, given `end`, the end of the WAL
    /// in the primary's files.
    fn missing_bytes(&self, end: &WalEnd, replica: &WalPosition) -> u64 {
        end.missing_bytes(replica)
    }

    /// Lists the tables of the running primary whose rows only this node has. They are empty after
    /// a promotion or a restore.
    async fn unlogged_tables(&self, _node: &Node) -> Result<Vec<UnloggedTable>> {
        Ok(vec![])
    }
}

/// The result of replaying a lost primary's remaining WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SalvagedWal {
    /// The bytes of WAL after the last readable record, which could not be replayed.
    pub unreadable: u64,
}

/// The state of the old primary after it stopped accepting writes for a switchover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WritesStopped {
    /// The last position of the old primary, which the new primary must have reached.
    pub position: WalPosition,
    /// Whether the server process has stopped. If so, `follow` only writes files, and the agent
    /// then starts the node.
    pub stopped: bool,
}
