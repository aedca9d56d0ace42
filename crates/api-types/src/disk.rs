//! Disks.

pub use mainstay_model::disk::DiskUseKind;
use mainstay_model::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A disk that holds clusters or backup storages of the project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    /// Mount point. For a host other than the first, the name of the host and a colon come before
    /// it.
    pub path: String,
    /// Size of the disk in bytes.
    pub total_bytes: u64,
    /// Free space in bytes, not including the reserved space.
    pub free_bytes: u64,
    /// Used space in percent.
    pub used_percent: f64,
    /// Days until the disk is full at the current rate of growth. `null` if usage is not growing or
    /// the rate is unknown.
    pub days_to_full: Option<f64>,
    /// Space in bytes that Mainstay reserves for use when the disk is full. Not included in
    /// `free_bytes`.
    pub reserve_bytes: u64,
    /// Names of the clusters on this disk.
    pub clusters: Vec<String>,
    /// Names of the backup storages on this disk.
    pub storages: Vec<String>,
    /// All that the clusters keep on this disk, largest first. `null` if the host does not tell.
    #[serde(default)]
    pub uses: Option<Vec<DiskUse>>,
}

/// Space that a node takes for one kind of files.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DiskUse {
    /// Name of the cluster.
    pub cluster: String,
    /// Name of the node.
    pub node: String,
    /// What takes the space.
    #[schema(value_type = DiskUseKind)]
    pub kind: OpenEnum<DiskUseKind>,
    /// Size in bytes.
    pub bytes: u64,
    /// The command that frees the space. `null` if there is none, or if it would free next to
    /// nothing.
    pub command: Option<String>,
}

/// Request to free disk space of a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FreeDiskSpace {
    /// Also delete the data that restores, upgrades and failovers have replaced. They cannot be
    /// undone after that.
    #[serde(default)]
    pub replaced_data: bool,
    /// Name of the cluster, as confirmation. Required with `replaced_data`.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// Result of freeing disk space of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FreedDiskSpace {
    /// Freed space in bytes, of all nodes.
    pub bytes: u64,
}

/// Result of releasing the reserved disk space.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReleasedReserve {
    /// Released space in bytes.
    pub bytes: u64,
}
