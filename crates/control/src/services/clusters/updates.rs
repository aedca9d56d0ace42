//! Finds the pending updates of a cluster, from the latest probes and the builds that the first
//! host knows.

use crate::{
    App,
    plan::clusters::updates::{self, AwaitingUpdates},
};
use mainstay_model::{
    build::EngineBuild,
    cluster::{Cluster, DesiredState},
    node::{Node, NodeObservation},
};
use mainstay_rpc::verbs::AgentDescription;

/// Returns the cluster's pending updates without calling any host. `description` is that of
/// [`App::first_host_description`]; [`AwaitingUpdates::sentences`] puts the result in words.
pub fn pending<'a>(
    app: &App,
    description: &AgentDescription,
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = &'a Node>,
) -> AwaitingUpdates {
    let engine = description.engines.iter().find(|engine| engine.name == cluster.engine);
    let is_managed = !cluster.setup.attached && cluster.desired_state != DesiredState::Deleted;
    let Some((engine, properties)) =
        engine.zip(description.engine_properties.get(&cluster.engine)).filter(|_| is_managed)
    else {
        return AwaitingUpdates::default();
    };
    let seen: Vec<(&Node, NodeObservation)> =
        nodes.into_iter().map(|node| (node, app.observed(&node.id))).collect();
    let nodes: Vec<(&Node, &NodeObservation)> =
        seen.iter().map(|(node, seen)| (*node, seen)).collect();
    // The cluster's version also has the IDs of the builds that its engine needs, such as Java. All
    // known builds with their names are added, so that their updates are found too.
    let mut builds = engine.builds.clone();
    let is_needed =
        |build: &&EngineBuild| build.name != engine.name && cluster.version.contains(&build.id);
    let known = app.known_builds.lock();
    for needed in known.iter().filter(is_needed) {
        builds.extend(known.iter().filter(|build| build.name == needed.name).cloned());
    }
    updates::pending(cluster, &nodes, engine, properties, &builds)
}
