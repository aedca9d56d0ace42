//! Automatic failover: replaces a primary that crashed and does not come back. If no replica can
//! take over, an alert says what to do. [`crate::tasks::clusters::keep_running`] keeps trying to
//! start the primary.

use crate::{
    Actor, App,
    ops::{clusters::start_stop::start, nodes::promote::forced, submit},
    plan::nodes::failover::{Candidate, Decision, Facts, Outage, decide},
    state::{
        clusters::{
            self,
            topology::{self, Topology, census},
        },
        hosts,
        monitoring::{alerts, probe},
        nodes::multi_primary,
    },
    tasks::interrupt,
};
use futures::{StreamExt, stream};
use mainstay_model::{
    Error, Kind, NodeId, Result, Time,
    alert::{AlertKind, Condition},
    cluster::{Cluster, Failover, Wanted},
    leader::Replication,
    node::{EngineState, Node, Observed},
};
use mainstay_operations::{Lock, Operation, Status};
use mainstay_store as store;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};

/// How many clusters whose primary is not known to be ready are looked at together.
const AT_ONCE: usize = 64;

/// What the alerts say about a cluster's primary.
enum Told {
    Nothing,
    AsBefore,
    Lost(String),
}

/// How long primaries have been down.
#[derive(Default)]
pub(crate) struct Outages(Mutex<HashMap<NodeId, Outage>>);

impl Outages {
    fn note(&self, primary: &NodeId, seen: &Observed, now: Time) -> Outage {
        let mut all = self.0.lock();
        let outage = all.entry(primary.clone()).or_insert_with(|| Outage::new(seen));
        outage.note(seen, now);
        outage.clone()
    }
}

/// The primary, if the cluster should serve and no operation is working on it.
fn serving(cluster: &Cluster) -> Option<&NodeId> {
    cluster
        .primary
        .as_ref()
        .filter(|_| cluster.wanted == Wanted::Running && cluster.phase.is_none())
}

pub(crate) async fn all(app: &App, outages: &Outages) -> Result<()> {
    let census = census(app).await?;
    let open = store::alerts::all_open(&mut *app.store.read().await?).await?;
    let primaries: HashSet<&NodeId> = census.clusters().filter_map(serving).collect();
    outages.0.lock().retain(|node, _| primaries.contains(node));
    let mut holding = vec![];
    let mut looks = vec![];
    for topology in census.all() {
        holding.extend(taken_over(app, topology));
        if let Some(primary) = in_doubt(app, outages, &topology.cluster) {
            looks.push(Box::pin(async move {
                (&topology.cluster, check_cluster(app, outages, &topology.cluster, primary).await)
            }));
        }
    }
    for (cluster, told) in stream::iter(looks).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
        let told = told.unwrap_or_else(|e| {
            tracing::warn!(
                inside = e.inside,
                "could not find out whether cluster {} needs a failover: {e}",
                cluster.name
            );
            Told::AsBefore
        });
        match told {
            Told::Nothing => {}
            Told::Lost(sentence) => holding.push(condition(
                cluster,
                "cluster",
                cluster.id.as_str(),
                cluster.name.as_str(),
                sentence,
            )),
            Told::AsBefore => {
                let before = open
                    .iter()
                    .map(|a| &a.condition)
                    .find(|c| c.is(AlertKind::PrimaryLost, cluster.id.as_str()));
                holding.extend(before.cloned());
            }
        }
    }
    alerts::settle(app, &[AlertKind::PrimaryLost], &holding).await
}

/// The primary, if it should serve and is not known to be ready.
fn in_doubt<'a>(app: &App, outages: &Outages, cluster: &'a Cluster) -> Option<&'a NodeId> {
    let primary = serving(cluster).filter(|_| !cluster.is_sharded())?;
    let now = app.now();
    let noted =
        app.with_observed(primary, |seen| seen.serves().then(|| outages.note(primary, seen, now)));
    noted.is_none().then_some(primary)
}

async fn check_cluster(
    app: &App,
    outages: &Outages,
    cluster: &Cluster,
    primary: &NodeId,
) -> Result<Told> {
    let topology = topology::load(app, &cluster.id).await?;
    if topology.nodes.len() == 1 {
        return Ok(Told::Nothing);
    }
    probe::look(app, &topology).await?;
    if cluster.is_multi_primary() {
        return send_past(app, &topology, primary).await.map(|()| Told::Nothing);
    }
    // The agents replace it.
    if app.leaders.key(&cluster.id).is_some_and(|value| {
        !value.key.paused && (value.key.can_be_taken() || value.key.by != *primary)
    }) {
        return Ok(Told::AsBefore);
    }
    let seen = app.observed(primary);
    // Where its host does not answer, it may have started again and take writes.
    if seen.state == EngineState::Unknown && topology.primary()?.host.is_some() {
        return Ok(Told::AsBefore);
    }
    let facts = facts(app, &topology, outages.note(primary, &seen, app.now())).await?;
    match decide(&facts) {
        Decision::Wait if seen.serves() => Ok(Told::Nothing),
        Decision::Wait => Ok(Told::AsBefore),
        Decision::Promote(node) => promote(app, &topology, node).await.map(|()| Told::AsBefore),
        Decision::Tell(_) if is_failing_over(app, cluster).await? => Ok(Told::AsBefore),
        Decision::Tell(sentence) => Ok(Told::Lost(sentence)),
    }
}

/// A running failover is recorded as the last one, which would otherwise be reported as the reason
/// that there is none.
async fn is_failing_over(app: &App, cluster: &Cluster) -> Result<bool> {
    let holder = app.runner.holder(cluster.id.as_str()).await?;
    Ok(holder.is_some_and(|operation| is_running_failover(&operation.kind, operation.status)))
}

/// For an operation that holds the lock of a cluster, and so has not finished.
fn is_running_failover(kind: &str, status: Status) -> bool {
    kind == forced::ForcePromote::KIND && status != Status::Stuck
}

/// All nodes are primaries, so clients are sent to another one at once. The operation also starts
/// the one that failed.
async fn send_past(app: &App, topology: &Topology, failed: &NodeId) -> Result<()> {
    let next = multi_primary::successor(app, topology, failed)
        .filter(|next| multi_primary::serves(app, next));
    let Some(next) = next.filter(|_| !app.observed(failed).serves()) else { return Ok(()) };
    let cluster = &topology.cluster;
    let state = start::State { cluster: cluster.id.clone(), wanted_before: None };
    let submit = submit::submission::<start::StartCluster>(
        &state,
        Some(submit::subject(cluster)),
        Lock::Joining,
        &Actor::mainstay().name,
    )?;
    let mut tx = app.store.begin_write().await?;
    match app.runner.submit_in(&mut tx, submit).await {
        // Tried again when the other operation has ended. Until then the endpoint passes over the
        // node that failed.
        Err(Error { kind: Kind::Conflict, .. }) => return Ok(()),
        submitted => _ = submitted?,
    }
    clusters::unchanged(&mut tx, cluster).await?;
    multi_primary::send_to(&mut tx, &cluster.id, &next.id).await?;
    store::commit(tx).await?;
    tracing::warn!("a node of {} does not answer: clients are sent to {}", cluster.name, next.name);
    app.runner.wake();
    Ok(())
}

async fn facts<'a>(app: &App, topology: &'a Topology, outage: Outage) -> Result<Facts<'a>> {
    let cluster = &topology.cluster;
    let primary = topology.primary()?;
    let measured = hosts::measure(app, topology.replicas().collect()).await?.0.nodes;
    // Only beside the old primary can a replica get what it lacks.
    let is_sync = app
        .leaders
        .key(&cluster.id)
        .is_some_and(|value| !value.key.paused && value.key.replication != Replication::Async);
    let may_take_over = |node: &&Node| {
        (!is_sync || node.host == primary.host) && !hosts::shutdowns::is_under_way(app, &node.host)
    };
    let candidate = |node: &'a Node| Candidate {
        node,
        seen: app.observed(&node.id),
        free_bytes: measured.get(node.id.as_str()).map(|m| m.host.disk_free_bytes),
    };
    Ok(Facts {
        cluster: cluster.name.as_str(),
        is_on: cluster.auto_failover,
        last: cluster.failover.as_ref().map(|f| f.at),
        primary,
        outage,
        position: app.probes.last_position(&primary.id),
        candidates: topology.replicas().filter(may_take_over).map(candidate).collect(),
        max_loss_bytes: app.options.promote_max_lag_bytes,
        now: app.now(),
    })
}

/// Records the time of the attempt, so that it is not repeated soon.
async fn promote(app: &App, topology: &Topology, node: &Node) -> Result<()> {
    let cluster = &topology.cluster;
    let old = topology.primary()?;
    interrupt::make_way_for_failover(app, cluster).await?;
    let state =
        forced::State { automatic: true, ..forced::State::new(&cluster.id, &node.id, &old.id) };
    // Clients must not wait for a running backup.
    let submit = submit::submission::<forced::ForcePromote>(
        &state,
        Some(submit::subject(cluster)),
        Lock::Joining,
        &Actor::mainstay().name,
    )?;
    let mut tx = app.store.begin_write().await?;
    let operation = match app.runner.submit_in(&mut tx, submit).await {
        // Tried again when the other operation has ended.
        Err(Error { kind: Kind::Conflict, .. }) => return Ok(()),
        submitted => submitted?,
    };
    clusters::unchanged(&mut tx, cluster).await?;
    let row = store::clusters::get(&mut tx, &cluster.id).await?;
    let failover = Some(Failover { at: app.now(), from: old.id.clone(), outcome: None });
    store::clusters::update(&mut tx, &Cluster { failover, ..row }).await?;
    store::commit(tx).await?;
    tracing::warn!(
        "{} crashed and does not start again: promoting {} ({operation})",
        old.name,
        node.name
    );
    app.runner.wake();
    Ok(())
}

/// The alert stays open until the old primary is a replica or deleted. That of a shard becomes one
/// by itself, so it stays for an hour.
fn taken_over(app: &App, Topology { cluster, nodes, .. }: &Topology) -> Option<Condition> {
    let Failover { at, from, outcome } = cluster.failover.as_ref()?;
    let is_recent = cluster.is_sharded() && app.now().seconds_since(*at) < 3600.0;
    let old = nodes.iter().find(|n| &n.id == from && (n.is_fenced() || is_recent))?;
    Some(condition(cluster, "node", old.id.as_str(), &old.name, outcome.clone()?))
}

fn condition(
    cluster: &Cluster,
    object_kind: &str,
    object: &str,
    name: &str,
    sentence: String,
) -> Condition {
    let object_kind = object_kind.into();
    let object = object.into();
    let object_name = name.into();
    Condition {
        object_kind,
        object,
        object_name,
        ..Condition::of_cluster(cluster, AlertKind::PrimaryLost, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failover_that_is_not_stuck_holds_back_the_alert() {
        assert!(is_running_failover("force_promote", Status::Queued));
        assert!(is_running_failover("force_promote", Status::Running));
        assert!(!is_running_failover("force_promote", Status::Stuck));
        assert!(!is_running_failover("back_up", Status::Running));
    }
}
