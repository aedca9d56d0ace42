//! Verbs that measure and limit what uses the nodes' disks.

use super::Verb;
use mainstay_drivers::disk_limits::{CleanupLevel, WalConsumer};
use mainstay_model::{Error, NodeId, disk::DiskUseKind};
use serde::{Deserialize, Serialize};

verbs! {
    /// Measures the WAL, WAL spools, temporary files and replaced data of these nodes, and with
    /// `with_data` all their other files too. Empty categories are left out.
    MeasureDiskUse { nodes: Vec<NodeId>, #[serde(default)] with_data: bool } -> Vec<NodeDiskUse>;
    /// Limits the WAL, WAL spools and temporary files of these nodes according to their disks. This
    /// may delete WAL and cancel queries.
    LimitDiskUse { nodes: Vec<NodeWalConsumers>, goal: CleanupLevel } -> DiskCleanupReport;
}

/// The disk space that one node uses for one purpose.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeDiskUse {
    /// The ID of the node whose files take the space.
    pub node: NodeId,
    pub kind: DiskUseKind,
    /// The disk space that the node's files of this `kind` take.
    pub bytes: u64,
}

/// A node and the consumers of its WAL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeWalConsumers {
    /// The ID of the node whose WAL the `readers` need.
    pub node: NodeId,
    /// The replicas and other consumers that need the node's WAL, with their positions.
    pub readers: Vec<WalConsumer>,
}

/// The result of limiting the WAL and temporary files of a host's nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskCleanupReport {
    /// Nodes whose disk is still almost full.
    pub short_of_space: Vec<NodeId>,
    /// The WAL that was deleted although still needed, and the queries that were cancelled.
    #[serde(rename = "reclaimed")]
    pub forced_cleanups: Vec<ForcedCleanup>,
    /// The errors of nodes that could not be limited. Such a node does not stop the others.
    pub failures: Vec<Error>,
}

/// Something that was still needed, but was deleted or cancelled to free disk space.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForcedCleanup {
    /// The node that lost WAL or a query.
    pub node: NodeId,
    /// The kind of disk use that was cut, such as WAL or temporary files.
    pub kind: DiskUseKind,
    /// A message that says what was lost, and the consequence.
    pub sentence: String,
}
