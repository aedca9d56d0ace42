//! Adds a node's membership in its multi-primary cluster to a probe.

use mainstay_drivers::{
    engine::{Engine, Exposure, Node, NodePlan},
    multi_primary::QuorumStatus,
};
use mainstay_model::{
    Time,
    node::{EngineState, NodeObservation, NodeRole},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// Where there are other nodes that accept writes, it looks for them.
    Usual,
    /// It begins a cluster that others join.
    First,
}

impl Start {
    /// Of a node that has no others yet.
    pub fn first_of(plan: &NodePlan) -> Start {
        if plan.peers.is_some() { Start::First } else { Start::Usual }
    }
}

/// A server that works may still be without the others, and then it does not serve.
pub(crate) async fn probe(engine: &dyn Engine, node: &Node, now: Time) -> NodeObservation {
    let seen = engine.probe(node, now).await;
    let is_member = node.plan.peers.is_some()
        && node.exposure == Exposure::Served
        && seen.state == EngineState::Ready;
    match engine.capabilities().multi_primary.filter(|_| is_member) {
        Some(members) => match members.membership(node).await {
            Ok(membership) => with_membership(seen, membership),
            Err(e) => NodeObservation::unknown(now, e.message),
        },
        None => seen,
    }
}

fn with_membership(seen: NodeObservation, membership: QuorumStatus) -> NodeObservation {
    NodeObservation {
        state: if membership.serves { EngineState::Ready } else { EngineState::Starting },
        role: Some(NodeRole::Primary),
        link_up: Some(membership.serves),
        replicas: membership.others,
        position: membership.position.or(seen.position),
        detail: membership.detail.or(seen.detail),
        ..seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_the_majority_does_not_serve() {
        let seen = NodeObservation {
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
        let good = with_membership(seen.clone(), with(true));
        let lost = with_membership(seen, with(false));
        assert_eq!(
            (good.state, good.role, good.replicas.len()),
            (EngineState::Ready, Some(NodeRole::Primary), 1)
        );
        assert_eq!((lost.state, lost.link_up), (EngineState::Starting, Some(false)));
    }
}
