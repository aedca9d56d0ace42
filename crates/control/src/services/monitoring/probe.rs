//! Probes nodes and remembers the result.

use crate::{
    App, app::agents::HostAgent, plan::nodes::better_copy, services::clusters::topology::Topology,
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    HostId, Result,
    node::{Node, NodeObservation, NodeRole},
};
use mainstay_rpc::verbs::{PollNodes, ProbeNodes};
use std::{collections::BTreeMap, time::Instant};

/// Longer than an agent waits for a node.
const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(8);

/// A cluster to probe, and its version in the cluster cache if it was taken from there. With a
/// version, hosts cache the plans of its nodes, so these are sent only once.
pub(crate) type ProbeTarget<'a> = (&'a Topology, Option<u64>);

/// Probes all nodes of a cluster now. The results have the order of the topology's nodes.
pub async fn probe_cluster(app: &App, topology: &Topology) -> Result<Vec<NodeObservation>> {
    let started_at = Instant::now();
    let observations = probe_hosts(app, &[(topology, None)]).await.pop().unwrap_or_default();
    record_results(app, topology, observations.clone(), started_at);
    Ok(observations)
}

/// Probes several clusters with one call to each host.
pub(crate) async fn probe_clusters(app: &App, targets: &[ProbeTarget<'_>]) {
    let started_at = Instant::now();
    let results = probe_hosts(app, targets).await;
    for ((topology, _), observations) in targets.iter().zip(results) {
        record_results(app, topology, observations, started_at);
    }
}

fn has_address(node: &Node) -> bool {
    !node.address.host.is_empty()
}

fn unreported(app: &App) -> NodeObservation {
    NodeObservation::unknown(app.now(), "the agent did not report this node")
}

/// Calls each host once, and returns the observations of each target in the order of its nodes. A
/// node without an address is not probed, and its state is unknown.
async fn probe_hosts(app: &App, targets: &[ProbeTarget<'_>]) -> Vec<Vec<NodeObservation>> {
    let mut by_host = BTreeMap::<_, Vec<_>>::new();
    for target in targets {
        let (topology, _) = target;
        for node in topology.nodes.iter().filter(|node| has_address(node)) {
            by_host.entry(node.host.as_ref()).or_default().push((node, *target));
        }
    }
    let mut calls = vec![];
    for (host, nodes) in &by_host {
        calls.push(probe_host(app, *host, nodes));
    }
    let replies = futures::future::join_all(calls).await;
    // The nodes are visited below in the same order as above, so each takes its host's next reply.
    let mut replies: BTreeMap<_, _> =
        by_host.into_keys().zip(replies.into_iter().map(Vec::into_iter)).collect();
    let mut results = vec![];
    for (topology, _) in targets {
        let observations = topology.nodes.iter().map(|node| {
            let reply = replies.get_mut(&node.host.as_ref()).filter(|_| has_address(node));
            reply.and_then(Iterator::next).unwrap_or_else(|| unreported(app))
        });
        results.push(with_lag(topology, observations.collect()));
    }
    results
}

/// Remembers the observations, and tells subscribers if the state of a node has changed.
fn record_results(
    app: &App,
    topology: &Topology,
    results: Vec<NodeObservation>,
    started_at: Instant,
) {
    let mut has_changed = false;
    for (node, observation) in topology.nodes.iter().zip(results) {
        has_changed |= app.probes.record(node.id.clone(), observation, started_at);
    }
    if has_changed {
        // Fails if nobody is subscribed.
        let _ =
            app.probe_changes.send((topology.cluster.id.clone(), topology.cluster.project.clone()));
    }
}

/// Probes these nodes of one host. The results have the order of the nodes.
async fn probe_host(
    app: &App,
    host: Option<&HostId>,
    nodes: &[(&Node, ProbeTarget<'_>)],
) -> Vec<NodeObservation> {
    let now = app.now();
    let unknown = |why: String| vec![NodeObservation::unknown(now, why); nodes.len()];
    match tokio::time::timeout(PROBE_TIMEOUT, call_probe(app, app.agent.on(host), nodes)).await {
        // Another host's clock may differ, and these times are compared with this host's clock.
        Ok(Ok(reply)) if host.is_some() => reply
            .into_iter()
            .map(|observation| NodeObservation { at: now, ..observation })
            .collect(),
        Ok(Ok(reply)) => reply,
        Ok(Err(e)) => unknown(e.message),
        Err(_) => unknown(format!("its host did not answer within {} s", PROBE_TIMEOUT.as_secs())),
    }
}

/// Probes the nodes by the versions of their plans if all have one. Otherwise it sends the whole
/// plans.
async fn call_probe(
    app: &App,
    agent: HostAgent<'_>,
    nodes: &[(&Node, ProbeTarget<'_>)],
) -> Result<Vec<NodeObservation>> {
    let versions: Option<Vec<_>> =
        nodes.iter().map(|(node, (_, version))| Some((node.id.clone(), (*version)?))).collect();
    if let Some(versions) = versions {
        let verb = PollNodes { versions, plans: vec![] };
        if let Some(reply) = agent.call(&verb).await? {
            return Ok(reply);
        }
        // The host lacks a plan in its cache.
        let reply = agent.call(&PollNodes { plans: plans(nodes)?, ..verb }).await?;
        return Ok(reply.unwrap_or_default());
    }
    let mut reply = agent.call(&ProbeNodes { plans: plans(nodes)? }).await?;
    Ok(nodes
        .iter()
        .map(|(node, _)| reply.remove(node.id.as_str()).unwrap_or_else(|| unreported(app)))
        .collect())
}

fn plans(nodes: &[(&Node, ProbeTarget<'_>)]) -> Result<Vec<NodePlan>> {
    nodes.iter().map(|(node, (topology, _))| topology.plan(node)).collect()
}

/// Compares each replica with its primary. The lag is computed from the positions where the engine
/// did not report it.
fn with_lag(topology: &Topology, mut results: Vec<NodeObservation>) -> Vec<NodeObservation> {
    for (n, node) in topology.nodes.iter().enumerate() {
        let primary = topology
            .cluster
            .primary_of(&node.id)
            .and_then(|primary| topology.nodes.iter().position(|n| n.id == *primary));
        let Some(primary) = primary.map(|at| &results[at]) else { continue };
        let is_ahead = better_copy::is_ahead(&node.id, &results[n], primary);
        let lag = results[n]
            .position
            .as_ref()
            .zip(primary.position.as_ref())
            .and_then(|(own, primary)| own.bytes_behind(primary));
        let observation = &mut results[n];
        observation.is_ahead = is_ahead;
        if observation.role == Some(NodeRole::Replica) {
            observation.lag_bytes = observation.lag_bytes.or(lag);
        }
    }
    results
}
