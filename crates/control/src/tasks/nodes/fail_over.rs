//! Automatic failover: replaces a primary that crashed and does not come back. If no replica can
//! take over, an alert says what to do. [`crate::tasks::clusters::keep_running`] keeps trying to
//! start the primary.

use crate::{
    Actor, App,
    ops::{clusters::start_stop::start, nodes::promote::forced, submit},
    plan::nodes::failover::{Candidate, FailoverDecision, FailoverFacts, Outage, decide},
    services::{
        clusters::{
            self,
            topology::{self, Topology, cached_clusters},
        },
        hosts,
        monitoring::{alerts, probe},
        nodes::{leaders, multi_primary},
    },
    tasks::interrupt,
};
use futures::{StreamExt, stream};
use mainstay_model::{
    ActionKind, Error, ErrorKind, Message, NodeId, Result, Time,
    alert::{AlertCondition, AlertKind},
    cluster::{Cluster, DesiredState, LastFailover},
    leader::{LeaderPhase, ReplicationMode},
    node::{EngineState, Node, NodeObservation},
    remedy,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};
use mainstay_store as store;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};

/// How many clusters whose primary is not known to be ready are checked at the same time.
const MAX_CONCURRENT_CHECKS: usize = 64;
/// How long the alert about a failover in a shard stays open.
const SHARD_ALERT_SECONDS: f64 = 3600.0;

/// What the alerts say about a cluster's primary.
enum PrimaryAlert {
    /// No alert is needed, and an open one is cleared.
    Clear,
    /// The outcome is not known yet, so an open alert stays.
    Unchanged,
    /// The primary is lost and a user has to act, as this message says.
    Lost(String),
}

/// How long primaries have been down.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<NodeId, Outage>>);

impl Outages {
    /// Adds a probe to the primary's outage, and returns the outage.
    fn note(&self, primary: &NodeId, seen: &NodeObservation, now: Time) -> Outage {
        let mut all = self.0.lock();
        let outage = all.entry(primary.clone()).or_insert_with(|| Outage::new(seen));
        outage.record_probe(seen, now);
        outage.clone()
    }
}

/// The primary, if the cluster should serve and no operation is working on it. Only the agents
/// replace that of the system cluster.
fn expected_primary(cluster: &Cluster) -> Option<&NodeId> {
    cluster
        .primary
        .as_ref()
        .filter(|_| !cluster.is_system())
        .filter(|_| cluster.desired_state == DesiredState::Running && cluster.phase.is_none())
}

/// Checks each cluster whose primary is in doubt, and settles the alerts about lost primaries and
/// finished failovers.
pub(crate) async fn all(app: &App, outages: &Outages) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let active_alerts = app.active_alerts().await?;
    let primaries: HashSet<&NodeId> = cache.clusters().filter_map(expected_primary).collect();
    outages.0.lock().retain(|node, _| primaries.contains(node));
    let mut conditions = vec![];
    let mut checks = vec![];
    for topology in cache.all() {
        conditions.extend(failover_condition(app, topology));
        if let Some(primary) = doubtful_primary(app, outages, &topology.cluster) {
            checks.push(Box::pin(async move {
                (&topology.cluster, check_cluster(app, outages, &topology.cluster, primary).await)
            }));
        }
    }
    for (cluster, alert) in
        stream::iter(checks).buffer_unordered(MAX_CONCURRENT_CHECKS).collect::<Vec<_>>().await
    {
        let alert = alert.unwrap_or_else(|e| {
            tracing::warn!(
                inside = e.internal_detail,
                "could not find out whether cluster {} needs a failover: {e}",
                cluster.name
            );
            PrimaryAlert::Unchanged
        });
        match alert {
            PrimaryAlert::Clear => {}
            PrimaryAlert::Lost(message) => conditions.push(condition(
                cluster,
                "cluster",
                cluster.id.as_str(),
                cluster.name.as_str(),
                message,
            )),
            PrimaryAlert::Unchanged => {
                let before = active_alerts
                    .iter()
                    .map(|a| &a.condition)
                    .find(|c| c.is_about(AlertKind::PrimaryLost, cluster.id.as_str()));
                conditions.extend(before.cloned());
            }
        }
    }
    alerts::settle(app, &[AlertKind::PrimaryLost], &conditions).await
}

/// Returns the primary if it should serve and is not known to. For one that serves, it records the
/// probe, which ends its outage. Sharded clusters fail over by themselves and are skipped.
fn doubtful_primary<'a>(app: &App, outages: &Outages, cluster: &'a Cluster) -> Option<&'a NodeId> {
    let primary = expected_primary(cluster).filter(|_| !cluster.is_sharded())?;
    let now = app.now();
    // Recording a serving primary ends its outage.
    let noted = app
        .with_observed(primary, |seen| seen.is_serving().then(|| outages.note(primary, seen, now)));
    noted.is_none().then_some(primary)
}

/// Probes the cluster, and starts a failover if one is due and this task is in charge of it.
/// Returns what its alert should say.
async fn check_cluster(
    app: &App,
    outages: &Outages,
    cluster: &Cluster,
    primary: &NodeId,
) -> Result<PrimaryAlert> {
    let topology = topology::load(app, &cluster.id).await?;
    if topology.nodes.len() == 1 {
        return Ok(PrimaryAlert::Clear);
    }
    probe::probe_cluster(app, &topology).await?;
    if cluster.is_multi_primary() {
        return redirect_clients(app, &topology, primary).await.map(|()| PrimaryAlert::Clear);
    }
    // With a leader record, the agents replace the primary.
    if let Some(record) = app.failover.leader_record(&cluster.id).map(|value| value.record)
        && !record.paused
        && (record.allows_takeover() || record.last_primary != *primary)
    {
        // Only a replica can end this election, and none may ever qualify.
        let is_stranded =
            record.phase == LeaderPhase::Electing && app.observed(primary).is_data_lost;
        return Ok(match is_stranded {
            true => PrimaryAlert::Lost(describe_stranded(cluster, topology.primary()?)),
            false => PrimaryAlert::Unchanged,
        });
    }
    if hosts::shutdowns::keeps_primary(app, &topology) {
        return Ok(PrimaryAlert::Unchanged);
    }
    let seen = app.observed(primary);
    // A primary whose host does not answer may have started again and take writes.
    if seen.state == EngineState::Unknown && topology.primary()?.host.is_some() {
        return Ok(PrimaryAlert::Unchanged);
    }
    let facts = failover_facts(app, &topology, outages.note(primary, &seen, app.now())).await?;
    match decide(&facts) {
        FailoverDecision::Wait if seen.is_serving() => Ok(PrimaryAlert::Clear),
        FailoverDecision::Wait => Ok(PrimaryAlert::Unchanged),
        FailoverDecision::Promote(node) => promote(app, &topology, node, facts.outage.cause())
            .await
            .map(|()| PrimaryAlert::Unchanged),
        FailoverDecision::NeedsUser(_) if is_failing_over(app, cluster).await? => {
            Ok(PrimaryAlert::Unchanged)
        }
        FailoverDecision::NeedsUser(message) => Ok(PrimaryAlert::Lost(message)),
    }
}

fn describe_stranded(cluster: &Cluster, primary: &Node) -> String {
    format!(
        "{}, the primary of {}, has no data. A replica takes over when all replicas answer and \
         one is known to have all their writes; {}",
        primary.name,
        cluster.name,
        remedy::repair_hint(cluster.name.as_str())
    )
}

/// Whether a failover of the cluster is running. It is already recorded as the last failover, so
/// [`decide`] would tell users that it is too soon for another one.
async fn is_failing_over(app: &App, cluster: &Cluster) -> Result<bool> {
    let holder = app.runner.lock_holder(cluster.id.as_str()).await?;
    Ok(holder.is_some_and(|operation| is_running_failover(&operation.kind, operation.status)))
}

/// For an operation that holds the lock of a cluster, and so has not finished.
fn is_running_failover(kind: &str, status: ExecutionStatus) -> bool {
    kind == forced::ForcePromote::KIND && status != ExecutionStatus::Stuck
}

/// Sends the clients of a multi-primary cluster from the `failed` node to one that serves. It does
/// so with a start operation, which also starts the failed node.
async fn redirect_clients(app: &App, topology: &Topology, failed: &NodeId) -> Result<()> {
    let next = multi_primary::successor(app, topology, failed)
        .filter(|next| multi_primary::is_serving(app, next));
    let Some(next) = next.filter(|_| !app.observed(failed).is_serving()) else { return Ok(()) };
    let cluster = &topology.cluster;
    let state = start::State { cluster: cluster.id.clone(), wanted_before: None };
    let submit = submit::submission::<start::StartCluster>(
        &state,
        Some(submit::subject(cluster)),
        LockMode::ExclusiveWithShared,
        &Actor::mainstay().name,
    )?;
    let mut tx = app.store.begin_write().await?;
    match app.runner.submit_in(&mut tx, submit).await {
        // Tried again when the other operation has ended. Until then the endpoint passes over the
        // node that failed.
        Err(Error { kind: ErrorKind::Conflict, .. }) => return Ok(()),
        submitted => _ = submitted?,
    }
    clusters::require_unchanged(&mut tx, cluster).await?;
    multi_primary::direct_clients_to(&mut tx, &cluster.id, &next.id).await?;
    store::commit(tx).await?;
    tracing::warn!("a node of {} does not answer: clients are sent to {}", cluster.name, next.name);
    app.runner.wake();
    Ok(())
}

/// Whether replication is synchronous, and it is up to the agents to prove that a replica has every
/// acknowledged write. After a rebuild of etcd they cannot, until the primary has served again.
async fn is_guarded_by_etcd(app: &App, cluster: &Cluster) -> Result<bool> {
    Ok(match app.failover.leader_record(&cluster.id) {
        Some(value) => !value.record.paused && value.record.replication != ReplicationMode::Async,
        None => {
            leaders::load_state(app).await?.coordination.has_etcd()
                && leaders::replication_mode(app, cluster).await? != ReplicationMode::Async
        }
    })
}

async fn failover_facts<'a>(
    app: &App,
    topology: &'a Topology,
    outage: Outage,
) -> Result<FailoverFacts<'a>> {
    let cluster = &topology.cluster;
    let primary = topology.primary()?;
    let measured = hosts::measure(app, topology.replicas().collect()).await?.0.nodes;
    // With synchronous replication, only a replica on the old primary's host can get the writes
    // that it lacks.
    let is_sync = is_guarded_by_etcd(app, cluster).await?;
    let may_take_over = |node: &&Node| {
        (!is_sync || node.host == primary.host) && !hosts::shutdowns::is_under_way(app, &node.host)
    };
    let candidate = |node: &'a Node| Candidate {
        node,
        seen: app.observed(&node.id),
        free_bytes: measured.get(node.id.as_str()).map(|m| m.host.disk_free_bytes),
    };
    Ok(FailoverFacts {
        cluster: cluster.name.as_str(),
        is_on: cluster.auto_failover,
        last: cluster.failover.as_ref().map(|f| f.at),
        primary,
        outage,
        position: app.probes.last_position(&primary.id),
        candidates: topology.replicas().filter(may_take_over).map(candidate).collect(),
        has_unproven_replicas: is_sync && topology.replicas().any(|node| node.host != primary.host),
        max_loss_bytes: app.options.promote_max_lag_bytes,
        now: app.now(),
    })
}

/// Submits the forced promotion of `node`, and records the time of the attempt, so that it is not
/// repeated soon.
async fn promote(app: &App, topology: &Topology, node: &Node, cause: &str) -> Result<()> {
    let cluster = &topology.cluster;
    let old = topology.primary()?;
    let why = format!("{} {cause}, so {} takes over", old.name, node.name);
    interrupt::make_way_for_failover(app, cluster, &why).await?;
    let state =
        forced::State { automatic: true, ..forced::State::new(&cluster.id, &node.id, &old.id) };
    // Clients must not wait for a running backup.
    let submit = submit::submission::<forced::ForcePromote>(
        &state,
        Some(submit::subject(cluster)),
        LockMode::ExclusiveWithShared,
        &Actor::mainstay().name,
    )?;
    let mut tx = app.store.begin_write().await?;
    let operation = match app.runner.submit_in(&mut tx, submit).await {
        // Tried again when the other operation has ended.
        Err(Error { kind: ErrorKind::Conflict, .. }) => return Ok(()),
        submitted => submitted?,
    };
    clusters::require_unchanged(&mut tx, cluster).await?;
    let row = store::clusters::get(&mut tx, &cluster.id).await?;
    let failover = Some(LastFailover { at: app.now(), from: old.id.clone(), outcome: None });
    store::clusters::update(&mut tx, &Cluster { failover, ..row }).await?;
    store::commit(tx).await?;
    tracing::warn!("{why} ({operation})");
    app.runner.wake();
    Ok(())
}

/// Returns the alert about a finished failover. It stays open until the old primary is a replica or
/// deleted. The old primary of a shard becomes a replica by itself, so its alert stays for an hour.
fn failover_condition(
    app: &App,
    Topology { cluster, nodes, .. }: &Topology,
) -> Option<AlertCondition> {
    let LastFailover { at, from, outcome } = cluster.failover.as_ref()?;
    let is_recent = cluster.is_sharded() && app.now().seconds_since(*at) < SHARD_ALERT_SECONDS;
    let old = nodes.iter().find(|n| &n.id == from && (n.is_fenced() || is_recent))?;
    Some(condition(cluster, "node", old.id.as_str(), &old.name, outcome.clone()?))
}

fn condition(
    cluster: &Cluster,
    object_kind: &str,
    object: &str,
    name: &str,
    message: String,
) -> AlertCondition {
    // The sentence may be the stored outcome of a failover.
    let message = Message::quoting(message, &[ActionKind::RepairCluster.on(&cluster.name)]);
    let object_kind = object_kind.into();
    let object = object.into();
    let object_name = name.into();
    AlertCondition {
        object_kind,
        object,
        object_name,
        ..AlertCondition::for_cluster(cluster, AlertKind::PrimaryLost, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failover_that_is_not_stuck_holds_back_the_alert() {
        assert!(is_running_failover("force_promote", ExecutionStatus::Queued));
        assert!(is_running_failover("force_promote", ExecutionStatus::Running));
        assert!(!is_running_failover("force_promote", ExecutionStatus::Stuck));
        assert!(!is_running_failover("back_up", ExecutionStatus::Running));
    }
}
