//! Limits for a server's WAL and temporary files. They are derived from the disk's size and free
//! space, so that these files are cut back before the databases run out of space.

use crate::{
    Result, files,
    node::{Node, Paths},
    runtime::HostFacts,
};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::path::Path;

const MB: u64 = 1 << 20;

#[async_trait]
pub trait DiskLimits: Send + Sync {
    /// The size of the node's WAL, or of its binary and relay logs.
    fn log_bytes(&self, paths: &Paths) -> u64;

    /// The size of the node's temporary files, without unlinked ones.
    fn temporary_bytes(&self, paths: &Paths) -> u64;

    /// Sets the limits on the running node, and deletes WAL beyond them. Returns a message if a
    /// reader lost WAL that it needs.
    async fn limit(&self, node: &Node, request: &LimitRequest<'_>) -> Result<Option<String>>;

    /// Cancels one query of the running node that writes temporary files. `false` if there is none.
    async fn cancel_temporary(&self, node: &Node) -> Result<bool>;
}

pub struct LimitRequest<'a> {
    pub space: Space,
    pub goal: LimitGoal,
    pub readers: &'a [LogReader],
    /// The directory in which this node's WAL is buffered for the WAL archive.
    pub spool: Option<&'a Path>,
    /// The current size of the node's temporary files.
    pub temporary_bytes: u64,
}

/// How aggressively WAL is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitGoal {
    /// WAL that no reader needs is limited to [`Space::for_spare_log`].
    Routine,
    /// All WAL that no reader needs is deleted.
    DeleteSpare,
    /// WAL that a reader needs is deleted too, down to [`Space::room`].
    Emergency,
}

/// A replica, the WAL archive, or another consumer of a node's WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReader {
    /// The name that messages show.
    pub name: String,
    /// The position, as `Position::bytes`, up to which the reader has the WAL. Zero if unknown.
    pub reached: u64,
    /// Whether the reader is the WAL archive, for which the WAL in the spool also counts as read.
    pub is_archive: bool,
}

/// The size of a disk, and how much of it is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

impl From<&HostFacts> for Space {
    fn from(host: &HostFacts) -> Space {
        Space { total_bytes: host.disk_total_bytes, free_bytes: host.disk_free_bytes }
    }
}

impl Space {
    /// The bytes that stay free for the databases.
    pub fn margin(self) -> u64 {
        (self.total_bytes / 20).clamp(128 * MB, 2048 * MB).min(self.total_bytes / 4)
    }

    /// The bytes that WAL and temporary files may always use. Ordinary work needs some, and less
    /// would not save the disk.
    pub fn allowance(self) -> u64 {
        self.margin() / 4
    }

    pub fn is_almost_full(self) -> bool {
        self.free_bytes < self.margin()
    }

    /// Whether the disk is so full that a server cannot even record the deletion of a WAL file.
    pub fn is_full(self) -> bool {
        self.total_bytes > 0 && self.free_bytes < MB
    }

    /// The size to which files that now take `used` bytes may grow, so that the margin stays free.
    /// At least the allowance.
    pub fn room(self, used: u64) -> u64 {
        (used + self.free_bytes).saturating_sub(self.margin()).max(self.allowance())
    }

    /// The limit for WAL that no reader needs.
    pub fn for_spare_log(self, used: u64) -> u64 {
        ((used + self.free_bytes).saturating_sub(self.margin()) / 2).min(self.total_bytes / 10)
    }

    /// The limit for temporary files.
    pub fn for_temporary_files(self, used: u64) -> u64 {
        in_steps(self.room(used) / 2)
    }
}

/// Rounds down by at most an eighth and to whole megabytes, so that a setting does not change with
/// every write to the disk.
pub fn in_steps(bytes: u64) -> u64 {
    let megabytes = (bytes / MB).max(1);
    let step = 1u64 << megabytes.ilog2().saturating_sub(3);
    megabytes / step * step * MB
}

/// The size of the entries of `dir` whose names begin with `prefix`, with all that is below them.
pub fn bytes_in(dir: &Path, prefix: &str) -> u64 {
    let entries = files::read_dir(dir).into_iter().flatten().flatten();
    let size = |entry: files::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path(), ""),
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
        // In megabytes: size, free and used; then whether it is almost full, the room, and the
        // limits of spare WAL and temporary files.
        for (given, expected) in [
            ((600, 400, 0), (false, 272, 60, 128)),
            ((600, 100, 300), (true, 272, 60, 128)),
            ((600, 0, 50), (true, 32, 0, 16)),
            ((200, 60, 0), (false, 12, 5, 6)),
            ((10_240, 600, 0), (false, 128, 44, 64)),
            ((1 << 20, 1 << 19, 2048), (false, 1 << 19, 104_857, 1 << 18)),
        ] {
            let (total, free, used): (u64, u64, u64) = given;
            let space = Space { total_bytes: total * MB, free_bytes: free * MB };
            let [room, spare, temporary] = [
                space.room(used * MB),
                space.for_spare_log(used * MB),
                space.for_temporary_files(used * MB),
            ]
            .map(|bytes| bytes / MB);
            assert_eq!((space.is_almost_full(), room, spare, temporary), expected, "{given:?}");
        }
    }

    #[test]
    fn a_disk_without_a_size_is_not_full() {
        let unknown = Space { total_bytes: 0, free_bytes: 0 };
        assert!(!unknown.is_full());
        assert!(!unknown.is_almost_full());
    }
}
