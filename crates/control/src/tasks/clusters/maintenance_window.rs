//! Applies updates and restarts in each cluster's maintenance window, with one operation at a time
//! in the whole installation.
//!
//! The cluster's row names the operation that is under way, and is written in the transaction that
//! submits it. So a restart of Mainstay neither repeats nor forgets work.

mod outcome;
mod search;
mod stages;

use crate::{
    App,
    app::cluster_cache::ClusterCache,
    plan::clusters::{
        status, updates,
        windows::{self, Span},
    },
    services::{
        self,
        clusters::topology::{Topology, cached_clusters},
    },
};
use mainstay_model::{
    ClusterId, OptionalExtension, Result, Time,
    cluster::{Cluster, DesiredState},
    maintenance::{MaintenanceRun, MaintenanceStage},
    node::NodeStatus,
};
use mainstay_operations::ExecutionStatus;
use mainstay_rpc::verbs::AgentDescription;
use outcome::WindowOutcome;
use std::{
    collections::HashMap,
    ops::Range,
    sync::{Arc, Weak},
};

/// The pause after work could not start.
const RETRY_SECONDS: i64 = 15;
const NOT_REACHED_REASON: &str =
    "Mainstay was not running, or the work on other clusters took the whole window";

/// What this task remembers between its runs.
#[derive(Default)]
pub struct WindowTaskState {
    /// Set if the last run found no open window: the cluster cache that it saw, and the time until
    /// the next window. Runs in that time are skipped while the cache is the same.
    idle: Option<(Weak<ClusterCache>, Range<Time>)>,
    searches: search::Searches,
    /// For each cluster, the reason to report if its window ends before the work is done, and the
    /// earliest time of the next attempt.
    obstacles: HashMap<ClusterId, (String, Time)>,
}

pub async fn all(app: &App, memory: &mut WindowTaskState) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let now = app.now();
    if memory
        .idle
        .as_ref()
        .is_some_and(|(seen, time)| seen.ptr_eq(&Arc::downgrade(&cache)) && time.contains(&now))
    {
        return Ok(());
    }
    outcome::settle_alerts(app, &cache).await?;
    let (due_clusters, next_window) = clusters_in_window(&cache, now);
    if due_clusters.is_empty() {
        *memory = WindowTaskState {
            idle: Some((Arc::downgrade(&cache), now..next_window)),
            ..WindowTaskState::default()
        };
        return Ok(());
    }
    // Packages may have been upgraded since the first host was last asked.
    if memory.idle.take().is_some() {
        app.invalidate_description();
    }
    memory.searches.collect_results(app).await?;
    let mut round =
        Round { app, description: app.first_host_description().await?, memory, is_busy: false };
    let mut waiting = vec![];
    for (topology, span) in due_clusters {
        if round.check_operation(&topology.cluster).await? {
            waiting.push((topology, span));
        }
    }
    for (topology, span) in waiting {
        if let Err(e) = round.advance(topology, span).await {
            tracing::warn!(
                inside = e.internal_detail,
                "the maintenance of cluster {} is tried again: {e}",
                topology.cluster.name
            );
            round.postpone(&topology.cluster, e.message);
        }
    }
    Ok(())
}

/// The work that is under way in the cluster's window, with its latest operation.
fn current_run(cluster: &Cluster) -> Option<&MaintenanceRun> {
    cluster.setup.maintenance_log.as_ref()?.run.as_ref()
}

/// The clusters with work under way or with a window that has begun, and when the next other window
/// begins. Work under way comes first, then the clusters that have waited longest.
fn clusters_in_window(cache: &ClusterCache, now: Time) -> (Vec<(&Topology, Option<Span>)>, Time) {
    let mut due_clusters = vec![];
    let mut next_window = Time(i64::MAX);
    for topology in cache.not_deleting() {
        let cluster = &topology.cluster;
        let span = windows::unhandled(cluster).unwrap_or_else(|e| {
            tracing::warn!(
                "the maintenance window of cluster {} cannot be found: {e}",
                cluster.name
            );
            None
        });
        let begun = span.filter(|span| span.begins <= now);
        if begun.is_some() || current_run(cluster).is_some() {
            due_clusters.push((&**topology, begun));
        } else if let Some(span) = span {
            next_window = next_window.min(span.begins);
        }
    }
    due_clusters.sort_by_key(|(topology, _)| {
        let cluster = &topology.cluster;
        (
            current_run(cluster).is_none(),
            cluster.setup.maintenance_log.as_ref().and_then(|log| log.restarted_in),
        )
    });
    (due_clusters, next_window)
}

/// One run of this task over the clusters that are in their window.
struct Round<'a> {
    app: &'a App,
    description: AgentDescription,
    memory: &'a mut WindowTaskState,
    /// Whether an operation of any cluster's window is under way.
    is_busy: bool,
}

impl Round<'_> {
    /// Checks the cluster's operation, if it has one. Returns whether the cluster waits for its
    /// next operation.
    async fn check_operation(&mut self, cluster: &Cluster) -> Result<bool> {
        let Some(run) = current_run(cluster) else { return Ok(true) };
        let outcome = match self.app.runner.get(&run.operation).await.optional()? {
            None => WindowOutcome::lost(run),
            Some(operation) => match operation.status {
                ExecutionStatus::Queued
                | ExecutionStatus::Running
                | ExecutionStatus::RollingBack => {
                    self.is_busy = true;
                    return Ok(false);
                }
                ExecutionStatus::Succeeded if run.stage != MaintenanceStage::Restart => {
                    return Ok(true);
                }
                ExecutionStatus::Succeeded => {
                    WindowOutcome::done(run, self.memory.searches.problem(cluster, &run.from))
                }
                ExecutionStatus::Failed | ExecutionStatus::Stuck | ExecutionStatus::Cancelled => {
                    WindowOutcome::failed(cluster, run, &operation)
                }
            },
        };
        self.finish(cluster, outcome, run.ends).await.map(|()| false)
    }

    /// Starts the next operation of the cluster, or records the outcome of its window. `span` is
    /// `None` if the window was changed or turned off during the work.
    async fn advance(&mut self, topology: &Topology, span: Option<Span>) -> Result<()> {
        let app = self.app;
        let cluster = &topology.cluster;
        let Some(span) = span else {
            return self.finish(cluster, WindowOutcome::withdrawn(), app.now()).await;
        };
        let pending =
            services::clusters::updates::pending(app, &self.description, cluster, &topology.nodes);
        let work = updates::choose_work(cluster, &pending, span.begins);
        let obstacle = self.memory.obstacles.get(&cluster.id).cloned();
        if span.is_too_late(app.now()) {
            let why = obstacle.map_or(NOT_REACHED_REASON.into(), |(why, _)| why);
            return self
                .finish(cluster, WindowOutcome::skipped(cluster, work.as_ref(), &why), span.ends)
                .await;
        }
        if obstacle.is_some_and(|(_, retry_at)| app.now() < retry_at) {
            return Ok(());
        }
        if let Some(why) = why_not_ready(app, topology) {
            self.postpone(cluster, why);
            return Ok(());
        }
        if current_run(cluster).is_none()
            && !self.memory.searches.ensure_searched(app, cluster, span).await?
        {
            self.memory.obstacles.insert(
                cluster.id.clone(),
                ("the search for new builds took the rest of the window".into(), app.now()),
            );
            return Ok(());
        }
        let Some(work) = work else {
            stages::end_old_connections(app, cluster).await;
            let outcome = WindowOutcome::idle(
                cluster,
                &pending,
                self.memory.searches.problem(cluster, &cluster.version),
            );
            return self.finish(cluster, outcome, span.ends).await;
        };
        // Another cluster has the one operation. If the window ends, `NOT_REACHED_REASON` is
        // reported.
        if self.is_busy {
            self.memory.obstacles.remove(&cluster.id);
            return Ok(());
        }
        let stage = stages::start_next(app, topology, span, &work).await?;
        self.is_busy = true;
        // This reason is reported only if the stage ends too late for the next one.
        let why = if stage == MaintenanceStage::Install {
            "the download of the build"
        } else {
            "the backup"
        };
        self.memory
            .obstacles
            .insert(cluster.id.clone(), (format!("{why} took the rest of the window"), app.now()));
        Ok(())
    }

    /// Makes the cluster wait for [`RETRY_SECONDS`], and remembers the reason.
    fn postpone(&mut self, cluster: &Cluster, why: String) {
        self.memory
            .obstacles
            .insert(cluster.id.clone(), (why, self.app.now().plus_seconds(RETRY_SECONDS)));
    }

    async fn finish(
        &mut self,
        cluster: &Cluster,
        outcome: WindowOutcome,
        done_until: Time,
    ) -> Result<()> {
        outcome::record(self.app, cluster, outcome, done_until).await?;
        self.memory.obstacles.remove(&cluster.id);
        Ok(())
    }
}

/// Returns why the cluster is not ready, by the latest probes. The pending updates of a node that
/// does not run are unknown.
fn why_not_ready(app: &App, topology: &Topology) -> Option<String> {
    let cluster = &topology.cluster;
    if cluster.desired_state == DesiredState::Stopped {
        return Some("the cluster is stopped".into());
    }
    if cluster.phase.is_some() {
        return Some(format!(
            "the cluster is not ready: {}",
            cluster.phase_reason.as_deref().unwrap_or("an operation works on it")
        ));
    }
    // The engine may have changed the roles in a shard.
    let as_seen = services::nodes::shards::with_probed_primaries(app, cluster.clone());
    topology.nodes.iter().find_map(|node| {
        let role = as_seen.role_of(&node.id);
        let seen = app.observed(&node.id);
        let server_status =
            status::node_status(node, role, cluster.desired_state, &seen, app.now());
        let (node_status, why) = status::with_verification(node, role, server_status);
        let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
        (node_status != NodeStatus::Running)
            .then(|| format!("node {} is not healthy{why}", node.name))
    })
}
