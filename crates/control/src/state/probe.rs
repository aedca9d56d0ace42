//! Probes nodes and remembers the result.

use crate::{
    App,
    state::{hosts, topology::Topology},
};
use mainstay_model::{
    HostId, Result,
    node::{Node, NodeRole, Observed},
};
use mainstay_rpc::verbs::Probe;
use std::collections::BTreeMap;

/// Longer than an agent waits for a node.
const ANSWERS: std::time::Duration = std::time::Duration::from_secs(8);

/// Probes all nodes of a cluster now. The results have the order of the topology's nodes.
pub async fn look(app: &App, topology: &Topology) -> Result<Vec<Observed>> {
    let now = app.now();
    let mut asked = vec![];
    for (host, nodes) in hosts::by_host(&topology.nodes) {
        asked.push(look_on(app, topology, host, nodes));
    }
    let mut seen: BTreeMap<_, _> = futures::future::try_join_all(asked).await?.into_iter().flatten().collect();
    let looks: Vec<Observed> = topology
        .nodes
        .iter()
        .map(|n| seen.remove(n.id.as_str()).unwrap_or_else(|| Observed::unknown(now, "the agent did not report this node")))
        .collect();
    let looks = with_lag(topology, looks);
    let mut is_other = false;
    for (node, look) in topology.nodes.iter().zip(&looks) {
        is_other |= app.note_observed(node.id.clone(), look.clone());
    }
    if is_other {
        // Fails if nobody is subscribed.
        let _ = app.looks.send((topology.cluster.id.clone(), topology.cluster.project.clone()));
    }
    Ok(looks)
}

async fn look_on(app: &App, topology: &Topology, host: Option<HostId>, nodes: Vec<&Node>) -> Result<BTreeMap<String, Observed>> {
    let plans = nodes.iter().filter(|n| !n.address.host.is_empty()).map(|n| topology.plan(n)).collect::<Result<Vec<_>>>()?;
    let now = app.now();
    let unknown = |why: String| nodes.iter().map(|n| (n.id.to_string(), Observed::unknown(now, why.clone()))).collect();
    Ok(match tokio::time::timeout(ANSWERS, app.agent.on(host.as_ref()).look(&Probe { plans })).await {
        // Times are compared with the clock here.
        Ok(Ok(seen)) if host.is_some() => seen.into_iter().map(|(node, seen)| (node, Observed { at: now, ..seen })).collect(),
        Ok(Ok(seen)) => seen,
        Ok(Err(e)) => unknown(e.message),
        Err(_) => unknown(format!("its host did not answer within {} s", ANSWERS.as_secs())),
    })
}

/// Computes the lag from the positions where the engine did not report it.
fn with_lag(topology: &Topology, mut looks: Vec<Observed>) -> Vec<Observed> {
    let primary = topology.nodes.iter().position(|n| topology.is_primary(n)).and_then(|i| looks[i].position.clone());
    let Some(primary) = primary else { return looks };
    for look in looks.iter_mut().filter(|l| l.role == Some(NodeRole::Replica) && l.lag_bytes.is_none()) {
        look.lag_bytes = look.position.as_ref().and_then(|p| p.behind(&primary));
    }
    looks
}
