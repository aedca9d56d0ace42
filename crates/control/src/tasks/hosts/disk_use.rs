//! Keeps logs, WAL buffers, temporary files and replaced data from filling a disk.
//!
//! Files that nothing needs are always limited in size. If a disk is still almost full, more is
//! freed, the least harmful first: a query with temporary files, replaced data that also exists
//! elsewhere, and finally replication log that is still needed. Each of these raises an alert.

use crate::{
    App,
    app::cluster_cache::ClusterCache,
    plan::hosts::disk_use::{self, LimitRound},
    services::{
        self,
        clusters::topology::{Topology, cached_clusters},
        monitoring::alerts,
        restores::replaced_data,
    },
};
use futures::future::join_all;
use mainstay_drivers::disk_limits::CleanupLevel;
use mainstay_model::{
    ActionKind, HostId, Message, NodeId, Result,
    alert::{AlertCondition, AlertKind},
    disk::DiskUseKind,
};
use mainstay_rpc::verbs::{ForcedCleanup, LimitDiskUse, MeasureNodes};
use mainstay_store as store;
use std::{collections::HashMap, time::Duration};

/// A host that has just failed must not delay the others.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// The alert reports an event, so it ends only after this time.
const ALERT_DAYS: i64 = 1;

/// When the limits were last applied on each host.
pub(crate) type LastRounds = HashMap<Option<HostId>, Option<LimitRound>>;

/// Applies the limits on all reachable hosts. `last` loses the hosts that do not answer, so that
/// they get their limits as soon as they are back.
pub(crate) async fn all(app: &App, last: &mut LastRounds) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let clusters: Vec<&Topology> = cache.expected_running().map(|topology| &**topology).collect();
    *last = app
        .agent
        .reachable_hosts()
        .into_iter()
        .map(|host| (host.clone(), last.get(&host).copied().flatten()))
        .collect();
    let rounds: Vec<_> = last
        .iter_mut()
        .map(|(host, round)| limit_if_due(app, &cache, &clusters, host.as_ref(), round))
        .collect();
    join_all(rounds).await.into_iter().collect()
}

/// Applies the routine limits on the host if they are due. If a disk is still almost full, it
/// deletes replaced data, and then applies the emergency limits.
async fn limit_if_due(
    app: &App,
    cache: &ClusterCache,
    clusters: &[&Topology],
    host: Option<&HostId>,
    last: &mut Option<LimitRound>,
) -> Result<()> {
    let measure = MeasureNodes { nodes: vec![], with_traffic: false };
    let measured = tokio::time::timeout(MEASURE_TIMEOUT, app.agent.on(host).call(&measure)).await;
    // A host that does not answer has an alert of its own.
    let Some(resources) = measured.ok().and_then(Result::ok).and_then(|measured| measured.host)
    else {
        return Ok(());
    };
    let round = LimitRound {
        at: app.now(),
        free_bytes: resources.disk_free_bytes,
        nodes: (cache.nodes_version, clusters.len()),
    };
    if last.is_some_and(|last| !disk_use::is_due(&last, &round)) {
        return Ok(());
    }
    *last = Some(round);
    let nodes_short_of_space = apply_limits(app, clusters, host, CleanupLevel::Routine).await?;
    if nodes_short_of_space.is_empty() {
        return Ok(());
    }
    if let Err(e) = delete_replaced_data(app, clusters, host, nodes_short_of_space).await {
        tracing::warn!(
            inside = e.internal_detail,
            "replaced data could not be deleted from a disk that is almost full: {e}"
        );
    }
    apply_limits(app, clusters, host, CleanupLevel::Emergency).await.map(drop)
}

/// Makes the host clean up at the level `goal`, and raises an alert for whatever was given up.
/// Returns the nodes whose disk is still almost full.
async fn apply_limits(
    app: &App,
    clusters: &[&Topology],
    host: Option<&HostId>,
    goal: CleanupLevel,
) -> Result<Vec<NodeId>> {
    let nodes = services::hosts::disk_use::wal_consumers_on_host(app, clusters, host).await?;
    if nodes.is_empty() {
        return Ok(vec![]);
    }
    let limited = app.agent.on(host).call(&LimitDiskUse { nodes, goal }).await?;
    for e in &limited.failures {
        match limited.short_of_space.is_empty() {
            // A failure is expected for a node that is starting or down.
            true => tracing::debug!(
                inside = e.internal_detail,
                "the limits of disk space were not applied: {e}"
            ),
            false => tracing::warn!(
                inside = e.internal_detail,
                "space could not be freed on a disk that is almost full: {e}"
            ),
        }
    }
    for reclaimed in &limited.forced_cleanups {
        raise_alert(app, clusters, reclaimed).await;
    }
    Ok(limited.short_of_space)
}

/// Deletes replaced data piece by piece, until the given nodes have space again.
async fn delete_replaced_data(
    app: &App,
    clusters: &[&Topology],
    host: Option<&HostId>,
    mut nodes_short_of_space: Vec<NodeId>,
) -> Result<()> {
    for topology in clusters {
        if !topology.nodes.iter().any(|node| nodes_short_of_space.contains(&node.id)) {
            continue;
        }
        for replaced in replaced_data::of_cluster(app, &topology.cluster).await? {
            let Some(node) =
                replaced.nodes().into_iter().find(|node| nodes_short_of_space.contains(node))
            else {
                continue;
            };
            let Some(sentence) = replaced.early_deletion_consequence(app).await? else { continue };
            if replaced.delete(app).await? {
                raise_alert(
                    app,
                    clusters,
                    &ForcedCleanup { node, kind: DiskUseKind::ReplacedData, sentence },
                )
                .await;
                nodes_short_of_space =
                    apply_limits(app, clusters, host, CleanupLevel::Routine).await?;
            }
        }
    }
    Ok(())
}

/// Raises the alert about a forced cleanup. A failure is only logged, as it must not keep more
/// space from being freed.
async fn raise_alert(app: &App, clusters: &[&Topology], reclaimed: &ForcedCleanup) {
    let Some(topology) = clusters.iter().find(|topology| topology.node(&reclaimed.node).is_ok())
    else {
        return;
    };
    let cluster = &topology.cluster;
    let sentence = format!(
        "a disk of cluster {} is running out of space: {}. Enlarge the disk or delete data; `mainstay disk list` shows what uses it",
        cluster.name, reclaimed.sentence
    );
    let object = format!("{}/{}", reclaimed.node, reclaimed.kind.as_str());
    let condition = AlertCondition {
        object,
        ..AlertCondition::for_cluster(
            cluster,
            AlertKind::SpaceReclaimed,
            Message::quoting(
                sentence,
                &[ActionKind::ShowPitr.on(&cluster.name), ActionKind::Resync.on(&cluster.name)],
            ),
        )
    };
    // With no kinds, `settle` raises the alert and clears none.
    if let Err(e) = alerts::settle(app, &[], std::slice::from_ref(&condition)).await {
        tracing::warn!(
            inside = e.internal_detail,
            "this alert could not be saved ({e}): {}",
            condition.sentence
        );
    }
}

/// Clears the alerts about forced cleanups that are older than `ALERT_DAYS`.
pub async fn clear_alerts(app: &App) -> Result<()> {
    let now = app.now();
    let mut old = app.active_alerts().await?;
    old.retain(|alert| {
        alert.condition.kind == AlertKind::SpaceReclaimed
            && alert.raised_at.plus_days(ALERT_DAYS) <= now
    });
    for alert in old {
        let mut tx = app.store.begin_write().await?;
        alerts::clear(&mut tx, now, alert.condition.kind, &alert.condition.object).await?;
        store::commit(tx).await?;
    }
    Ok(())
}
