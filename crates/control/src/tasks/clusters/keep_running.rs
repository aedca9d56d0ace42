//! Keeps clusters running that should run, after a power failure, a crash or an abandoned
//! operation.
//!
//! The nodes are started again as they were. This needs no lock, so an operation that continues
//! after a restart finds its database running. If that is not enough, for example because the
//! endpoint is closed, an operation starts the cluster. It waits for other operations and replaces
//! one that is stuck.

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
        supervisor::{activate, catch_panic},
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
const EVERY: Duration = Duration::from_secs(3);
/// How many clusters are worked on at once.
const AT_ONCE: usize = 256;
/// The pause after the first failure. It doubles after each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Clusters that are being started again, and when the next attempt of the failed ones is due.
#[derive(Default)]
struct StartAttempts(Mutex<HashMap<ClusterId, StartAttempt>>);

#[derive(Default)]
struct StartAttempt {
    busy: bool,
    failures: u32,
    due: Option<Instant>,
}

impl StartAttempts {
    fn begin(&self, cluster: &ClusterId) -> bool {
        let mut all = self.0.lock();
        let one = all.entry(cluster.clone()).or_default();
        let may = !one.busy && one.due.is_none_or(|due| due <= Instant::now());
        one.busy |= may;
        may
    }

    fn end(&self, cluster: &ClusterId, good: bool) {
        let mut all = self.0.lock();
        if good {
            all.remove(cluster);
        } else if let Some(one) = all.get_mut(cluster) {
            let pause = FIRST_PAUSE.saturating_mul(1 << one.failures.min(10)).min(LONGEST_PAUSE);
            *one = StartAttempt {
                busy: false,
                failures: one.failures + 1,
                due: Some(Instant::now() + pause),
            };
        }
    }
}

pub async fn run(app: Arc<App>, shutdown: CancellationToken) {
    let turns = Arc::new(Semaphore::new(AT_ONCE));
    let attempts = Arc::new(StartAttempts::default());
    loop {
        activate(&app, NAME, check_clusters(&app, &turns, &attempts)).await;
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(EVERY) => {}
        }
    }
}

/// Starts with every cluster that does not run as it should. A slow one does not delay the others.
async fn check_clusters(
    app: &Arc<App>,
    turns: &Arc<Semaphore>,
    attempts: &Arc<StartAttempts>,
) -> Result<()> {
    let routes = polling::routes(app, None).await?;
    for topology in wanted(app).await? {
        let id = &topology.cluster.id;
        let route = routes.clusters.get(id);
        if !attempts.begin(id) {
            continue;
        }
        if is_well(app, &topology, route) {
            attempts.end(id, true);
            continue;
        }
        let app = app.clone();
        let route = route.cloned();
        let turn = turns.clone().acquire_owned().await;
        let attempts = attempts.clone();
        tokio::spawn(async move {
            let cluster = &topology.cluster;
            let _turn = turn;
            let kept = catch_panic(&app, NAME, keep(&app, cluster, route.as_ref())).await;
            if let Err(e) = &kept {
                tracing::warn!(
                    inside = e.internal_detail,
                    "cluster {} is not running correctly, retrying: {e}",
                    cluster.name
                );
            }
            attempts.end(&cluster.id, kept.is_ok_and(|good| good));
        });
    }
    Ok(())
}

/// Handles every cluster once, and waits for everything that needs no operation.
pub async fn once(app: &App) -> Result<()> {
    let routes = polling::routes(app, None).await?;
    for topology in wanted(app).await? {
        keep(app, &topology.cluster, routes.clusters.get(&topology.cluster.id)).await?;
    }
    Ok(())
}

/// Works until no client waits at an endpoint any more, and the operations that paused them have
/// ended. For a control plane that was started only for this.
pub async fn until_let_in(app: &Arc<App>, shutdown: &CancellationToken) -> Result<()> {
    let waits = |(id, route): (String, RouteStatus)| route.held.then_some(id);
    let held: Vec<String> =
        app.agent.call(&ListRouteStatuses {}).await?.into_iter().filter_map(waits).collect();
    let done = shutdown.child_token();
    let runner = app.runner.start(done.clone()).await;
    tokio::spawn(run(app.clone(), done.clone()));
    while !(shutdown.is_cancelled() || are_let_in(app, &held).await?) {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    done.cancel();
    runner.await.map_err(Error::internal)
}

async fn are_let_in(app: &App, held: &[String]) -> Result<bool> {
    let routes = app.agent.call(&ListRouteStatuses {}).await?;
    for cluster in held {
        let works = app
            .runner
            .lock_holder(cluster)
            .await?
            .is_some_and(|h| h.status != ExecutionStatus::Stuck);
        if works || routes.get(cluster).is_some_and(|r| r.held) {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn wanted(app: &App) -> Result<Vec<Arc<Topology>>> {
    Ok(cached_clusters(app)
        .await?
        .all()
        .filter(|topology| topology.cluster.desired_state == DesiredState::Running)
        .cloned()
        .collect())
}

/// Whether [`keep`] would find nothing to do, by the latest probes.
fn is_well(app: &App, topology: &Topology, route: Option<&RouteState>) -> bool {
    let is_served = !topology.cluster.is_multi_primary()
        || topology.nodes.iter().any(|n| multi_primary::serves(app, n));
    is_served
        && !is_start_due(app, &topology.cluster)
        && (topology.cluster.setup.attached || route.is_some_and(|route| !route.held))
        && all_run(app, topology)
}

fn is_start_due(app: &App, cluster: &Cluster) -> bool {
    let has_returned = |node| app.with_observed(node, NodeObservation::is_serving);
    cluster.setup.is_start_due || cluster.setup.missed_accounts.iter().any(has_returned)
}

fn all_run(app: &App, topology: &Topology) -> bool {
    let runs = |seen: &NodeObservation| {
        seen.post_start_problem.is_none()
            && (seen.is_serving() || seen.state == EngineState::Starting)
    };
    topology.nodes.iter().all(|n| n.is_fenced() || app.with_observed(&n.id, runs))
}

/// Returns whether the cluster runs as it should.
async fn keep(app: &App, cluster: &Cluster, route: Option<&RouteState>) -> Result<bool> {
    let topology = topology::load(app, &cluster.id).await?;
    if cluster.is_multi_primary() && !is_served(app, &topology).await? {
        if cluster.phase.is_some() {
            return Ok(true);
        }
        if !multi_primary::vote(app, cluster).await? {
            multi_primary::refuse_silent(app, &topology)?;
            if is_down_for_good(app, &topology) {
                interrupt::make_way_for_start(app, cluster).await?;
            }
        } else if is_worked_on(app, cluster).await? {
            // It may be starting one node, which waits for a majority.
            futures::future::join_all(down(app, &topology).await?.iter().map(|n| resume(app, n)))
                .await;
        }
        // Which node has the newest data and starts first is for an operation to find out.
        return start(app, cluster).await.map(|()| false);
    }
    let ended = down(app, &topology).await?;
    let resumed = futures::future::join_all(ended.iter().map(|n| resume(app, n))).await;
    let mut good = true;
    // A cluster with a phase is handled by its operation.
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
    let is_led = app.failover.leader_record(&cluster.id).is_some_and(|value| !value.record.paused)
        && route.is_some_and(|r| r.held || !primary_is_ready);
    let is_due = is_start_due(app, cluster);
    if cluster.phase.is_none() && !is_lost && (is_due || !is_led) && !cluster.setup.attached {
        // A node that was left stopped needs an operation. One that keeps crashing is started again
        // later; an operation could not do more.
        let is_left =
            |seen: &NodeObservation| seen.state == EngineState::Stopped && seen.is_startable();
        let left = !ended.is_empty()
            && down(app, &topology).await?.iter().any(|n| app.with_observed(&n.id, is_left));
        // Failover opens the endpoint of a primary that is held back.
        let is_held_back =
            cluster.primary.as_ref().is_some_and(|primary| app.observed(primary).is_held_back())
                && !cluster.is_sharded();
        if left || !is_held_back && (is_due || leads_nowhere(app, cluster, route).await?) {
            start(app, cluster).await?;
            good = false;
        }
    }
    resumed.into_iter().collect::<Result<()>>().map(|()| good)
}

/// Whether no node has served for longer than a restart or an election takes.
fn is_down_for_good(app: &App, topology: &Topology) -> bool {
    let timeout = app.options.node_start_timeout.as_secs_f64() / 6.0;
    topology.primary_first().all(|node| {
        app.probes
            .unhealthy_since(&node.id)
            .is_some_and(|since| app.now().seconds_since(since) > timeout)
    })
}

async fn is_served(app: &App, topology: &Topology) -> Result<bool> {
    let any = || topology.nodes.iter().any(|n| multi_primary::serves(app, n));
    if !any() {
        probe::probe_cluster(app, topology).await?;
    }
    Ok(any())
}

/// Nodes without a process, and those with trouble that a start may mend.
async fn down(app: &App, topology: &Topology) -> Result<Vec<Node>> {
    let state = |n: &Node| app.observed(&n.id).state;
    if all_run(app, topology) {
        return Ok(vec![]);
    }
    probe::probe_cluster(app, topology).await?;
    let has_trouble = |n: &Node| app.observed(&n.id).post_start_problem.is_some();
    let gone = |n: &&Node| {
        !n.is_fenced()
            && (has_trouble(n) || matches!(state(n), EngineState::Stopped | EngineState::Crashed))
    };
    Ok(topology.nodes.iter().filter(gone).cloned().collect())
}

async fn is_worked_on(app: &App, cluster: &Cluster) -> Result<bool> {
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
async fn leads_nowhere(app: &App, cluster: &Cluster, route: Option<&RouteState>) -> Result<bool> {
    let Some(route) = route else { return Ok(true) };
    if !route.held || is_worked_on(app, cluster).await? {
        return Ok(false);
    }
    // The endpoint may have been opened just before the operation ended.
    Ok(polling::routes(app, None).await?.clusters.get(&cluster.id).is_none_or(|r| r.held))
}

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
