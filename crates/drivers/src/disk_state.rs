//! The state of a node as read from its files, without its server. Before a primary starts, this is
//! compared with its replicas.

use mainstay_model::{
    NodeId,
    node::{NodeRole, WalPosition},
};
use serde::{Deserialize, Serialize};

/// The role and data that a node would start with.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeDiskState {
    /// Whether the node's files would make it start as a primary or as a replica.
    pub role: NodeRole,
    /// How much data the node's files hold: none, a snapshot, or WAL up to a position.
    pub data: DataOnDisk,
}

/// How much data a node's files hold. Before a primary starts, this shows whether a replica has
/// writes that the primary lacks.
#[derive(Debug, Clone, PartialEq)]
pub enum DataOnDisk {
    /// The WAL or the data files are missing.
    Nothing,
    /// Only an earlier snapshot of the data, without a log of the writes since.
    Snapshot,
    /// The data with its WAL, which ends at this position.
    Wal(WalEnd),
}

/// The end of the WAL in a node's files: the position that a start would recover to.
#[derive(Debug, Clone, PartialEq)]
pub struct WalEnd {
    /// The WAL position that a start from these files would recover to.
    pub position: WalPosition,
    /// The tolerance in bytes: a replica that is at most this far ahead of `position` has no write
    /// that this node lacks.
    pub slack: u64,
    /// The timelines that ended before the timeline of `position` began. WAL that a replica has
    /// beyond their end was discarded, and so does not count as missing here.
    pub former_histories: Vec<String>,
}

impl WalEnd {
    /// A WAL end at `position`, with no tolerance for replicas that are ahead and no earlier
    /// timelines.
    pub fn new(position: WalPosition) -> WalEnd {
        WalEnd { position, slack: 0, former_histories: vec![] }
    }

    /// The bytes of WAL that a replica at this position has and this node lacks. Zero if that is
    /// within `slack`, or if the replica is of another database system or an earlier timeline.
    pub fn missing_bytes(&self, replica: &WalPosition) -> u64 {
        let is_related = origin(replica) == origin(&self.position)
            && !self.former_histories.contains(&replica.history);
        let ahead = replica.bytes.saturating_sub(self.position.bytes);
        if is_related && ahead > self.slack { ahead } else { 0 }
    }
}

/// The part of a history that no promotion changes, such as PostgreSQL's system identifier.
fn origin(position: &WalPosition) -> Option<&str> {
    position.history.split('/').next()
}

/// How far a replica's WAL reaches, according to its running server and to its files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplicaPositions {
    /// The replica's node ID.
    pub node: NodeId,
    /// The replica's node name.
    pub name: String,
    /// The position that the replica's running server reports.
    pub running: Option<WalPosition>,
    /// The end of the WAL in the replica's files.
    pub stored: Option<WalPosition>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_of_the_same_or_a_later_history_is_ahead() {
        let at = |history: &str, bytes| WalPosition::from_bytes(history, "", bytes);
        let end =
            WalEnd { position: at("7/2", 100), slack: 10, former_histories: vec!["7/1".into()] };
        for (history, bytes, lacks) in [
            ("7/2", 90, 0),
            ("7/2", 110, 0),
            ("7/2", 111, 11),
            ("7/3", 150, 50),
            ("7/1", 150, 0),
            ("8/2", 150, 0),
        ] {
            assert_eq!(end.missing_bytes(&at(history, bytes)), lacks, "{history} at {bytes}");
        }
    }
}
