//! Spools: one directory for each cluster, with the WAL that is not archived yet. The engine's user
//! owns a spool and could change its files, so the spool's record is stored in the agent's own
//! directory. [`Spools`] manages the records, and the free functions manage the directories.

use crate::{
    host::{
        files::{blocking, create_dir_with_mode, read_json, remove_file, write_json},
        owner::Owner,
    },
    node::volumes::{DirectoryState, Root},
};
use mainstay_model::{ClusterId, NodeId, Result};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The directory next to the data of a shard's primary, in which its WAL waits for the first host.
pub(crate) const SHARD_DIR: &str = "wal-spool";

/// The record of a spool: the WAL chain that it holds, and the node that the WAL comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpooledChain {
    #[serde(rename = "line")]
    pub chain: String,
    /// `None` if it comes from shards.
    pub node: Option<NodeId>,
}

/// The directory with the records of all spools.
pub(crate) struct Spools(PathBuf);

impl Spools {
    pub fn open(dir: PathBuf) -> Result<Spools> {
        create_dir_with_mode(&dir, 0o700)?;
        Ok(Spools(dir))
    }

    pub fn get(&self, cluster: &ClusterId) -> Result<Option<SpooledChain>> {
        read_json(&self.file(cluster))
    }

    pub async fn put(&self, cluster: &ClusterId, spooled: SpooledChain) -> Result<()> {
        let file = self.file(cluster);
        blocking(move || write_json(&file, &spooled)).await
    }

    pub async fn remove(&self, cluster: &ClusterId) -> Result<()> {
        let file = self.file(cluster);
        blocking(move || remove_file(&file)).await
    }

    fn file(&self, cluster: &ClusterId) -> PathBuf {
        self.0.join(format!("{cluster}.json"))
    }
}

/// Creates the spool's directory if necessary, and returns its path. An existing directory of
/// another user is given to `owner`. `spools` is the parent directory of all spools.
pub(crate) async fn ensure(
    spools: Root,
    cluster: &ClusterId,
    owner: Option<Owner>,
) -> Result<PathBuf> {
    let name = cluster.to_string();
    let path = spools.path().join(&name);
    blocking(move || {
        owner.iter().try_for_each(|owner| owner.take_ownership(&path))?;
        spools.ensure_dir(&name, owner.as_ref()).map(|()| path)
    })
    .await
}

/// Returns the path of the cluster's spool, or `None` if the directory does not exist.
pub(crate) fn path(spools: &Root, cluster: &ClusterId) -> Result<Option<PathBuf>> {
    let exists = spools.dir_state(cluster.as_str())? != DirectoryState::Missing;
    Ok(exists.then(|| spools.path().join(cluster.as_str())))
}

/// Deletes the spool's directory with all its files. The record stays.
pub(crate) async fn clear(spools: Root, cluster: &ClusterId) -> Result<()> {
    let name = cluster.to_string();
    blocking(move || spools.discard(&name)).await
}
