//! Disks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A disk that holds clusters or backup storages of the project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Disk {
    /// Mount point. For a host other than the first, the name of the host and a colon come before it.
    pub path: String,
    /// Size of the disk in bytes.
    pub total_bytes: u64,
    /// Free space in bytes, not including the reserved space.
    pub free_bytes: u64,
    /// Used space in percent.
    pub used_percent: f64,
    /// Days until the disk is full at the current rate of growth. `null` if usage is not growing or the rate is
    /// unknown.
    pub days_to_full: Option<f64>,
    /// Space in bytes that Mainstay reserves for use when the disk is full. Not included in `free_bytes`.
    pub reserve_bytes: u64,
    /// Names of the clusters on this disk.
    pub clusters: Vec<String>,
    /// Names of the backup storages on this disk.
    pub storages: Vec<String>,
}

/// Result of releasing the reserved disk space.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReleasedReserve {
    /// Released space in bytes.
    pub bytes: u64,
}
