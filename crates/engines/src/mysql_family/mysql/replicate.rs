//! New nodes: an empty primary, and replicas that begin with a clone of their primary.

use super::{
    MySql,
    clone::{Of, clone_to},
    config::places,
    role,
    sums::LIST,
};
use crate::{
    common::{publish, remove_dir, remove_file, sibling, sync_file_system},
    mysql_family::{
        config::{private, text, written},
        connect::peer,
        role::{file, is_replica},
        tools::{succeeded, tool},
    },
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Node, Seeds, Upstream},
    progress::Progress,
};
use mainstay_model::Error;
use std::path::{Path, PathBuf};

/// Its accounts are made at the first start, before anybody can log in: the role says so.
pub(super) async fn bootstrap(node: &Node) -> Result<()> {
    let data = &node.paths.data;
    if file(data).is_file() {
        return Ok(());
    }
    let fresh = sibling(data, ".new");
    remove_dir(&fresh).await?;
    let user = node.installed.user.as_deref();
    for dir in [&node.paths.run, &fresh] {
        node.runtime.put_dir(user, dir, 0o700).await?;
    }
    let config = node.paths.run.join("bootstrap.cnf");
    let mut lines = places(node);
    lines.extend([("datadir", text(&fresh)), ("tmpdir", text(&node.paths.run)), ("skip_log_bin", "ON".into())]);
    // All of it becomes durable at once before it gets its name.
    lines.push(("innodb_flush_method", "nosync".into()));
    node.runtime.put_files(user, vec![private(config.clone(), written(&lines))]).await?;
    let args = vec![format!("--defaults-file={}", text(&config)), "--initialize-insecure".into()];
    let made = node.runtime.exec(tool(node, "mysqld", args)?).await;
    remove_file(&config).await?;
    succeeded("mysqld --initialize-insecure", node, made?)?;
    role::first(node, &fresh).await?;
    publish(&fresh, data).await
}

pub(super) async fn join(node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()> {
    let data = &node.paths.data;
    let role = role::replica_of(node, upstream.address, upstream.port);
    match is_replica(data) {
        Some(true) => return role::follow_later(node, data, &role).await,
        Some(false) => {
            let sentence = format!("{} has the data of a primary; move that data away before {} can join", data.display(), node.plan.name);
            return Err(Error::conflict("data_present", sentence));
        }
        None => {}
    }
    let fresh = copy(node, upstream, progress).await?;
    role::settle(node, &fresh, &role).await?;
    publish(&fresh, data).await
}

#[async_trait]
impl Seeds for MySql {
    async fn make_replica(&self, node: &Node, upstream: &Upstream) -> Result<()> {
        let data = &node.paths.data;
        remove_file(&data.join(LIST)).await?;
        role::settle(node, data, &role::replica_of(node, upstream.address, upstream.port)).await?;
        sync_file_system(data).await
    }
}

/// For a node that accepts writes like the others: it gets what came after the copy from them.
pub(super) async fn join_group(node: &Node, member: &Upstream, progress: &Progress) -> Result<()> {
    let fresh = copy(node, member, progress).await?;
    role::copied(node, &fresh).await?;
    publish(&fresh, &node.paths.data).await
}

/// A clone beside the data.
async fn copy(node: &Node, upstream: &Upstream, progress: &Progress) -> Result<PathBuf> {
    refuse_other_host(node, upstream).await?;
    progress.say(&format!("copying the data of {}", upstream.name));
    let fresh = sibling(&node.paths.data, ".new");
    clone_to(node, &Of::Upstream(upstream.clone()), &fresh, progress).await?;
    node.runtime.put_dir(node.installed.user.as_deref(), &fresh, 0o700).await?;
    Ok(fresh)
}

/// The primary writes the clone, so both are on one host.
async fn refuse_other_host(node: &Node, upstream: &Upstream) -> Result<()> {
    let source = peer(node, upstream).await?.one("looking for its data", "SELECT @@datadir").await?;
    if file(Path::new(&source)).is_file() {
        return Ok(());
    }
    let sentence =
        format!("the data of {} is not on this host, although Mainstay has both nodes there; see `mainstay cluster show`", upstream.name);
    Err(Error::conflict("other_host", sentence))
}
