//! Alerts about the clones of hosts, and about nodes that belong to no cluster.

use crate::{
    App,
    requests::restores::reconcile::RECOVERED_AT,
    services::{clusters::topology::cached_clusters, hosts, monitoring::alerts, people::projects},
};
use mainstay_model::{
    NodeId, OptionalExtension, Result,
    alert::{AlertCondition, AlertKind},
    fleet::Host,
};
use mainstay_operations::OperationFilter;
use mainstay_rpc::verbs::{GetAgentRecords, MeasureNodes};
use std::{collections::HashSet, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);
/// A clone is forgotten after this long without a report. It reports every 10 s while it runs.
const CLONE_SECONDS: f64 = 45.0;

/// Raises an alert for each host that has a clone: another machine that runs with a copy of its
/// data directory.
pub async fn check_clones(app: &App) -> Result<()> {
    app.leadership
        .clones
        .lock()
        .retain(|_, (_, heard_at)| app.now().seconds_since(*heard_at).abs() < CLONE_SECONDS);
    let clones = app.leadership.clones.lock().clone();
    let mut conditions = vec![];
    for host in if clones.is_empty() { vec![] } else { hosts::all(app).await? } {
        let Some((address, _)) = clones.get(&host.id) else { continue };
        let project = projects::resolve(app, projects::DEFAULT).await?.id;
        let message = format!(
            "the machine at {address} runs with a copy of the data directory of host {}. It takes no part in failover, but it has the \
             data and the keys of that host. On that machine, run `mainstay down --engines` and delete the data directory",
            host.name
        );
        conditions.push(AlertCondition::for_object(
            &project,
            AlertKind::HostCloned,
            ("host", host.id.as_str(), &host.name),
            message,
        ));
    }
    alerts::settle(app, &[AlertKind::HostCloned], &conditions).await
}

/// Raises an alert for each host with running nodes that have no row. Such nodes are left when
/// Mainstay's own database was lost, or set back to an older copy.
pub async fn check_unknown_nodes(app: &App) -> Result<()> {
    let active_alerts = app.active_alerts().await?;
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let mut conditions = vec![];
    let was_recovered = app.stored_value(RECOVERED_AT).await?.is_some();
    let cause = match was_recovered {
        true => "They are newer than the backup from which Mainstay was recovered",
        false => {
            "If Mainstay's own database was lost, stop Mainstay, move mainstay.db away and run `mainstay recover --control-plane`"
        }
    };
    for host in hosts::all(app).await? {
        let before = active_alerts
            .iter()
            .map(|alert| &alert.condition)
            .find(|c| c.is_about(AlertKind::UnknownNodes, host.id.as_str()));
        let Ok(Ok(Some(names))) = tokio::time::timeout(TIMEOUT, unknown_nodes(app, &host)).await
        else {
            // Without a definite answer, an open alert stays as it is.
            conditions.extend(before.cloned());
            continue;
        };
        let message = format!(
            "nodes that belong to no cluster that Mainstay knows run on host {}: {}. They keep serving, without backups or failover. \
             {cause}. To save their data, run `mainstay agent open-node NODE` on the host of the primary, which prints a URL and a \
             password. Create a new cluster, and copy the data with `mainstay migration start NEW --from URL --password-file FILE --tls off \
             --cutover`. When the clients use the new cluster, run `mainstay agent stop-node NODE` for each old node on its host",
            host.name,
            names.join(", ")
        );
        let object = ("host", host.id.as_str(), host.name.as_str());
        conditions.extend((!names.is_empty()).then(|| {
            AlertCondition::for_object(&project, AlertKind::UnknownNodes, object, message)
        }));
    }
    alerts::settle(app, &[AlertKind::UnknownNodes], &conditions).await
}

/// Returns the running nodes on the host that have no row, or `None` if they may belong to an
/// operation.
async fn unknown_nodes(app: &App, host: &Host) -> Result<Option<Vec<String>>> {
    let key = host.id_unless_first();
    let agent_nodes = app.agent.on(key.as_ref()).call(&GetAgentRecords {}).await?.nodes;
    let cache = cached_clusters(app).await?;
    let expected: HashSet<&str> = cache
        .all()
        .flat_map(|topology| &topology.nodes)
        .filter(|node| node.host == key)
        .map(|node| node.id.as_str())
        .collect();
    let unexpected: Vec<NodeId> = agent_nodes
        .keys()
        .filter(|id| !expected.contains(id.as_str()))
        .filter_map(|id| NodeId::parse(id))
        .collect();
    let mut nodes = vec![];
    for id in unexpected {
        if app.node(&id).await.optional()?.is_none() {
            nodes.push(id);
        }
    }
    if nodes.is_empty() {
        return Ok(Some(vec![]));
    }
    if !app
        .runner
        .list(OperationFilter { active_only: true, ..OperationFilter::default() }, None, 1)
        .await?
        .items
        .is_empty()
    {
        return Ok(None);
    }
    let running =
        app.agent.on(key.as_ref()).call(&MeasureNodes { nodes, with_traffic: false }).await?.nodes;
    Ok(Some(
        running
            .keys()
            .filter_map(|id| Some(format!("{} (nodes/{id})", agent_nodes.get(id)?)))
            .collect(),
    ))
}
