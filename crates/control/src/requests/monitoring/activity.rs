//! Recent events of a cluster: operations, alerts and crashes.

use crate::{
    App,
    plan::monitoring::activity::{self, CONNECTIONS_CLOSED, Event, KILLED, OUT_OF_MEMORY},
    requests::call::Call,
};
use mainstay_api_types as dto;
use mainstay_model::{
    AuditEntry, Message, Result, Time,
    cluster::Cluster,
    node::{Crash, Node},
};
use mainstay_operations::{ExecutionStatus, OperationFilter};
use mainstay_store::{
    self as store, Paging,
    alerts::AlertFilter,
    audit::{AuditFilter, ObjectFilter},
};
use serde_json::json;

/// The action under which the audit log records a crash of an engine.
pub(crate) const CRASHED: &str = "engineCrashed";
/// The pages of operations that are read for a graph: enough for a month of hourly backups.
const GRAPH_PAGES: usize = 20;
const MAX_EVENTS: usize = 10;
/// More than are returned, as child operations are left out.
const OPERATIONS_READ: usize = 50;

/// Records a crash or a kill in the audit log, unless it is there. `action` is `CRASHED`, `KILLED`
/// or `OUT_OF_MEMORY`.
pub(crate) async fn record_crash(
    app: &App,
    cluster: &Cluster,
    node: &Node,
    action: &str,
    crash: &Crash,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    // It may have been recorded before Mainstay was restarted.
    let recorded = newest_audit_entries(&mut tx, cluster, action).await?;
    // Newer entries of other nodes may have pushed it out of those that were read.
    if recorded.len() == MAX_EVENTS && recorded.iter().all(|e| e.at > crash.at) {
        return Ok(());
    }
    if recorded.iter().any(|e| e.at == crash.at && e.detail["node"] == node.name.as_str()) {
        return Ok(());
    }
    let seconds = app.now().seconds_since(crash.at).max(1.0).ceil();
    let outcome = match action {
        CRASHED if crash.is_noticed_late => "; running again".to_string(),
        CRASHED => format!("; running again within {seconds} s"),
        _ => String::new(),
    };
    let message = format!("{} {}{outcome}", node.name, crash.detail);
    let detail = json!({ "message": message, "node": node.name });
    let entry = AuditEntry::new(crash.at, action, detail).with_cluster(cluster);
    store::audit::append(&mut tx, &entry).await?;
    store::commit(tx).await
}

async fn newest_audit_entries(
    conn: &mut sqlx::AnyConnection,
    cluster: &Cluster,
    action: &str,
) -> Result<Vec<AuditEntry>> {
    let filter = AuditFilter {
        action: Some(action.into()),
        object: Some(ObjectFilter::Id(cluster.id.to_string())),
        ..AuditFilter::default()
    };
    let newest = Paging { limit: MAX_EVENTS as u32, cursor: None };
    Ok(store::audit::list(conn, &filter, &newest).await?.items)
}

pub async fn show_activity(call: Call, id: String) -> Result<dto::ClusterEvents> {
    let cluster = call.cluster(&id).await?;
    if call.actor.copy_scope.is_some() {
        // The events quote failures, which a limited token must not read.
        return Ok(dto::ClusterEvents { events: vec![] });
    }
    let event = |e: Event| {
        let Message { text: sentence, actions, times } = e.sentence.with_times();
        dto::ClusterEvent {
            at: e.at,
            noun: e.noun.into(),
            kind: e.kind,
            status: e.status,
            seconds: e.seconds,
            sentence,
            actions,
            times,
        }
    };
    let events = latest(&call.app, &cluster).await?.into_iter().map(event).collect();
    Ok(dto::ClusterEvents { events })
}

/// Returns the cluster's latest events, newest first.
pub async fn latest(app: &App, cluster: &Cluster) -> Result<Vec<Event>> {
    let of_cluster =
        OperationFilter { cluster_key: Some(cluster.id.to_string()), ..OperationFilter::default() };
    let operations = app.runner.list(of_cluster, None, OPERATIONS_READ).await?.items;
    let (alerts, crashes) = {
        let mut conn = app.store.read().await?;
        let filter = AlertFilter { cluster: Some(cluster.id.clone()), ..AlertFilter::default() };
        let newest = Paging { limit: MAX_EVENTS as u32, cursor: None };
        let mut crashes = vec![];
        for action in [CRASHED, KILLED, OUT_OF_MEMORY, CONNECTIONS_CLOSED] {
            crashes.extend(newest_audit_entries(&mut conn, cluster, action).await?);
        }
        (store::alerts::list(&mut conn, &filter, &newest).await?.items, crashes)
    };
    Ok(activity::latest(&operations, &alerts, &crashes, MAX_EVENTS))
}

/// Returns the time and the kind of the events that a graph marks, oldest first.
pub async fn graph_markers(
    app: &App,
    cluster: &Cluster,
    period: std::ops::RangeInclusive<Time>,
) -> Result<Vec<(Time, &'static str)>> {
    // The kinds of operations that are marked, each with the name of its marker.
    const MARKED: [(&str, &str); 11] = [
        ("back_up", "backup"),
        ("back_up_with_stop", "backup"),
        ("promote", "promotion"),
        ("force_promote", "promotion"),
        ("promote_in_shard", "promotion"),
        ("refresh_latest", "restore"),
        ("restart_node", "restart"),
        ("start_cluster", "restart"),
        ("restore_in_place", "restore"),
        ("restore_delta", "restore"),
        ("resize", "resize"),
    ];
    let crashes = newest_audit_entries(&mut *app.store.read().await?, cluster, CRASHED).await?;
    let mut markers: Vec<_> = crashes
        .iter()
        .map(|crash| (crash.at, "crash"))
        .chain(cluster.failover.as_ref().map(|last| (last.at, "promotion")))
        .collect();
    let filter = OperationFilter {
        cluster_key: Some(cluster.id.to_string()),
        status: Some(ExecutionStatus::Succeeded),
        ..OperationFilter::default()
    };
    let mut cursor: Option<String> = None;
    for _ in 0..GRAPH_PAGES {
        let page = app.runner.list(filter.clone(), cursor.as_deref(), 100).await?;
        markers.extend(page.items.iter().filter_map(|o| {
            Some((o.created_at, MARKED.iter().find(|(kind, _)| *kind == o.kind)?.1))
        }));
        cursor = page.next.filter(|_| {
            page.items.last().is_some_and(|oldest| oldest.created_at >= *period.start())
        });
        if cursor.is_none() {
            break;
        }
    }
    markers.retain(|(at, _)| period.contains(at));
    markers.sort();
    Ok(markers)
}
