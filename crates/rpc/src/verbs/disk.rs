//! Verbs that measure and limit what uses the nodes' disks besides their databases.

use super::Verb;
use mainstay_drivers::disk_limits::{CleanupLevel, WalConsumer};
use mainstay_model::{Error, NodeId, disk::DiskUseKind};
use serde::{Deserialize, Serialize};

verbs! {
    /// Measures the WAL, WAL spools, temporary files and replaced data of these nodes. Empty
    /// categories are left out.
    MeasureDiskUse { nodes: Vec<NodeId> } -> Vec<NodeDiskUse>;
    /// Limits the WAL, WAL spools and temporary files of these nodes according to their disks. This
    /// may delete WAL and cancel queries.
    LimitDiskUse { nodes: Vec<NodeWalConsumers>, goal: CleanupLevel } -> DiskCleanupReport;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeDiskUse {
    pub node: NodeId,
    pub kind: DiskUseKind,
    pub bytes: u64,
}

/// A node and the consumers of its WAL.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeWalConsumers {
    pub node: NodeId,
    pub readers: Vec<WalConsumer>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskCleanupReport {
    /// Nodes whose disk is still almost full.
    pub short_of_space: Vec<NodeId>,
    pub reclaimed: Vec<ForcedCleanup>,
    /// A node that fails does not keep the others from being limited.
    pub failures: Vec<Error>,
}

/// Something that was still needed, but was deleted or cancelled to free disk space.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ForcedCleanup {
    pub node: NodeId,
    pub kind: DiskUseKind,
    /// A message that says what was lost, and the consequence.
    pub sentence: String,
}
