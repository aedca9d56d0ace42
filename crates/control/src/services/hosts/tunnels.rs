//! Tells the gateways how to reach the nodes of other hosts.
//!
//! The *gateway* is the proxy on each host. Its *table* lists the tunnels that it opens and
//! accepts. A cluster has *peers* if its nodes need more ports of each other than the one for
//! clients.

use crate::{
    App,
    plan::hosts::tunnels::{multi_port_nodes, table},
    services::{
        clusters::topology::cached_clusters,
        hosts::{self, engines, unknown_nodes},
    },
};
use futures::future::join_all;
use mainstay_drivers::engine::ClientRouting;
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result,
    fleet::{Host, TunnelConfig, TunnelProblems},
};
use mainstay_rpc::verbs::SetTunnels;
use std::collections::{BTreeMap, BTreeSet};

/// A failed update of one host's tunnels, with the clusters that it affects.
pub(crate) struct TunnelFailure {
    pub host: Host,
    pub error: Error,
    pub clusters: Vec<ClusterId>,
}

/// Calls [`update`], unless nodes and hosts are as before, and every reachable host has confirmed
/// its table and has listed its nodes.
pub(crate) async fn update_if_changed(app: &App) -> Result<()> {
    let inputs = (cached_clusters(app).await?.nodes_version, hosts::all(app).await?);
    let have_all_confirmed = {
        let mut confirmed = app.agent.tunnels.lock().await;
        confirmed.retain(|host, _| !app.agent.is_unreachable(host.as_ref()));
        app.agent.reachable_hosts().iter().all(|host| confirmed.contains_key(host))
    };
    if !have_all_confirmed
        || !unknown_nodes::unasked_hosts(app).is_empty()
        || *app.agent.tunnel_inputs.lock() != inputs
    {
        update(app).await?;
        *app.agent.tunnel_inputs.lock() = inputs;
    }
    Ok(())
}

/// Sends each host its table unless it has confirmed it. A host that does not answer gets it when
/// it is back. Returns the hosts that failed.
pub(crate) async fn update(app: &App) -> Result<Vec<TunnelFailure>> {
    let mut confirmed = app.agent.tunnels.lock().await;
    let all_hosts = hosts::all(app).await?;
    let mut nodes = app.all_nodes().await?;
    // The node of an attached cluster listens nowhere.
    nodes.retain(|node| node.address.port != 0);
    confirmed.retain(|host, _| !app.agent.is_unreachable(host.as_ref()));
    let mut calls = vec![];
    // The engine of each cluster whose further ports need tunnels too.
    let mut with_peers = BTreeMap::new();
    let mut with_extra_endpoint = BTreeSet::new();
    if all_hosts.len() > 1 {
        let properties = app.first_host_description().await?.engine_properties;
        let cache = cached_clusters(app).await?;
        let clusters = cache.clusters().filter(|cluster| {
            properties
                .get(&cluster.engine)
                .is_some_and(|properties| engines::has_peers(cluster, properties))
        });
        with_peers.extend(clusters.map(|cluster| (cluster.id.clone(), cluster.engine.clone())));
        for cluster in cache.clusters().filter(|cluster| cluster.setup.extra_port.is_some()) {
            with_peers.insert(cluster.id.clone(), cluster.engine.clone());
            with_extra_endpoint.insert(cluster.id.clone());
        }
        // A host may have nodes that the store does not know, and these keep their tunnels. The
        // condition must agree with `engines::has_peers`.
        for (row, node) in unknown_nodes::list(app, &nodes).await? {
            if node.has_own_failover
                || properties.get(&node.engine).is_some_and(|properties| {
                    properties.needs_quorum || properties.clients != ClientRouting::ByRole
                })
            {
                with_peers.insert(node.cluster, node.engine);
            }
            nodes.push(row);
        }
    }
    for host in
        all_hosts.iter().filter(|host| !app.agent.is_unreachable(host.id_unless_first().as_ref()))
    {
        let floating = app.options.shared_address.floating;
        let peers = multi_port_nodes(host, &nodes, &with_peers, &with_extra_endpoint);
        let tunnels = TunnelConfig { floating, peers, ..table(host, &all_hosts, &nodes) };
        if confirmed.get(&host.id_unless_first()) != Some(&tunnels) {
            confirmed.remove(&host.id_unless_first());
            calls.push(send_tunnels(app, host, SetTunnels { tunnels }));
        }
    }
    let mut failures = vec![];
    for (host, tunnels, reply) in join_all(calls).await {
        let failure = find_failure(
            host,
            &tunnels,
            reply,
            nodes
                .iter()
                .filter(|n| n.host == host.id_unless_first())
                .map(|n| n.cluster.clone())
                .collect(),
        );
        app.agent.update_observation(&host.id, |seen| {
            seen.tunnel_error = failure.as_ref().map(|t| t.error.message.clone())
        });
        match failure {
            Some(failure) => failures.push(failure),
            None => drop(confirmed.insert(host.id_unless_first(), tunnels)),
        }
    }
    Ok(failures)
}

async fn send_tunnels<'a>(
    app: &App,
    host: &'a Host,
    verb: SetTunnels,
) -> (&'a Host, TunnelConfig, Result<TunnelProblems>) {
    let reply = app.agent.on(host.id_unless_first().as_ref()).call(&verb).await;
    (host, verb.tunnels, reply)
}

/// Returns the failure that the host's reply reports, if any. `clusters` have nodes on the host.
fn find_failure(
    host: &Host,
    tunnels: &TunnelConfig,
    reply: Result<TunnelProblems>,
    mut clusters: Vec<ClusterId>,
) -> Option<TunnelFailure> {
    // The clusters whose outbound tunnels have one of the problems; all of them for `None`.
    let outbound_clusters = |problems: Option<&TunnelProblems>| {
        let affected = tunnels.outbound.iter().filter(|outbound| {
            problems.is_none_or(|problems| problems.contains_key(&outbound.address))
        });
        affected.map(|outbound| outbound.cluster.clone()).collect::<Vec<_>>()
    };
    let error = match reply {
        Ok(problems) => {
            let why = problems.values().next()?;
            let affects_own_nodes = tunnels
                .listen
                .iter()
                .chain(tunnels.inbound.iter().map(|inbound| &inbound.address))
                .any(|address| problems.contains_key(address));
            if !affects_own_nodes {
                clusters.clear();
            }
            clusters.extend(outbound_clusters(Some(&problems)));
            Error::conflict(
                ErrorCode::AddressInUse,
                format!("the gateway on host {} {why}", host.name),
            )
        }
        Err(e) => {
            clusters.extend(outbound_clusters(None));
            e
        }
    };
    Some(TunnelFailure { host: host.clone(), error, clusters })
}

/// Updates the tunnels after a node of the cluster has got its address. Fails if the cluster's
/// nodes cannot reach each other.
pub(crate) async fn connect(app: &App, cluster: &ClusterId) -> Result<()> {
    if app.agent.is_single_host() {
        return Ok(());
    }
    update(app)
        .await?
        .into_iter()
        .find(|failure| failure.clusters.contains(cluster))
        .map_or(Ok(()), |failure| Err(failure.error))
}
