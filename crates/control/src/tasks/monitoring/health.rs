//! Checks nodes, disks, operations and certificates, and raises alerts.

use crate::{
    Actor, App,
    ops::{
        backups::back_up::BackUp,
        clusters::upgrade::rehearse::RehearseUpgrade,
        restores::{
            extract::Extract, missing_rows::AddMissingRows, undo_change::UndoChange,
            undo_drop::UndoDrop,
        },
    },
    plan::{
        clusters::collations,
        monitoring::{
            activity::{CONNECTIONS_CLOSED, KILLED, OUT_OF_MEMORY},
            alert_delays::PendingAlerts,
            certificate, damaged_nodes, disk_alerts, engine_warnings, health, kernel, node_limits,
            transactions, usage_alerts,
        },
        nodes::{leader::FailoverForecast, single_copy},
    },
    requests::{
        hosts::{coordination, disks},
        monitoring::{activity, public_certificate, thresholds::AllThresholds},
    },
    services::{
        clusters::topology::cached_clusters, hosts, monitoring::alerts, nodes::leaders,
        people::projects,
    },
};
use mainstay_model::{
    ErrorKind, NodeId, Result, Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::Cluster,
    node::{EngineState, Node},
    threshold::Threshold,
};
use mainstay_operations::{ExecutionStatus, Operation, OperationFilter, OperationView};
use std::{collections::HashMap, slice};
use tokio::task::coop::consume_budget;

/// The most stuck operations with an alert. The others get one when these are resolved.
const MAX_STUCK_ALERTS: usize = 100;
/// How many of a cluster's latest successful operations are searched for a repair.
const MAX_REPAIRS_SEARCHED: usize = 5;
/// For this long, a node that comes back counts as the result of an operation that has ended.
const REPAIR_SECONDS: f64 = 30.0;
/// A part of the reserved disk space, so that Mainstay can record that the disk is full.
const SPACE_FOR_ALERT: u64 = 8 << 20;

/// What this task remembers between its runs.
#[derive(Default)]
pub(crate) struct Memory {
    pending: PendingAlerts,
    /// For each node and audit action (crash, kill, out of memory), the time of the last such event
    /// that is in the audit log.
    crashes: HashMap<(NodeId, &'static str), Time>,
}

/// Runs the checks. If the store's disk is full, it frees some reserved space and runs them again.
pub(crate) async fn all(app: &App, memory: &mut Memory) -> Result<()> {
    match check(app, memory).await {
        Err(e)
            if e.kind == ErrorKind::NoSpace
                && disks::release_reserve(app, Some(SPACE_FOR_ALERT)).await? > 0 =>
        {
            check(app, memory).await
        }
        done => done,
    }
}

/// Computes all conditions that this task is responsible for, and settles their alerts.
async fn check(app: &App, memory: &mut Memory) -> Result<()> {
    let active_alerts = app.active_alerts().await?;
    let clusters = health_of_clusters(app).await?;
    note_crashes(app, &clusters, memory).await?;
    let disk_usage = disks::list(app).await?;
    let mut conditions = disk_alerts::conditions(&disk_usage, |kind, object| {
        active_alerts.iter().any(|a| a.condition.is_about(kind, object))
    });
    conditions.extend(stuck_conditions(app).await?);
    conditions
        .extend(lasting_conditions(app, &clusters, &active_alerts, &mut memory.pending).await?);
    // This must list every kind that the conditions can have, or its alerts are never cleared.
    let kinds = [
        &health::KINDS[..],
        &disk_alerts::KINDS,
        &usage_alerts::KINDS,
        &node_limits::KINDS,
        &kernel::KINDS,
        &transactions::KINDS,
        &engine_warnings::KINDS,
        &[
            AlertKind::CertificateExpiring,
            AlertKind::CertificateOrderFailed,
            AlertKind::EtcdUnwell,
            AlertKind::WritesBlocked,
        ],
        &[AlertKind::CollationChanged, AlertKind::SingleCopy],
    ]
    .concat();
    // The verification of a copy may have raised an alert about damage since `active_alerts`
    // was read.
    let was_open =
        |c: &AlertCondition| active_alerts.iter().any(|a| a.condition.is_about(c.kind, &c.object));
    alerts::settle_where(
        app,
        |c: &AlertCondition| {
            kinds.contains(&c.kind) || (damaged_nodes::owns_alert(c) && was_open(c))
        },
        &conditions,
    )
    .await?;
    disks::allocate_reserves(app).await
}

/// Writes each kill of a node to the audit log once, and each crash when the engine works again.
async fn note_crashes(
    app: &App,
    clusters: &[health::ClusterHealth],
    memory: &mut Memory,
) -> Result<()> {
    for health in clusters {
        for node in &health.nodes {
            let crash = node.seen.crash.as_ref().filter(|_| node.seen.state == EngineState::Ready);
            let memory_kill = kernel::last_kill(&health.cluster, node);
            for (action, end) in [
                (activity::CRASHED, crash),
                (KILLED, node.seen.kill.as_ref()),
                (CONNECTIONS_CLOSED, node.seen.cut.as_deref()),
                (OUT_OF_MEMORY, memory_kill.as_ref()),
            ] {
                let Some(end) = end else { continue };
                let key = (node.node.id.clone(), action);
                if memory.crashes.get(&key) != Some(&end.at) {
                    activity::record_crash(app, &health.cluster, &node.node, action, end).await?;
                    memory.crashes.insert(key, end.at);
                }
            }
        }
    }
    Ok(())
}

/// Returns the conditions of clusters, machines, etcd and certificates. Most must last for a while
/// before they are an alert.
async fn lasting_conditions(
    app: &App,
    clusters: &[health::ClusterHealth],
    active_alerts: &[Alert],
    pending: &mut PendingAlerts,
) -> Result<Vec<AlertCondition>> {
    let (thresholds, project) = {
        let mut conn = app.store.read().await?;
        (AllThresholds::read(&mut conn).await?, projects::resolve(app, projects::DEFAULT).await?.id)
    };
    let hosts = hosts::all(app).await?;
    let with_thresholds: Vec<_> = clusters
        .iter()
        .map(|c| (c, thresholds.effective(&c.cluster.project, Some(&c.cluster.id))))
        .collect();
    let etcd = if app.agent.is_single_host() { None } else { Some(coordination::show(app).await?) };
    let stored = leaders::load_state(app).await?;
    let mut open_by_cluster = HashMap::<_, Vec<Alert>>::new();
    for alert in active_alerts {
        open_by_cluster.entry(alert.condition.cluster.as_ref()).or_default().push(alert.clone());
    }
    let now = app.now();
    let mut conditions = vec![];
    let mut by_host = HashMap::<_, Vec<usage_alerts::ClusterWithThresholds<'_>>>::new();
    for entry in &with_thresholds {
        let health = entry.0;
        let forecast = leaders::forecast_failover(
            app,
            &stored,
            &health.cluster,
            health.nodes.iter().map(|n| &n.node).collect(),
        )
        .await?;
        let cluster_alerts =
            open_by_cluster.get(&Some(&health.cluster.id)).map_or(&[][..], Vec::as_slice);
        let repaired = repaired_nodes(app, health, cluster_alerts, now).await?;
        conditions.extend(
            cluster_conditions(entry, forecast, cluster_alerts, pending, now).into_iter().filter(
                |c| !repaired.iter().any(|id| c.is_about(AlertKind::NodeDown, id.as_str())),
            ),
        );
        for node in &health.nodes {
            // A cluster is listed once for a host, however many of its nodes are there.
            let on_host = by_host.entry(node.node.host.clone()).or_default();
            if on_host.last().is_none_or(|(last, _)| last.cluster.id != health.cluster.id) {
                on_host.push(entry.clone());
            }
        }
        // Let other tasks run, as this loop is long with many clusters.
        consume_budget().await;
    }
    for host in &hosts {
        let on_host = by_host.remove(&host.id_unless_first()).unwrap_or_default();
        conditions.extend(usage_alerts::machine_conditions(
            &on_host,
            &host.name,
            app.host_usage.current(&host.id_unless_first(), now),
            active_alerts,
            pending,
            now,
        ));
    }
    conditions.extend(etcd.and_then(|etcd| {
        health::etcd_unwell(
            etcd.is_unwell,
            etcd.sentence,
            &project,
            (active_alerts, &mut *pending, now),
        )
    }));
    pending.forget(now);
    let days = thresholds.effective(&project, None).get_or_default(Threshold::CertificateDays);
    conditions.extend(
        app.options
            .certificate
            .as_ref()
            .and_then(|c| certificate::expiring(c, &project, days, now)),
    );
    conditions
        .extend(public_certificate::show(app).and_then(|public| public.condition(&project, now)));
    Ok(conditions)
}

/// Returns the nodes with the alert `node_down` that are up after a user's operation. Their alerts
/// end at once. A node that comes back by itself has to stay up for a while first.
async fn repaired_nodes(
    app: &App,
    health: &health::ClusterHealth,
    cluster_alerts: &[Alert],
    now: Time,
) -> Result<Vec<NodeId>> {
    let mut repaired = vec![];
    for node in &health.nodes {
        let is_its_alert =
            |a: &&Alert| a.condition.is_about(AlertKind::NodeDown, node.node.id.as_str());
        let alert = cluster_alerts.iter().find(is_its_alert);
        let Some(alert) = alert.filter(|_| health::is_up(health, node, now)) else { continue };
        let filter = OperationFilter {
            cluster_key: Some(health.cluster.id.to_string()),
            status: Some(ExecutionStatus::Succeeded),
            ..OperationFilter::default()
        };
        let latest = app.runner.list(filter, None, MAX_REPAIRS_SEARCHED).await?.items;
        let mut ends = latest.iter().filter(|o| stops_nodes(o)).filter_map(|o| o.finished_at);
        if ends.any(|end| end >= alert.raised_at && now.seconds_since(end) <= REPAIR_SECONDS) {
            repaired.push(node.node.id.clone());
        }
    }
    Ok(repaired)
}

/// Returns the conditions of one cluster. Pass only its own alerts as `active_alerts`, because each
/// check of each node searches that list.
fn cluster_conditions(
    with_thresholds: &usage_alerts::ClusterWithThresholds<'_>,
    forecast: Option<FailoverForecast>,
    active_alerts: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let &(health, ref thresholds) = with_thresholds;
    let cluster = &health.cluster;
    let mut conditions = health::nodes_down(slice::from_ref(health), active_alerts, pending, now);
    let refuses_writes = health.nodes.iter().any(|n| n.seen.write_refusal().is_some());
    // The failover forecast tells whether writes are blocked, unless the engine fails over by
    // itself. If they are not blocked and a node refuses them, the node's own report counts.
    match forecast
        .filter(|forecast| !cluster.has_own_failover() && (forecast.is_blocked || !refuses_writes))
    {
        Some(forecast) => {
            // The advice for a primary that is down would mislead.
            if let Some(primary) = cluster.primary.as_ref().filter(|_| forecast.is_blocked) {
                conditions.retain(|down| down.object != primary.as_str());
            }
            conditions.extend(health::writes_blocked(
                cluster,
                forecast.is_blocked.then_some(&forecast.sentence),
                (active_alerts, &mut *pending, now),
            ));
        }
        None => {
            conditions.extend(health::writes_refused(health, (active_alerts, &mut *pending, now)))
        }
    }
    conditions.extend(single_copy::condition(health, (active_alerts, &mut *pending, now)));
    conditions.extend(health::nodes_slow(slice::from_ref(health), active_alerts, pending, now));
    conditions.extend(node_limits::conditions(health, active_alerts, pending, now));
    conditions.extend(kernel::conditions(health, active_alerts, pending, now));
    conditions.extend(usage_alerts::lag_conditions(
        slice::from_ref(with_thresholds),
        active_alerts,
        pending,
        now,
    ));
    conditions.extend(transactions::conditions(health, thresholds, active_alerts, pending, now));
    let nodes: Vec<_> = health.nodes.iter().map(|n| (&n.node, &n.seen)).collect();
    conditions.extend(collations::condition(cluster, &nodes, active_alerts));
    conditions.extend(damaged_nodes::conditions(health, active_alerts));
    conditions.extend(engine_warnings::conditions(health, active_alerts, pending, now));
    // A condition's text may quote the command of an action that a node has reported. The condition
    // then offers that action too.
    let reported: Vec<_> = health.nodes.iter().flat_map(|n| n.seen.all_actions()).collect();
    for condition in &mut conditions {
        condition.actions = condition.message().with_quoted(&reported).actions;
    }
    conditions
}

async fn health_of_clusters(app: &App) -> Result<Vec<health::ClusterHealth>> {
    let mut all = vec![];
    for topology in cached_clusters(app).await?.not_deleting() {
        all.push(cluster_health(app, topology.cluster.clone(), topology.nodes.clone()).await?);
        consume_budget().await;
    }
    Ok(all)
}

async fn cluster_health(
    app: &App,
    mut cluster: Cluster,
    nodes: Vec<Node>,
) -> Result<health::ClusterHealth> {
    if cluster.setup.replication.is_none() {
        // The default depends on the engine. If that is unknown, so is the state of the nodes.
        cluster.setup.replication = app.default_replication(&cluster.engine).await.ok().flatten();
    }
    let health = |node: Node| health::NodeHealth {
        role: cluster.role_of(&node.id),
        seen: app.observed(&node.id),
        node,
    };
    let nodes: Vec<_> = nodes.into_iter().map(health).collect();
    let are_all_healthy = nodes.iter().all(|n| {
        n.seen.state == EngineState::Ready
            && n.seen.post_start_problem.is_none()
            && n.seen.blocked.is_none()
            && n.seen.health.warnings().is_empty()
    });
    let is_worked_on = !are_all_healthy
        && app.runner.lock_holder(cluster.id.as_str()).await?.is_some_and(|h| stops_nodes(&h));
    Ok(health::ClusterHealth { nodes, is_worked_on, cluster })
}

/// Whether the operation may stop nodes for a while, which delays their alerts. Only running
/// operations of users count, not Mainstay's own attempts to start a node.
fn stops_nodes(operation: &OperationView) -> bool {
    const STOP_NO_NODE: [&str; 6] = [
        UndoChange::KIND,
        UndoDrop::KIND,
        BackUp::KIND,
        Extract::KIND,
        AddMissingRows::KIND,
        RehearseUpgrade::KIND,
    ];
    operation.status != ExecutionStatus::Stuck
        && !STOP_NO_NODE.contains(&operation.kind.as_str())
        && operation.requested_by != Actor::mainstay().name
}

async fn stuck_conditions(app: &App) -> Result<Vec<AlertCondition>> {
    let filter =
        OperationFilter { status: Some(ExecutionStatus::Stuck), ..OperationFilter::default() };
    Ok(health::stuck_operations(&app.runner.list(filter, None, MAX_STUCK_ALERTS).await?.items))
}
