//! Restores that begin with existing files, and fetch only what differs from a backup.

use crate::{
    Result,
    node::{Node, Upstream},
};
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::Range, path::PathBuf};

/// What a delta restore does with the existing files of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeltaMethod {
    /// A backup has the files of the data directory, so they are compared. [`Restore::file`](crate::engine::Restore::file) must then
    /// only watch: it may see the beginning of a file before it sees the whole file.
    Compare,
    /// A backup has another form, so the files are deleted and everything is fetched.
    Replace,
}

/// For engines whose replicas can begin with a backup of their primary.
#[async_trait]
pub trait ReplicasFromBackups: Send + Sync {
    /// Makes `upstream` keep its log for `node` from now on. The backup is made after that.
    async fn reserve_log(&self, node: &Node, upstream: &Upstream) -> Result<()>;

    /// Turns the prepared backup in `paths.data` into the data of a replica of `upstream`.
    async fn make_replica(&self, node: &Node, upstream: &Upstream) -> Result<()>;
}

/// What a storage gives of the files of a snapshot. Entries keep the size of the whole file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Selection {
    /// The content of each file is the list of its [`ChunkSum`]s.
    ChunkSums,
    /// Only these files are given, and their content is only these ranges. The ranges are in order and consist of whole chunks.
    Ranges(BTreeMap<PathBuf, Vec<Range<u64>>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkSum {
    pub size: u32,
    pub sha256: [u8; 32],
}

impl ChunkSum {
    pub fn append_to(&self, list: &mut Vec<u8>) {
        list.extend(self.size.to_be_bytes());
        list.extend(self.sha256);
    }

    pub fn parse_list(list: &[u8]) -> Vec<ChunkSum> {
        let parse = |&[a, b, c, d, sha256 @ ..]: &[u8; 36]| ChunkSum { size: u32::from_be_bytes([a, b, c, d]), sha256 };
        list.as_chunks::<36>().0.iter().map(parse).collect()
    }
}
