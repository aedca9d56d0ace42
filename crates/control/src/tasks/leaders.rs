//! Lets the agents decide the roles of each cluster that they can look after, records their takeovers, and keeps the endpoints on
//! all hosts as they should be.

use crate::{
    App,
    app::lock,
    ops::child_backup,
    plan::leader::why_not,
    state::{
        copies, hosts,
        leaders::{self, Stored},
        routes::{self, Lead},
        topology::Topology,
    },
};
use futures::future::join_all;
use mainstay_model::{
    ClusterId, Kind, OptionalExtension, Result,
    cluster::{Cluster, Wanted},
    fleet::Host,
    leader::{MemberNode, Members, Phase},
    node::{EngineState, Node, NodeRole},
    route::RouteStatus,
};
use mainstay_operations::Lock;
use mainstay_rpc::verbs::{BeginLead, Leaders, PauseLead, RemoveRoute, RouteStatuses, SetMembers, SetRoute};
use mainstay_store as store;
use std::collections::BTreeMap;

/// A host that has just failed must not delay the news of it.
const HEARD_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

pub async fn all(app: &App) -> Result<()> {
    let stored = leaders::stored(app).await?;
    if app.agent.is_alone() && stored.led.is_empty() || stored.is_rebuilding {
        return Ok(());
    }
    let all = hosts::all(app).await?;
    lock(&app.leaders.told).retain(|id, _| all.iter().any(|host| host.id == *id && !app.agent.is_silent(host.key().as_ref())));
    let is_told = |host: &&Host| {
        lock(&app.leaders.told)
            .get(&host.id)
            .and_then(|told| told.coordination.as_ref())
            .is_some_and(|told| told.life == stored.coordination.life)
    };
    let told: Vec<&Host> = all.iter().filter(is_told).collect();
    let routes = app.agent.look(&RouteStatuses {}).await?;
    let heard = join_all(told.iter().map(|host| tokio::time::timeout(HEARD_WITHIN, hear(app, host)))).await;
    let told: Vec<&Host> = told.into_iter().zip(heard).filter(|(_, heard)| heard.is_ok()).map(|(host, _)| host).collect();
    let clusters = store::clusters::all_alive(&mut *app.store.read().await?).await?;
    for cluster in clusters {
        if let Err(e) = keep(app, &cluster.id, (&all, &told), routes.get(cluster.id.as_str())).await {
            tracing::warn!(inside = e.inside, "failover and endpoints of {} are not up to date, retrying: {e}", cluster.name);
        }
    }
    Ok(())
}

/// Takes in the keys that a host has seen, and closes its endpoints of clusters that were deleted.
async fn hear(app: &App, host: &Host) -> Result<()> {
    let key = host.key();
    let agent = app.agent.on(key.as_ref());
    agent.look(&Leaders {}).await?.into_iter().for_each(|(cluster, value)| app.leaders.note(&cluster, value));
    let mut problem = None;
    for (id, status) in agent.look(&RouteStatuses {}).await? {
        let Some(id) = ClusterId::parse(&id).filter(|_| key.is_some()) else { continue };
        // One that is unknown may be missing because Mainstay's own database is an old copy.
        let cluster = store::clusters::get(&mut *app.store.read().await?, &id).await.optional()?;
        match cluster {
            Some(cluster) if cluster.deleted_at.is_some() => drop(agent.look(&RemoveRoute { cluster: id }).await?),
            Some(cluster) => {
                problem = problem.or(status.problem.map(|why| format!("clients cannot reach {} on this host: {why}", cluster.name)))
            }
            None => {}
        }
    }
    app.agent.note(&host.id, |seen| seen.endpoint_trouble = problem);
    Ok(())
}

async fn keep(app: &App, id: &ClusterId, (all, told): (&[Host], &[&Host]), route: Option<&RouteStatus>) -> Result<()> {
    let turn = app.leaders.turn(id).await;
    let (key, stored) = (app.leaders.key(id).map(|value| value.key).filter(|key| !key.paused), leaders::stored(app).await?);
    if let Some(key) = &key {
        leaders::record(app, id, key).await?;
        if !stored.led.contains(id) {
            leaders::change(app, |stored| _ = stored.led.insert(id.clone())).await?;
        }
    }
    let is_idle = app.runner.blocker(id.as_str(), Lock::Joining).await?.is_none();
    let topology = Topology::load(app, id).await?;
    let (cluster, nodes) = (&topology.cluster, topology.nodes.iter().collect::<Vec<&Node>>());
    if is_idle {
        let_in_again(app, &topology).await?;
    }
    let route = route.filter(|_| is_idle && cluster.phase.is_none() && cluster.wanted != Wanted::Deleted);
    // A route that an operation left paused is mended by starting the cluster; one that the key pauses is not meant here.
    let Some(generation) = route.filter(|route| !route.held || key.is_some()).map(|route| route.generation) else {
        return Ok(());
    };
    join_all(told.iter().map(|host| tell(app, host, all, &topology, generation))).await.into_iter().collect::<Result<()>>()?;
    if stored.to_back_up.contains(id) && serves(app, &topology) {
        back_up(app, cluster).await?;
    }
    let replication = leaders::replication(app, cluster).await?;
    let is_wanted = why_not(cluster, &nodes, stored.coordination.has_etcd()).is_none();
    let is_told = |node: &&Node| told.iter().any(|host| host.key() == node.host);
    match key {
        Some(key) if key.replication != replication || !is_wanted => {
            drop(turn);
            leaders::pause(app, &topology, false).await
        }
        None if is_wanted && serves(app, &topology) && is_told(&topology.primary()?) => {
            leaders::change(app, |stored| _ = stored.led.insert(id.clone())).await?;
            let value = app.agent.look(&BeginLead { node: topology.primary()?.id.clone(), replication }).await?;
            value.into_iter().for_each(|value| app.leaders.note(id, value));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// A primary that was shut out for a promotion which was then undone.
async fn let_in_again(app: &App, topology: &Topology) -> Result<()> {
    let (cluster, primary) = (&topology.cluster.id, topology.primary()?);
    let is_shut_out = app.leaders.key(cluster).is_some_and(|v| v.key.paused && v.key.phase == Phase::Vacant && v.key.by == primary.id);
    if is_shut_out && !app.agent.is_silent(primary.host.as_ref()) {
        let value = app.agent.look(&PauseLead { cluster: cluster.clone(), node: primary.id.clone(), is_lost: false }).await?;
        value.into_iter().for_each(|value| app.leaders.note(cluster, value));
    }
    Ok(())
}

fn serves(app: &App, topology: &Topology) -> bool {
    topology
        .primary()
        .map(|node| app.observed(&node.id))
        .is_ok_and(|seen| seen.state == EngineState::Ready && seen.role == Some(NodeRole::Primary))
}

/// What the host has not confirmed of the cluster's nodes and route.
async fn tell(app: &App, host: &Host, all: &[Host], topology: &Topology, generation: i64) -> Result<()> {
    let (id, key) = (&topology.cluster.id, host.key());
    let (agent, members) = (app.agent.on(key.as_ref()), members(topology, all));
    let lead = if topology.cluster.wanted == Wanted::Running { Lead::Roles { without: vec![] } } else { Lead::Closed };
    let route = routes::on_host(routes::route(topology, &lead, generation, app.options.hold_ms), host);
    let is_new = lock(&app.leaders.told).get(&host.id).is_none_or(|told| told.members.get(id) != Some(&members));
    if is_new {
        agent.look(&SetMembers { members: members.clone() }).await?;
    }
    if is_new || lock(&app.leaders.told).get(&host.id).is_none_or(|told| told.routes.get(id) != Some(&route)) {
        match agent.look(&SetRoute { route: route.clone(), engine: topology.cluster.engine.clone() }).await {
            // An operation has begun meanwhile.
            Err(e) if e.code == "stale_generation" => return Ok(()),
            set => drop(set?),
        }
    }
    if let Some(told) = lock(&app.leaders.told).get_mut(&host.id) {
        told.members.insert(id.clone(), members);
        told.routes.insert(id.clone(), route);
    }
    Ok(())
}

fn members(topology: &Topology, all: &[Host]) -> Members {
    let member = |node: &Node| {
        let (host, address) =
            (all.iter().find(|host| host.key() == node.host)?, (node.address.host.parse::<std::net::IpAddr>().ok()?, node.address.port));
        Some((
            node.id.clone(),
            MemberNode { name: node.name.clone(), host: host.id.clone(), region: host.region.clone(), address: address.into() },
        ))
    };
    let nodes: BTreeMap<_, _> = topology.nodes.iter().filter(|node| node.phase.is_none()).filter_map(member).collect();
    Members { cluster: topology.cluster.id.clone(), nodes }
}

async fn back_up(app: &App, cluster: &Cluster) -> Result<()> {
    let storage = copies::first_places(app, &cluster.id).await?.into_iter().take(1).map(|storage| storage.id).collect::<Vec<_>>();
    let mut tx = app.store.begin_write().await?;
    match child_backup::begin_after_failover(app, &mut tx, cluster, &storage).await {
        Err(e) if e.kind == Kind::Conflict => return Ok(()),
        begun => begun?,
    }
    leaders::change_in(&mut tx, |stored: &mut Stored| _ = stored.to_back_up.remove(&cluster.id)).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}
