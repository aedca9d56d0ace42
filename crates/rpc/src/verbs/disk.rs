//! Verbs for what takes space on the disks of nodes besides their databases.

use super::Verb;
use mainstay_drivers::disk_limits::{LimitGoal, LogReader};
use mainstay_model::{Error, NodeId, disk::DiskUseKind};
use serde::{Deserialize, Serialize};

verbs! {
    /// The sizes of the logs, WAL buffers, temporary files and replaced data of these nodes. What takes no space is left out.
    MeasureDiskUse { nodes: Vec<NodeId> } -> Vec<NodeDiskUse>;
    /// The logs, WAL buffers and temporary files of these nodes are within the limits that follow from their disks.
    LimitDiskUse { nodes: Vec<NodeReaders>, goal: LimitGoal } -> DiskUseLimited;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeDiskUse {
    pub node: NodeId,
    pub kind: DiskUseKind,
    pub bytes: u64,
}

/// A node, and what reads its log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeReaders {
    pub node: NodeId,
    pub readers: Vec<LogReader>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskUseLimited {
    /// Nodes whose disk is still almost full.
    pub short_of_space: Vec<NodeId>,
    pub reclaimed: Vec<Reclaimed>,
    /// A node that fails does not keep the others from being limited.
    pub failures: Vec<Error>,
}

/// Something that was still of use, and had to give way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reclaimed {
    pub node: NodeId,
    pub kind: DiskUseKind,
    /// What was lost, and what follows from that.
    pub sentence: String,
}
