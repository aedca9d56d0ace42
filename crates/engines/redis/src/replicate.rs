//! Initialises new nodes. A primary starts with an empty append-only file. A replica gets only its
//! primary's address, and the server itself fetches the data.

use crate::role::{self, AOF_DIR, Role};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files,
};

pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    make_directories(node).await?;
    if files::is_file(role::file_path(&node.paths.data)) {
        return Ok(());
    }
    role::write(node, Role::Primary).await
}

/// Prepares a replica. A full synchronization replaces whatever the directory holds, so an earlier
/// partial copy needs no cleanup.
pub(super) async fn join(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    make_directories(node).await?;
    role::write(node, Role::ReplicaOf(upstream)).await
}

pub(super) async fn make_directories(node: &Node) -> Result<()> {
    for dir in [&node.paths.run, &node.paths.data, &node.paths.data.join(AOF_DIR)] {
        node.put_dir(dir).await?;
    }
    Ok(())
}
