//! Creates the data of new nodes: an empty primary, or a replica from a clone of its primary.

use super::{
    MySql,
    clone::{CloneSource, clone_to, scratch},
    config::places,
    role,
    sums::LIST,
};
use crate::{
    config::written,
    connect::peer,
    role::{file, is_replica},
    tools::{succeeded, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ReplicaSeeding},
    files,
    progress::Progress,
};
use mainstay_engine_support::{
    arg as text, private_file, publish, remove_dir, remove_file, sibling, sync_file_system,
};
use mainstay_model::{Error, ErrorCode};
use std::path::{Path, PathBuf};

/// Creates an empty primary. Its role file creates the accounts at the first start, before anybody
/// can log in.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    if files::is_file(file(data)) {
        return Ok(());
    }
    let fresh = sibling(data, ".new");
    remove_dir(&fresh).await?;
    for dir in [&node.paths.run, &fresh] {
        node.put_dir(dir).await?;
    }
    let config = node.paths.run.join("bootstrap.cnf");
    let mut lines = places(node);
    lines.extend([
        ("datadir", text(&fresh)),
        ("tmpdir", text(&node.paths.run)),
        ("skip_log_bin", "ON".into()),
    ]);
    // The files are synced together before the directory is renamed into place.
    lines.push(("innodb_flush_method", "nosync".into()));
    node.put_files(vec![private_file(config.clone(), written(&lines))]).await?;
    let args = vec![format!("--defaults-file={}", text(&config)), "--initialize-insecure".into()];
    let made = node.runtime.exec(tool(node, "mysqld", args)?).await;
    remove_file(&config).await?;
    succeeded("mysqld --initialize-insecure", node, made?)?;
    role::first(node, &fresh).await?;
    publish(&fresh, data).await
}

pub(super) async fn join(node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
    let data = &node.paths.data;
    let role = role::replica_of(node, upstream.address, upstream.port);
    match is_replica(data) {
        Some(true) => return role::follow_later(node, data, &role).await,
        Some(false) => {
            let sentence = format!(
                "{} has the data of a primary; move that data away before {} can join",
                data.display(),
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::DataPresent, sentence));
        }
        None => {}
    }
    let fresh = copy(node, upstream, progress).await?;
    role::settle(node, &fresh, &role).await?;
    publish(&fresh, data).await
}

#[async_trait]
impl ReplicaSeeding for MySql {
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let data = &node.paths.data;
        remove_file(&data.join(LIST)).await?;
        match node.plan.peers {
            Some(_) => role::copied(node, data).await?,
            None => {
                role::settle(node, data, &role::replica_of(node, upstream.address, upstream.port))
                    .await?
            }
        }
        sync_file_system(data).await
    }
}

/// Clones a member for a new node of a group. The node gets later transactions by distributed
/// recovery.
pub(super) async fn join_group(
    node: &Node,
    member: &ClusterPeer,
    progress: &Progress,
) -> Result<()> {
    let fresh = copy(node, member, progress).await?;
    role::copied(node, &fresh).await?;
    publish(&fresh, &node.paths.data).await
}

/// Clones `upstream` into a directory next to the data directory, and returns that.
async fn copy(node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<PathBuf> {
    refuse_other_host(node, upstream).await?;
    progress.start_phase(&format!("copying the data of {}", upstream.name));
    let fresh = sibling(&node.paths.data, ".new");
    let of = CloneSource::Upstream(upstream.clone());
    if node.isolation.sandbox.is_none() {
        clone_to(node, &of, &fresh, progress).await?;
    } else {
        // The other server writes only in its own directory, which may be on another disk.
        let theirs = scratch(&node.paths.root.with_file_name(upstream.node.as_str()));
        let moved = async {
            remove_dir(&fresh).await.and(clone_to(node, &of, &theirs, progress).await)?;
            succeeded(
                "mv",
                node,
                node.runtime
                    .exec(node.tool_command("/bin/mv", ["-T", "--", &text(&theirs), &text(&fresh)]))
                    .await?,
            )
        };
        moved.await.and(remove_dir(&theirs).await)?;
    }
    node.put_dir(&fresh).await.map(|()| fresh)
}

/// Fails unless both nodes are on one host, because the primary writes the clone itself.
async fn refuse_other_host(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    let source =
        peer(node, upstream).await?.one("looking for its data", "SELECT @@datadir").await?;
    if files::is_file(file(Path::new(&source))) {
        return Ok(());
    }
    let sentence = format!(
        "the data of {} is not on this host, although Mainstay has both nodes there; see `mainstay cluster show`",
        upstream.name
    );
    Err(Error::conflict(ErrorCode::OtherHost, sentence))
}
