//! Finds the pending updates of a cluster, from the latest probes and the builds that the first
//! host knows.

use crate::{
    App,
    plan::clusters::updates::{self, Pending},
};
use mainstay_model::{
    build::EngineBuild,
    cluster::{Cluster, Wanted},
    node::{Node, Observed},
};
use mainstay_rpc::verbs::Description;

/// Asks no host. `description` is that of [`App::description`]; [`Pending::sentences`] puts the
/// result in words.
pub fn pending<'a>(
    app: &App,
    description: &Description,
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = &'a Node>,
) -> Pending {
    let engine = description.engines.iter().find(|engine| engine.name == cluster.engine);
    let is_managed = !cluster.setup.attached && cluster.wanted != Wanted::Deleted;
    let Some((engine, facts)) =
        engine.zip(description.facts.get(&cluster.engine)).filter(|_| is_managed)
    else {
        return Pending::default();
    };
    let seen: Vec<(&Node, Observed)> =
        nodes.into_iter().map(|node| (node, app.observed(&node.id))).collect();
    let nodes: Vec<(&Node, &Observed)> = seen.iter().map(|(node, seen)| (*node, seen)).collect();
    let mut builds = engine.builds.clone();
    let is_needed =
        |build: &&EngineBuild| build.name != engine.name && cluster.version.contains(&build.id);
    let known = app.known_builds.lock();
    for needed in known.iter().filter(is_needed) {
        builds.extend(known.iter().filter(|build| build.name == needed.name).cloned());
    }
    updates::pending(cluster, &nodes, engine, facts, &builds)
}
