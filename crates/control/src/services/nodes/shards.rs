//! Sharded clusters as they are now. The engine changes roles by itself, so the stored primaries
//! may be out of date.

use crate::{
    App,
    plan::nodes::{shards, slot_map::States},
    services::{
        clusters::topology::{self, Topology},
        monitoring::probe,
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, Message, Result,
    cluster::{Cluster, LastFailover},
    node::{Node, NodeObservation},
};
use mainstay_store as store;
use std::net::IpAddr;

/// Returns the cluster with the primaries that the latest probes found.
pub fn with_probed_primaries(app: &App, mut cluster: Cluster) -> Cluster {
    cluster.set_shards(shards::with_elected(&cluster.setup.shards, |node| app.observed(node)));
    cluster
}

/// [`topology::load`], for whatever depends on the role of a node. A sharded cluster is probed for
/// it.
pub async fn load(app: &App, cluster: &ClusterId) -> Result<Topology> {
    let topology = topology::load(app, cluster).await?;
    if topology.cluster.is_sharded() {
        probe::probe_cluster(app, &topology).await?;
    }
    Ok(Topology { cluster: with_probed_primaries(app, topology.cluster), ..topology })
}

pub fn latest_probes<'a>(app: &App, nodes: &'a [Node]) -> Vec<(&'a Node, NodeObservation)> {
    nodes.iter().map(|node| (node, app.observed(&node.id))).collect()
}

/// Returns the state of each shard at the latest probes. Fails unless every shard serves.
pub fn serving_shard_states(
    app: &App,
    Topology { cluster, nodes, .. }: &Topology,
) -> Result<States> {
    let observations = latest_probes(app, nodes);
    if let Some(why) = shards::describe_outage(cluster, &observations) {
        let list = ActionKind::ShowNodes.on(&cluster.name);
        let why = Message::new(format!("{why}; see {list}"), [list]);
        return Err(Error::unavailable(ErrorCode::ShardDown, why));
    }
    Ok(cluster
        .setup
        .shards
        .iter()
        .filter_map(|shard| {
            Some((shard.number, shards::primary_state(shard, &observations)?.clone()))
        })
        .collect())
}

/// Stores the primaries that the latest probes found. Unless `is_planned`, a change is also
/// recorded as a failover. Nothing is stored while the cluster has a phase, as its operation
/// decides the primaries.
pub async fn record_primaries(app: &App, cluster: &ClusterId, is_planned: bool) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let stored = store::clusters::get(&mut tx, cluster).await?;
    let mut seen = with_probed_primaries(app, stored.clone());
    let changed: Vec<_> = stored
        .setup
        .shards
        .iter()
        .zip(&seen.setup.shards)
        .filter(|(old, new)| !is_planned && old != new)
        .collect();
    let mut outcomes = vec![];
    for (old, new) in &changed {
        let from = store::nodes::get(&mut tx, &old.primary).await?;
        let to = store::nodes::get(&mut tx, &new.primary).await?;
        let outcome = format!(
            "{} took over shard {} of cluster {} from {}. Writes that it had not received are lost; how many is unknown. When {} runs, \
             it is a replica",
            to.name, old.number, stored.name, from.name, from.name
        );
        outcomes.push(outcome);
    }
    if let Some(from) = changed.first().map(|(old, _)| old.primary.clone()) {
        seen.failover =
            Some(LastFailover { at: app.now(), from, outcome: Some(outcomes.join(". ")) });
    }
    if stored.phase.is_none() {
        store::clusters::update(&mut tx, &seen).await?;
    }
    store::commit(tx).await
}

/// Fails if the endpoints' address is IPv6 or unspecified. The nodes of shards send clients to each
/// other's endpoints, and accept only a host name or an IPv4 address for that.
pub fn validate_endpoint_address(address: Option<IpAddr>) -> Result<()> {
    match address.filter(|address| address.is_unspecified() || address.is_ipv6()) {
        None => Ok(()),
        Some(address) => Err(Error::conflict(
            ErrorCode::NotShardable,
            format!(
                "shards cannot send clients to {address}; run `mainstay up` with an IPv4 address of this machine as --endpoint-address"
            ),
        )),
    }
}

/// Fails for a sharded cluster. Call it for actions that work on a single primary only.
pub fn require_unsharded(cluster: &Cluster, consequence: &str, remedy: &str) -> Result<()> {
    match cluster.is_sharded() {
        true => Err(Error::conflict(
            ErrorCode::Sharded,
            format!("cluster {} is sharded, so {consequence}; {remedy}", cluster.name),
        )),
        false => Ok(()),
    }
}
