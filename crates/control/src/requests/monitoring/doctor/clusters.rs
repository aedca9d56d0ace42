//! Gathers the facts of clusters from the cluster cache, from memory and from a few queries for all
//! of them. No node is called, except the primary of a masked copy that has a replication user:
//! [`upgrade::gather`] asks it whether that user is safe.
//!
//! Facts are the input of the doctor's checks: plain data that is read once, so that the checks
//! themselves do no I/O.

use crate::{
    App,
    app::cluster_cache::ClusterCache,
    plan::{
        clusters::topology::Topology,
        monitoring::doctor::facts::{
            ClusterFacts, HostLoss, NodeCertificate, ProjectFacts, ScheduleFacts,
        },
        nodes::{leader::spans_hosts, survival},
    },
    requests::{monitoring::doctor::upgrade, restores::rehearsals},
    services::{
        backups::offsite,
        clusters::{lost_endpoint, updates},
        nodes::leaders::{self, StoredFailover},
    },
};
use mainstay_model::{
    BackupId, ClusterId, ProjectId, Result, Time,
    cluster::ClusterStatus,
    rehearsal::{Rehearsal, RehearsalResult},
    restore_test::RestoreTestOutcome,
    schedule::{Schedule, ScheduleOwner},
};
use mainstay_rpc::verbs::{AgentDescription, EngineProperties};
use mainstay_store as store;
use std::collections::HashMap;

/// Returns the facts of the clusters of these projects. Clusters that are being created or deleted
/// are left out.
pub(super) async fn gather<'a>(
    app: &App,
    cache: &'a ClusterCache,
    projects: &'a HashMap<ProjectId, ProjectFacts>,
    description: &'a AgentDescription,
) -> Result<Vec<ClusterFacts<'a>>> {
    let mut schedules = schedules_by_cluster(app, projects).await?;
    let backups = store::backups::last_good_ids(&mut *app.store.read().await?).await?;
    let backups: HashMap<ClusterId, BackupId> = backups.into_iter().collect();
    let tested = store::restore_test_results::newest_of_all(
        &mut *app.store.read().await?,
        RestoreTestOutcome::Passed,
    )
    .await?;
    let tested: HashMap<ClusterId, Time> = tested.into_iter().collect();
    let reports = rehearsals::list(app).await?.items;
    let rehearsed = last_passed_rehearsals(&reports);
    let stored = leaders::load_state(app).await?;
    let topologies: Vec<&Topology> = cache.not_deleting().map(|topology| &**topology).collect();
    let visible = topologies
        .iter()
        .map(|topology| &topology.cluster)
        .filter(|cluster| projects.contains_key(&cluster.project));
    let visible: Vec<_> = visible.collect();
    let mut offsite = offsite::assess(app, &visible).await?;
    let sharing = upgrade::sharing_pooled_ports(cache);
    let mut facts = Vec::new();
    for topology in topologies {
        let cluster = &topology.cluster;
        let Some(project) = projects.get(&cluster.project) else { continue };
        if cluster.phase == Some(ClusterStatus::Creating) {
            continue;
        }
        let engine = description.engine_properties.get(&cluster.engine);
        let host_loss = assess_host_loss(app, &stored, topology, engine).await?;
        // `None`: the limits were not checked yet. `Some(None)`: they are in force.
        let limits = app.limit_problems.get(&cluster.id);
        let has_plan =
            topology.nodes.iter().any(|node| cluster.setup.plan_for_node(&node.id).is_some());
        let upgrade = upgrade::gather(app, cache, topology, sharing.contains(&cluster.id)).await;
        let lost_endpoint = lost_endpoint::find(app, cluster, &project.name).await;
        // An earlier rehearsal was of another cluster with the same name.
        let is_rehearsed = rehearsed
            .get(&(project.name.clone(), cluster.name.to_string()))
            .is_some_and(|at| *at > cluster.created_at);
        facts.push(ClusterFacts {
            cluster,
            project: &project.name,
            now: app.now(),
            schedules: schedules.remove(&cluster.id).unwrap_or_default(),
            offsite: offsite.remove(&cluster.id),
            last_backup: backups.get(&cluster.id).map(ToString::to_string),
            is_restore_tested: is_rehearsed || tested.contains_key(&cluster.id),
            engine_has_pitr: has_pitr(description, &cluster.engine),
            host_loss,
            lost_endpoint: lost_endpoint.map_err(|e| e.message),
            has_unchecked_limits: has_plan && limits.is_none(),
            limit_problem: limits.flatten(),
            certificates: node_certificate_states(app, topology, engine),
            overlaps: password_overlaps(topology),
            public_url_setting: engine.and_then(|engine| engine.public_url_setting.as_deref()),
            updates: updates::pending(app, description, cluster, &topology.nodes),
            upgrade,
        });
    }
    Ok(facts)
}

/// When each cluster last passed in a rehearsal, by the names of its project and of itself.
/// `reports` has the newest first.
fn last_passed_rehearsals(reports: &[Rehearsal]) -> HashMap<(String, String), Time> {
    let mut all = HashMap::new();
    for report in reports.iter().rev() {
        for row in report.clusters.iter().filter(|row| row.result == RehearsalResult::Passed) {
            all.insert((row.project.clone(), row.cluster.clone()), report.started_at);
        }
    }
    all
}

fn has_pitr(description: &AgentDescription, engine: &str) -> bool {
    let entry = description.engines.iter().find(|entry| entry.name == engine);
    entry.is_some_and(|entry| entry.capabilities.iter().any(|name| name == "point_in_time"))
}

/// The schedules that back up each cluster of these projects.
async fn schedules_by_cluster(
    app: &App,
    projects: &HashMap<ProjectId, ProjectFacts>,
) -> Result<HashMap<ClusterId, Vec<ScheduleFacts>>> {
    let mut conn = app.store.read().await?;
    let mut rows = store::schedules::of_all(&mut conn).await?;
    rows.extend(store::schedules::of_groups(&mut conn).await?);
    let mut members = HashMap::new();
    for project in projects.keys() {
        for group in store::groups::list(&mut conn, project).await? {
            members.insert(group.id, group.members);
        }
    }
    let mut all: HashMap<ClusterId, Vec<ScheduleFacts>> = HashMap::new();
    for schedule in rows.into_iter().filter(|schedule| projects.contains_key(&schedule.project)) {
        let clusters = match &schedule.owner {
            ScheduleOwner::Cluster { cluster, .. } => vec![cluster.clone()],
            ScheduleOwner::Group { group, .. } => members.get(group).cloned().unwrap_or_default(),
        };
        for cluster in clusters {
            all.entry(cluster).or_default().push(schedule_facts(&schedule));
        }
    }
    Ok(all)
}

fn schedule_facts(schedule: &Schedule) -> ScheduleFacts {
    ScheduleFacts {
        name: schedule.name.to_string(),
        group: schedule.owner.group().map(|_| schedule.owner.name().to_string()),
        is_enabled: schedule.enabled,
    }
}

/// Predicts whether the cluster keeps serving if a host is lost.
async fn assess_host_loss(
    app: &App,
    stored: &StoredFailover,
    topology: &Topology,
    engine: Option<&EngineProperties>,
) -> Result<HostLoss> {
    if app.agent.is_single_host() {
        return Ok(HostLoss::OnlyHost);
    }
    if !spans_hosts(&topology.nodes) {
        return Ok(HostLoss::NodesOnOneHost);
    }
    let cluster = &topology.cluster;
    // For clusters with their own failover, `leaders::forecast_failover` would copy the description
    // of all engines each time.
    let outlook = if cluster.has_own_failover() {
        let probes: Vec<_> =
            topology.nodes.iter().map(|node| (node, app.observed(&node.id))).collect();
        Some(survival::forecast_host_loss(
            cluster,
            &probes,
            engine.is_some_and(|engine| engine.partitions_data),
        ))
    } else {
        leaders::forecast_failover(app, stored, cluster, topology.nodes.iter().collect()).await?
    };
    Ok(match outlook {
        Some(outlook) if outlook.is_ready => HostLoss::Survives,
        Some(outlook) => HostLoss::NotReady(outlook.sentence),
        None => HostLoss::OnlyHost,
    })
}

/// Returns the name and the certificate's state of each full member. The list is empty if Mainstay
/// gives the cluster's nodes no certificates.
fn node_certificate_states<'a>(
    app: &App,
    topology: &'a Topology,
    engine: Option<&EngineProperties>,
) -> Vec<(&'a str, NodeCertificate)> {
    if topology.cluster.setup.attached || !engine.is_some_and(|engine| engine.has_node_certificates)
    {
        return vec![];
    }
    let mut all = Vec::new();
    for node in topology.nodes.iter().filter(|node| node.phase.is_none()) {
        let state = match app.node_certificates.get(&node.id) {
            Some(Ok(certificate)) => NodeCertificate::ValidUntil(certificate.until),
            Some(Err(_)) => NodeCertificate::Refused,
            None => NodeCertificate::Unknown,
        };
        all.push((node.name.as_str(), state));
    }
    all
}

/// Returns the users whose old password is still accepted, and until when.
fn password_overlaps(topology: &Topology) -> Vec<(&str, Time)> {
    topology
        .accounts
        .users
        .iter()
        .filter_map(|account| Some((account.user.name.as_str(), account.user.old_password_until?)))
        .collect()
}
