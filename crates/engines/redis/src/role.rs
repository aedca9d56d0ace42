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

/// The directory of the append-only log, inside the data directory.
pub(super) const LOG_DIR: &str = "appendonlydir";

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

pub(super) fn file(data: &Path) -> PathBuf {
    data.join(LOG_DIR).join("role.conf")
}

/// `None` where the file is not there.
pub(super) fn written(data: &Path) -> Option<NodeRole> {
    let text = files::read_to_string(file(data)).ok()?;
    Some(if text.starts_with("replicaof") { NodeRole::Replica } else { NodeRole::Primary })
}

/// Whether a server that has just been filled still writes its first log. Until that is done its
/// data is in memory only: were it a primary by then, a restart would bring it up empty. The part
/// that grows meanwhile has a name of its own, which the usual rewriting of a log never uses.
pub(super) fn writes_first_log(node: &Node, info: &Info) -> bool {
    if super::keydb::is(node) {
        let is_empty = files::metadata(node.paths.data.join(super::keydb::LOG))
            .is_ok_and(|log| log.len() == 0);
        return is_empty
            && (info.is("aof_rewrite_scheduled", "1") || info.is("aof_rewrite_in_progress", "1"));
    }
    let part = node.paths.data.join(LOG_DIR).join("temp-appendonly.aof.incr");
    info.is("aof_rewrite_scheduled", "1")
        || (info.is("aof_rewrite_in_progress", "1") && files::exists(&part))
}

/// Written before the running server is told, so that a crash in between comes back in the role
/// that was decided.
pub(super) async fn write(node: &Node, role: Role<'_>) -> Result<()> {
    put(node, role.text()).await
}

/// What the file says now; given to [`put`] it undoes a [`write`].
pub(super) async fn read(node: &Node) -> Result<String> {
    let path = file(&node.paths.data);
    unblocked::read_to_string(&path)
        .await
        .map_err(|e| mainstay_model::Error::from(e).context(format!("reading {}", path.display())))
}

pub(super) async fn put(node: &Node, text: String) -> Result<()> {
    node.put_files(vec![private_file(file(&node.paths.data), text)]).await
}
