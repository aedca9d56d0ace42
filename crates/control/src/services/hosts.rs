//! Hosts: their rows, their reachability, and calls to several hosts at once.
//!
//! The *first host* runs the control plane. Where a host is an `Option<HostId>`, `None` is the
//! first host.

pub mod builds;
pub(crate) mod claims;
pub(crate) mod disk_use;
pub mod duties;
pub mod engines;
pub(crate) mod firewalls;
pub(crate) mod forget_host;
pub mod found_builds;
pub mod gateways;
pub mod host_tokens;
pub mod placement;
pub(crate) mod polling;
pub mod providers;
pub(crate) mod shutdowns;
pub mod ssh;
pub(crate) mod stored_builds;
pub(crate) mod system_cluster;
pub mod tunnels;
pub(crate) mod unknown_nodes;

use crate::{
    App, app::agents::HostEntry, plan::clusters::topology::Topology, services::nodes::unverified,
};
use futures::future::join_all;
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, Result, claim::ReplacementCause, fleet::Host, node::Node,
    route::NodeTraffic,
};
use mainstay_rpc::verbs::{DescribeAgent, HostMeasurement, JoinNode, MeasureNodes};
use mainstay_store as store;
use std::{collections::BTreeMap, time::Duration};

/// How long a host may take to show that it is there.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The traffic that one gateway has counted, by the address of the node.
pub(crate) type TrafficByAddress = BTreeMap<String, NodeTraffic>;

/// Returns all hosts, beginning with the first (control-plane) host. If that has no name, it gets
/// the name of its machine.
pub async fn all(app: &App) -> Result<Vec<Host>> {
    let mut all = app.all_hosts().await?;
    // Only hosts that joined have a `member`.
    all.sort_by_key(|host| host.member.is_some());
    if let Some(first) = all.first_mut().filter(|first| first.name.is_empty()) {
        first.name =
            app.first_host_description().await.map_or_else(|_| "unknown".into(), |d| d.host_name);
    }
    Ok(all)
}

pub async fn first(app: &App) -> Result<Host> {
    all(app).await?.into_iter().next().ok_or_else(|| Error::internal("the first host has no row"))
}

/// Creates the row of the first host if there is no host yet. Its name stays empty; see [`all`].
pub(crate) async fn ensure_first(app: &App) -> Result<()> {
    if !app.all_hosts().await?.is_empty() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    store::hosts::put(&mut tx, &new_host_record(app, String::new())).await?;
    store::commit(tx).await
}

pub(crate) fn new_host_record(app: &App, name: String) -> Host {
    new_host_record_at(app.now(), name)
}

pub(crate) fn new_host_record_at(joined_at: mainstay_model::Time, name: String) -> Host {
    Host {
        id: Default::default(),
        name,
        address: None,
        listen_address: None,
        ssh: Default::default(),
        region: None,
        labels: Default::default(),
        drained: false,
        standby: false,
        member: None,
        to_fence: Default::default(),
        joined_at,
    }
}

/// Changes and saves the host's row, and updates the copy in memory.
pub(crate) async fn change(app: &App, id: &HostId, change: impl FnOnce(&mut Host)) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut host = store::hosts::get(&mut tx, id).await?;
    change(&mut host);
    store::hosts::put(&mut tx, &host).await?;
    store::commit(tx).await?;
    app.agent.cache_host(&host)
}

pub(crate) async fn host_of_primary(app: &App, cluster: &ClusterId) -> Result<Option<HostId>> {
    let mut conn = app.store.read().await?;
    match store::clusters::get(&mut conn, cluster).await?.primary {
        Some(primary) => Ok(store::nodes::get(&mut conn, &primary).await?.host),
        None => Ok(None),
    }
}

/// Builds the request that makes `node` a replica of its primary. If the primary's data is not
/// verified since a rewind, the node is also marked as unverified in the store.
pub(crate) async fn join_request(app: &App, topology: &Topology, node: &Node) -> Result<JoinNode> {
    let primary = topology.primary_of(&node.id)?;
    if !primary.is_verified() {
        unverified::mark(app, &node.id).await?;
    }
    // `from` is `None` for the node's own host, so the first host has to be named by its ID here.
    let from = match &primary.host {
        host if *host == node.host => None,
        None => Some(first(app).await?.id),
        other => other.clone(),
    };
    Ok(JoinNode { plan: topology.plan(node)?, upstream: topology.peer(primary)?, from })
}

pub(crate) fn group_by_host<'a>(
    nodes: impl IntoIterator<Item = &'a Node>,
) -> BTreeMap<Option<HostId>, Vec<&'a Node>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    nodes.into_iter().for_each(|node| all.entry(node.host.clone()).or_default().push(node));
    all
}

/// Calls a host that joined, also one that did not answer before, and remembers the result. If the
/// host knows a newer control plane, this one steps down.
pub(crate) async fn check_health(app: &App, entry: &HostEntry) {
    if app.leadership.replaced().is_some() {
        return;
    }
    let measure_host = async {
        let HostMeasurement { host: resources, protocol, .. } =
            entry.agent.call(&MeasureNodes { nodes: vec![], with_traffic: false }).await?;
        // The agent may have been upgraded if its protocol has changed or it was unreachable.
        let needs_description =
            entry.last_seen.protocol() != Some(protocol) || entry.last_seen.health_error.is_some();
        app.host_usage.record(entry.host.id_unless_first(), app.now(), resources.clone());
        Ok::<_, Error>((
            resources,
            if needs_description { Some(entry.agent.call(&DescribeAgent {}).await?) } else { None },
        ))
    };
    let answer = tokio::time::timeout(HEALTH_CHECK_TIMEOUT, measure_host).await;
    if matches!(&answer, Ok(Err(e)) if e.code == ErrorCode::ControlPlaneReplaced)
        && let Ok(Some((claim, source))) =
            tokio::time::timeout(HEALTH_CHECK_TIMEOUT, claims::fetch_host_claim(entry)).await
    {
        return app.leadership.step_down(ReplacementCause::By { claim, source });
    }
    let answer = match answer {
        Ok(answer) => {
            answer.map_err(|e| e.internal_detail.as_deref().map_or(e.message.clone(), Into::into))
        }
        Err(_) => Err(format!("no answer within {} s", HEALTH_CHECK_TIMEOUT.as_secs())),
    };
    app.agent.update_observation(&entry.host.id, |observation| match answer {
        Ok((resources, description)) => {
            observation.reachable_since = observation
                .reachable_since
                .filter(|_| observation.health_error.is_none())
                .or(Some(app.now()));
            observation.answered_at = Some(app.now());
            observation.health_error = None;
            observation.resources = resources;
            observation.description = description.or(observation.description.take());
        }
        Err(why) => {
            observation.health_error = Some(why);
            observation.resources = None;
            observation.standby = None;
            observation.watch = None;
        }
    });
}

/// Returns the host with the least memory among these. Unreachable hosts are left out.
pub(crate) async fn host_with_least_memory(
    app: &App,
    hosts: &[Option<HostId>],
) -> Result<Option<HostId>> {
    let first = app.first_host_description().await?.host.memory_bytes;
    let memory = |host: &Option<HostId>| {
        host.as_ref().map_or(Some(first), |id| {
            Some(app.agent.joined_host(id)?.last_seen.resources?.memory_bytes)
        })
    };
    Ok(hosts
        .iter()
        .filter_map(|host| Some((memory(host)?, host)))
        .min()
        .and_then(|(_, host)| host.clone()))
}

/// Measures the resource usage of these nodes and of the first host, and the traffic of each
/// gateway. Nodes on other hosts that do not answer are left out.
pub(crate) async fn measure(
    app: &App,
    nodes: Vec<&Node>,
) -> Result<(HostMeasurement, Vec<(Option<HostId>, TrafficByAddress)>)> {
    let mut nodes_by_host = group_by_host(nodes);
    // Clients may come through a host that has no node.
    for host in app.agent.reachable_hosts().into_iter().chain([None]) {
        nodes_by_host.entry(host).or_default();
    }
    let mut calls = vec![];
    for (host, nodes) in nodes_by_host {
        let verb = MeasureNodes {
            nodes: nodes.iter().map(|n| n.id.clone()).collect(),
            with_traffic: true,
        };
        calls.push(async move { (app.agent.on(host.as_ref()).call(&verb).await, host) });
    }
    let mut combined = HostMeasurement::default();
    let mut traffic = vec![];
    for (measured, host) in join_all(calls).await {
        let measured = if host.is_none() { measured? } else { measured.unwrap_or_default() };
        combined.nodes.extend(measured.nodes);
        combined.host = combined.host.or(measured.host.filter(|_| host.is_none()));
        traffic.push((host, measured.traffic));
    }
    Ok((combined, traffic))
}
