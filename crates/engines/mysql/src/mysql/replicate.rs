//! Creates the data of new nodes: an empty primary, or a replica from a clone of its primary.

use super::{
    MySql,
    checksums::CHECKSUM_LIST,
    clone::{CloneSource, clone_to, scratch_path},
    config::installation_lines,
    role,
};
use crate::{
    config::render,
    connect::peer_session,
    role::{is_replica, role_file_path},
    tools::{require_success, tool},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node, ReplicaSeeding},
    files,
    progress::Progress,
};
use mainstay_engine_support::{
    arg, private_file, publish, remove_dir, remove_file, sibling, sync_file_system,
};
use mainstay_model::{ActionKind, Error, ErrorCode};
use std::path::{Path, PathBuf};

/// Creates an empty primary. Its role file creates the accounts at the first start, before anybody
/// can log in.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    if files::is_file(role_file_path(data)) {
        return Ok(());
    }
    let staging = sibling(data, ".new");
    remove_dir(&staging).await?;
    for dir in [&node.paths.run, &staging] {
        node.put_dir(dir).await?;
    }
    let config = node.paths.run.join("bootstrap.cnf");
    let mut lines = installation_lines(node);
    lines.extend([
        ("datadir", arg(&staging)),
        ("tmpdir", arg(&node.paths.run)),
        ("skip_log_bin", "ON".into()),
    ]);
    // The files are synced together before the directory is renamed into place.
    lines.push(("innodb_flush_method", "nosync".into()));
    node.put_files(vec![private_file(config.clone(), render(&lines))]).await?;
    let args = vec![format!("--defaults-file={}", arg(&config)), "--initialize-insecure".into()];
    let initialized = node.runtime.exec(tool(node, "mysqld", args)?).await;
    remove_file(&config).await?;
    require_success("mysqld --initialize-insecure", node, initialized?)?;
    role::write_new_primary(node, &staging).await?;
    publish(&staging, data).await
}

/// Makes the node a replica of `upstream`, from a clone unless it already has a replica's data.
pub(super) async fn join(node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
    let data = &node.paths.data;
    let role = role::replica_of(node, upstream.address, upstream.port);
    match is_replica(data) {
        Some(true) => return role::write_pending_replica_role(node, data, &role).await,
        Some(false) => {
            let message = format!(
                "{} has the data of a primary; move that data away before {} can join",
                data.display(),
                node.plan.name
            );
            return Err(Error::conflict(ErrorCode::DataPresent, message));
        }
        None => {}
    }
    let staging = clone_upstream(node, upstream, progress).await?;
    role::write_role(node, &staging, &role).await?;
    publish(&staging, data).await
}

#[async_trait]
impl ReplicaSeeding for MySql {
    async fn make_replica(&self, node: &Node, upstream: &ClusterPeer) -> Result<()> {
        let data = &node.paths.data;
        remove_file(&data.join(CHECKSUM_LIST)).await?;
        match node.plan.peers {
            Some(_) => role::write_cloned_member(node, data).await?,
            None => {
                role::write_role(
                    node,
                    data,
                    &role::replica_of(node, upstream.address, upstream.port),
                )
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
    let staging = clone_upstream(node, member, progress).await?;
    role::write_cloned_member(node, &staging).await?;
    publish(&staging, &node.paths.data).await
}

/// Clones `upstream` into a directory next to the data directory, and returns that.
async fn clone_upstream(
    node: &Node,
    upstream: &ClusterPeer,
    progress: &Progress,
) -> Result<PathBuf> {
    require_same_host(node, upstream).await?;
    progress.start_phase(&format!("copying the data of {}", upstream.name));
    let staging = sibling(&node.paths.data, ".new");
    let source = CloneSource::Upstream(upstream.clone());
    if node.isolation.sandbox.is_none() {
        clone_to(node, &source, &staging, progress).await?;
    } else {
        // In a sandbox, the other server writes only in its own directory. That may be on another
        // disk, so the clone is moved with `mv` and not renamed.
        let upstream_scratch =
            scratch_path(&node.paths.root.with_file_name(upstream.node.as_str()));
        let clone_and_move = async {
            remove_dir(&staging)
                .await
                .and(clone_to(node, &source, &upstream_scratch, progress).await)?;
            require_success(
                "mv",
                node,
                node.runtime
                    .exec(node.tool_command(
                        "/bin/mv",
                        ["-T", "--", &arg(&upstream_scratch), &arg(&staging)],
                    ))
                    .await?,
            )
        };
        clone_and_move.await.and(remove_dir(&upstream_scratch).await)?;
    }
    node.put_dir(&staging).await.map(|()| staging)
}

/// Fails unless both nodes are on one host, because the primary writes the clone itself.
async fn require_same_host(node: &Node, upstream: &ClusterPeer) -> Result<()> {
    let source = peer_session(node, upstream)
        .await?
        .scalar("looking for its data", "SELECT @@datadir")
        .await?;
    if files::is_file(role_file_path(Path::new(&source))) {
        return Ok(());
    }
    let show = ActionKind::ShowCluster.on(&node.plan.cluster_name).without_names();
    let message = format!(
        "the data of {} is not on this host, although Mainstay has both nodes there; see {show}",
        upstream.name
    );
    Err(Error::conflict(ErrorCode::OtherHost, message).with_action(show))
}
