//! Limits for the logs and temporary files of a server. They follow the disk, so that these files give way before the databases
//! have to.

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

    /// The size of the node's temporary files that have a name.
    fn temporary_bytes(&self, paths: &Paths) -> u64;

    /// Sets the limits of the running node, and deletes log that is beyond them. Returns a sentence if a reader lost log that
    /// it needs.
    async fn limit(&self, node: &Node, request: &LimitRequest<'_>) -> Result<Option<String>>;

    /// Cancels one query of the running node that writes temporary files. `false` if there is none.
    async fn cancel_temporary(&self, node: &Node) -> Result<bool>;
}

pub struct LimitRequest<'a> {
    pub space: Space,
    pub goal: LimitGoal,
    pub readers: &'a [LogReader],
    /// Where the log of this node is collected for the WAL archive.
    pub spool: Option<&'a Path>,
    pub temporary_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitGoal {
    /// Log that no reader needs takes at most [`Space::for_spare_log`].
    Routine,
    /// All log that no reader needs is deleted.
    DeleteSpare,
    /// Log that a reader needs is deleted too, down to [`Space::room`].
    Emergency,
}

/// A replica, the WAL archive, or something else that reads the log of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReader {
    /// For people.
    pub name: String,
    /// It has the log up to these `bytes` of a position. Zero if that is unknown.
    pub reached: u64,
    /// The WAL archive also has what is in the spool.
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
    /// This much stays free for the databases.
    pub fn margin(self) -> u64 {
        (self.total_bytes / 20).clamp(128 * MB, 2048 * MB).min(self.total_bytes / 4)
    }

    /// Log and temporary files may always take this much. Ordinary work needs some, and less would not save the disk.
    pub fn allowance(self) -> u64 {
        self.margin() / 4
    }

    pub fn is_almost_full(self) -> bool {
        self.free_bytes < self.margin()
    }

    /// A server cannot even note that it deletes a log.
    pub fn is_full(self) -> bool {
        self.total_bytes > 0 && self.free_bytes < MB
    }

    /// The size at which files that take `used` now leave only the margin free.
    pub fn room(self, used: u64) -> u64 {
        (used + self.free_bytes).saturating_sub(self.margin()).max(self.allowance())
    }

    /// The limit for log that no reader needs.
    pub fn for_spare_log(self, used: u64) -> u64 {
        ((used + self.free_bytes).saturating_sub(self.margin()) / 2).min(self.total_bytes / 10)
    }

    /// The limit for temporary files.
    pub fn for_temporary_files(self, used: u64) -> u64 {
        in_steps(self.room(used) / 2)
    }
}

/// Rounds down by at most an eighth and to whole megabytes, so that a setting does not change with every write to the disk.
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
        // In megabytes: size, free and used; then whether it is almost full, the room, and the limits of spare log and temporary files.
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
            let [room, spare, temporary] =
                [space.room(used * MB), space.for_spare_log(used * MB), space.for_temporary_files(used * MB)].map(|bytes| bytes / MB);
            assert_eq!((space.is_almost_full(), room, spare, temporary), expected, "{given:?}");
        }
    }

    #[test]
    fn a_disk_without_a_size_is_not_full() {
        let unknown = Space { total_bytes: 0, free_bytes: 0 };
        assert!(!unknown.is_full() && !unknown.is_almost_full());
    }
}
