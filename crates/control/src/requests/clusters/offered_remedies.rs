//! Adds remedies, the suggested repairs of an unhealthy cluster, to responses about clusters, alerts
//! and operations. They are left out if they cannot be computed, and for tokens that are limited to
//! copies.

use crate::{
    Actor, App,
    requests::clusters::{self, ClusterView, remedies, view},
};
use futures::future::join_all;
use mainstay_api_types::{self as dto, Remedy};
use mainstay_model::{
    ClusterId, ErrorKind, Result,
    alert::{Alert, AlertKind},
};
use mainstay_operations::{ExecutionStatus, OperationView};
use std::collections::BTreeMap;

/// A page of alerts includes the remedies of at most this many clusters.
const CLUSTERS_PER_PAGE: usize = 20;
/// Remedies describe the cluster's current state, so an operation includes them only for this many
/// seconds after its failure.
const RECENT_SECONDS: f64 = 300.0;

/// The alerts that are about the health of the cluster.
const ALERTS: [AlertKind; 4] = [
    AlertKind::NodeDown,
    AlertKind::PrimaryLost,
    AlertKind::OperationStuck,
    AlertKind::ReplicationLag,
];

pub async fn for_view(app: &App, actor: &Actor, view: &ClusterView) -> Vec<Remedy> {
    if actor.copy_scope.is_some() { vec![] } else { or_none(remedies::find(app, view).await) }
}

/// Returns the remedies of the operation's cluster, if the operation is stuck or failed recently.
pub async fn for_operation(app: &App, actor: &Actor, operation: &OperationView) -> Vec<Remedy> {
    let is_recent =
        operation.finished_at.is_some_and(|at| app.now().seconds_since(at) < RECENT_SECONDS);
    let has_failed = operation.status == ExecutionStatus::Stuck
        || operation.status == ExecutionStatus::Failed && is_recent;
    let Some(id) = operation
        .cluster_key
        .as_deref()
        .and_then(ClusterId::parse)
        .filter(|_| has_failed && actor.copy_scope.is_none())
    else {
        return vec![];
    };
    let lookup =
        async { remedies::find(app, &clusters::show(app, &app.cluster(&id).await?).await?).await };
    or_none(Box::pin(lookup).await)
}

/// Converts alerts, and gives the open ones about a cluster's health its remedies.
pub async fn with_alerts(app: &App, alerts: Vec<Alert>) -> Vec<dto::Alert> {
    // Returns the cluster whose remedies the alert gets, if any.
    let subject = |alert: &Alert| {
        alert
            .condition
            .cluster
            .clone()
            .filter(|_| alert.cleared_at.is_none() && is_about_health(alert.condition.kind))
    };
    let mut ids: Vec<ClusterId> = vec![];
    for id in alerts.iter().filter_map(subject) {
        if ids.len() < CLUSTERS_PER_PAGE && !ids.contains(&id) {
            ids.push(id);
        }
    }
    let lookup = join_all(ids.iter().map(|id| for_cluster(app, id))).await;
    let by_cluster: BTreeMap<_, _> = ids.into_iter().zip(lookup).collect();
    let convert = |alert: Alert| {
        let remedies =
            subject(&alert).and_then(|id| by_cluster.get(&id).cloned()).unwrap_or_default();
        dto::Alert { remedies, ..view::alert(alert) }
    };
    alerts.into_iter().map(convert).collect()
}

pub fn is_about_health(kind: AlertKind) -> bool {
    ALERTS.contains(&kind)
}

/// Computes a cluster's remedies from the latest probes, without probing again.
pub async fn for_cluster(app: &App, id: &ClusterId) -> Vec<Remedy> {
    let lookup = async {
        remedies::find(app, &clusters::view_from_last_probes(app, app.cluster(id).await?).await?)
            .await
    };
    or_none(Box::pin(lookup).await)
}

/// Turns a failure into an empty list, so that the response is sent without remedies.
fn or_none(lookup: Result<Vec<Remedy>>) -> Vec<Remedy> {
    lookup.unwrap_or_else(|e| {
        // A cluster whose creation failed is gone, and needs none.
        if e.kind != ErrorKind::NotFound {
            tracing::warn!("the remedies of a cluster could not be computed: {e}");
        }
        vec![]
    })
}
