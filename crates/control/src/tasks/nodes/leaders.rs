//! Hands control of each eligible cluster's roles to the agents, records their failovers, and keeps
//! the endpoints on all hosts up to date.

use crate::{
    App,
    app::{cluster_cache::ClusterCache, failover_state::SyncedCluster},
    ops::backups::child_backup,
    plan::nodes::{candidate, leader::why_not, stopped_replicas},
    services::{
        backups::copies,
        clusters::{
            routes::{self, RoutingMode},
            topology::{self, Topology, cached_clusters},
        },
        hosts::{self, polling, shutdowns},
        nodes::{
            leaders::{self, StoredFailover},
            replication,
        },
    },
};
use futures::future::join_all;
use mainstay_model::{
    ClusterId, ErrorCode, ErrorKind, NodeId, OptionalExtension, Result,
    cluster::{Cluster, ClusterMode, DesiredState},
    fleet::Host,
    leader::{ClusterMembers, LeaderPhase},
    node::{EngineState, Node, NodeRole},
    route::ClusterRoute,
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::{
    EnableFailover, PauseFailover, RemoveRoute, RouteState, SetMembers, SetRoute,
};
use mainstay_store as store;
use rand::seq::SliceRandom;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// A host that has just failed must not delay the news of it.
const HEARD_WITHIN: Duration = Duration::from_secs(2);
/// After so long the other clusters wait for the next round, so that new takeovers are recorded
/// first.
const ROUND: Duration = Duration::from_secs(3);
/// Every host tells of every cluster. The first one is heard in each round, and of the others as
/// many as stay within this number.
const HEARD_A_ROUND: usize = 5_000;

pub async fn all(app: &App) -> Result<()> {
    let stored = leaders::stored(app).await?;
    if app.agent.is_single_host() && stored.agent_managed.is_empty() || stored.is_rebuilding {
        return Ok(());
    }
    let all = hosts::all(app).await?;
    app.failover.last_sent.lock().retain(|id, _| {
        all.iter().any(|host| {
            host.id == *id && !app.agent.is_unreachable(host.id_unless_first().as_ref())
        })
    });
    let is_told = |host: &&Host| {
        app.failover
            .last_sent
            .lock()
            .get(&host.id)
            .and_then(|told| told.coordination.as_ref())
            .is_some_and(|told| told.incarnation == stored.coordination.incarnation)
    };
    let told: Vec<&Host> = all.iter().filter(is_told).collect();
    let routes = polling::routes(app, None).await?;
    let cache = cached_clusters(app).await?;
    let told = hear_in_turn(app, told, &cache).await;
    note_hosts(app, &all, &told);
    forget_deleted(app, &cache);
    let mut open = vec![];
    for topology in cache.all().filter(|topology| !topology.cluster.setup.attached) {
        let id = &topology.cluster.id;
        let route = routes.clusters.get(id);
        let record = app.failover.leader_record(id).map(|value| value.record);
        let standing = SyncedCluster {
            topology: topology.clone(),
            record,
            route: route.map(|route| (route.generation, route.held)),
            outdated: without_clients(app, topology),
            leaving: shutdowns::leaving(app, topology),
        };
        if stored.to_back_up.contains(id)
            || app.failover.synced.lock().clusters.get(id) != Some(&standing)
        {
            open.push((id, route, standing));
        }
    }
    // In any order, or those that are never settled could take up every round.
    open.shuffle(&mut rand::rng());
    open.sort_by_key(|(_, _, standing)| {
        standing.record.as_ref().is_none_or(|record| {
            standing.topology.cluster.primary.as_ref() == Some(&record.last_primary)
        })
    });
    let began = Instant::now();
    for (id, route, standing) in open.into_iter().take_while(|_| began.elapsed() < ROUND) {
        match keep(app, id, (&all, &told), route).await {
            Ok(true) => drop(app.failover.synced.lock().clusters.insert(id.clone(), standing)),
            Ok(false) => drop(app.failover.synced.lock().clusters.remove(id)),
            Err(e) => {
                let name = &standing.topology.cluster.name;
                tracing::warn!(
                    inside = e.internal_detail,
                    "failover and endpoints of {name} are not up to date, retrying: {e}"
                );
            }
        }
    }
    Ok(())
}

/// An entry of a deleted cluster only takes memory, so the entries are searched only when there are
/// too many.
fn forget_deleted(app: &App, cache: &ClusterCache) {
    let mut settled = app.failover.synced.lock();
    if settled.clusters.len() > cache.all().len() {
        settled.clusters.retain(|id, _| cache.get(id).is_some());
    }
}

/// Returns the hosts without those that did not answer in time.
async fn hear_in_turn<'a>(app: &App, told: Vec<&'a Host>, cache: &ClusterCache) -> Vec<&'a Host> {
    let round = {
        let mut settled = app.failover.synced.lock();
        settled.round += 1;
        settled.round
    };
    let rounds = (told.len() * cache.all().len()).div_ceil(HEARD_A_ROUND).max(1);
    let mut heard = vec![];
    for (n, host) in told.into_iter().enumerate() {
        let is_due = host.id_unless_first().is_none() || (n + round).is_multiple_of(rounds);
        heard.push(async move {
            (!is_due || tokio::time::timeout(HEARD_WITHIN, hear(app, host, cache)).await.is_ok())
                .then_some(host)
        });
    }
    join_all(heard).await.into_iter().flatten().collect()
}

/// All clusters are gone through again for a host that has changed, or is new or back.
fn note_hosts(app: &App, all: &[Host], told: &[&Host]) {
    let mut settled = app.failover.synced.lock();
    if settled.hosts != all || told.iter().any(|host| !settled.synced_hosts.contains(&host.id)) {
        settled.clusters.clear();
        settled.hosts = all.to_vec();
    }
    settled.synced_hosts = told.iter().map(|host| host.id.clone()).collect();
}

/// Takes in the keys that a host has seen, and closes its endpoints of clusters that were deleted.
async fn hear(app: &App, host: &Host, cache: &ClusterCache) -> Result<()> {
    polling::update_keys(app, host).await?;
    if host.id_unless_first().is_none() {
        return Ok(());
    }
    let mut problem = None;
    for (id, status) in &polling::routes(app, host.id_unless_first()).await?.clusters {
        if let Some(Topology { cluster, .. }) = cache.get(id) {
            problem = problem
                .or(status.problem.as_ref().map(|why| {
                    format!("clients cannot reach {} on this host: {why}", cluster.name)
                }));
            let ignores_tls = cluster.setup.require_tls && !status.require_tls;
            problem = problem.or(ignores_tls.then(|| {
                format!(
                    "this host accepts clients without TLS, although {} requires it",
                    cluster.name
                )
            }));
            continue;
        }
        // One that is unknown may be missing because Mainstay's own database is an old copy.
        let cluster = app.cluster(id).await.optional()?;
        if cluster.is_some_and(|cluster| cluster.deleted_at.is_some()) {
            app.agent.on(Some(&host.id)).call(&RemoveRoute { cluster: id.clone() }).await?;
        }
    }
    app.agent.update_observation(&host.id, |seen| seen.endpoint_error = problem);
    Ok(())
}

/// Returns whether nothing is left to do until the cluster, its key, its route or a host changes.
async fn keep(
    app: &App,
    id: &ClusterId,
    (all, told): (&[Host], &[&Host]),
    route: Option<&RouteState>,
) -> Result<bool> {
    let turn = app.failover.locks.acquire(id).await;
    let key = app.failover.leader_record(id).map(|value| value.record).filter(|key| !key.paused);
    let stored = leaders::stored(app).await?;
    if let Some(key) = &key {
        leaders::record(app, id, key).await?;
        if !stored.agent_managed.contains(id) {
            leaders::change(app, |stored| _ = stored.agent_managed.insert(id.clone())).await?;
        }
    }
    let is_idle = app.runner.blocker(id.as_str(), LockMode::ExclusiveWithShared).await?.is_none();
    let topology = topology::load(app, id).await?;
    let cluster = &topology.cluster;
    let nodes = topology.nodes.iter().collect::<Vec<&Node>>();
    if is_idle {
        let_in_again(app, &topology).await?;
    }
    let route = route.filter(|_| {
        is_idle && cluster.phase.is_none() && cluster.desired_state != DesiredState::Deleted
    });
    // A route that an operation left paused is mended by starting the cluster; one that the key
    // pauses is not meant here.
    let Some(generation) =
        route.filter(|route| !route.held || key.is_some()).map(|route| route.generation)
    else {
        return Ok(false);
    };
    let lead = if cluster.desired_state == DesiredState::Running {
        RoutingMode::ByRole { without: without_clients(app, &topology) }
    } else {
        RoutingMode::Closed
    };
    let members = Arc::new(
        replication::members(app, &topology, all, cluster.desired_state == DesiredState::Running)
            .await?,
    );
    let route = Arc::new(routes::route(&topology, &lead, generation, app.options.hold_ms));
    let are_told =
        join_all(told.iter().map(|host| tell(app, host, cluster, &members, &route))).await;
    let are_told = !are_told.into_iter().collect::<Result<Vec<bool>>>()?.contains(&false);
    // A backup would be interrupted with the first host.
    if stored.to_back_up.contains(id)
        && serves(app, &topology)
        && !shutdowns::is_under_way(app, &None)
    {
        back_up(app, cluster, stored.handed_over.contains(id)).await?;
    }
    let replication = leaders::replication(app, cluster).await?;
    let is_wanted = why_not(cluster, &nodes, stored.coordination.has_etcd()).is_none();
    let is_told = |node: &&Node| told.iter().any(|host| host.id_unless_first() == node.host);
    match key {
        Some(key) if key.replication != replication || !is_wanted => {
            drop(turn);
            leaders::pause(app, &topology, false).await.map(|()| false)
        }
        None if is_wanted && serves(app, &topology) && is_told(&topology.primary()?) => {
            leaders::change(app, |stored| _ = stored.agent_managed.insert(id.clone())).await?;
            let value = app
                .agent
                .call(&EnableFailover { node: topology.primary()?.id.clone(), replication })
                .await?;
            value.into_iter().for_each(|value| app.failover.cache_record(id, value));
            Ok(false)
        }
        Some(_) => Ok(are_told),
        None => Ok(are_told
            && !is_wanted
            && app
                .failover
                .leader_record(id)
                .is_none_or(|value| value.record.phase != LeaderPhase::Vacant)),
    }
}

/// A primary that was shut out for a promotion which was then undone.
async fn let_in_again(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster.id;
    let primary = topology.primary()?;
    let is_shut_out = app.failover.leader_record(cluster).is_some_and(|v| {
        v.record.paused
            && v.record.phase == LeaderPhase::Vacant
            && v.record.last_primary == primary.id
    });
    if is_shut_out && !app.agent.is_unreachable(primary.host.as_ref()) {
        let value = app
            .agent
            .call(&PauseFailover {
                cluster: cluster.clone(),
                node: primary.id.clone(),
                is_lost: false,
            })
            .await?;
        value.into_iter().for_each(|value| app.failover.cache_record(cluster, value));
    }
    Ok(())
}

/// The outdated nodes, and those whose host is shutting down if another node can take their
/// clients.
fn without_clients(app: &App, topology: &Topology) -> Vec<NodeId> {
    let mut nodes = outdated(app, topology);
    let leaving = shutdowns::leaving(app, topology);
    if leaving.is_empty() || topology.cluster.is_sharded() {
        return nodes;
    }
    let has_same_role =
        |node: &Node| topology.cluster.is_multi_primary() || !topology.is_primary(node);
    let stays = |node: &Node| {
        node.phase.is_none()
            && node.is_verified()
            && !leaving.contains(&node.id)
            && !nodes.contains(&node.id)
    };
    if topology
        .nodes
        .iter()
        .any(|node| has_same_role(node) && stays(node) && app.observed(&node.id).is_serving())
    {
        nodes.extend(leaving);
    }
    nodes
}

fn outdated(app: &App, topology: &Topology) -> Vec<NodeId> {
    match topology.cluster.mode {
        ClusterMode::MultiPrimary => crate::plan::nodes::multi_primary::absent(
            &crate::services::nodes::shards::latest_probes(app, &topology.nodes),
        ),
        ClusterMode::Sharded => vec![],
        _ if !topology
            .nodes
            .iter()
            .any(|node| app.with_observed(&node.id, stopped_replicas::shows_trouble)) =>
        {
            vec![]
        }
        _ => {
            let replicas: Vec<_> =
                topology.replicas().map(|node| (node, app.observed(&node.id))).collect();
            let stopped = stopped_replicas::all(&crate::services::nodes::shards::latest_probes(
                app,
                &topology.nodes,
            ));
            [candidate::outdated(&replicas, app.now()), stopped].concat()
        }
    }
}

fn serves(app: &App, topology: &Topology) -> bool {
    topology
        .primary()
        .map(|node| app.observed(&node.id))
        .is_ok_and(|seen| seen.state == EngineState::Ready && seen.role == Some(NodeRole::Primary))
}

/// What the host has not confirmed of the cluster's nodes and route. Returns whether it has them
/// now.
async fn tell(
    app: &App,
    host: &Host,
    cluster: &Cluster,
    members: &Arc<ClusterMembers>,
    route: &Arc<ClusterRoute>,
) -> Result<bool> {
    let id = &cluster.id;
    let key = host.id_unless_first();
    let route = (route.clone(), host.address);
    let agent = app.agent.on(key.as_ref());
    let is_new = app
        .failover
        .last_sent
        .lock()
        .get(&host.id)
        .is_none_or(|told| told.members.get(id) != Some(members));
    if is_new {
        agent.call(&SetMembers { members: ClusterMembers::clone(members), primary: None }).await?;
    }
    if is_new
        || app
            .failover
            .last_sent
            .lock()
            .get(&host.id)
            .is_none_or(|told| told.routes.get(id) != Some(&route))
    {
        match agent
            .call(&SetRoute {
                route: routes::on_host(ClusterRoute::clone(&route.0), host),
                engine: cluster.engine.clone(),
            })
            .await
        {
            // An operation has begun meanwhile.
            Err(e) if e.code == ErrorCode::StaleGeneration => return Ok(false),
            set => drop(set?),
        }
    }
    if let Some(told) = app.failover.last_sent.lock().get_mut(&host.id) {
        told.members.insert(id.clone(), members.clone());
        told.routes.insert(id.clone(), route);
    }
    Ok(true)
}

async fn back_up(app: &App, cluster: &Cluster, was_planned: bool) -> Result<()> {
    let description = if was_planned { "after the promotion" } else { "after a failover" };
    let storage = copies::first_places(app, &cluster.id)
        .await?
        .into_iter()
        .take(1)
        .map(|storage| storage.id)
        .collect::<Vec<_>>();
    let mut tx = app.store.begin_write().await?;
    match child_backup::begin_for_new_primary(app, &mut tx, cluster, &storage, description).await {
        Err(e) if e.kind == ErrorKind::Conflict => return Ok(()),
        begun => begun?,
    }
    let forget = |stored: &mut StoredFailover| {
        stored.to_back_up.remove(&cluster.id);
        stored.handed_over.remove(&cluster.id);
    };
    leaders::change_in(&mut tx, forget).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}
