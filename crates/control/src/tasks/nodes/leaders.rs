//! Hands control of each eligible cluster's roles to the agents, records their failovers, and keeps
//! the endpoints on all hosts up to date.
//!
//! A cluster's *leader record* in etcd names its primary. While the record is *paused*, the control
//! plane decides the roles instead of the agents. A route is `held` while its endpoint makes new
//! clients wait.

use crate::{
    App,
    app::{cluster_cache::ClusterCache, failover_state::SyncedCluster},
    ops::backups::child_backup,
    plan::nodes::{candidate, leader::failover_obstacle, stopped_replicas},
    services::{
        backups::copies,
        clusters::{
            routes::{self, RoutingMode},
            topology::{self, Topology, cached_clusters},
        },
        hosts::{self, polling, shutdowns},
        nodes::{
            leaders::{self, StoredFailover},
            replication::{self, ClientAccess},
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

/// A host that has just failed must not delay the report of its failure.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time the other clusters wait for the next round, so that new takeovers are recorded
/// first.
const MAX_ROUND_TIME: Duration = Duration::from_secs(3);
/// Every host reports on every cluster. The first host is polled in each round, and as many others
/// as stay within this number of reports.
const REPORTS_PER_ROUND: usize = 5_000;

/// Polls the hosts, and calls `sync_cluster` for each cluster whose inputs have changed since it
/// was last in sync.
pub async fn all(app: &App) -> Result<()> {
    let stored = leaders::load_state(app).await?;
    if app.agent.is_single_host() && stored.agent_managed.is_empty() || stored.is_rebuilding {
        return Ok(());
    }
    let all_hosts = hosts::all(app).await?;
    app.failover.last_sent.lock().retain(|id, _| {
        all_hosts.iter().any(|host| {
            host.id == *id && !app.agent.is_unreachable(host.id_unless_first().as_ref())
        })
    });
    // A host takes part once it has confirmed the settings of the current incarnation of etcd.
    let is_configured = |host: &&Host| {
        app.failover
            .last_sent
            .lock()
            .get(&host.id)
            .and_then(|sent| sent.coordination.as_ref())
            .is_some_and(|sent| sent.incarnation == stored.coordination.incarnation)
    };
    let configured_hosts: Vec<&Host> = all_hosts.iter().filter(is_configured).collect();
    let routes = polling::routes(app, None).await?;
    let cache = cached_clusters(app).await?;
    let configured_hosts = poll_in_turn(app, configured_hosts, &cache).await;
    mark_unsynced_if_hosts_changed(app, &all_hosts, &configured_hosts);
    forget_deleted(app, &cache);
    let mut to_sync = vec![];
    for topology in cache.all().filter(|topology| !topology.cluster.setup.attached) {
        let id = &topology.cluster.id;
        let route = routes.clusters.get(id);
        let record = app.failover.leader_record(id).map(|value| value.record);
        let cluster_state = SyncedCluster {
            topology: topology.clone(),
            record,
            route: route.map(|route| (route.generation, route.held)),
            outdated: nodes_without_clients(app, topology),
            leaving: shutdowns::nodes_shutting_down(app, topology),
        };
        if stored.to_back_up.contains(id)
            || app.failover.synced.lock().clusters.get(id) != Some(&cluster_state)
        {
            to_sync.push((id, route, cluster_state));
        }
    }
    // The order is random, or clusters that never get in sync could take up every round.
    to_sync.shuffle(&mut rand::rng());
    // Clusters with a failover that is not recorded yet come first.
    to_sync.sort_by_key(|(_, _, cluster_state)| {
        cluster_state.record.as_ref().is_none_or(|record| {
            cluster_state.topology.cluster.primary.as_ref() == Some(&record.last_primary)
        })
    });
    let started_at = Instant::now();
    for (id, route, cluster_state) in
        to_sync.into_iter().take_while(|_| started_at.elapsed() < MAX_ROUND_TIME)
    {
        match sync_cluster(app, id, (&all_hosts, &configured_hosts), route).await {
            Ok(true) => drop(app.failover.synced.lock().clusters.insert(id.clone(), cluster_state)),
            Ok(false) => drop(app.failover.synced.lock().clusters.remove(id)),
            Err(e) => {
                let name = &cluster_state.topology.cluster.name;
                tracing::warn!(
                    inside = e.internal_detail,
                    "failover and endpoints of {name} are not up to date, retrying: {e}"
                );
            }
        }
    }
    Ok(())
}

/// Drops deleted clusters from those that are in sync. Their entries only take memory, so this
/// searches only when there are more entries than clusters.
fn forget_deleted(app: &App, cache: &ClusterCache) {
    let mut synced = app.failover.synced.lock();
    if synced.clusters.len() > cache.all().len() {
        synced.clusters.retain(|id, _| cache.get(id).is_some());
    }
}

/// Polls the hosts whose turn it is. Returns all hosts but those that did not answer in time.
async fn poll_in_turn<'a>(
    app: &App,
    configured_hosts: Vec<&'a Host>,
    cache: &ClusterCache,
) -> Vec<&'a Host> {
    let round = {
        let mut synced = app.failover.synced.lock();
        synced.round += 1;
        synced.round
    };
    // Each host but the first is polled once in this many rounds.
    let rounds = (configured_hosts.len() * cache.all().len()).div_ceil(REPORTS_PER_ROUND).max(1);
    let mut polls = vec![];
    for (n, host) in configured_hosts.into_iter().enumerate() {
        let is_due = host.id_unless_first().is_none() || (n + round).is_multiple_of(rounds);
        polls.push(async move {
            (!is_due
                || tokio::time::timeout(POLL_TIMEOUT, poll_host(app, host, cache)).await.is_ok())
            .then_some(host)
        });
    }
    join_all(polls).await.into_iter().flatten().collect()
}

/// Marks all clusters as out of sync if a host has changed, or is new or back.
fn mark_unsynced_if_hosts_changed(app: &App, all_hosts: &[Host], configured_hosts: &[&Host]) {
    let mut synced = app.failover.synced.lock();
    if synced.hosts != all_hosts
        || configured_hosts.iter().any(|host| !synced.synced_hosts.contains(&host.id))
    {
        synced.clusters.clear();
        synced.hosts = all_hosts.to_vec();
    }
    synced.synced_hosts = configured_hosts.iter().map(|host| host.id.clone()).collect();
}

/// Caches the leader records that a host has seen. On any host but the first, it also closes the
/// endpoints of deleted clusters, and notes a problem with the others.
async fn poll_host(app: &App, host: &Host, cache: &ClusterCache) -> Result<()> {
    polling::update_leader_records(app, host).await?;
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
        // An unknown cluster may be missing only because Mainstay's own database is an old copy.
        let cluster = app.cluster(id).await.optional()?;
        if cluster.is_some_and(|cluster| cluster.deleted_at.is_some()) {
            app.agent.on(Some(&host.id)).call(&RemoveRoute { cluster: id.clone() }).await?;
        }
    }
    app.agent.update_observation(&host.id, |seen| seen.endpoint_error = problem);
    Ok(())
}

/// Brings one cluster's leader record, members and routes up to date. Returns whether nothing is
/// left to do until the cluster, its leader record, its route or a host changes.
async fn sync_cluster(
    app: &App,
    id: &ClusterId,
    (all_hosts, configured_hosts): (&[Host], &[&Host]),
    route: Option<&RouteState>,
) -> Result<bool> {
    let cluster_lock = app.failover.locks.acquire(id).await;
    let leader_record = app
        .failover
        .leader_record(id)
        .map(|value| value.record)
        .filter(|leader_record| !leader_record.paused);
    let stored = leaders::load_state(app).await?;
    if let Some(leader_record) = &leader_record {
        leaders::record_failovers(app, id, leader_record).await?;
        if !stored.agent_managed.contains(id) {
            leaders::change(app, |stored| _ = stored.agent_managed.insert(id.clone())).await?;
        }
    }
    let is_idle = app.runner.blocker(id.as_str(), LockMode::ExclusiveWithShared).await?.is_none();
    let topology = topology::load(app, id).await?;
    let cluster = &topology.cluster;
    let nodes = topology.nodes.iter().collect::<Vec<&Node>>();
    if is_idle {
        readmit_primary(app, &topology).await?;
    }
    // Members and routes are left alone while an operation works on the cluster.
    let route = route.filter(|_| {
        is_idle && cluster.phase.is_none() && cluster.desired_state != DesiredState::Deleted
    });
    // A route that an operation left paused is fixed by starting the cluster. That does not apply
    // to a route that the leader record pauses.
    let Some(generation) =
        route.filter(|route| !route.held || leader_record.is_some()).map(|route| route.generation)
    else {
        return Ok(false);
    };
    let routing = if cluster.desired_state == DesiredState::Running {
        RoutingMode::ByRole { without: nodes_without_clients(app, &topology) }
    } else {
        RoutingMode::Closed
    };
    let is_running = cluster.desired_state == DesiredState::Running;
    let access = if is_running { ClientAccess::Open } else { ClientAccess::Closed };
    let members = Arc::new(replication::build_members(app, &topology, all_hosts, access).await?);
    let route = Arc::new(routes::build_route(&topology, &routing, generation, app.options.hold_ms));
    let are_sent = join_all(
        configured_hosts
            .iter()
            .map(|host| send_members_and_route(app, host, cluster, &members, &route)),
    )
    .await;
    let are_sent = !are_sent.into_iter().collect::<Result<Vec<bool>>>()?.contains(&false);
    // No backup starts while the first host shuts down, as that would interrupt it.
    if stored.to_back_up.contains(id)
        && is_primary_serving(app, &topology)
        && !shutdowns::is_under_way(app, &None)
    {
        back_up(app, cluster, stored.handed_over.contains(id)).await?;
    }
    let replication = leaders::replication_mode(app, cluster).await?;
    let is_failover_possible = failover_obstacle(cluster, &nodes, stored.coordination.has_etcd())
        .is_none()
        && !shutdowns::keeps_primary(app, &topology);
    let is_configured =
        |node: &&Node| configured_hosts.iter().any(|host| host.id_unless_first() == node.host);
    // An active record is paused if it has the wrong mode or failover is no longer possible, except
    // that of the system cluster. Without an active record, the agents get control as soon as they
    // can take it.
    match leader_record {
        Some(leader_record)
            if !cluster.is_system()
                && (leader_record.replication != replication || !is_failover_possible) =>
        {
            drop(cluster_lock);
            leaders::pause_failover_via_primary(app, &topology).await.map(|()| false)
        }
        None if is_failover_possible
            && is_primary_serving(app, &topology)
            && is_configured(&topology.primary()?) =>
        {
            leaders::change(app, |stored| _ = stored.agent_managed.insert(id.clone())).await?;
            let value = app
                .agent
                .call(&EnableFailover { node: topology.primary()?.id.clone(), replication })
                .await?;
            value.into_iter().for_each(|value| app.failover.cache_record(id, value));
            Ok(false)
        }
        Some(_) => Ok(are_sent),
        None => Ok(are_sent
            && !is_failover_possible
            && app
                .failover
                .leader_record(id)
                .is_none_or(|value| value.record.phase != LeaderPhase::Vacant)),
    }
}

/// Readmits a primary that was shut out for a promotion which was then undone. It does so by
/// pausing the record again, this time without `is_lost`.
async fn readmit_primary(app: &App, topology: &Topology) -> Result<()> {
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

/// Returns the outdated nodes, and those whose host is shutting down if another node can take their
/// clients.
fn nodes_without_clients(app: &App, topology: &Topology) -> Vec<NodeId> {
    let mut nodes = outdated_nodes(app, topology);
    let leaving = shutdowns::nodes_shutting_down(app, topology);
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

/// Returns the nodes that must get no clients because their data may be stale: members that have
/// left a multi-primary cluster, and replicas that are disconnected or have stopped replicating.
fn outdated_nodes(app: &App, topology: &Topology) -> Vec<NodeId> {
    match topology.cluster.mode {
        ClusterMode::MultiPrimary => crate::plan::nodes::multi_primary::absent_nodes(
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
            [candidate::disconnected_replicas(&replicas, app.now()), stopped].concat()
        }
    }
}

fn is_primary_serving(app: &App, topology: &Topology) -> bool {
    topology
        .primary()
        .map(|node| app.observed(&node.id))
        .is_ok_and(|seen| seen.state == EngineState::Ready && seen.role == Some(NodeRole::Primary))
}

/// Sends the host the cluster's members and route, unless it has confirmed them. Returns whether it
/// has them now.
async fn send_members_and_route(
    app: &App,
    host: &Host,
    cluster: &Cluster,
    members: &Arc<ClusterMembers>,
    route: &Arc<ClusterRoute>,
) -> Result<bool> {
    let id = &cluster.id;
    let host_key = host.id_unless_first();
    let route = (route.clone(), host.address);
    let agent = app.agent.on(host_key.as_ref());
    let is_new = app
        .failover
        .last_sent
        .lock()
        .get(&host.id)
        .is_none_or(|sent| sent.members.get(id) != Some(members));
    if is_new {
        agent.call(&SetMembers { members: ClusterMembers::clone(members), primary: None }).await?;
    }
    if is_new
        || app
            .failover
            .last_sent
            .lock()
            .get(&host.id)
            .is_none_or(|sent| sent.routes.get(id) != Some(&route))
    {
        match agent
            .call(&SetRoute {
                route: routes::adapt_to_host(ClusterRoute::clone(&route.0), host),
                engine: cluster.engine.clone(),
            })
            .await
        {
            // An operation has begun meanwhile.
            Err(e) if e.code == ErrorCode::StaleGeneration => return Ok(false),
            set => drop(set?),
        }
    }
    if let Some(sent) = app.failover.last_sent.lock().get_mut(&host.id) {
        sent.members.insert(id.clone(), members.clone());
        sent.routes.insert(id.clone(), route);
    }
    Ok(true)
}

/// Starts the backup of a new primary to the cluster's preferred storage, and takes the cluster off
/// the list `to_back_up`. If the cluster is busy, it stays on the list.
async fn back_up(app: &App, cluster: &Cluster, was_planned: bool) -> Result<()> {
    let description = match &cluster.setup.failover_loss {
        _ if was_planned => "after the promotion".into(),
        Some(record) => record.loss.backup_label("a failover"),
        None => "after a failover".into(),
    };
    let storage = copies::preferred_storages(app, &cluster.id)
        .await?
        .into_iter()
        .take(1)
        .map(|storage| storage.id)
        .collect::<Vec<_>>();
    let mut tx = app.store.begin_write().await?;
    match child_backup::begin_for_new_primary(app, &mut tx, cluster, &storage, &description).await {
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
