//! Decides when the size limits of logs and temporary files are enforced, and which WAL or other
//! replication log is still needed.

use mainstay_drivers::disk_limits::WalConsumer;
use mainstay_model::{NodeId, Time};

const PERIOD_SECONDS: f64 = 30.0;
const MIN_CHANGE_BYTES: u64 = 1 << 20;
/// The position of a reader that may need the whole log.
const UNKNOWN_POSITION: u64 = 0;

/// The state of a host when its limits were applied.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LimitRound {
    pub at: Time,
    pub free_bytes: u64,
    /// A counter of changes to the stored nodes, and the number of clusters. The pair is only
    /// compared with that of the last round.
    pub nodes: (u64, usize),
}

/// Whether the limits should be applied again. The less space is free, the smaller the change that
/// triggers it.
pub fn is_due(last: &LimitRound, current: &LimitRound) -> bool {
    let is_old = !(0.0..PERIOD_SECONDS).contains(&current.at.seconds_since(last.at));
    let has_changed =
        current.free_bytes.abs_diff(last.free_bytes) >= (last.free_bytes / 8).max(MIN_CHANGE_BYTES);
    is_old || has_changed || current.nodes != last.nodes
}

/// Everything that may read the logs of a cluster. Positions are in bytes, and zero where they are
/// unknown.
#[derive(Debug, Clone, Default)]
pub struct ClusterReaders {
    /// The ID, name and position of each node.
    pub nodes: Vec<(NodeId, String, u64)>,
    /// How far the WAL archive is stored, if there is one.
    pub archive: Option<u64>,
    pub has_consumers: bool,
    /// A backup or a new replica needs the log from its start on.
    pub has_operation: bool,
}

impl ClusterReaders {
    /// Lists the readers of this node's log: all other nodes, the WAL archive, consumers of changes
    /// and a running operation. A replica has them too, as it can become the primary at any time.
    pub fn of_node(&self, node: &NodeId) -> Vec<WalConsumer> {
        let reader =
            |name: &str, reached| WalConsumer { name: name.into(), reached, is_archive: false };
        let others = self.nodes.iter().filter(|(id, ..)| id != node);
        let mut consumers: Vec<WalConsumer> =
            others.map(|(_, name, reached)| reader(name, *reached)).collect();
        consumers.extend(
            self.archive.map(|stored| WalConsumer {
                is_archive: true,
                ..reader("the WAL archive", stored)
            }),
        );
        consumers
            .extend(self.has_consumers.then(|| reader("consumers of changes", UNKNOWN_POSITION)));
        consumers
            .extend(self.has_operation.then(|| reader("a running operation", UNKNOWN_POSITION)));
        consumers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn a_round_is_due_after_a_while_or_a_change() {
        let round = |seconds, free, clusters| LimitRound {
            at: Time(0).plus_seconds(seconds),
            free_bytes: free * MB,
            nodes: (1, clusters),
        };
        for (last, now, expected) in [
            (round(0, 800, 1), round(29, 701, 1), false),
            (round(0, 800, 1), round(30, 800, 1), true),
            (round(9, 800, 1), round(0, 800, 1), true),
            (round(0, 800, 1), round(1, 700, 1), true),
            (round(0, 800, 1), round(1, 800, 2), true),
            (round(0, 0, 1), round(1, 0, 1), false),
            (round(0, 0, 1), round(1, 32, 1), true),
        ] {
            assert_eq!(is_due(&last, &now), expected, "{last:?} {now:?}");
        }
    }

    #[test]
    fn everything_but_the_node_itself_reads_its_log() {
        let first = NodeId::new();
        let second = NodeId::new();
        let reached = |readers: &ClusterReaders| {
            readers.of_node(&first).iter().map(|reader| reader.reached).collect::<Vec<_>>()
        };
        let mut readers = ClusterReaders {
            nodes: vec![(first.clone(), "shop-1".into(), 9)],
            ..ClusterReaders::default()
        };
        assert!(reached(&readers).is_empty());
        readers.nodes.push((second, "shop-2".into(), 7));
        readers.archive = Some(5);
        assert_eq!(reached(&readers), [7, 5]);
        (readers.has_consumers, readers.has_operation) = (true, true);
        assert_eq!(reached(&readers), [7, 5, 0, 0]);
    }
}
