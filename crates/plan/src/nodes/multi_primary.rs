//! Decisions about multi-primary clusters: which node bootstraps the cluster after all were
//! stopped, and which node may leave.

use mainstay_model::{
    Error, ErrorCode, NodeId, Result,
    node::{EngineState, Node, NodeObservation, WalPosition},
};

/// The errors of nodes that have only a partial copy of another node's data.
const PARTIAL_COPY_CODES: [ErrorCode; 2] = [ErrorCode::NotInitialised, ErrorCode::CopyIncomplete];

/// Warns that an even number of nodes survives no more crashes than one node less.
pub fn node_count_warning(nodes: u32) -> Option<String> {
    let survives = |failed: u32| {
        format!(
            "{nodes} nodes survive the crash of {failed}, as many as {} nodes do; choose an odd number",
            nodes - 1
        )
    };
    match nodes {
        2 => Some("with two nodes, the crash of one stops writes on the other, which has no majority; choose at least three".into()),
        _ if nodes.is_multiple_of(2) => Some(survives(nodes / 2 - 1)),
        _ => None,
    }
}

/// Fails if a node does not answer: it may still serve clients, and a cluster that serves must not
/// be bootstrapped again.
pub fn require_all_answer(cluster: &str, probes: &[(&Node, NodeObservation)]) -> Result<()> {
    let is_silent = |(node, observation): &&(&Node, NodeObservation)| {
        !node.is_fenced() && !observation.missing && observation.state == EngineState::Unknown
    };
    let Some((node, observation)) = probes.iter().find(is_silent) else { return Ok(()) };
    let name = &node.name;
    let why = observation.detail.as_deref().unwrap_or("no answer");
    let sentence = format!(
        "it is unknown whether {name} serves clients, so {cluster} is not started anew: {why}"
    );
    Err(Error::unavailable(ErrorCode::NodeSilent, sentence))
}

/// Returns the node with the newest data, or the first of several. Fails unless the position of
/// every node is known, because a node that is left out may have writes that no other node has.
/// Only a node with an unfinished copy is ignored, as it has no writes of its own.
pub fn node_with_newest_data<'a>(
    cluster: &str,
    positions: &[(&'a Node, Result<WalPosition>)],
) -> Result<&'a Node> {
    let refuse = |why: String| {
        Err(Error::conflict(
            ErrorCode::NewestUnknown,
            format!("the node with the newest data must start first, but {why}"),
        ))
    };
    let mut known = vec![];
    for (node, position) in positions {
        let name = &node.name;
        match position {
            Ok(position) => known.push((*node, position)),
            Err(e) if PARTIAL_COPY_CODES.contains(&e.code) => {}
            Err(e) => {
                return refuse(format!(
                    "it is unknown how new the data of {name} is: {}",
                    e.message
                ));
            }
        }
    }
    let Some((first, newest)) = known.first().copied() else {
        return refuse(format!("cluster {cluster} has no node with complete data"));
    };
    if let Some((other, _)) = known.iter().find(|(_, position)| position.history != newest.history)
    {
        let first_name = &first.name;
        let other_name = &other.name;
        return refuse(format!(
            "{first_name} and {other_name} have data of different histories, which cannot be compared"
        ));
    }
    // The order is reversed because `max_by_key` returns the last of equal elements.
    Ok(known
        .iter()
        .rev()
        .max_by_key(|(_, position)| position.bytes)
        .map_or(first, |(node, _)| *node))
}

/// Fails if `node` is the only node, or if it serves and no majority of the remaining nodes does.
/// `nodes` has the name of each node and whether it serves.
pub fn require_majority_without(node: &str, nodes: &[(&str, bool)]) -> Result<()> {
    let others: Vec<_> = nodes.iter().filter(|(name, _)| *name != node).collect();
    let serves = nodes.iter().any(|(name, serves)| *name == node && *serves);
    let refuse = |why: String| {
        Err(Error::conflict(ErrorCode::MajorityLost, format!("{node} cannot be removed: {why}")))
    };
    if others.is_empty() {
        return refuse("it is the only node; delete the cluster instead".into());
    }
    let missing: Vec<&str> =
        others.iter().filter(|(_, serves)| !serves).map(|(name, _)| *name).collect();
    let others_have_majority = (others.len() - missing.len()) * 2 > others.len();
    match serves && !others_have_majority {
        true => refuse(format!(
            "the remaining nodes would have no majority, because {} do not run; start or remove them first",
            missing.join(", ")
        )),
        false => Ok(()),
    }
}

/// The nodes that clients should not be sent to while others serve. A node that does not answer its
/// probe is not among them as long as the other nodes still see it.
pub fn absent_nodes(probes: &[(&Node, NodeObservation)]) -> Vec<NodeId> {
    let serving: Vec<_> = probes
        .iter()
        .map(|(_, observation)| observation)
        .filter(|observation| observation.state == EngineState::Ready)
        .collect();
    let is_absent = |node: &Node, observation: &NodeObservation| match observation.state {
        EngineState::Ready => false,
        EngineState::Unknown => {
            !observation.slow && !serving.iter().any(|other| other.replicas.contains(&node.name))
        }
        EngineState::Starting | EngineState::Stopped | EngineState::Crashed => true,
    };
    probes
        .iter()
        .filter(|(node, observation)| !serving.is_empty() && is_absent(node, observation))
        .map(|(node, _)| node.id.clone())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: i64) -> Node {
        let value = serde_json::json!({
            "id": mainstay_model::NodeId::new(), "cluster": mainstay_model::ClusterId::new(), "name": format!("shop-{number}"),
            "number": number, "address": { "host": "127.0.0.1", "port": 1 }, "phase": null, "created_at": mainstay_model::Time(0),
        });
        serde_json::from_value(value).unwrap()
    }

    fn at(history: &str, bytes: u64) -> Result<WalPosition> {
        Ok(WalPosition::from_bytes(history, bytes.to_string(), bytes))
    }

    #[test]
    fn the_newest_begins_and_nobody_guesses() {
        let nodes = [node(1), node(2), node(3)];
        let with = |positions: [Result<WalPosition>; 3]| {
            let found: Vec<_> = nodes.iter().zip(positions).collect();
            node_with_newest_data("shop", &found).map(|n| n.name.clone())
        };
        assert_eq!(with([at("h", 7), at("h", 9), at("h", 8)]).unwrap(), "shop-2");
        assert_eq!(
            with([at("h", 9), at("h", 9), at("h", 8)]).unwrap(),
            "shop-1",
            "clients are sent there"
        );
        let unknown = with([
            at("h", 7),
            Err(Error::unavailable("gone".into(), "its disk is missing")),
            at("h", 8),
        ])
        .unwrap_err();
        assert!(unknown.code == "newest_unknown", "{unknown}");
        assert!(unknown.message.contains("the data of shop-2"), "{unknown}");
        assert!(
            with([at("h", 7), at("x", 9), at("h", 8)])
                .unwrap_err()
                .message
                .contains("shop-1 and shop-2")
        );
        assert_eq!(node_with_newest_data("shop", &[]).unwrap_err().code, "newest_unknown");
        let copy = |code: &str| Err(Error::conflict(code.into(), "it was being copied"));
        assert_eq!(
            with([copy("not_initialised"), at("h", 7), copy("copy_incomplete")]).unwrap(),
            "shop-2",
            "others have what it lacks"
        );
    }

    #[test]
    fn a_node_that_may_serve_is_left_alone() {
        let one = node(1);
        let two = node(2);
        let silent =
            NodeObservation::unknown(mainstay_model::Time(0), "clients use all connections");
        let stopped = NodeObservation { state: EngineState::Stopped, ..silent.clone() };
        let missing = NodeObservation { missing: true, ..silent.clone() };
        assert!(require_all_answer("shop", &[(&one, stopped.clone()), (&two, missing)]).is_ok());
        let refused = require_all_answer("shop", &[(&one, stopped), (&two, silent)]).unwrap_err();
        assert!(refused.message.contains("shop-2"), "{refused}");
        assert!(refused.message.contains("clients use all connections"), "{refused}");
    }

    #[test]
    fn an_even_number_of_nodes_is_told_of() {
        let said = [1, 2, 3, 4, 5].map(node_count_warning);
        assert_eq!(said.each_ref().map(Option::is_some), [false, true, false, true, false]);
        assert!(
            said[3]
                .as_ref()
                .unwrap()
                .starts_with("4 nodes survive the crash of 1, as many as 3 nodes do")
        );
    }

    #[test]
    fn a_node_leaves_where_the_others_are_a_majority() {
        for (node, nodes, may) in [
            ("a", vec![("a", true), ("b", true), ("c", true)], true),
            ("a", vec![("a", true), ("b", true)], true),
            ("a", vec![("a", true), ("b", true), ("c", false)], false),
            ("c", vec![("a", true), ("b", true), ("c", false)], true),
            ("c", vec![("a", false), ("b", false), ("c", false)], true),
            ("a", vec![("a", true)], false),
        ] {
            assert_eq!(require_majority_without(node, &nodes).is_ok(), may, "{node} of {nodes:?}");
        }
    }
}
