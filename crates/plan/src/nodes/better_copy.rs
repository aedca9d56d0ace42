//! Detects a replica that has more data than its primary, so that no rebuild deletes that data.

use mainstay_model::{
    NodeId,
    node::{EngineState, Node, NodeObservation, NodeRole},
};

/// Whether the replica has more data than its primary: the primary reports that, or the replica is
/// disconnected and at a later position. A connected replica can only seem ahead, as the two are
/// not probed at the same moment.
pub fn is_ahead(id: &NodeId, replica: &NodeObservation, primary: &NodeObservation) -> bool {
    let lead = primary
        .position
        .as_ref()
        .zip(replica.position.as_ref())
        .and_then(|(primary, replica)| primary.bytes_behind(replica));
    primary.replicas_ahead.contains(id) || replica.link_up == Some(false) && lead > Some(0)
}

/// Whether a node that should be a replica accepts writes. Its position cannot tell whether it has
/// writes of its own, as its history differs from the primary's.
pub fn is_writable_replica(role: NodeRole, node: &Node, observation: &NodeObservation) -> bool {
    role == NodeRole::Replica
        && !node.is_fenced()
        && observation.state == EngineState::Ready
        && observation.role == Some(NodeRole::Primary)
}

/// How the writes of a replica that accepts some are saved.
pub fn how_to_save_writes(node: &str) -> String {
    format!(
        "to save its writes, dump them at the URL that `mainstay agent open-node {node}` prints on its host"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Time, node::WalPosition};

    #[test]
    fn a_replica_that_accepts_writes_is_told_from_all_other_nodes() {
        use mainstay_model::{ClusterId, cluster::SocketAddress, node::NodeStatus};
        let rows = [
            (NodeRole::Replica, None, EngineState::Ready, NodeRole::Primary, true),
            (NodeRole::Replica, None, EngineState::Ready, NodeRole::Replica, false),
            (NodeRole::Replica, None, EngineState::Crashed, NodeRole::Primary, false),
            (
                NodeRole::Replica,
                Some(NodeStatus::Fenced),
                EngineState::Ready,
                NodeRole::Primary,
                false,
            ),
            (NodeRole::Primary, None, EngineState::Ready, NodeRole::Primary, false),
        ];
        for (role, phase, state, seen_role, expected) in rows {
            let address = SocketAddress { host: String::new(), port: 1 };
            let id = NodeId::new();
            let cluster = ClusterId::new();
            let node = Node {
                id,
                cluster,
                name: "shop-2".into(),
                number: 2,
                host: None,
                address,
                phase,
                unverified: None,
                created_at: Time(0),
            };
            let observation = NodeObservation {
                state,
                role: Some(seen_role),
                ..NodeObservation::unknown(Time(0), "")
            };
            assert_eq!(
                is_writable_replica(role, &node, &observation),
                expected,
                "{role:?} {phase:?} {state:?} {seen_role:?}"
            );
        }
    }

    #[test]
    fn a_replica_is_ahead_if_it_is_cut_off_with_more_or_the_primary_is_held_back_for_it() {
        let id = NodeId::new();
        let at = |history: &str, bytes, link_up| NodeObservation {
            position: Some(WalPosition::from_bytes(history, "", bytes)),
            link_up,
            ..NodeObservation::unknown(Time(0), "")
        };
        for (history, bytes, link_up, expected) in [
            ("h", 101, false, true),
            ("h", 100, false, false),
            ("h", 101, true, false),
            ("g", 101, false, false),
        ] {
            assert_eq!(
                is_ahead(&id, &at(history, bytes, Some(link_up)), &at("h", 100, None)),
                expected,
                "{history} {bytes} {link_up}"
            );
        }
        let unknown = NodeObservation::unknown(Time(0), "");
        assert!(is_ahead(
            &id,
            &unknown,
            &NodeObservation { replicas_ahead: vec![id.clone()], ..unknown.clone() }
        ));
        assert!(!is_ahead(&id, &at("h", 101, Some(false)), &unknown));
    }
}
