//! Handing the role of primary from one node to another.

use crate::{
    Result,
    node::{Node, Upstream},
    stored::{LogEnd, Stored},
};
use async_trait::async_trait;
use mainstay_model::{backup::UnloggedTable, node::Position};
use serde::{Deserialize, Serialize};
use std::{path::Path, time::Duration};

/// The verbs of a planned hand-over, in the order the control plane calls them:
/// `stop_writes(old)`, `position(old)`, `wait_for(new, position)`, `promote(new)`, `follow(…)`.
#[async_trait]
pub trait Failover: Send + Sync {
    async fn position(&self, node: &Node) -> Result<Position>;
    /// Shortens a `stop_writes` that may follow. Clients work meanwhile, and nothing has to be undone.
    async fn prepare_stop(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    /// After this returns no write is acknowledged by `node` until `resume_writes`, a restart or
    /// `follow`. For PostgreSQL a fast stop, after which `position` reads the shutdown checkpoint;
    /// `stopped` says whether the process is gone now. Sessions of clients end here at the latest.
    async fn stop_writes(&self, node: &Node) -> Result<WritesStopped>;
    /// Undoes `stop_writes` on a node that still runs. (A stopped one is started by the agent.)
    async fn resume_writes(&self, node: &Node) -> Result<()>;
    /// Returns when the replica holds `position`; an error names what is missing, in bytes.
    async fn wait_for(&self, node: &Node, position: &Position, timeout: Duration) -> Result<()>;
    /// Makes the replica a writable primary. `replicas` are the nodes that will follow it, so that
    /// slots exist before they come. Already primary is done.
    async fn promote(&self, node: &Node, replicas: &[Upstream]) -> Result<()>;
    /// Makes the node replicate from `upstream`, keeping its data where histories allow. Works on
    /// a running replica, a running ex-primary (Redis family) and a cleanly stopped ex-primary
    /// (PostgreSQL: writes the files; the agent starts it after). Already following is done.
    async fn follow(&self, node: &Node, upstream: &Upstream) -> Result<()>;
    /// Gives the running replica what the log in `lost` still has beyond it: the data directory of the primary
    /// that it followed, which will not run again. Returns when that is replayed. `None` where an engine has no
    /// such log, or the log is of another history. Taken already is done.
    async fn take_log(&self, _node: &Node, _lost: &Path) -> Result<Option<LogTaken>> {
        Ok(None)
    }

    /// What the node would start with. Changes nothing, and works whether its server runs or not. `None` if that cannot be known.
    async fn stored(&self, _node: &Node) -> Result<Option<Stored>> {
        Ok(None)
    }

    /// Whether the position of a running replica also counts what is no write, such as published messages. Its files are then
    /// compared with the primary's, and not its position.
    fn compares_files(&self) -> bool {
        false
    }

    /// By how much a replica is ahead of the primary's files.
    fn lacks(&self, end: &LogEnd, replica: &Position) -> u64 {
        end.lacks(replica)
    }

    /// Tables of the running primary `node` that live on this node alone: whoever takes its place, and whatever
    /// is restored, has them empty.
    async fn unlogged(&self, _node: &Node) -> Result<Vec<UnloggedTable>> {
        Ok(vec![])
    }
}

/// What became of the log that a lost primary had left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTaken {
    /// What was written after the last record that can be read, in bytes.
    pub unreadable: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WritesStopped {
    /// The last position of the old primary: whoever takes over must hold it.
    pub position: Position,
    /// Whether the engine is stopped now (and `follow` means write files, then start).
    pub stopped: bool,
}
