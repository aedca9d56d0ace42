//! Reconciles sharded clusters: records the failovers that their engines perform, makes them forget
//! former nodes, cleans up after interrupted slot moves, and spreads the primaries over the hosts
//! again.

use crate::{
    Actor, App,
    ops::{
        backups::back_up::BackUp,
        nodes::shards::{SLOT_MOVING_OPERATIONS, promote},
        submit,
    },
    plan,
    services::{
        clusters::topology::{Topology, cached_clusters},
        hosts,
        monitoring::alerts,
        nodes::shards,
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorKind, Message, Result, Time,
    alert::{AlertCondition, AlertKind},
    cluster::{Cluster, DesiredState},
    node::Node,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation, OperationView};
use mainstay_rpc::verbs::{EndMove, ForgetNodes};
use mainstay_store as store;
use std::collections::HashMap;

/// How long a replica must have been ready before it is promoted, in case its host fails again.
const SPREAD_DELAY_SECONDS: f64 = 30.0;

/// Since when a promotion would spread the primaries of each cluster better.
pub(crate) type ImbalancedSince = HashMap<ClusterId, Time>;

pub(crate) async fn all(app: &App, imbalanced_since: &mut ImbalancedSince) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let mut conditions = vec![];
    imbalanced_since.retain(|cluster, _| cache.get(cluster).is_some());
    for topology in cache.all().filter(|t| {
        t.cluster.is_sharded()
            && t.cluster.desired_state == DesiredState::Running
            && t.cluster.phase.is_none()
    }) {
        let cluster = shards::with_probed_primaries(app, topology.cluster.clone());
        let holder = app.runner.lock_holder(cluster.id.as_str()).await?;
        let is_idle = holder.is_none();
        if let Err(e) = reconcile(app, topology, &cluster, holder.as_ref(), imbalanced_since).await
        {
            tracing::warn!(
                inside = e.internal_detail,
                "the shards of {} are not looked after, retrying: {e}",
                cluster.name
            );
        }
        conditions.extend(crowded_host_condition(app, &cluster, &topology.nodes, is_idle).await?);
    }
    let open = app.active_alerts().await?;
    // Keys are in doubt if an interrupted slot move has left them with two values, or may have lost
    // them. The alert about them ends only when it is acknowledged or its cluster is deleted.
    for alert in open.iter().filter(|alert| alert.condition.kind == AlertKind::KeysInDoubt) {
        let is_deleted =
            alert.condition.cluster.as_ref().is_none_or(|cluster| cache.get(cluster).is_none());
        if is_deleted || alert.acknowledged_at.is_some() {
            let mut tx = app.store.begin_write().await?;
            alerts::clear(&mut tx, app.now(), AlertKind::KeysInDoubt, &alert.condition.object)
                .await?;
            store::commit(tx).await?;
        }
    }
    alerts::settle(app, &[AlertKind::PrimariesOnOneHost], &conditions).await
}

/// Does this task's work for one cluster. `topology` is as stored, `seen` has the primaries that
/// the probes found, and `holder` is the operation that has the cluster's lock.
async fn reconcile(
    app: &App,
    topology: &Topology,
    seen: &Cluster,
    holder: Option<&OperationView>,
    imbalanced_since: &mut ImbalancedSince,
) -> Result<()> {
    let is_idle = holder.is_none();
    let active_kind = holder
        .filter(|holder| holder.status != ExecutionStatus::Stuck)
        .map(|holder| holder.kind.as_str());
    let is_moving = active_kind.is_some_and(|kind| SLOT_MOVING_OPERATIONS.contains(&kind));
    if *seen != topology.cluster {
        // A change of roles counts as planned if the running operation may have caused it.
        let may_promote = !is_moving && active_kind.is_some_and(|kind| kind != BackUp::KIND);
        shards::record_primaries(app, &seen.id, may_promote).await?;
    }
    let probes = shards::latest_probes(app, &topology.nodes);
    // These settings were left by a slot move that was interrupted.
    let with_move_settings = probes.iter().find(|(_, probe)| {
        !is_moving && probe.shard.as_ref().is_some_and(|state| state.has_move_settings)
    });
    if let Some((node, _)) = with_move_settings {
        app.agent.call(&EndMove { plan: topology.plan(node)? }).await?;
    }
    for (node, _) in probes.iter().filter(|(_, probe)| {
        is_idle && probe.shard.as_ref().is_some_and(|state| state.knows_former_nodes)
    }) {
        // Even with an empty `leaving`, the node forgets those that were removed or rebuilt.
        app.agent.call(&ForgetNodes { plan: topology.plan(node)?, leaving: vec![] }).await?;
    }
    let may_move =
        is_idle && crate::services::hosts::shutdowns::nodes_shutting_down(app, topology).is_empty();
    let Some(node) =
        plan::nodes::shards::replica_to_promote_for_spread(seen, &probes).filter(|_| may_move)
    else {
        imbalanced_since.remove(&seen.id);
        return Ok(());
    };
    let since = *imbalanced_since.entry(seen.id.clone()).or_insert(app.now());
    if app.now().seconds_since(since) < SPREAD_DELAY_SECONDS {
        return Ok(());
    }
    let state = promote::State { cluster: seen.id.clone(), node: node.id.clone(), force: false };
    let submit = submit::submission::<promote::PromoteInShard>(
        &state,
        Some(submit::subject(seen)),
        LockMode::Exclusive,
        &Actor::mainstay().name,
    )?;
    match app.runner.submit(submit).await {
        Ok(_) | Err(Error { kind: ErrorKind::Conflict, .. }) => Ok(()),
        Err(e) => Err(e),
    }
}

/// Returns an alert condition if one host has most of the primaries. An operation such as a restart
/// moves primaries for a moment, which raises no alert.
async fn crowded_host_condition(
    app: &App,
    cluster: &Cluster,
    nodes: &[Node],
    is_idle: bool,
) -> Result<Option<AlertCondition>> {
    let probes = shards::latest_probes(app, nodes);
    let count = cluster.setup.shards.len();
    let name = &cluster.name;
    let Some((key, primaries_on_host)) = plan::nodes::shards::fullest_host(cluster, &probes)
        .filter(|(_, primaries_on_host)| primaries_on_host * 2 > count)
    else {
        return Ok(None);
    };
    let open = app.active_alerts().await?;
    if !is_idle
        && !open.iter().any(|alert| {
            alert.condition.is_about(AlertKind::PrimariesOnOneHost, cluster.id.as_str())
        })
    {
        return Ok(None);
    }
    let host = hosts::all(app)
        .await?
        .into_iter()
        .find(|host| host.id_unless_first() == *key)
        .map_or("unknown".into(), |host| host.name);
    let add = ActionKind::AddNode.on(name).with_args("--shard NUMBER --host HOST");
    let message = format!(
        "host {host} has {primaries_on_host} of the {count} primaries of cluster {name}. If it is lost, no \
         replica takes over and the cluster is down. Mainstay promotes a replica as soon as one \
         runs on a host with fewer primaries; if there is none, bring the other hosts back, or add \
         one with {add}"
    );
    let message = Message::new(message, [add]);
    Ok(Some(AlertCondition::for_cluster(cluster, AlertKind::PrimariesOnOneHost, message)))
}
