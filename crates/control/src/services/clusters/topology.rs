//! Reads a cluster with its nodes and credentials, or all of them.

pub use crate::plan::clusters::topology::Topology;
use crate::{App, app::cluster_cache::ClusterCache};
use mainstay_model::{ClusterId, ErrorKind, Result, cluster::Cluster, fleet::Host, node::Node};
use mainstay_store as store;
use std::sync::Arc;

/// How many entries of the store's change log are read with one query.
const CHANGES_AT_ONCE: i64 = 1000;

/// Reads the cluster with its nodes and accounts. `hosts` is filled in only if a node is on another
/// host than the first, and the engine fails over by itself or nodes have endpoints of their own.
pub async fn load(app: &App, cluster: &ClusterId) -> Result<Topology> {
    let mut conn = app.store.read().await?;
    let cluster = store::clusters::get(&mut conn, cluster).await?;
    let nodes = store::nodes::of_cluster(&mut conn, &cluster.id).await?;
    let accounts = store::accounts::get(&mut conn, app.store.sealer(), &cluster.id).await?;
    let needs_hosts = (cluster.has_own_failover() || !cluster.setup.node_endpoints.is_empty())
        && nodes.iter().any(|n| n.host.is_some());
    let hosts = if needs_hosts { store::hosts::all(&mut conn).await? } else { vec![] };
    Ok(Topology { cluster, nodes, accounts, hosts })
}

/// The nodes on a host, each with its cluster.
pub async fn nodes_on(app: &App, host: &Host) -> Result<Vec<(Cluster, Node)>> {
    let cache = cached_clusters(app).await?;
    let key = host.id_unless_first();
    let all = cache
        .all()
        .flat_map(|topology| topology.nodes.iter().map(|node| (&topology.cluster, node)));
    Ok(all
        .filter(|(_, node)| node.host == key)
        .map(|(cluster, node)| (cluster.clone(), node.clone()))
        .collect())
}

/// Returns all clusters that are not deleted. Only those that have changed since the last call are
/// read from the store, and each of them gets a new number in `app.last_changes`.
pub async fn cached_clusters(app: &App) -> Result<Arc<ClusterCache>> {
    let mut cached = app.cluster_cache.lock().await;
    let (head, changed) = changed_since(app, cached.as_ref().map(|(seq, _)| *seq)).await?;
    let mut cache = cached.as_ref().map(|(_, cache)| cache.clone()).unwrap_or_default();
    for id in changed {
        let current = match load(app, &id).await {
            Ok(topology) => Some(topology).filter(|topology| topology.cluster.deleted_at.is_none()),
            Err(e) if e.kind == ErrorKind::NotFound => None,
            // One unreadable cluster must not stop the checks of the others.
            Err(e) if e.kind == ErrorKind::Integrity => {
                tracing::error!("cluster {id} is not checked any more: {e}");
                None
            }
            Err(e) => return Err(e),
        };
        match current {
            Some(_) => app.last_changes.set(id.clone(), head),
            None => app.last_changes.remove(&id),
        }
        if cache.get(&id) != current.as_ref() {
            Arc::make_mut(&mut cache).replace(id, current);
        }
    }
    Ok(cached.insert((head, cache)).1.clone())
}

/// Returns the number of the last change, and the clusters that changed after `seq` (all clusters
/// for `None`). The number is read first, so a later change is found by the next call.
async fn changed_since(app: &App, seq: Option<i64>) -> Result<(i64, Vec<ClusterId>)> {
    let mut conn = app.store.read().await?;
    let head = store::changes::head(&mut conn).await?;
    let Some(mut seq) = seq else {
        return Ok((
            head,
            store::clusters::all_alive(&mut conn)
                .await?
                .into_iter()
                .map(|cluster| cluster.id)
                .collect(),
        ));
    };
    let mut changed = vec![];
    while seq < head {
        let batch = store::changes::since(&mut conn, seq, CHANGES_AT_ONCE).await?;
        seq = batch.last().map_or(head, |last| last.seq);
        changed.extend(
            batch
                .iter()
                .filter(|change| change.noun == "cluster")
                .filter_map(|change| ClusterId::parse(&change.id)),
        );
    }
    Ok((head, changed))
}
