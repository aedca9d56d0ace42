//! Recognises a replica that has more than its primary, so that no rebuild deletes the better copy.

use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    node::{EngineState, Node, NodeRole, Observed},
};

/// A connected replica only seems ahead, as the two are not probed at the same moment.
pub fn is_ahead(id: &NodeId, replica: &Observed, primary: &Observed) -> bool {
    let lead = primary.position.as_ref().zip(replica.position.as_ref()).and_then(|(primary, replica)| primary.behind(replica));
    primary.held_back_for.contains(id) || replica.link_up == Some(false) && lead > Some(0)
}

/// A fenced node was given up already.
pub fn may_rebuild(cluster: &str, node: &Node, seen: &Observed) -> Result<()> {
    if !seen.is_ahead || node.is_fenced() {
        return Ok(());
    }
    let sentence =
        format!("{} has writes that the primary lacks, and a resync would delete them. {}", node.name, way_out(cluster, &node.name));
    Err(Error::conflict(ErrorCode::BetterCandidate, sentence))
}

/// Whether a node that should be a replica accepts writes. Positions cannot tell whether it has any, as the histories have parted.
pub fn is_writable_replica(role: NodeRole, node: &Node, seen: &Observed) -> bool {
    role == NodeRole::Replica && !node.is_fenced() && seen.state == EngineState::Ready && seen.role == Some(NodeRole::Primary)
}

pub fn writable_refusal(cluster: &str, node: &str) -> Error {
    let sentence = format!("{node} is writable and may have writes of its own, which a resync would delete");
    Error::conflict(ErrorCode::NotAReplica, format!("{sentence}. {}", writable_way_out(cluster, node)))
}

pub fn writable_way_out(cluster: &str, node: &str) -> String {
    format!(
        "To save its writes, dump them at the URL that `mainstay agent open-node {node}` prints on its host. Then replace it with `mainstay \
         node remove {cluster} {node}` and `mainstay node add {cluster}`"
    )
}

pub fn way_out(cluster: &str, replica: &str) -> String {
    format!(
        "To keep these writes, run `mainstay node promote {cluster} {replica} --allow-data-loss` (the flag is about what only the \
         primary had); to give them up, run `mainstay node remove {cluster} {replica}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Time, node::Position};

    #[test]
    fn a_replica_that_accepts_writes_is_told_from_all_other_nodes() {
        use mainstay_model::{ClusterId, cluster::SocketAddress, node::NodeStatus};
        let rows = [
            (NodeRole::Replica, None, EngineState::Ready, NodeRole::Primary, true),
            (NodeRole::Replica, None, EngineState::Ready, NodeRole::Replica, false),
            (NodeRole::Replica, None, EngineState::Crashed, NodeRole::Primary, false),
            (NodeRole::Replica, Some(NodeStatus::Fenced), EngineState::Ready, NodeRole::Primary, false),
            (NodeRole::Primary, None, EngineState::Ready, NodeRole::Primary, false),
        ];
        for (role, phase, state, seen_role, expected) in rows {
            let address = SocketAddress { host: String::new(), port: 1 };
            let (id, cluster) = (NodeId::new(), ClusterId::new());
            let node = Node { id, cluster, name: "shop-2".into(), number: 2, host: None, address, phase, created_at: Time(0) };
            let seen = Observed { state, role: Some(seen_role), ..Observed::unknown(Time(0), "") };
            assert_eq!(is_writable_replica(role, &node, &seen), expected, "{role:?} {phase:?} {state:?} {seen_role:?}");
        }
    }

    #[test]
    fn a_replica_is_ahead_if_it_is_cut_off_with_more_or_the_primary_is_held_back_for_it() {
        let id = NodeId::new();
        let at = |history: &str, bytes, link_up| Observed {
            position: Some(Position::in_bytes(history, "", bytes)),
            link_up,
            ..Observed::unknown(Time(0), "")
        };
        for (history, bytes, link_up, expected) in
            [("h", 101, false, true), ("h", 100, false, false), ("h", 101, true, false), ("g", 101, false, false)]
        {
            assert_eq!(is_ahead(&id, &at(history, bytes, Some(link_up)), &at("h", 100, None)), expected, "{history} {bytes} {link_up}");
        }
        let unknown = Observed::unknown(Time(0), "");
        assert!(is_ahead(&id, &unknown, &Observed { held_back_for: vec![id.clone()], ..unknown.clone() }));
        assert!(!is_ahead(&id, &at("h", 101, Some(false)), &unknown));
    }
}
