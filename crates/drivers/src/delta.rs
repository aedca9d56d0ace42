//! Restores that begin with existing files, and fetch only what differs from a backup.

use crate::{
    Result,
    node::{ClusterPeer, Node},
};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Range, path::PathBuf};

/// What a delta restore, which fetches only what differs from the backup, does with a node's
/// existing files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeltaMethod {
    /// The backup holds the data directory's files, so existing files are compared with it.
    /// [`RestoreHooks::wrap_file`](crate::engine::RestoreHooks::wrap_file) must then only observe:
    /// it may see the beginning of a file before it sees the whole file.
    Compare,
    /// The backup has another format, so existing files are deleted and everything is fetched.
    Replace,
}

/// For engines that can initialize a replica from a backup of its primary.
#[async_trait]
pub trait ReplicasFromBackups: Send + Sync {
    /// Makes the primary `upstream` retain its WAL from now on, so that the new replica `node` can
    /// catch up. Call it before making the backup that the replica is built from.
    async fn reserve_wal(&self, node: &Node, upstream: &ClusterPeer) -> Result<()>;

    /// Turns the restored backup in `paths.data` into the data of a replica of the primary
    /// `upstream`, after `Backups::prepare_restore` ran on it.
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()>;
}

/// The part of a snapshot's files that a delta restore asks a storage for: chunk checksums or byte
/// ranges. Entries still have the size of the whole file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ContentSelection {
    /// In place of each file's content, the storage returns the list of its [`ChunkChecksum`]s.
    ChunkSums,
    /// Only these byte ranges of these files. The ranges are in order and consist of whole chunks.
    Ranges(BTreeMap<PathBuf, Vec<Range<u64>>>),
}

/// The size and hash of one chunk of a backed-up file, to compare with an existing file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkChecksum {
    /// The chunk's length in bytes.
    pub size: u32,
    /// The SHA-256 of the chunk's content.
    pub sha256: [u8; 32],
}

impl ChunkChecksum {
    /// Appends this checksum's binary form to `list`: the big-endian size, then the hash.
    pub fn append_to(&self, list: &mut Vec<u8>) {
        list.extend(self.size.to_be_bytes());
        list.extend(self.sha256);
    }

    /// Decodes checksums that `append_to` wrote. An incomplete last entry is ignored.
    pub fn parse_list(list: &[u8]) -> Vec<ChunkChecksum> {
        let parse = |&[a, b, c, d, sha256 @ ..]: &[u8; 36]| ChunkChecksum {
            size: u32::from_be_bytes([a, b, c, d]),
            sha256,
        };
        list.as_chunks::<36>().0.iter().map(parse).collect()
    }
}
