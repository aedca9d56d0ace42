//! Alerts about hosts: those that do not answer, and nodes on them that belong to no cluster. Apart from the other alerts, whose
//! checks may wait for such a host.

use crate::{
    App,
    plan::monitoring::{alert_delays::Pending, health},
    state::{clusters::topology::census, hosts, monitoring::alerts, people::projects},
};
use mainstay_model::{
    NodeId, OptionalExtension, Result,
    alert::{AlertKind, Condition},
    fleet::Host,
};
use mainstay_operations::Filter;
use mainstay_rpc::verbs::{LastActs, Measure};
use mainstay_store as store;
use std::{collections::HashSet, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn unreachable(app: &App, pending: &mut Pending) -> Result<()> {
    pending.forget(app.now());
    let open = store::alerts::all_open(&mut *app.store.read().await?).await?;
    let others = app.agent.others();
    let has_alert = open.iter().any(|alert| alert.condition.kind == AlertKind::HostUnreachable);
    if others.is_empty() && !has_alert {
        return Ok(());
    }
    let (census, project) = (census(app).await?, projects::resolve(app, projects::DEFAULT).await?.id);
    let mut holding = vec![];
    for known in others {
        let (key, seen) = (known.host.key(), known.seen);
        // A host that answers can only end an alert, or the wait for one.
        if seen.silent.is_none() && pending.is_empty() && !has_alert {
            continue;
        }
        let there: Vec<_> = census.staying().filter(|of| of.nodes.iter().any(|node| node.host == key)).map(|of| &of.cluster).collect();
        let is_silent = (seen.silent.is_some() || seen.answered_at.is_some()).then_some(seen.silent.is_some());
        let heard = (is_silent, seen.answered_at);
        holding.extend(health::host_unreachable(&known.host, heard, &there, &project, (&open, &mut *pending, app.now())));
    }
    alerts::settle(app, &[AlertKind::HostUnreachable], &holding).await
}

/// Such nodes are left when Mainstay's own database was lost, or set back to an older copy.
pub async fn unknown_nodes(app: &App) -> Result<()> {
    let open = store::alerts::all_open(&mut *app.store.read().await?).await?;
    let (project, mut holding) = (projects::resolve(app, projects::DEFAULT).await?.id, vec![]);
    for host in hosts::all(app).await? {
        let before = open.iter().map(|alert| &alert.condition).find(|c| c.is(AlertKind::UnknownNodes, host.id.as_str()));
        let Ok(Ok(Some(names))) = tokio::time::timeout(TIMEOUT, strangers(app, &host)).await else {
            holding.extend(before.cloned());
            continue;
        };
        let sentence = format!(
            "nodes that belong to no cluster that Mainstay knows run on host {}: {}. They are not backed up or watched. If Mainstay's own \
             database was lost, stop Mainstay, move mainstay.db away and run `mainstay recover --control-plane`. If they are not needed, \
             end their processes and delete their directories",
            host.name,
            names.join(", ")
        );
        let object = ("host", host.id.as_str(), host.name.as_str());
        holding.extend((!names.is_empty()).then(|| Condition::of_object(&project, AlertKind::UnknownNodes, object, sentence)));
    }
    alerts::settle(app, &[AlertKind::UnknownNodes], &holding).await
}

/// `None` if they may be those of an operation.
async fn strangers(app: &App, host: &Host) -> Result<Option<Vec<String>>> {
    let key = host.key();
    let there = app.agent.on(key.as_ref()).look(&LastActs {}).await?.nodes;
    let census = census(app).await?;
    let expected: HashSet<&str> =
        census.all().flat_map(|topology| &topology.nodes).filter(|node| node.host == key).map(|node| node.id.as_str()).collect();
    let unexpected: Vec<NodeId> = there.keys().filter(|id| !expected.contains(id.as_str())).filter_map(|id| NodeId::parse(id)).collect();
    let mut nodes = vec![];
    for id in unexpected {
        if store::nodes::get(&mut *app.store.read().await?, &id).await.optional()?.is_none() {
            nodes.push(id);
        }
    }
    if nodes.is_empty() {
        return Ok(Some(vec![]));
    }
    if !app.runner.list(Filter { active_only: true, ..Filter::default() }, None, 1).await?.items.is_empty() {
        return Ok(None);
    }
    let running = app.agent.on(key.as_ref()).look(&Measure { nodes, with_traffic: false }).await?.nodes;
    Ok(Some(running.keys().filter_map(|id| Some(format!("{} (nodes/{id})", there.get(id)?))).collect()))
}
