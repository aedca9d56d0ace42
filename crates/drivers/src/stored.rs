//! What a node's files hold, read without its server. Before a primary starts, it is compared with its replicas by this.

use mainstay_model::{
    NodeId,
    node::{NodeRole, Position},
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq)]
pub struct Stored {
    pub role: NodeRole,
    pub data: StoredData,
}

#[derive(Debug, Clone, PartialEq)]
pub enum StoredData {
    /// The log or the data files are gone.
    Nothing,
    /// A snapshot of some time ago, without a log of the writes since.
    Snapshot,
    Log(LogEnd),
}

/// How far a start would get.
#[derive(Debug, Clone, PartialEq)]
pub struct LogEnd {
    pub position: Position,
    /// A replica can be this far ahead without having another write.
    pub slack: u64,
    /// Histories that ended before the one of `position` began. What a replica has of them beyond their end was given up then.
    pub former: Vec<String>,
}

impl LogEnd {
    pub fn at(position: Position) -> LogEnd {
        LogEnd { position, slack: 0, former: vec![] }
    }

    /// By how much a replica at that position is ahead.
    pub fn lacks(&self, replica: &Position) -> u64 {
        let is_related = origin(replica) == origin(&self.position) && !self.former.contains(&replica.history);
        let ahead = replica.bytes.saturating_sub(self.position.bytes);
        if is_related && ahead > self.slack { ahead } else { 0 }
    }
}

/// The part of a history that no promotion changes.
fn origin(position: &Position) -> Option<&str> {
    position.history.split('/').next()
}

/// What a replica with data has.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplicaData {
    pub node: NodeId,
    pub name: String,
    /// As its server reports it.
    pub running: Option<Position>,
    /// The end of the log in its files.
    pub stored: Option<Position>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_of_the_same_or_a_later_history_is_ahead() {
        let at = |history: &str, bytes| Position::in_bytes(history, "", bytes);
        let end = LogEnd { position: at("7/2", 100), slack: 10, former: vec!["7/1".into()] };
        for (history, bytes, lacks) in
            [("7/2", 90, 0), ("7/2", 110, 0), ("7/2", 111, 11), ("7/3", 150, 50), ("7/1", 150, 0), ("8/2", 150, 0)]
        {
            assert_eq!(end.lacks(&at(history, bytes)), lacks, "{history} at {bytes}");
        }
    }
}
