//! Keeps clusters running that should run, after a power failure, a crash or an abandoned
//! operation.
//!
//! The nodes are started again as they were. This needs no lock, so an operation that continues
//! after a restart finds its database running. If that is not enough, for example because the
//! endpoint is closed, an operation starts the cluster. It waits for other operations and replaces
//! one that is stuck.
//!
//! A route is `held` while the endpoint makes new clients wait. A cluster has a `phase` while an
//! operation creates, restores or deletes it.

use crate::{
    Actor, App,
    requests::clusters,
    services::{
        clusters::topology::{self, Topology, cached_clusters},
        hosts::polling,
        monitoring::probe,
        nodes::multi_primary,
    },
    tasks::{
        interrupt,
        supervisor::{catch_panic, run_supervised},
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorKind, Result,
    cluster::{Cluster, DesiredState},
    node::{EngineState, Node, NodeObservation},
    route::RouteStatus,
};
use mainstay_operations::ExecutionStatus;
use mainstay_rpc::verbs::{ListRouteStatuses, ResumeNode, RouteState};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub(crate) const NAME: &str = "keep_running";
const PERIOD: Duration = Duration::from_secs(3);
/// How many clusters are worked on at once.
const MAX_CONCURRENT_CLUSTERS: usize = 256;
/// The pause after the first failure. It doubles after each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Clusters that are being started again, and when the next attempt of the failed ones is due.
#[derive(Default)]
struct StartAttempts(Mutex<HashMap<ClusterId, StartAttempt>>);

#[derive(Default)]
struct StartAttempt {
    is_running: bool,
    failures: u32,
    due: Option<Instant>,
}

impl StartAttempts {
    /// Marks an attempt as running and returns `true`, unless one runs or the pause has not passed.
    fn begin(&self, cluster: &ClusterId) -> bool {
        let mut attempts = self.0.lock();
        let attempt = attempts.entry(cluster.clone()).or_default();
        let may_begin = !attempt.is_running && attempt.due.is_none_or(|due| due <= Instant::now());
        attempt.is_running |= may_begin;
        may_begin
    }

    /// Ends the attempt. Unless the cluster is healthy, the next one has to wait for a longer
    /// pause.
    fn end(&self, cluster: &ClusterId, is_healthy: bool) {
        let mut attempts = self.0.lock();
        if is_healthy {
            attempts.remove(cluster);
        } else if let Some(attempt) = attempts.get_mut(cluster) {
            let pause =
                FIRST_PAUSE.saturating_mul(1 << attempt.failures.min(10)).min(LONGEST_PAUSE);
            *attempt = StartAttempt {
                is_running: false,
                failures: attempt.failures + 1,
                due: Some(Instant::now() + pause),
            };
        }
    }
}

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_CLUSTERS));
    let attempts = Arc::new(StartAttempts::default());
    loop {
        run_supervised(&app, NAME, check_clusters(&app, &permits, &attempts)).await;
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
    }
}

/// Spawns [`ensure_running`] for every cluster that does not run as it should, so that a slow one
/// does not delay the others.
async fn check_clusters(
    app: &Arc<App>,
    permits: &Arc<Semaphore>,
    attempts: &Arc<StartAttempts>,
) -> Result<()> {
    let routes = polling::routes(app, None).await?;
    for topology in clusters_to_run(app).await? {
        let id = &topology.cluster.id;
        let route = routes.clusters.get(id);
        if !attempts.begin(id) {
            continue;
        }
        if needs_no_work(app, &topology, route) {
            let is_healthy = true;
            attempts.end(id, is_healthy);
            continue;
        }
        let app = app.clone();
        let route = route.cloned();
        let permit = permits.clone().acquire_owned().await;
        let attempts = attempts.clone();
        tokio::spawn(async move {
            let cluster = &topology.cluster;
            let _permit = permit;
            let result =
                catch_panic(&app, NAME, ensure_running(&app, cluster, route.as_ref())).await;
            if let Err(e) = &result {
                tracing::warn!(
                    inside = e.internal_detail,
                    "cluster {} is not running correctly, retrying: {e}",
                    cluster.name
                );
            }
            attempts.end(&cluster.id, result.is_ok_and(|is_healthy| is_healthy));
        });
    }
    Ok(())
}

/// Handles every cluster once, and waits for the work that needs no operation.
pub async fn once(app: &App) -> Result<()> {
    let routes = polling::routes(app, None).await?;
    for topology in clusters_to_run(app).await? {
        ensure_running(app, &topology.cluster, routes.clusters.get(&topology.cluster.id)).await?;
    }
    Ok(())
}

/// Runs operations and this task until no endpoint that is held now is held any more, and the
/// operations on those clusters have ended. It is for a control plane that was started only for
/// this.
pub async fn run_until_endpoints_open(app: &Arc<App>, shutdown: &CancellationToken) -> Result<()> {
    let id_if_paused = |(id, route): (String, RouteStatus)| route.held.then_some(id);
    let paused_clusters: Vec<String> =
        app.agent.call(&ListRouteStatuses {}).await?.into_iter().filter_map(id_if_paused).collect();
    let done = shutdown.child_token();
    let runner = app.runner.start(done.clone()).await;
    tokio::spawn(run(app.clone(), done.clone()));
    while !(shutdown.is_cancelled() || are_endpoints_open(app, &paused_clusters).await?) {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    done.cancel();
    runner.await.map_err(Error::internal)
}

async fn are_endpoints_open(app: &App, paused_clusters: &[String]) -> Result<bool> {
    let routes = app.agent.call(&ListRouteStatuses {}).await?;
    for cluster in paused_clusters {
        let has_operation = app
            .runner
            .lock_holder(cluster)
            .await?
            .is_some_and(|h| h.status != ExecutionStatus::Stuck);
        if has_operation || routes.get(cluster).is_some_and(|r| r.held) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn clusters_to_run(app: &App) -> Result<Vec<Arc<Topology>>> {
    Ok(cached_clusters(app)
        .await?
        .all()
        .filter(|topology| topology.cluster.desired_state == DesiredState::Running)
        .cloned()
        .collect())
}

/// Whether the latest probes show nothing for [`ensure_running`] to do.
fn needs_no_work(app: &App, topology: &Topology, route: Option<&RouteState>) -> bool {
    let is_served = !topology.cluster.is_multi_primary()
        || topology.nodes.iter().any(|n| multi_primary::is_serving(app, n));
    is_served
        && !is_start_due(app, &topology.cluster)
        && (topology.cluster.setup.attached || route.is_some_and(|route| !route.held))
        && are_all_nodes_running(app, topology)
}

/// Whether an abandoned operation has left work for the start operation: letting clients in, or
/// setting the accounts on a node that serves again.
fn is_start_due(app: &App, cluster: &Cluster) -> bool {
    let has_returned = |node| app.with_observed(node, NodeObservation::is_serving);
    cluster.setup.is_start_due || cluster.setup.missed_accounts.iter().any(has_returned)
}

fn are_all_nodes_running(app: &App, topology: &Topology) -> bool {
    let is_running = |observation: &NodeObservation| {
        observation.post_start_problem.is_none()
            && (observation.is_serving() || observation.state == EngineState::Starting)
    };
    topology.nodes.iter().all(|n| n.is_fenced() || app.with_observed(&n.id, is_running))
}

/// Starts the nodes that are down, and the cluster if that is not enough. Returns whether the
/// cluster runs as it should.
async fn ensure_running(app: &App, cluster: &Cluster, route: Option<&RouteState>) -> Result<bool> {
    let topology = topology::load(app, &cluster.id).await?;
    if cluster.is_multi_primary() && !is_served(app, &topology).await? {
        if cluster.phase.is_some() {
            return Ok(true);
        }
        if !multi_primary::needs_quorum(app, cluster).await? {
            multi_primary::require_all_answering(app, &topology)?;
            if is_down_beyond_restart(app, &topology) {
                interrupt::make_way_for_start(app, cluster).await?;
            }
        } else if has_active_operation(app, cluster).await? {
            // The operation may be starting one node, which waits for a majority.
            futures::future::join_all(
                nodes_to_start(app, &topology).await?.iter().map(|n| resume(app, n)),
            )
            .await;
        }
        // Only an operation can find out which node has the newest data and starts first.
        return start(app, cluster).await.map(|()| false);
    }
    let down_nodes = nodes_to_start(app, &topology).await?;
    let resumed = futures::future::join_all(down_nodes.iter().map(|n| resume(app, n))).await;
    let mut is_healthy = true;
    // Nothing can be started on a host that does not answer, or without data. The attempt would be
    // in the way of a promotion or a restore.
    let is_gone = |node: &Node| {
        app.agent.is_unreachable(node.host.as_ref()) || app.observed(&node.id).needs_data()
    };
    let is_lost = if cluster.is_sharded() {
        topology.nodes.iter().all(is_gone)
    } else {
        topology.primary().is_ok_and(is_gone)
    };
    // Where the agents decide the roles, they start the primary and open the endpoint.
    let primary_is_ready = cluster
        .primary
        .as_ref()
        .is_some_and(|primary| app.observed(primary).state == EngineState::Ready);
    let is_led_by_agents =
        app.failover.leader_record(&cluster.id).is_some_and(|value| !value.record.paused)
            && route.is_some_and(|r| r.held || !primary_is_ready);
    let is_due = is_start_due(app, cluster);
    // A cluster with a phase is left to its operation.
    if cluster.phase.is_none()
        && !is_lost
        && (is_due || !is_led_by_agents)
        && !cluster.setup.attached
    {
        // A node that was left stopped needs an operation. One that keeps crashing is started again
        // later; an operation could not do more.
        let is_stopped = |observation: &NodeObservation| {
            observation.state == EngineState::Stopped && observation.is_startable()
        };
        let has_stopped_node = !down_nodes.is_empty()
            && nodes_to_start(app, &topology)
                .await?
                .iter()
                .any(|n| app.with_observed(&n.id, is_stopped));
        // A primary is held back while replicas have writes that it lacks. Failover opens its
        // endpoint.
        let is_held_back =
            cluster.primary.as_ref().is_some_and(|primary| app.observed(primary).is_held_back())
                && !cluster.is_sharded();
        if has_stopped_node
            || !is_held_back && (is_due || is_endpoint_closed(app, cluster, route).await?)
        {
            start(app, cluster).await?;
            is_healthy = false;
        }
    }
    resumed.into_iter().collect::<Result<()>>().map(|()| is_healthy)
}

/// Whether every node has been unhealthy for longer than a restart or an election takes, which is
/// taken to be a sixth of the start timeout.
fn is_down_beyond_restart(app: &App, topology: &Topology) -> bool {
    let timeout = app.options.node_start_timeout.as_secs_f64() / 6.0;
    topology.primary_first().all(|node| {
        app.probes
            .unhealthy_since(&node.id)
            .is_some_and(|since| app.now().seconds_since(since) > timeout)
    })
}

/// Whether a node of the multi-primary cluster serves. If none did at the last probe, it probes
/// again.
async fn is_served(app: &App, topology: &Topology) -> Result<bool> {
    let any_serves = || topology.nodes.iter().any(|n| multi_primary::is_serving(app, n));
    if !any_serves() {
        probe::probe_cluster(app, topology).await?;
    }
    Ok(any_serves())
}

/// Returns the nodes without a process, and those with a problem that a start may fix.
async fn nodes_to_start(app: &App, topology: &Topology) -> Result<Vec<Node>> {
    let state = |n: &Node| app.observed(&n.id).state;
    if are_all_nodes_running(app, topology) {
        return Ok(vec![]);
    }
    probe::probe_cluster(app, topology).await?;
    let has_start_problem = |n: &Node| app.observed(&n.id).post_start_problem.is_some();
    let needs_start = |n: &&Node| {
        !n.is_fenced()
            && (has_start_problem(n)
                || matches!(state(n), EngineState::Stopped | EngineState::Crashed))
    };
    Ok(topology.nodes.iter().filter(needs_start).cloned().collect())
}

async fn has_active_operation(app: &App, cluster: &Cluster) -> Result<bool> {
    Ok(app
        .runner
        .lock_holder(cluster.id.as_str())
        .await?
        .is_some_and(|h| h.status != ExecutionStatus::Stuck))
}

async fn resume(app: &App, node: &Node) -> Result<()> {
    app.agent.call(&ResumeNode { node: node.id.clone() }).await.map(drop)
}

/// Whether the endpoint is closed or paused, and no operation will open it.
async fn is_endpoint_closed(
    app: &App,
    cluster: &Cluster,
    route: Option<&RouteState>,
) -> Result<bool> {
    let Some(route) = route else { return Ok(true) };
    if !route.held || has_active_operation(app, cluster).await? {
        return Ok(false);
    }
    // The endpoint may have been opened just before the operation ended.
    Ok(polling::routes(app, None).await?.clusters.get(&cluster.id).is_none_or(|r| r.held))
}

/// Resumes the cluster's stuck operation if possible, and otherwise submits the start operation.
/// Does nothing if an operation is working on the cluster.
async fn start(app: &App, cluster: &Cluster) -> Result<()> {
    // A start would abandon such an operation halfway.
    if crate::tasks::resume_stuck::resume(app, Some(&cluster.id)).await? {
        return Ok(());
    }
    match clusters::start(app, &Actor::mainstay(), cluster).await {
        Ok(id) => {
            tracing::info!("cluster {} is not running correctly: starting it ({id})", cluster.name);
            Ok(())
        }
        Err(Error { kind: ErrorKind::Conflict, .. }) => Ok(()),
        Err(e) => Err(e),
    }
}
