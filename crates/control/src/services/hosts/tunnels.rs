//! Tells the gateways how to reach the nodes of other hosts.

use crate::{
    App,
    plan::hosts::tunnels::{peers, table},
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

/// What went wrong on one host, and whose nodes suffer from it.
pub(crate) struct TunnelFailure {
    pub host: Host,
    pub error: Error,
    pub clusters: Vec<ClusterId>,
}

/// Does nothing while nodes and hosts are as before, and every host that answers has its table.
pub(crate) async fn update_if_changed(app: &App) -> Result<()> {
    let made_of = (cached_clusters(app).await?.nodes_version, hosts::all(app).await?);
    let are_told = {
        let mut confirmed = app.agent.tunnels.lock().await;
        confirmed.retain(|host, _| !app.agent.is_unreachable(host.as_ref()));
        app.agent.reachable_hosts().iter().all(|host| confirmed.contains_key(host))
    };
    if !are_told
        || !unknown_nodes::unasked_hosts(app).is_empty()
        || *app.agent.tunnel_inputs.lock() != made_of
    {
        update(app).await?;
        *app.agent.tunnel_inputs.lock() = made_of;
    }
    Ok(())
}

/// Sends each host its table unless it has confirmed it. A host that does not answer gets it when
/// it is back.
pub(crate) async fn update(app: &App) -> Result<Vec<TunnelFailure>> {
    let mut confirmed = app.agent.tunnels.lock().await;
    let (all, mut nodes) = (hosts::all(app).await?, app.all_nodes().await?);
    // The node of an attached cluster listens nowhere.
    nodes.retain(|node| node.address.port != 0);
    confirmed.retain(|host, _| !app.agent.is_unreachable(host.as_ref()));
    let mut telling = vec![];
    let mut with_peers = BTreeMap::new();
    let mut with_extra_endpoint = BTreeSet::new();
    if all.len() > 1 {
        let facts = app.first_host_description().await?.engine_properties;
        let cache = cached_clusters(app).await?;
        let clusters = cache.clusters().filter(|cluster| {
            facts.get(&cluster.engine).is_some_and(|facts| engines::has_peers(cluster, facts))
        });
        with_peers.extend(clusters.map(|cluster| (cluster.id.clone(), cluster.engine.clone())));
        for cluster in cache.clusters().filter(|cluster| cluster.setup.extra_port.is_some()) {
            with_peers.insert(cluster.id.clone(), cluster.engine.clone());
            with_extra_endpoint.insert(cluster.id.clone());
        }
        for (row, node) in unknown_nodes::list(app, &nodes).await? {
            if node.has_own_failover
                || facts.get(&node.engine).is_some_and(|facts| {
                    facts.needs_quorum || facts.clients != ClientRouting::ByRole
                })
            {
                with_peers.insert(node.cluster, node.engine);
            }
            nodes.push(row);
        }
    }
    for host in all.iter().filter(|host| !app.agent.is_unreachable(host.id_unless_first().as_ref()))
    {
        let floating = app.options.shared_address.floating;
        let peers = peers(host, &nodes, &with_peers, &with_extra_endpoint);
        let tunnels = TunnelConfig { floating, peers, ..table(host, &all, &nodes) };
        if confirmed.get(&host.id_unless_first()) != Some(&tunnels) {
            confirmed.remove(&host.id_unless_first());
            telling.push(tell(app, host, SetTunnels { tunnels }));
        }
    }
    let mut troubles = vec![];
    for (host, tunnels, answer) in join_all(telling).await {
        let trouble = trouble(
            host,
            &tunnels,
            answer,
            nodes
                .iter()
                .filter(|n| n.host == host.id_unless_first())
                .map(|n| n.cluster.clone())
                .collect(),
        );
        app.agent.update_observation(&host.id, |seen| {
            seen.tunnel_error = trouble.as_ref().map(|t| t.error.message.clone())
        });
        match trouble {
            Some(trouble) => troubles.push(trouble),
            None => drop(confirmed.insert(host.id_unless_first(), tunnels)),
        }
    }
    Ok(troubles)
}

async fn tell<'a>(
    app: &App,
    host: &'a Host,
    verb: SetTunnels,
) -> (&'a Host, TunnelConfig, Result<TunnelProblems>) {
    let answer = app.agent.on(host.id_unless_first().as_ref()).call(&verb).await;
    (host, verb.tunnels, answer)
}

fn trouble(
    host: &Host,
    tunnels: &TunnelConfig,
    answer: Result<TunnelProblems>,
    mut clusters: Vec<ClusterId>,
) -> Option<TunnelFailure> {
    let of_far = |problems: Option<&TunnelProblems>| {
        let suffering = tunnels
            .outbound
            .iter()
            .filter(|far| problems.is_none_or(|problems| problems.contains_key(&far.address)));
        suffering.map(|far| far.cluster.clone()).collect::<Vec<_>>()
    };
    let error = match answer {
        Ok(problems) => {
            let why = problems.values().next()?;
            let is_near = tunnels
                .listen
                .iter()
                .chain(tunnels.inbound.iter().map(|near| &near.address))
                .any(|at| problems.contains_key(at));
            clusters.retain(|_| is_near);
            clusters.extend(of_far(Some(&problems)));
            Error::conflict(
                ErrorCode::AddressInUse,
                format!("the gateway on host {} {why}", host.name),
            )
        }
        Err(e) => {
            clusters.extend(of_far(None));
            e
        }
    };
    Some(TunnelFailure { host: host.clone(), error, clusters })
}

/// Call this when a node has got its address. An error if the cluster's nodes cannot reach each
/// other.
pub(crate) async fn connect(app: &App, cluster: &ClusterId) -> Result<()> {
    if app.agent.is_single_host() {
        return Ok(());
    }
    update(app)
        .await?
        .into_iter()
        .find(|trouble| trouble.clusters.contains(cluster))
        .map_or(Ok(()), |trouble| Err(trouble.error))
}
