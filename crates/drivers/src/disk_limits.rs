//! Limits for a server's WAL and temporary files. They are derived from the disk's size and free
//! space, so that these files are cut back before the databases run out of space.

use crate::{
    Result, files,
    node::{Node, NodePaths},
    runtime::HostResources,
};
use async_trait::async_trait;
use mainstay_model::disk::DiskUseKind;
use serde::{Deserialize, Serialize};
use std::path::Path;

const MB: u64 = 1 << 20;

/// Measures and limits the disk space of an engine's WAL and temporary files.
#[async_trait]
pub trait DiskLimits: Send + Sync {
    /// The size of the node's WAL, or of its binary and relay logs.
    fn wal_bytes(&self, paths: &NodePaths) -> u64;

    /// The size of the node's temporary files, without unlinked ones.
    fn temporary_bytes(&self, paths: &NodePaths) -> u64;

    /// The sizes of the other files in the data directory that are not databases, by their kind.
    fn internal_bytes(&self, _paths: &NodePaths) -> Vec<(DiskUseKind, u64)> {
        vec![]
    }

    /// Limits the WAL and temporary files of the running node, and deletes WAL beyond the limit.
    /// Returns a message if a replica or another consumer lost WAL that it needs.
    async fn apply_limits(&self, node: &Node, request: &LimitRequest<'_>)
    -> Result<Option<String>>;

    /// Cancels one query of the running node that writes temporary files. `false` if there is none.
    async fn cancel_spilling_query(&self, node: &Node) -> Result<bool>;
}

/// The inputs from which an engine derives one node's limits for WAL and temporary files.
pub struct LimitRequest<'a> {
    /// The size and free space of the node's disk.
    pub space: DiskSpace,
    /// How aggressively to delete WAL: from only unneeded WAL to WAL that consumers still need.
    pub goal: CleanupLevel,
    /// The replicas and other consumers that need the node's WAL.
    pub readers: &'a [WalConsumer],
    /// The directory in which this node's WAL waits to be archived; `None` if the WAL is not
    /// archived from this node.
    pub spool: Option<&'a Path>,
    /// The current size of the node's temporary files.
    pub temporary_bytes: u64,
}

/// How aggressively WAL is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CleanupLevel {
    /// WAL that no reader needs is limited to [`DiskSpace::spare_wal_limit`].
    Routine,
    /// All WAL that no reader needs is deleted.
    DeleteSpare,
    /// WAL that a reader needs is deleted too, down to [`DiskSpace::max_size`].
    Emergency,
}

/// A replica, the WAL archive, or another consumer of a node's WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalConsumer {
    /// The consumer's name, as messages to users show it.
    pub name: String,
    /// The position, as `WalPosition::bytes`, up to which the consumer has received the WAL. Zero
    /// if unknown.
    pub reached: u64,
    /// Whether the consumer is the WAL archive. WAL that waits in its local buffer (the spool) then
    /// counts as received.
    pub is_archive: bool,
}

/// The size of a disk, and how much of it is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl From<&HostResources> for DiskSpace {
    fn from(host: &HostResources) -> DiskSpace {
        DiskSpace { total_bytes: host.disk_total_bytes, free_bytes: host.disk_free_bytes }
    }
}

impl DiskSpace {
    /// The bytes to keep free for the databases: 5% of the disk, between 128 MiB and 2 GiB, but at
    /// most a quarter of it.
    pub fn margin(self) -> u64 {
        (self.total_bytes / 20).clamp(128 * MB, 2048 * MB).min(self.total_bytes / 4)
    }

    /// The lowest size limit, in bytes, that WAL and temporary files ever get. Ordinary work needs
    /// some space, and a lower limit would not keep the disk from filling up.
    pub fn min_limit(self) -> u64 {
        self.margin() / 4
    }

    /// Whether less space is free than the `margin` that is kept for the databases.
    pub fn is_almost_full(self) -> bool {
        self.free_bytes < self.margin()
    }

    /// Whether the disk is so full that a server cannot even record the deletion of a WAL file.
    pub fn is_full(self) -> bool {
        self.total_bytes > 0 && self.free_bytes < MB
    }

    /// The size to which files that now take `used` bytes may grow, so that the margin stays free.
    /// At least `min_limit`.
    pub fn max_size(self, used: u64) -> u64 {
        (used + self.free_bytes).saturating_sub(self.margin()).max(self.min_limit())
    }

    /// The size limit in bytes for WAL that no replica or other consumer needs, if the WAL now
    /// takes `used` bytes.
    pub fn spare_wal_limit(self, used: u64) -> u64 {
        ((used + self.free_bytes).saturating_sub(self.margin()) / 2).min(self.total_bytes / 10)
    }

    /// The size limit in bytes for temporary files that now take `used` bytes.
    pub fn temporary_files_limit(self, used: u64) -> u64 {
        round_down_to_step(self.max_size(used) / 2)
    }
}

/// Rounds a size in bytes down by at most an eighth and to whole MiB (at least one), so that a
/// limit derived from free space does not change with every write to the disk.
pub fn round_down_to_step(bytes: u64) -> u64 {
    let megabytes = (bytes / MB).max(1);
    let step = 1u64 << megabytes.ilog2().saturating_sub(3);
    megabytes / step * step * MB
}

/// The size of the entries of `dir` whose names begin with `prefix`, with all that is below them.
pub fn size_of_entries(dir: &Path, prefix: &str) -> u64 {
    let entries = files::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: files::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => size_of_entries(&entry.path(), ""),
        Ok(found) => found.len(),
        Err(_) => 0,
    };
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_the_disk() {
        // In megabytes: size, free and used; then whether it is almost full, the maximum size, and
        // the limits of spare WAL and temporary files.
        for (given, expected) in [
            ((600, 400, 0), (false, 272, 60, 128)),
            ((600, 100, 300), (true, 272, 60, 128)),
            ((600, 0, 50), (true, 32, 0, 16)),
            ((200, 60, 0), (false, 12, 5, 6)),
            ((10_240, 600, 0), (false, 128, 44, 64)),
            ((1 << 20, 1 << 19, 2048), (false, 1 << 19, 104_857, 1 << 18)),
        ] {
            let (total, free, used): (u64, u64, u64) = given;
            let space = DiskSpace { total_bytes: total * MB, free_bytes: free * MB };
            let [room, spare, temporary] = [
                space.max_size(used * MB),
                space.spare_wal_limit(used * MB),
                space.temporary_files_limit(used * MB),
            ]
            .map(|bytes| bytes / MB);
            assert_eq!((space.is_almost_full(), room, spare, temporary), expected, "{given:?}");
        }
    }

    #[test]
    fn a_disk_without_a_size_is_not_full() {
        let unknown = DiskSpace { total_bytes: 0, free_bytes: 0 };
        assert!(!unknown.is_full());
        assert!(!unknown.is_almost_full());
    }
}
