//! Stores a node's role in a file in the append-only directory, so that it is lost together with
//! the data. The configuration includes that file.
//!
//! If the directory was emptied or its volume is not mounted, the server refuses to start.
//! Otherwise it would start as an empty primary, and its replicas would delete their data to match
//! it.

use crate::info::Info;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files::{self, unblocked},
};
use mainstay_engine_support::private_file;
use mainstay_model::node::NodeRole;
use std::path::{Path, PathBuf};

/// The directory of the append-only file, inside the data directory.
pub(super) const AOF_DIR: &str = "appendonlydir";

pub(super) enum Role<'a> {
    Primary,
    ReplicaOf(&'a ClusterPeer),
}

impl Role<'_> {
    fn text(&self) -> String {
        match self {
            Role::Primary => "# primary\n".into(),
            Role::ReplicaOf(upstream) => {
                format!("replicaof {} {}\n", upstream.address, upstream.port)
            }
        }
    }
}

pub(super) fn file_path(data: &Path) -> PathBuf {
    data.join(AOF_DIR).join("role.conf")
}

/// Returns the role in the file, or `None` if the file is missing.
pub(super) fn read_stored(data: &Path) -> Option<NodeRole> {
    let text = files::read_to_string(file_path(data)).ok()?;
    Some(if text.starts_with("replicaof") { NodeRole::Replica } else { NodeRole::Primary })
}

/// Whether a replica is still writing its first append-only file after a full synchronization.
/// Until then its data is only in memory, so as a primary it would be empty after a restart. The
/// incremental part has a temporary name during that time, which an ordinary rewrite never uses.
pub(super) fn is_writing_first_aof(node: &Node, info: &Info) -> bool {
    if super::keydb::is_keydb_node(node) {
        let is_empty = files::metadata(node.paths.data.join(super::keydb::AOF_FILE))
            .is_ok_and(|log| log.len() == 0);
        return is_empty
            && (info.is("aof_rewrite_scheduled", "1") || info.is("aof_rewrite_in_progress", "1"));
    }
    let part = node.paths.data.join(AOF_DIR).join("temp-appendonly.aof.incr");
    info.is("aof_rewrite_scheduled", "1")
        || (info.is("aof_rewrite_in_progress", "1") && files::exists(&part))
}

/// Stores the role. Call this before changing the role of the running server, so that after a crash
/// in between the node starts in the new role.
pub(super) async fn write(node: &Node, role: Role<'_>) -> Result<()> {
    write_text(node, role.text()).await
}

/// Returns the content of the file. Passing it to [`write_text`] undoes a [`write`].
pub(super) async fn read_text(node: &Node) -> Result<String> {
    let path = file_path(&node.paths.data);
    unblocked::read_to_string(&path)
        .await
        .map_err(|e| mainstay_model::Error::from(e).context(format!("reading {}", path.display())))
}

pub(super) async fn write_text(node: &Node, text: String) -> Result<()> {
    node.put_files(vec![private_file(file_path(&node.paths.data), text)]).await
}
