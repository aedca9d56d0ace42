//! Brings back every lost cluster of a recovered Mainstay, side by side where there is room.

use super::{
    Options, Watcher, coverage, engine,
    plan::{self, Action, ClusterPlan},
    side_by_side::{self, StepNotes},
    survivors, unfinished, wait_for_success, wait_until_free,
};
use crate::{
    Actor, App,
    ops::restores::restore_in_place::RestoreInPlace,
    plan::backups::restore_points::RestorePoint,
    requests::{
        self,
        backups::first_backup,
        restores::{
            self, RestoreRequest,
            reconcile::findings::{Gaps, MissingCluster, Shortfall},
        },
    },
    services::{
        backups::{
            damage::{Scrub, SnapshotFilter},
            wal_catalogue,
        },
        clusters::topology,
        monitoring::probe,
        restores::replaced_data,
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_drivers::storage::ScrubDepth;
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, Result, Time,
    cluster::{Cluster, DesiredState},
    fleet::Host,
    node::Node,
};
use mainstay_operations::{ExecutionStatus, Operation};
use mainstay_store as store;
use serde::Serialize;
use std::time::Duration;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

/// How long hosts that are up may take to answer.
const HOSTS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryOutcome {
    Restored,
    /// It still has its data.
    LeftAlone,
    Skipped,
    Failed,
}

#[derive(Debug, Clone, Serialize)]
pub struct ClusterResult {
    pub project: String,
    pub cluster: String,
    pub engine: String,
    pub result: RecoveryOutcome,
    /// Of a restored cluster: it has every write that was acknowledged until then.
    pub data_as_of: Option<Time>,
    pub endpoint: String,
    /// Why it failed or was skipped.
    pub reason: Option<String>,
    pub notes: Vec<String>,
}

impl From<&MissingCluster> for ClusterResult {
    fn from(missing: &MissingCluster) -> ClusterResult {
        ClusterResult {
            project: missing.project.clone().unwrap_or_default(),
            cluster: missing.label(),
            engine: String::new(),
            result: RecoveryOutcome::Failed,
            data_as_of: None,
            endpoint: String::new(),
            reason: Some(missing.reason()),
            notes: vec![],
        }
    }
}

struct Recovery<'a> {
    app: &'a App,
    options: &'a Options,
    watcher: &'a dyn Watcher,
    /// Two clusters may need the same build, which is installed once.
    installing: Mutex<()>,
}

/// Recovers all clusters, and returns a result for each. The hosts in `lost_hosts` are removed,
/// unless they answer. `silent_hosts` are not waited for.
pub async fn recover_all(
    app: &App,
    options: &Options,
    lost_hosts: &[Host],
    silent_hosts: &[Host],
    watcher: &dyn Watcher,
) -> Result<Vec<ClusterResult>> {
    let recovery = Recovery::new(app, options, watcher);
    // Restored clusters are backed up at once, and a backup needs more memory than a restore.
    app.write_queue.admit_one_at_a_time();
    let is_gone = true;
    for host in lost_hosts {
        if let Err(e) = requests::hosts::remove::remove(app, host, is_gone, Some(&host.name)).await
        {
            watcher.note(&format!("warning: host {} is not removed: {e}", host.name));
        }
    }
    let mut clusters = app.live_clusters().await?;
    clusters.retain(|cluster| !cluster.is_system());
    for cluster in &clusters {
        unfinished::assign_addresses(app, cluster, watcher).await?;
        recovery.continue_restore(cluster).await?;
    }
    // Give the other hosts time to answer, as only they know whether their nodes have data.
    let deadline = Instant::now() + HOSTS_TIMEOUT;
    let is_awaited = |node: &Node| {
        app.agent.is_unreachable(node.host.as_ref())
            && silent_hosts.iter().all(|host| host.id_unless_first() != node.host)
    };
    let mut plans = recovery.plan().await?;
    while plans.iter().flat_map(|plan| &plan.nodes).any(is_awaited) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        plans = recovery.plan().await?;
    }
    let (lost, others): (Vec<_>, Vec<_>) = plans.into_iter().partition(ClusterPlan::is_lost);
    let at_once = side_by_side::restores_at_once(app, &lost).await;
    let notes = StepNotes::new(watcher);
    let restore_watcher: &dyn Watcher = if at_once > 1 { &notes } else { watcher };
    let mut results =
        Recovery::new(app, options, restore_watcher).recover_together(&lost, at_once).await;
    for plan in &others {
        results.push(recovery.recover(plan).await);
    }
    for cluster in &clusters {
        replaced_data::forget_lost(app, cluster).await?;
    }
    coverage::remember_choices(&app.store, options).await?;
    results
        .extend(coverage::load(&app.store, options).await?.missing.iter().map(ClusterResult::from));
    results.sort_by(|a, b| (&a.project, &a.cluster).cmp(&(&b.project, &b.cluster)));
    Ok(results)
}

impl<'a> Recovery<'a> {
    fn new(app: &'a App, options: &'a Options, watcher: &'a dyn Watcher) -> Recovery<'a> {
        Recovery { app, options, watcher, installing: Mutex::new(()) }
    }

    /// Recovers the clusters in their order, each as soon as fewer than `at_once` are under way.
    async fn recover_together(&self, plans: &[ClusterPlan], at_once: usize) -> Vec<ClusterResult> {
        let mut results = vec![];
        let mut running = FuturesUnordered::new();
        for plan in plans {
            running.push(self.recover(plan));
            if running.len() == at_once {
                results.extend(running.next().await);
            }
        }
        while let Some(result) = running.next().await {
            results.push(result);
        }
        results
    }

    /// Finishes a restore that an earlier run began. If it fails, the cluster is restored anew, or
    /// reported as failed.
    async fn continue_restore(&self, cluster: &Cluster) -> Result<()> {
        let holder = self.app.runner.lock_holder(cluster.id.as_str()).await?;
        let Some(restore) = holder.filter(|holder| holder.kind == RestoreInPlace::KIND) else {
            return Ok(());
        };
        self.watcher.note(&format!("continuing the restore of {}", cluster.name));
        if restore.status == ExecutionStatus::Stuck {
            self.app.runner.retry(&restore.id, &Actor::mainstay().name).await?;
        }
        if let Err(e) = wait_for_success(self.app, self.watcher, &restore.id).await {
            self.watcher
                .note(&format!("warning: the interrupted restore of {} failed: {e}", cluster.name));
        }
        Ok(())
    }

    /// Probes all clusters, and plans anew. A cluster is lost only if the hosts of all its nodes
    /// say that they have no data.
    async fn plan(&self) -> Result<Vec<ClusterPlan>> {
        let clusters = self.app.live_clusters().await?;
        for cluster in clusters {
            probe::probe_cluster(self.app, &topology::load(self.app, &cluster.id).await?).await?;
        }
        plan::plan(&self.app.store, self.options, &|node| self.app.observed(&node.id).has_no_data())
            .await
    }

    /// Carries out the action of the plan. A failure is part of the result.
    async fn recover(&self, plan: &ClusterPlan) -> ClusterResult {
        let mut notes = [plan.damage.clone(), plan.notes.clone()].concat();
        let failed = |e: Error| (RecoveryOutcome::Failed, None, Some(e.to_string()));
        let (result, data_as_of, reason) = match &plan.action {
            Action::Restore(_) => self
                .restore(plan, &mut notes)
                .await
                .map_or_else(failed, |at| (RecoveryOutcome::Restored, Some(at), None)),
            Action::Done(at) => {
                survivors::bring_back_to_service(self.app, plan, self.watcher, &mut notes)
                    .await
                    .map_or_else(failed, |()| (RecoveryOutcome::Restored, Some(*at), None))
            }
            Action::Leave => {
                survivors::bring_back_to_service(self.app, plan, self.watcher, &mut notes)
                    .await
                    .map_or_else(failed, |()| (RecoveryOutcome::LeftAlone, None, None))
            }
            Action::Skip(why) => (RecoveryOutcome::Skipped, None, Some(why.clone())),
            Action::NoBackup(why) | Action::Wait(why) | Action::Refuse(why) => {
                (RecoveryOutcome::Failed, None, Some(why.clone()))
            }
        };
        let Cluster { name, engine, read_write, .. } = &plan.cluster;
        let project = plan.project.clone();
        let cluster = name.to_string();
        let engine = engine.clone();
        let endpoint = read_write.to_string();
        ClusterResult { project, cluster, engine, result, data_as_of, endpoint, reason, notes }
    }

    /// Restores the best point, and returns the time of its data. If that fails because data is
    /// damaged or missing, it scrubs the storage, plans anew, and tries another point with data
    /// that is at least as new. Older data needs a new run, in which the user sees the new plan.
    async fn restore(&self, plan: &ClusterPlan, notes: &mut Vec<String>) -> Result<Time> {
        let mut plan = plan.clone();
        let mut tried = vec![];
        let mut point =
            plan.best().ok_or_else(|| Error::internal("the plan has no restore point"))?.0.clone();
        loop {
            let Err(e) = self.restore_to(&plan, &point).await else { break };
            if !matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound)
                && !matches!(e.code, ErrorCode::NoReadableCopy | ErrorCode::LogMissing)
            {
                return Err(e.with_hint("when that is mended, repeat this command"));
            }
            // WAL that cannot be replayed was read without damage, and the restore has recorded it.
            if e.code != ErrorCode::ReplayFailed {
                self.watcher.note(&format!(
                    "warning: {e}; searching for damage in the backups of {}",
                    plan.cluster.name
                ));
                if let Err(unchecked) = self.scrub(&plan.cluster.id, &point).await {
                    return Err(e.with_hint(format!("the storage could not be checked ({unchecked}); when it works, repeat this command")));
                }
            }
            // A later run must not take less data without the user's consent either.
            let sentence = format!("its data until {} could not be restored: {e}", point.at);
            let shortfall =
                Shortfall { cluster: plan.cluster.id.clone(), at: Some(point.at), sentence };
            Gaps::add_shortfall(&self.app.store, shortfall).await?;
            tried.push(point.clone());
            plan = self
                .plan()
                .await?
                .into_iter()
                .find(|new| new.cluster.id == plan.cluster.id)
                .ok_or(e.clone())?;
            if let Action::Wait(why) = &plan.action {
                return Err(Error { message: why.clone(), ..e });
            }
            let remaining =
                if let Action::Restore(points) = &plan.action { points.as_slice() } else { &[] };
            match remaining.iter().find(|next| !tried.contains(next)) {
                Some(next) if next.at >= point.at => point = next.clone(),
                next => {
                    return Err(e.with_hint(remaining_options_hint(
                        &plan,
                        next,
                        remaining.first(),
                    )));
                }
            }
            notes.push(format!("the first attempt failed: {e}"));
        }
        notes.extend(self.after_restore(&plan.cluster).await.err().map(|e| e.to_string()));
        Ok(point.at)
    }

    /// Installs the engine if needed, and restores this point into the cluster.
    async fn restore_to(&self, plan: &ClusterPlan, point: &RestorePoint) -> Result<()> {
        let app = self.app;
        let cluster = &plan.cluster;
        let backup =
            plan.backup(point).ok_or_else(|| Error::not_found("backup", point.backup.as_str()))?;
        let installing = self.installing.lock().await;
        let version =
            engine::ensure_version(app, cluster, backup, self.options, self.watcher).await?;
        drop(installing);
        wait_until_free(app, &cluster.id).await?;
        let mut tx = app.store.begin_write().await?;
        let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
        // A copy of another cluster gets backups only once it is verified, so this one was. The
        // record, which comes from Mainstay's own backup, may still say that it is pending.
        if let Some(copy) = &mut row.setup.copy {
            copy.verification = None;
        }
        store::clusters::update(&mut tx, &Cluster { version, ..row }).await?;
        wal_catalogue::end_chain(&mut tx, &cluster.id, app.now(), "the machine was lost").await?;
        store::commit(tx).await?;
        let request = RestoreRequest {
            backup: Some(point.backup.to_string()),
            until: point.replays_wal.then(|| point.at.to_string()),
            storage: Some(point.storage.to_string()),
            to: Some(cluster.id.to_string()),
            ..RestoreRequest::default()
        };
        self.watcher.note(&format!("restoring {} to {}", cluster.name, point.at));
        let planned = restores::plan(app, &cluster.project, &request).await?;
        let (_, operation) =
            restores::start(app, &Actor::mainstay(), &cluster.project, planned).await?;
        wait_for_success(app, self.watcher, &operation).await
    }

    /// Records what is damaged in the storage, so that the next plan avoids it.
    async fn scrub(&self, cluster: &ClusterId, point: &RestorePoint) -> Result<()> {
        let scrub =
            Scrub::new(self.app, cluster, &point.storage, SnapshotFilter::Good, ScrubDepth::Data)
                .await?;
        let id = mainstay_model::OperationId::new();
        let scrubbed = self
            .app
            .agent
            .perform(id.as_str(), self.app.now().micros(), &scrub.verb, |_| {})
            .await?;
        scrub.record(self.app, &scrubbed).await
    }

    /// Stops the restored cluster if it was stopped before the loss, and otherwise starts its first
    /// backup if that is due. `before` is the cluster as it was lost. The WAL archive asks for its
    /// base backup by itself.
    async fn after_restore(&self, before: &Cluster) -> Result<()> {
        let app = self.app;
        let by = Actor::mainstay();
        let cluster = app.cluster(&before.id).await?;
        if before.desired_state == DesiredState::Stopped {
            let stop = async {
                wait_for_success(
                    app,
                    self.watcher,
                    &requests::clusters::stop(app, &by, &cluster).await?,
                )
                .await
            };
            return stop
                .await
                .map_err(|e| e.context("it was stopped before the loss, and runs now"));
        }
        first_backup::start_if_due(app, &cluster.id)
            .await
            .map_err(|e| e.context("no new backup was started"))
    }
}

/// Says what the user can do after a failed restore. `next` is the best restore point that was not
/// tried, and `chosen` the one that the next run would take.
fn remaining_options_hint(
    plan: &ClusterPlan,
    next: Option<&RestorePoint>,
    chosen: Option<&RestorePoint>,
) -> String {
    let Some(next) = next else {
        return format!(
            "no other backup is left; to start without data when Mainstay runs: mainstay cluster start {} --empty",
            plan.cluster.name
        );
    };
    let flag = if chosen == Some(next) {
        String::new()
    } else {
        format!(" with --until {}", next.at.format_for_flag())
    };
    format!(
        "the best that is left is the data of {}; to restore it, repeat this command{flag}",
        next.at
    )
}
