//! Sets replication slots up to survive a promotion, and raises an alert for a slot that retains
//! much WAL or was lost.

use crate::{
    App,
    plan::clusters::slots::{SeenSlots, find_lost, usable_names},
    services::{
        clusters::{
            slots,
            topology::{Topology, cached_clusters},
        },
        monitoring::alerts,
    },
};
use futures::future::join_all;
use mainstay_model::{
    ActionKind, Message, Result,
    alert::{Alert, AlertCondition, AlertKind},
    amount::approximate_size,
    cluster::Cluster,
    db_user::ReplicationSlot,
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::{EnableSlotFailover, ListSyncedSlots};
use mainstay_store as store;
use mainstay_store::{Paging, restores::RestoreFilter};
use std::collections::HashMap;

const KINDS: [AlertKind; 2] = [AlertKind::SlotBehind, AlertKind::SlotLost];

/// The result of one check of a cluster.
#[derive(Default)]
struct Findings {
    current_slots: Vec<ReplicationSlot>,
    conditions: Vec<AlertCondition>,
    /// The slots that are new since the last check.
    created: Vec<String>,
    /// The state for the next check to compare with, if it has changed.
    seen: Option<SeenSlots>,
}

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let clusters: Vec<&Topology> = cache
        .not_deleting()
        .filter(|topology| topology.accounts.has_replication_user())
        .map(|t| &**t)
        .collect();
    let results = join_all(clusters.iter().map(|topology| check(app, topology))).await;
    let active_alerts = app.active_alerts().await?;
    let mut conditions = vec![];
    let mut current_slots = HashMap::new();
    for (topology, findings) in clusters.iter().zip(&results) {
        let findings = findings.as_ref().ok();
        conditions.extend(
            active_alerts
                .iter()
                .filter(|alert| stays_open(alert, &topology.cluster, findings))
                .map(|alert| alert.condition.clone()),
        );
        conditions.extend(findings.map(|findings| findings.conditions.clone()).unwrap_or_default());
        current_slots.extend(
            findings.map(|findings| (topology.cluster.id.clone(), findings.current_slots.clone())),
        );
    }
    app.slots.replace_all(current_slots);
    // The alerts come first, so that a loss is found again after a crash.
    alerts::settle(app, &KINDS, &conditions).await?;
    for (topology, findings) in clusters.iter().zip(results) {
        if let Some(seen) = findings.ok().and_then(|findings| findings.seen) {
            slots::save_seen(app, &topology.cluster.id, &seen).await?;
        }
    }
    slots::forget_other_clusters(app, &clusters).await
}

/// Whether this alert stays open although it was not found again. There are no findings if the
/// primary did not answer.
fn stays_open(alert: &Alert, cluster: &Cluster, findings: Option<&Findings>) -> bool {
    let condition = &alert.condition;
    let is_about = |slot: &String| alert_object(cluster, slot) == condition.object;
    let is_outdated = |findings: &Findings| {
        findings.created.iter().any(is_about)
            || findings.conditions.iter().any(|c| c.is_about(condition.kind, &condition.object))
    };
    match condition.kind {
        _ if condition.cluster.as_ref() != Some(&cluster.id) => false,
        // Without an answer, the alert does not count as resolved.
        AlertKind::SlotBehind => findings.is_none(),
        AlertKind::SlotLost => {
            alert.acknowledged_at.is_none() && !findings.is_some_and(is_outdated)
        }
        _ => false,
    }
}

/// Enables failover for the primary's slots, and compares them with those of the last check. Fails
/// if the primary does not answer.
async fn check(app: &App, topology: &Topology) -> Result<Findings> {
    if !slots::can_have_slots(app, topology).await? {
        return Ok(Findings::default());
    }
    let cluster = &topology.cluster;
    let current_slots =
        app.agent.call(&EnableSlotFailover { plan: topology.primary_plan()? }).await?;
    let mut conditions: Vec<AlertCondition> =
        current_slots.iter().filter_map(|slot| lag_condition(cluster, slot)).collect();
    let is_busy = app.runner.blocker(cluster.id.as_str(), LockMode::Shared).await?.is_some();
    let current = with_data_origin(app, cluster, usable_names(&current_slots)).await?;
    let Some(before) = slots::last_seen(app, &cluster.id).await? else {
        return Ok(Findings { current_slots, conditions, created: vec![], seen: Some(current) });
    };
    let has_new_primary = before.primary != current.primary && !current.names.is_empty();
    let synced = if has_new_primary {
        Some(app.agent.call(&ListSyncedSlots { plan: topology.primary_plan()? }).await?)
    } else {
        None
    };
    let losses = find_lost(cluster.name.as_str(), &before, &current, synced.as_deref());
    let created =
        current.names.iter().filter(|name| !before.names.contains(name)).cloned().collect();
    // An operation replaces the data and records that at different moments. So while one runs, a
    // missing slot may yet turn out to be lost, and the old list is kept unless a loss was found.
    let is_settled = !is_busy || !losses.is_empty();
    conditions.extend(
        losses
            .into_iter()
            .map(|(slot, message)| condition(cluster, AlertKind::SlotLost, &slot, message.into())),
    );
    let seen = (is_settled && current != before).then_some(current);
    Ok(Findings { current_slots, conditions, created, seen })
}

/// Returns the slots' names together with the cluster's primary, version and latest restores. By
/// these, a later check can tell why a slot is gone.
async fn with_data_origin(app: &App, cluster: &Cluster, names: Vec<String>) -> Result<SeenSlots> {
    let filter = RestoreFilter { target: Some(cluster.id.clone()), ..RestoreFilter::default() };
    let paging = Paging { limit: 10, cursor: None };
    let latest = store::restores::list(&mut *app.store.read().await?, &filter, &paging).await?;
    let restores = latest.items.into_iter().map(|restore| (restore.id, restore.status)).collect();
    Ok(SeenSlots {
        names,
        primary: cluster.primary.clone(),
        version: cluster.version.clone(),
        restores,
    })
}

/// Returns an alert condition if the server has given the slot up, or if the slot retains more than
/// half of its limit of WAL.
fn lag_condition(cluster: &Cluster, slot: &ReplicationSlot) -> Option<AlertCondition> {
    let name = &slot.name;
    let delete = ActionKind::DeleteSlot.on(&cluster.name).target(name);
    let message = match slot.retained_bytes.zip(slot.limit_bytes) {
        _ if slot.lost => format!(
            "the replication slot {name} of cluster {} is lost: changes that its consumer has not \
             read are gone. Delete it with {delete}, and start the consumer again from a new \
             snapshot",
            cluster.name
        ),
        Some((retained, limit)) if retained > limit / 2 => format!(
            "the replication slot {name} of cluster {} holds back more than {} of WAL, and is \
             lost at {}. Start its consumer, raise the setting max_slot_wal_keep_size, or delete \
             the slot with {delete}",
            cluster.name,
            approximate_size(limit / 2),
            approximate_size(limit)
        ),
        _ => return None,
    };
    Some(condition(cluster, AlertKind::SlotBehind, name, Message::new(message, [delete])))
}

fn condition(cluster: &Cluster, kind: AlertKind, slot: &str, message: Message) -> AlertCondition {
    AlertCondition {
        object_kind: "slot".into(),
        object: alert_object(cluster, slot),
        ..AlertCondition::for_cluster(cluster, kind, message)
    }
}

fn alert_object(cluster: &Cluster, slot: &str) -> String {
    format!("{}/{slot}", cluster.id)
}
