//! Adds a node's membership in its multi-primary cluster to a probe.

use mainstay_drivers::{
    engine::{Engine, Exposure, Node, NodePlan},
    multi_primary::QuorumStatus,
};
use mainstay_model::{
    Time,
    node::{EngineState, NodeObservation, NodeRole},
};

/// How a node of a multi-primary cluster starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartMode {
    /// The node joins the other nodes that accept writes, if there are any.
    Normal,
    /// The node bootstraps a cluster that others join.
    Bootstrap,
}

impl StartMode {
    /// Returns the mode for the first node of a new cluster.
    pub fn for_first_node(plan: &NodePlan) -> StartMode {
        if plan.peers.is_some() { StartMode::Bootstrap } else { StartMode::Normal }
    }
}

/// Probes a node. A member that runs but has no quorum does not count as ready.
pub(crate) async fn probe(engine: &dyn Engine, node: &Node, now: Time) -> NodeObservation {
    let observation = engine.probe(node, now).await;
    let is_member = node.plan.peers.is_some()
        && node.exposure == Exposure::Served
        && observation.state == EngineState::Ready;
    match engine.capabilities().multi_primary.filter(|_| is_member) {
        Some(multi_primary) => match multi_primary.membership(node).await {
            Ok(membership) => with_membership(observation, membership),
            Err(e) => NodeObservation::unknown(now, e),
        },
        None => observation,
    }
}

fn with_membership(observation: NodeObservation, membership: QuorumStatus) -> NodeObservation {
    NodeObservation {
        state: if membership.serves { EngineState::Ready } else { EngineState::Starting },
        role: Some(NodeRole::Primary),
        link_up: Some(membership.serves),
        replicas: membership.others,
        position: membership.position.or(observation.position),
        detail: membership.detail.or(observation.detail),
        ..observation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_the_majority_does_not_serve() {
        let observation = NodeObservation {
            state: EngineState::Ready,
            detail: None,
            ..NodeObservation::unknown(Time(0), "")
        };
        let with = |serves| QuorumStatus {
            serves,
            others: vec!["shop-2".into()],
            position: None,
            detail: None,
        };
        let good = with_membership(observation.clone(), with(true));
        let lost = with_membership(observation, with(false));
        assert_eq!(
            (good.state, good.role, good.replicas.len()),
            (EngineState::Ready, Some(NodeRole::Primary), 1)
        );
        assert_eq!((lost.state, lost.link_up), (EngineState::Starting, Some(false)));
    }
}
