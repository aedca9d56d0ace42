//! Probes nodes and remembers the result.

use crate::{App, plan::nodes::better_copy, state::clusters::topology::Topology};
use mainstay_model::{
    HostId, Result,
    node::{NodeRole, Observed},
};
use mainstay_rpc::verbs::Probe;
use std::{collections::BTreeMap, time::Instant};

/// Longer than an agent waits for a node.
const ANSWERS: std::time::Duration = std::time::Duration::from_secs(8);

/// Probes all nodes of a cluster now. The results have the order of the topology's nodes.
pub async fn look(app: &App, topology: &Topology) -> Result<Vec<Observed>> {
    Ok(look_together(app, &[topology]).await?.pop().unwrap_or_default())
}

/// The same for several clusters, with one call to each host.
pub async fn look_together(app: &App, all: &[&Topology]) -> Result<Vec<Vec<Observed>>> {
    let (began, mut plans) = (Instant::now(), BTreeMap::<_, Vec<_>>::new());
    for topology in all {
        for node in topology.nodes.iter().filter(|n| !n.address.host.is_empty()) {
            plans.entry(node.host.as_ref()).or_default().push(topology.plan(node)?);
        }
    }
    let mut asked = vec![];
    for (host, plans) in plans {
        asked.push(look_on(app, host, Probe { plans }));
    }
    let mut seen = futures::future::join_all(asked).await.into_iter().flatten().collect();
    Ok(all.iter().map(|topology| note(app, topology, &mut seen, began)).collect())
}

fn note(app: &App, topology: &Topology, seen: &mut BTreeMap<String, Observed>, began: Instant) -> Vec<Observed> {
    let unreported = || Observed::unknown(app.now(), "the agent did not report this node");
    let looks = with_lag(topology, topology.nodes.iter().map(|n| seen.remove(n.id.as_str()).unwrap_or_else(unreported)).collect());
    let mut is_other = false;
    for (node, look) in topology.nodes.iter().zip(&looks) {
        is_other |= app.probes.note(node.id.clone(), look.clone(), began);
    }
    if is_other {
        // Fails if nobody is subscribed.
        let _ = app.looks.send((topology.cluster.id.clone(), topology.cluster.project.clone()));
    }
    looks
}

async fn look_on(app: &App, host: Option<&HostId>, verb: Probe) -> BTreeMap<String, Observed> {
    let now = app.now();
    let unknown = |why: String| verb.plans.iter().map(|plan| (plan.id.to_string(), Observed::unknown(now, why.clone()))).collect();
    match tokio::time::timeout(ANSWERS, app.agent.on(host).look(&verb)).await {
        // Times are compared with the clock here.
        Ok(Ok(seen)) if host.is_some() => seen.into_iter().map(|(node, seen)| (node, Observed { at: now, ..seen })).collect(),
        Ok(Ok(seen)) => seen,
        Ok(Err(e)) => unknown(e.message),
        Err(_) => unknown(format!("its host did not answer within {} s", ANSWERS.as_secs())),
    }
}

/// Compares each replica with its primary. The lag is computed from the positions where the engine did not report it.
fn with_lag(topology: &Topology, mut looks: Vec<Observed>) -> Vec<Observed> {
    for (n, node) in topology.nodes.iter().enumerate() {
        let primary = topology.cluster.primary_of(&node.id).and_then(|primary| topology.nodes.iter().position(|n| n.id == *primary));
        let Some(primary) = primary.map(|at| &looks[at]) else { continue };
        let is_ahead = better_copy::is_ahead(&node.id, &looks[n], primary);
        let lag = looks[n].position.as_ref().zip(primary.position.as_ref()).and_then(|(own, primary)| own.behind(primary));
        let look = &mut looks[n];
        look.is_ahead = is_ahead;
        if look.role == Some(NodeRole::Replica) {
            look.lag_bytes = look.lag_bytes.or(lag);
        }
    }
    looks
}
