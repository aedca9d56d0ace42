//! Probes nodes and remembers the result.

use crate::{
    App,
    app::agents::{On, lacks_verb},
    plan::nodes::better_copy,
    state::clusters::topology::Topology,
};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{
    HostId, Result,
    node::{Node, NodeRole, Observed},
};
use mainstay_rpc::verbs::{PollNodes, Probe};
use std::{collections::BTreeMap, time::Instant};

/// Longer than an agent waits for a node.
const ANSWERS: std::time::Duration = std::time::Duration::from_secs(8);

/// A cluster to probe. If it has its version from the census, hosts get its plans only once.
pub(crate) type Subject<'a> = (&'a Topology, Option<u64>);

/// Probes all nodes of a cluster now. The results have the order of the topology's nodes.
pub async fn look(app: &App, topology: &Topology) -> Result<Vec<Observed>> {
    let began = Instant::now();
    let looks = probe(app, &[(topology, None)]).await.pop().unwrap_or_default();
    note(app, topology, looks.clone(), began);
    Ok(looks)
}

/// Probes several clusters with one call to each host.
pub(crate) async fn look_together(app: &App, all: &[Subject<'_>]) {
    let began = Instant::now();
    let results = probe(app, all).await;
    for ((topology, _), looks) in all.iter().zip(results) {
        note(app, topology, looks, began);
    }
}

fn has_address(node: &Node) -> bool {
    !node.address.host.is_empty()
}

fn unreported(app: &App) -> Observed {
    Observed::unknown(app.now(), "the agent did not report this node")
}

async fn probe(app: &App, all: &[Subject<'_>]) -> Vec<Vec<Observed>> {
    let mut by_host = BTreeMap::<_, Vec<_>>::new();
    for subject in all {
        for node in subject.0.nodes.iter().filter(|node| has_address(node)) {
            by_host.entry(node.host.as_ref()).or_default().push((node, *subject));
        }
    }
    let mut asked = vec![];
    for (host, nodes) in &by_host {
        asked.push(probe_on(app, *host, nodes));
    }
    let replies = futures::future::join_all(asked).await;
    let mut replies: BTreeMap<_, _> =
        by_host.into_keys().zip(replies.into_iter().map(Vec::into_iter)).collect();
    let mut results = vec![];
    for (topology, _) in all {
        let looks = topology.nodes.iter().map(|node| {
            let reply = replies.get_mut(&node.host.as_ref()).filter(|_| has_address(node));
            reply.and_then(Iterator::next).unwrap_or_else(|| unreported(app))
        });
        results.push(with_lag(topology, looks.collect()));
    }
    results
}

fn note(app: &App, topology: &Topology, looks: Vec<Observed>, began: Instant) {
    let mut has_changed = false;
    for (node, look) in topology.nodes.iter().zip(looks) {
        has_changed |= app.probes.note(node.id.clone(), look, began);
    }
    if has_changed {
        // Fails if nobody is subscribed.
        let _ = app.looks.send((topology.cluster.id.clone(), topology.cluster.project.clone()));
    }
}

/// The results have the order of the nodes.
async fn probe_on(
    app: &App,
    host: Option<&HostId>,
    nodes: &[(&Node, Subject<'_>)],
) -> Vec<Observed> {
    let now = app.now();
    let unknown = |why: String| vec![Observed::unknown(now, why); nodes.len()];
    match tokio::time::timeout(ANSWERS, ask(app, app.agent.on(host), nodes)).await {
        // Times are compared with the clock here.
        Ok(Ok(seen)) if host.is_some() => {
            seen.into_iter().map(|seen| Observed { at: now, ..seen }).collect()
        }
        Ok(Ok(seen)) => seen,
        Ok(Err(e)) => unknown(e.message),
        Err(_) => unknown(format!("its host did not answer within {} s", ANSWERS.as_secs())),
    }
}

async fn ask(app: &App, agent: On<'_>, nodes: &[(&Node, Subject<'_>)]) -> Result<Vec<Observed>> {
    let versions: Option<Vec<_>> =
        nodes.iter().map(|(node, (_, version))| Some((node.id.clone(), (*version)?))).collect();
    if let Some(versions) = versions {
        let verb = PollNodes { versions, plans: vec![] };
        match agent.look(&verb).await {
            Ok(Some(seen)) => return Ok(seen),
            Ok(None) => {
                return Ok(agent
                    .look(&PollNodes { plans: plans(nodes)?, ..verb })
                    .await?
                    .unwrap_or_default());
            }
            Err(e) if lacks_verb(&e) => {}
            Err(e) => return Err(e),
        }
    }
    let mut seen = agent.look(&Probe { plans: plans(nodes)? }).await?;
    Ok(nodes
        .iter()
        .map(|(node, _)| seen.remove(node.id.as_str()).unwrap_or_else(|| unreported(app)))
        .collect())
}

fn plans(nodes: &[(&Node, Subject<'_>)]) -> Result<Vec<NodePlan>> {
    nodes.iter().map(|(node, (topology, _))| topology.plan(node)).collect()
}

/// Compares each replica with its primary. The lag is computed from the positions where the engine
/// did not report it.
fn with_lag(topology: &Topology, mut looks: Vec<Observed>) -> Vec<Observed> {
    for (n, node) in topology.nodes.iter().enumerate() {
        let primary = topology
            .cluster
            .primary_of(&node.id)
            .and_then(|primary| topology.nodes.iter().position(|n| n.id == *primary));
        let Some(primary) = primary.map(|at| &looks[at]) else { continue };
        let is_ahead = better_copy::is_ahead(&node.id, &looks[n], primary);
        let lag = looks[n]
            .position
            .as_ref()
            .zip(primary.position.as_ref())
            .and_then(|(own, primary)| own.behind(primary));
        let look = &mut looks[n];
        look.is_ahead = is_ahead;
        if look.role == Some(NodeRole::Replica) {
            look.lag_bytes = look.lag_bytes.or(lag);
        }
    }
    looks
}
