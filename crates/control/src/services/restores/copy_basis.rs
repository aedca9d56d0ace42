//! Finds the node whose files a copy of a cluster can share blocks with, by reflinks.

use crate::{
    App,
    services::{
        clusters::topology::{self, Topology},
        restores::delta,
    },
};
use mainstay_model::{NodeId, OptionalExtension, Result, backup::Backup, node::Node};

/// The node on whose host a new copy of this backup needs the least space. There is none without
/// reflinks.
pub(crate) async fn find_for_new_copy(app: &App, backup: &Backup) -> Result<Option<Node>> {
    let Some(source) = topology::load(app, &backup.cluster).await.optional()? else {
        return Ok(None);
    };
    for node in most_similar_first(app, &source, backup).await? {
        let Ok(plan) = source.plan(&node) else { continue };
        if delta::support(app, plan).await.shares_blocks() {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

/// Finds the best node of the backup's cluster on the host of `target`'s primary. The result is
/// `None` unless `target` is a copy of that cluster and the backup can be restored.
pub(crate) async fn find_on_same_host(
    app: &App,
    target: &Topology,
    backup: &Backup,
) -> Result<Option<NodeId>> {
    if !backup.is_restorable()
        || target.cluster.setup.copy.as_ref().is_none_or(|copy| copy.source != backup.cluster)
    {
        return Ok(None);
    }
    let Some(source) = topology::load(app, &backup.cluster).await.optional()? else {
        return Ok(None);
    };
    let host = &target.primary()?.host;
    Ok(most_similar_first(app, &source, backup)
        .await?
        .into_iter()
        .find(|node| node.host == *host)
        .map(|node| node.id))
}

/// Returns the source's nodes, beginning with the one whose files are closest to the backup. Nodes
/// with the same rows differ in many pages, so the node that was backed up comes first. A backup
/// that has yet to be made will probably read the same node as the last one.
async fn most_similar_first(app: &App, source: &Topology, backup: &Backup) -> Result<Vec<Node>> {
    let backed_up = match &backup.metadata {
        Some(metadata) => Some(metadata.node.clone()),
        None => {
            app.last_good_backup(&backup.cluster).await?.and_then(|last| Some(last.metadata?.node))
        }
    };
    let mut nodes: Vec<Node> = source.primary_first().cloned().collect();
    nodes.sort_by_key(|node| Some(&node.name) != backed_up.as_ref());
    Ok(nodes)
}
