//! Decides whether the data of a node exists elsewhere too. Whatever is not known counts against
//! its deletion.

use crate::nodes::better_copy;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Result, Time,
    node::{EngineState, Node, NodeObservation, NodeRole},
};
use serde::{Deserialize, Serialize};

/// Whether the data of a node exists elsewhere too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Coverage {
    /// A node that stays has all of its writes.
    Covered,
    /// What only this node had is lost already, or was announced as lost when another node took
    /// over.
    GivenUp,
    /// Names what would be lost.
    OnlyCopy(String),
    /// Says why nobody can tell.
    Unknown(String),
}

impl Coverage {
    /// A sentence about what a deletion of the node's data would risk. `None` if it risks nothing
    /// new.
    pub fn risk(&self, node: &str) -> Option<String> {
        match self {
            Coverage::Covered | Coverage::GivenUp => None,
            Coverage::OnlyCopy(data) => Some(format!("{node} has the only copy of {data}")),
            Coverage::Unknown(why) => {
                Some(format!("{node} may have writes that no other node has, as {why}"))
            }
        }
    }

    /// An error unless the node can be deleted without a new loss.
    pub fn allow_removal(&self, node: &str) -> Result<()> {
        let Some(risk) = self.risk(node) else { return Ok(()) };
        let code = if matches!(self, Coverage::OnlyCopy(_)) {
            ErrorCode::OnlyCopy
        } else {
            ErrorCode::CoverageUnknown
        };
        let anyway = ActionKind::OptionRemoveWithDataLoss.target(node);
        let hint = format!("to remove it anyway, use {}", anyway.command);
        Err(Error::conflict(code, risk).with_hint(hint).with_action(anyway))
    }
}

/// What is known of a replica and its primary.
pub struct Replica<'a> {
    pub node: &'a Node,
    pub seen: &'a NodeObservation,
    pub primary: &'a NodeObservation,
    /// When the replica was last seen connected to its primary.
    pub connected_at: Option<Time>,
    pub failed_over_at: Option<Time>,
}

/// The coverage of a replica. One that is not connected is covered if its primary has the same
/// history, and has neither crashed nor been replaced since the two were last connected. The first
/// matching arm decides.
pub fn replica_coverage(
    Replica { node, seen, primary, connected_at, failed_over_at }: &Replica,
) -> Coverage {
    let unknown = |why: &str| Coverage::Unknown(why.into());
    let primary_has_data =
        primary.is_serving() || primary.state == EngineState::Stopped && !primary.needs_data();
    let incidents = [primary.crash.as_ref().map(|crash| crash.at), *failed_over_at];
    let histories = seen
        .position
        .as_ref()
        .zip(primary.position.as_ref())
        .map(|(own, of_primary)| (&own.history, &of_primary.history));
    match coverage_without_data(seen) {
        Some(coverage) => coverage,
        None if seen.is_ahead && !node.is_fenced() => {
            Coverage::OnlyCopy("writes that the primary lacks".into())
        }
        None if !primary_has_data => unknown("the primary does not answer"),
        None if node.is_fenced() => Coverage::GivenUp,
        None if better_copy::is_writable_replica(NodeRole::Replica, node, seen) => {
            unknown("it accepts writes of its own")
        }
        None if seen.state == EngineState::Ready && seen.link_up == Some(true) => Coverage::Covered,
        None if histories.is_some_and(|(own, of_primary)| own != of_primary) => {
            unknown("its history differs from the primary's")
        }
        None if incidents.into_iter().max().flatten() > *connected_at => {
            unknown("the primary has failed since the two were last connected")
        }
        None => Coverage::Covered,
    }
}

/// The coverage of a node in a multi-primary cluster. `sole_copies` names the data that only this
/// node has, according to a node that serves and stays; it is `None` if there is no such node.
/// Missing data that the others still wait for is not given up yet: its disk may come back.
pub fn member_coverage(
    node: &Node,
    seen: &NodeObservation,
    sole_copies: Option<Result<Option<String>>>,
) -> Coverage {
    match (coverage_without_data(seen), sole_copies) {
        (Some(coverage), None | Some(Ok(None))) => coverage,
        (None, None) => Coverage::Unknown("no other node serves clients".into()),
        (coverage, Some(_)) if node.is_fenced() => coverage.unwrap_or(Coverage::GivenUp),
        (None, Some(Ok(None))) => Coverage::Covered,
        (None, Some(Ok(Some(data)))) => Coverage::OnlyCopy(data),
        (Some(_), Some(Ok(Some(data)))) => {
            Coverage::Unknown(format!("its data is missing, and the other nodes wait for {data}"))
        }
        (_, Some(Err(e))) => Coverage::Unknown(e.message),
    }
}

/// The coverage of a node that has no data, so that its deletion loses nothing. `None` if it has
/// data.
fn coverage_without_data(seen: &NodeObservation) -> Option<Coverage> {
    seen.needs_data().then_some(if seen.is_data_lost {
        Coverage::GivenUp
    } else {
        Coverage::Covered
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::node;
    use EngineState::{Crashed, Ready, Stopped, Unknown};
    use mainstay_model::node::{Crash, NodeStatus, WalPosition};

    fn word(coverage: &Coverage) -> &'static str {
        match coverage {
            Coverage::Covered => "covered",
            Coverage::GivenUp => "given up",
            Coverage::OnlyCopy(_) => "only copy",
            Coverage::Unknown(_) => "unknown",
        }
    }

    #[test]
    fn a_replica_is_covered_only_if_its_primary_is_known_to_have_its_writes() {
        let primary = |state| NodeObservation {
            position: Some(WalPosition::from_bytes("h", "", 9)),
            ..node(NodeRole::Primary, None, state).seen
        };
        let replica = |state, link_up| NodeObservation {
            link_up,
            ..node(NodeRole::Replica, None, state).seen
        };
        let crashed_at = |at| NodeObservation {
            crash: Some(Crash { at: Time(at), detail: String::new(), is_noticed_late: false }),
            ..primary(Ready)
        };
        let connected = replica(Ready, Some(true));
        let dead = replica(Crashed, None);
        let cut_off = replica(Ready, Some(false));
        for (data, seen, primary, expected) in [
            ("connected", connected.clone(), crashed_at(9), "covered"),
            ("dead, and the primary has served ever since", dead.clone(), crashed_at(4), "covered"),
            ("dead, and the primary has crashed since", dead.clone(), crashed_at(6), "unknown"),
            ("both are stopped", replica(Stopped, None), primary(Stopped), "covered"),
            ("the primary is dead", cut_off.clone(), primary(Crashed), "unknown"),
            ("the primary does not answer", connected, primary(Unknown), "unknown"),
            (
                "the primary has lost its data",
                dead.clone(),
                NodeObservation { is_data_lost: true, ..primary(Stopped) },
                "unknown",
            ),
            (
                "ahead",
                NodeObservation { is_ahead: true, ..cut_off.clone() },
                primary(Ready),
                "only copy",
            ),
            (
                "writable",
                NodeObservation { role: Some(NodeRole::Primary), ..cut_off.clone() },
                primary(Ready),
                "unknown",
            ),
            (
                "of another history",
                NodeObservation { position: Some(WalPosition::from_bytes("g", "", 1)), ..cut_off },
                primary(Ready),
                "unknown",
            ),
            (
                "without data",
                NodeObservation { missing: true, ..dead.clone() },
                primary(Crashed),
                "covered",
            ),
            (
                "with remains of its data",
                NodeObservation { is_data_lost: true, ..dead },
                primary(Crashed),
                "given up",
            ),
        ] {
            let node = node(NodeRole::Replica, None, Ready).node;
            let found = replica_coverage(&Replica {
                node: &node,
                seen: &seen,
                primary: &primary,
                connected_at: Some(Time(5)),
                failed_over_at: None,
            });
            assert_eq!(word(&found), expected, "{data}");
        }
    }

    #[test]
    fn a_fenced_node_is_given_up_only_while_its_successor_has_data() {
        let fenced = node(NodeRole::Replica, Some(NodeStatus::Fenced), Stopped);
        for (state, expected) in [(Ready, "given up"), (Crashed, "unknown")] {
            let primary = node(NodeRole::Primary, None, state).seen;
            let replica = Replica {
                node: &fenced.node,
                seen: &fenced.seen,
                primary: &primary,
                connected_at: None,
                failed_over_at: Some(Time(1)),
            };
            assert_eq!(word(&replica_coverage(&replica)), expected, "{state:?}");
        }
    }

    #[test]
    fn one_of_several_primaries_is_covered_only_by_the_word_of_a_node_that_serves() {
        let dead = node(NodeRole::Primary, None, Crashed);
        for (said, expected) in [
            (Some(Ok(None)), "covered"),
            (Some(Ok(Some("shards of the indices logs".into()))), "only copy"),
            (Some(Err(Error::timed_out("it is slow"))), "unknown"),
            (None, "unknown"),
        ] {
            assert_eq!(word(&member_coverage(&dead.node, &dead.seen, said)), expected);
        }
    }

    #[test]
    fn lost_data_is_not_given_up_while_the_other_nodes_wait_for_it() {
        let dead = node(NodeRole::Primary, None, Crashed);
        let emptied = NodeObservation { is_data_lost: true, ..dead.seen };
        for (said, expected) in [
            (Some(Ok(None)), "given up"),
            (Some(Ok(Some("messages of 2 partitions".into()))), "unknown"),
            (Some(Err(Error::timed_out("it is slow"))), "unknown"),
            (None, "given up"),
        ] {
            assert_eq!(word(&member_coverage(&dead.node, &emptied, said)), expected);
        }
    }
}
