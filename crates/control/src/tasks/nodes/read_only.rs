//! Keeps replicas that have stopped for an error out of the read-only endpoint. With several hosts,
//! the task `leaders` does that.

use crate::{
    App,
    plan::nodes::stopped_replicas,
    services::{
        clusters::{
            routes::{self, RoutingMode},
            topology::{self, Topology, cached_clusters},
        },
        nodes::{leaders, shards::latest_probes},
    },
};
use mainstay_model::{
    ErrorCode, NodeId, Result,
    cluster::{ClusterMode, DesiredState},
    node::Node,
    route::RouteStatus,
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::{ListRouteStatuses, SetRoute};

pub async fn all(app: &App) -> Result<()> {
    // The task `leaders` also keeps the routes while the agents may still choose a cluster's
    // primary (`agent_managed`).
    if !app.agent.is_single_host() || !leaders::load_state(app).await?.agent_managed.is_empty() {
        return Ok(());
    }
    let statuses = app.agent.call(&ListRouteStatuses {}).await?;
    let cache = cached_clusters(app).await?;
    for topology in cache.not_deleting() {
        let Some(status) = statuses.get(topology.cluster.id.as_str()) else { continue };
        if without_reads(app, topology, status).is_some()
            && let Err(e) = update_route(app, topology, status).await
        {
            tracing::warn!(
                "the read-only endpoint of {} is not up to date, retrying: {e}",
                topology.cluster.name
            );
        }
    }
    Ok(())
}

/// Returns the nodes that must get no reads, or `None` if the route needs no change.
fn without_reads(app: &App, topology: &Topology, status: &RouteStatus) -> Option<Vec<NodeId>> {
    let cluster = &topology.cluster;
    // The gateway reports traffic for exactly those nodes that it sends clients to.
    let gets_clients = |node: &Node| status.traffic.contains_key(&node.address.to_string());
    let is_open = cluster.desired_state == DesiredState::Running
        && cluster.phase.is_none()
        && topology.primary().is_ok_and(gets_clients);
    if !is_open || cluster.mode != ClusterMode::PrimaryReplica || cluster.read_only.is_none() {
        return None;
    }
    let stopped = stopped_replicas::all(&latest_probes(app, &topology.nodes));
    let replicas: Vec<_> = topology
        .replicas()
        .filter(|node| node.phase.is_none() && node.is_verified())
        .map(|node| (node, app.observed(&node.id)))
        .collect();
    stopped_replicas::without_reads(&replicas, &stopped, gets_clients)
}

/// Sets the route again, unless an operation works on the cluster and so owns its route. One that
/// began since `status` was read has a newer generation, so the gateway refuses this change.
async fn update_route(app: &App, cached: &Topology, status: &RouteStatus) -> Result<()> {
    if app
        .runner
        .blocker(cached.cluster.id.as_str(), LockMode::ExclusiveWithShared)
        .await?
        .is_some()
    {
        return Ok(());
    }
    let topology = topology::load(app, &cached.cluster.id).await?;
    let Some(without) = without_reads(app, &topology, status) else { return Ok(()) };
    let route = routes::build_route(
        &topology,
        &RoutingMode::ByRole { without },
        status.generation,
        app.options.hold_ms,
    );
    match app.agent.call(&SetRoute { route, engine: topology.cluster.engine.clone() }).await {
        Err(e) if e.code == ErrorCode::StaleGeneration => Ok(()),
        set => set.map(drop),
    }
}
