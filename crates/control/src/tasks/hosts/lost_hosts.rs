//! Raises the alerts about hosts that do not answer, and decides which other alerts they explain.
//! This is a separate task because the checks for other alerts may wait for such a host.

use crate::{
    App,
    app::{agents::HostEntry, cluster_cache::ClusterCache},
    plan::monitoring::{
        alert_delays::PendingAlerts,
        health,
        lost_host::{self, Duties, Suspect},
    },
    services::{
        clusters::topology::cached_clusters, hosts, monitoring::alerts, nodes::leaders,
        people::projects, storages::local,
    },
};
use mainstay_model::{
    AlertId, OptionalExtension, Result,
    alert::{Alert, AlertCondition, AlertKind, Hold},
    fleet::Host,
};
use mainstay_store::{self as store, storages::StorageRow};
use std::collections::{HashMap, HashSet};

/// `pending` tracks for how long each host has been failing.
pub(crate) async fn all(app: &App, pending: &mut PendingAlerts) -> Result<()> {
    let active_alerts = app.active_alerts().await?;
    let settled = settle_host_alerts(app, &active_alerts, pending).await;
    review_holds(app, &active_alerts).await.and(settled)
}

async fn settle_host_alerts(
    app: &App,
    active_alerts: &[Alert],
    pending: &mut PendingAlerts,
) -> Result<()> {
    pending.forget(app.now());
    let others = app.agent.joined_hosts();
    let has_alert =
        active_alerts.iter().any(|alert| alert.condition.kind == AlertKind::HostUnreachable);
    if others.is_empty() && !has_alert {
        return Ok(());
    }
    let cache = cached_clusters(app).await?;
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let mut conditions = vec![];
    for entry in others {
        let key = entry.host.id_unless_first();
        let observation = entry.last_seen;
        // A host that answers matters only if there is an alert, or a wait for one, that it could
        // end.
        if observation.health_error.is_none() && pending.is_empty() && !has_alert {
            continue;
        }
        let clusters_on_host: Vec<_> = cache
            .not_deleting()
            .filter(|topology| topology.nodes.iter().any(|node| node.host == key))
            .map(|topology| &topology.cluster)
            .collect();
        let has_failed = observation.health_error.is_some();
        let was_checked = has_failed || observation.answered_at.is_some();
        let is_silent = was_checked.then_some(has_failed);
        let heard = (is_silent, observation.answered_at);
        let timing = (active_alerts, &mut *pending, app.now());
        for mut condition in
            health::host_unreachable(&entry.host, heard, &clusters_on_host, &project, timing)
        {
            let mut notes = match condition.project == project {
                true => installation_notes(app, &entry.host).await?,
                false => vec![],
            };
            let storages = storages_on(app, &entry.host).await?;
            for row in storages.iter().filter(|row| row.project == condition.project) {
                notes.push(format!("Storage {} works only while that host leads", row.name));
            }
            add_costs(app, &cache, &entry.host, active_alerts, &notes, &mut condition).await?;
            conditions.push(condition);
        }
    }
    alerts::settle(app, &[AlertKind::HostUnreachable], &conditions).await
}

/// Says what the loss of the host means for the control plane and for etcd.
async fn installation_notes(app: &App, host: &Host) -> Result<Vec<String>> {
    let mut notes = vec![];
    if host.standby {
        notes.push(format!("The control plane runs on host {}", hosts::first(app).await?.name));
    }
    if leaders::load_state(app).await?.coordination.etcd.contains(&host.id) {
        notes
            .push("Without that host's etcd, no replica takes over if another host is lost".into());
    }
    Ok(notes)
}

async fn storages_on(app: &App, host: &Host) -> Result<Vec<StorageRow>> {
    let mut rows = app.all_storages().await?;
    rows.retain(|row| local::other_host(app, row).as_ref() == Some(&host.name));
    Ok(rows)
}

/// Gives the condition a sentence that says what the loss has cost its clusters.
async fn add_costs(
    app: &App,
    cache: &ClusterCache,
    host: &Host,
    active_alerts: &[Alert],
    notes: &[String],
    condition: &mut AlertCondition,
) -> Result<()> {
    let stored = leaders::load_state(app).await?;
    let mut alerts_by_cluster = HashMap::<_, Vec<&Alert>>::new();
    for alert in active_alerts {
        alerts_by_cluster.entry(alert.condition.cluster.as_ref()).or_default().push(alert);
    }
    let mut costs = vec![];
    for topology in condition.clusters.iter().filter_map(|id| cache.get(id)) {
        let cluster = &topology.cluster;
        let nodes = topology.nodes.iter().collect();
        // The alert must not depend on the forecast of every cluster.
        let forecast = leaders::forecast_failover(app, &stored, cluster, nodes).await;
        let is_blocked = forecast.ok().flatten().is_some_and(|forecast| forecast.is_blocked);
        let open = alerts_by_cluster.remove(&Some(&cluster.id)).unwrap_or_default();
        costs
            .extend(lost_host::cost(host, topology, &open, is_blocked).map(|cost| (cluster, cost)));
    }
    let message = lost_host::describe(&host.name, &costs, notes);
    condition.sentence = message.text;
    condition.actions = message.actions;
    Ok(())
}

/// Sends each held notification that no lost host explains, or explains any more.
async fn review_holds(app: &App, active_alerts: &[Alert]) -> Result<()> {
    let holding = holding_alerts(app, active_alerts).await?;
    let is_due = |alert: &&Alert| match &alert.hold {
        None => false,
        Some(Hold::Undecided) => true,
        Some(Hold::CausedBy(cause)) => !holding.contains(cause),
    };
    let due: Vec<&Alert> = active_alerts.iter().filter(is_due).collect();
    if due.is_empty() {
        return Ok(());
    }
    let cache = cached_clusters(app).await?;
    let stored = leaders::load_state(app).await?;
    let mut others = vec![];
    for entry in app.agent.joined_hosts() {
        let is_etcd_member = stored.coordination.etcd.contains(&entry.host.id);
        let storages = storages_on(app, &entry.host).await?.into_iter().map(|row| row.id).collect();
        others.push((entry, Duties { is_etcd_member, storages }));
    }
    let host_alerts: HashMap<&str, &Alert> = active_alerts
        .iter()
        .filter(|alert| alert.condition.kind == AlertKind::HostUnreachable)
        .map(|alert| (alert.condition.object.as_str(), alert))
        .collect();
    let mut changes = vec![];
    for alert in due {
        let condition = &alert.condition;
        let topology = condition.cluster.as_ref().and_then(|id| cache.get(id));
        let to_suspect = |(HostEntry { host, last_seen, .. }, duties): &(HostEntry, Duties)| {
            let object = lost_host::alert_object(&condition.project, &host.id);
            lost_host::would_explain(host, duties, condition, topology).then(|| Suspect {
                answered_at: last_seen.answered_at,
                alert: host_alerts.get(object.as_str()).copied(),
            })
        };
        let suspects: Vec<_> = others.iter().filter_map(to_suspect).collect();
        let hold = lost_host::decide_hold(alert, &suspects, app.now());
        if hold != alert.hold {
            changes.push((alert.id.clone(), hold));
        }
    }
    alerts::change_holds(app, changes).await
}

/// Returns the alerts about hosts that still hold the notifications of other alerts.
async fn holding_alerts(app: &App, active_alerts: &[Alert]) -> Result<HashSet<AlertId>> {
    let mut causes = HashSet::new();
    for alert in active_alerts {
        if let Some(Hold::CausedBy(cause)) = &alert.hold {
            causes.insert(cause);
        }
    }
    let mut holding = HashSet::new();
    for id in causes {
        let cause = store::alerts::get(&mut *app.store.read().await?, id).await.optional()?;
        if cause.is_some_and(|cause| lost_host::is_still_holding(&cause, app.now())) {
            holding.insert(id.clone());
        }
    }
    Ok(holding)
}
