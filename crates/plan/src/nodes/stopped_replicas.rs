//! Replicas that have stopped for an error and will not catch up by themselves. They get no reads.

use mainstay_model::{
    NodeId,
    node::{Node, NodeObservation},
};

/// Why the replica has stopped. `cluster` has the probes of all nodes, as only a primary knows
/// which WAL it has deleted.
pub fn reason<'a>(
    node: &Node,
    observation: &NodeObservation,
    mut cluster: impl Iterator<Item = &'a NodeObservation>,
) -> Option<String> {
    if observation.link_up == Some(true) {
        return None;
    }
    let is_lost = cluster.any(|other| other.health.lost_replicas.contains(&node.name));
    let lost = is_lost.then(|| "the primary has deleted WAL that the replica needs".to_string());
    observation.apply_error.clone().or_else(|| observation.health.receive_error.clone()).or(lost)
}

/// Whether this probe may show that a replica is disconnected or has stopped. Without such a probe,
/// all replicas get reads.
pub fn shows_trouble(observation: &NodeObservation) -> bool {
    observation.link_up == Some(false)
        || observation.apply_error.is_some()
        || observation.health.receive_error.is_some()
        || !observation.health.lost_replicas.is_empty()
}

/// Returns the stopped replicas. `nodes` are all nodes of a cluster with their probes.
pub fn all(nodes: &[(&Node, NodeObservation)]) -> Vec<NodeId> {
    let stopped = nodes.iter().filter(|(node, observation)| {
        reason(node, observation, nodes.iter().map(|(_, other)| other)).is_some()
    });
    stopped.map(|(node, _)| node.id.clone()).collect()
}

/// The replicas that the read-only endpoint has to leave out, or `None` if it needs no change. One
/// that is left out gets reads again only when it is known to be connected.
pub fn without_reads(
    replicas: &[(&Node, NodeObservation)],
    stopped: &[NodeId],
    gets_reads: impl Fn(&Node) -> bool,
) -> Option<Vec<NodeId>> {
    let should_get_reads = |node: &Node, observation: &NodeObservation| {
        !stopped.contains(&node.id) && (gets_reads(node) || observation.link_up == Some(true))
    };
    let needs_change = replicas
        .iter()
        .any(|(node, observation)| should_get_reads(node, observation) != gets_reads(node));
    let left_out =
        replicas.iter().filter(|(node, observation)| !should_get_reads(node, observation));
    needs_change.then(|| left_out.map(|(node, _)| node.id.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::node;
    use mainstay_model::node::{EngineState, NodeRole};

    #[test]
    fn a_replica_has_stopped_only_for_an_error() {
        for (link_up, apply_error, is_lost, has_stopped) in [
            (Some(false), None, false, false),
            (Some(false), Some("Duplicate entry"), false, true),
            (Some(false), None, true, true),
            (Some(true), None, true, false),
        ] {
            let mut primary = node(NodeRole::Primary, None, EngineState::Ready);
            let replica = node(NodeRole::Replica, None, EngineState::Ready);
            primary.seen.health.lost_replicas.extend(is_lost.then(|| replica.node.name.clone()));
            let observation = NodeObservation {
                link_up,
                apply_error: apply_error.map(Into::into),
                ..replica.seen.clone()
            };
            let stopped =
                all(&[(&primary.node, primary.seen.clone()), (&replica.node, observation)]);
            assert_eq!(
                stopped.contains(&replica.node.id),
                has_stopped,
                "{link_up:?} {apply_error:?} {is_lost}"
            );
        }
    }

    #[test]
    fn a_replica_gets_reads_again_only_when_it_is_connected() {
        for (has_stopped, link_up, gets_reads, left_out) in [
            (false, Some(true), true, None),
            (false, Some(false), true, None),
            (true, Some(false), true, Some(1)),
            (true, Some(false), false, None),
            (false, None, false, None),
            (false, Some(true), false, Some(0)),
        ] {
            let replica = node(NodeRole::Replica, None, EngineState::Ready);
            let stopped = Vec::from_iter(has_stopped.then(|| replica.node.id.clone()));
            let replicas = [(&replica.node, NodeObservation { link_up, ..replica.seen.clone() })];
            let found = without_reads(&replicas, &stopped, |_| gets_reads);
            assert_eq!(
                found.map(|nodes| nodes.len()),
                left_out,
                "{has_stopped} {link_up:?} {gets_reads}"
            );
        }
    }
}
