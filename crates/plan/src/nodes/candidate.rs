//! Decides whether a node can be promoted, and whether a backup can read from it.
//!
//! A *history* is like a timeline of PostgreSQL. Positions are comparable only within one history.

pub use mainstay_model::output::{DataLoss, apply_error_message};

use crate::clusters::status::STALE_SECONDS;
use mainstay_model::{
    ActionKind, Error, ErrorCode, NodeId, Result, Time,
    cluster::Cluster,
    node::{EngineState, Node, NodeObservation, NodeRole, WalPosition},
};
use std::cmp::Reverse;

/// Whether the error of [`require_promotable`] is only about data loss, so that
/// [`forced_promotion_loss`] may ignore it.
pub fn is_about_loss(refused: &Error) -> bool {
    matches!(
        refused.code,
        ErrorCode::PrimaryUnreachable
            | ErrorCode::CandidateDisconnected
            | ErrorCode::PositionUnknown
            | ErrorCode::CandidateBehind
    )
}

/// Returns the candidate's lag in bytes if it can be promoted without a loss of data. Fails if it
/// is unhealthy, more than `max_lag` behind, or has another history. The codes that are passed to
/// `refuse_loss` must be those of [`is_about_loss`].
pub fn require_promotable(
    name: &str,
    candidate: &NodeObservation,
    primary: &NodeObservation,
    max_lag: u64,
) -> Result<u64> {
    let refuse = |code: ErrorCode, why: String| {
        Err(Error::conflict(code, format!("{name} cannot be promoted: {why}")))
    };
    let refuse_loss = |code: ErrorCode, why: String| {
        let anyway = ActionKind::OptionPromoteWithDataLoss.target(name);
        let why = format!(
            "{why}; use {} to promote it anyway (you see the possible data loss first)",
            anyway.command
        );
        refuse(code, why).map_err(|e: Error| e.with_action(anyway))
    };
    if candidate.state != EngineState::Ready {
        return refuse(
            ErrorCode::CandidateUnhealthy,
            format!("it is {:?}{}", candidate.state, detail(candidate)).to_lowercase(),
        );
    }
    if candidate.role == Some(NodeRole::Primary) {
        return refuse(
            ErrorCode::CandidateDiverged,
            "the database on it accepts writes, so its data may differ from the primary's".into(),
        );
    }
    if let Some(error) = &candidate.apply_error {
        return refuse_loss(ErrorCode::CandidateDisconnected, apply_error_message(error));
    }
    if primary.state != EngineState::Ready {
        let why = format!(
            "the primary does not answer{}, so it is unknown how many recent writes this replica \
             is missing",
            detail(primary)
        );
        return refuse_loss(ErrorCode::PrimaryUnreachable, why);
    }
    if candidate.link_up != Some(true) {
        return refuse_loss(
            ErrorCode::CandidateDisconnected,
            "it is not connected to the primary".into(),
        );
    }
    let (Some(candidate_position), Some(primary_position)) =
        (&candidate.position, &primary.position)
    else {
        return refuse_loss(
            ErrorCode::PositionUnknown,
            "its replication position is unknown".into(),
        );
    };
    match candidate_position.bytes_behind(primary_position) {
        None => refuse(
            ErrorCode::CandidateDiverged,
            format!(
                "its history (timeline) is {}, but the primary's is {}",
                candidate_position.history, primary_position.history
            ),
        ),
        Some(lag) if lag > max_lag => refuse_loss(
            ErrorCode::CandidateBehind,
            format!("it is {lag} bytes behind the primary; {max_lag} are allowed"),
        ),
        Some(lag) => Ok(lag),
    }
}

/// An error if the node's data is trusted less than that of `other`, which has all of its writes.
/// Data is trusted less while it is verified after a rewind, and least if it is damaged.
pub fn require_equal_trust(node: &Node, other: &Node) -> Result<()> {
    if node.trust() >= other.trust() {
        return Ok(());
    }
    let why = match node.damage() {
        Some(_) => "its data is damaged",
        None => "its data is still being verified after a rewind",
    };
    let sentence = format!(
        "{} cannot be promoted: {why}, and {} has all of its writes",
        node.name, other.name
    );
    Err(Error::conflict(ErrorCode::CandidateUnhealthy, sentence)
        .with_hint("choose another node, or wait until its status is running"))
}

/// The primary's position when it was last known, and when that was.
pub type LastKnownPosition = (WalPosition, Time);

/// What may be lost if the node is promoted; an error if it cannot be promoted at all.
pub fn forced_promotion_loss(
    node: &Node,
    candidate: &NodeObservation,
    primary: Option<&LastKnownPosition>,
    now: Time,
) -> Result<DataLoss> {
    let refuse = |code: ErrorCode, why: String| {
        Err(Error::conflict(code, format!("{} cannot be promoted: {why}", node.name)))
    };
    if node.is_fenced() {
        return refuse(
            ErrorCode::Fenced,
            "it is fenced and may have writes that no other node has".into(),
        );
    }
    if candidate.state != EngineState::Ready {
        return refuse(
            ErrorCode::CandidateUnhealthy,
            format!("it is {:?}{}", candidate.state, detail(candidate)).to_lowercase(),
        );
    }
    if candidate.role == Some(NodeRole::Primary) {
        return refuse(
            ErrorCode::CandidateDiverged,
            "the database on it accepts writes, so its data may differ from the primary's".into(),
        );
    }
    let own_position = candidate.position.as_ref();
    Ok(DataLoss {
        bytes: own_position
            .zip(primary)
            .and_then(|(own_position, (last_position, _))| own_position.bytes_behind(last_position))
            .filter(|_| candidate.apply_error.is_none()),
        seconds: primary.map(|(_, at)| now.seconds_since(*at).max(0.0)),
        primary: primary.map(|(p, _)| p.text.clone()),
        node: own_position.map(|p| p.text.clone()),
        log_taken: false,
        unit: own_position.map(|own_position| own_position.unit).unwrap_or_default().into(),
        apply_error: candidate.apply_error.clone(),
    })
}

/// Whether the node may be started and promoted whatever its role is: it has data, and either the
/// records do not say which node has the right data, or neither the primary nor a replica can
/// serve. `probes` are all nodes with their probes.
pub fn may_reinstate(cluster: &Cluster, node: &Node, probes: &[(&Node, NodeObservation)]) -> bool {
    let observation_of = |id: &NodeId| {
        probes.iter().find(|(other, _)| other.id == *id).map(|(_, observation)| observation)
    };
    let (Some(observation), Some(primary)) =
        (observation_of(&node.id), cluster.primary.as_ref().and_then(observation_of))
    else {
        return false;
    };
    if cluster.has_own_failover()
        || observation.needs_data()
        || !matches!(observation.state, EngineState::Ready | EngineState::Stopped)
    {
        return false;
    }
    let is_read_only =
        primary.state == EngineState::Ready && primary.role == Some(NodeRole::Replica);
    let is_down = !primary.is_serving() && cluster.primary.as_ref() != Some(&node.id);
    let all: Vec<_> = probes.iter().map(|(node, observation)| (*node, observation)).collect();
    cluster.setup.interrupted_by.is_some() || is_read_only || is_down && best(&all).is_none()
}

/// Returns the serving replica with the most of the primary's data. A replica that has stopped
/// applying comes last, and a verified one wins a tie.
pub fn best<'n, 'o>(
    replicas: &[(&'n Node, &'o NodeObservation)],
) -> Option<(&'n Node, &'o NodeObservation)> {
    let is_eligible = |(node, observation): &(&Node, &NodeObservation)| {
        node.phase.is_none()
            && observation.state == EngineState::Ready
            && observation.role == Some(NodeRole::Replica)
    };
    let rank = |(node, observation): &(&Node, &NodeObservation)| {
        (
            observation.apply_error.is_none(),
            observation.position.as_ref().map(|position| position.bytes),
            node.trust(),
            Reverse(node.number),
        )
    };
    replicas.iter().copied().filter(is_eligible).max_by_key(rank)
}

/// An error that names the better replica, if a promotion of `node` would lose what that one has.
/// Replicas that are connected are not probed at the same moment, so one of them may be `max_lag`
/// behind.
pub fn require_best_replica(
    cluster: &str,
    (node, observation): (&Node, &NodeObservation),
    replicas: &[(&Node, &NodeObservation)],
    max_lag: u64,
) -> Result<()> {
    // First, no eligible replica with all of the node's writes may have more trusted data.
    for (other, other_state) in replicas {
        let has_all_writes = other_state.apply_error.is_none()
            && bytes_behind_other(other_state, observation) == Some(0);
        if has_all_writes && best(&[(*other, *other_state)]).is_some() {
            require_equal_trust(node, other)?;
        }
    }
    // Second, no replica of the same history may have more data. If the node has stopped applying
    // changes, any working replica is better.
    let comparable: Vec<_> = replicas
        .iter()
        .copied()
        .filter(|(_, other)| {
            observation.apply_error.is_some() || bytes_behind_other(observation, other).is_some()
        })
        .collect();
    let Some((better, other_state)) = best(&comparable)
        .filter(|(other, other_state)| other.id != node.id && other_state.apply_error.is_none())
    else {
        return Ok(());
    };
    let tolerated = if observation.link_up == Some(true) { max_lag } else { 0 };
    let why = match (&observation.apply_error, bytes_behind_other(observation, other_state)) {
        (Some(error), _) => apply_error_message(error),
        (None, Some(bytes)) if bytes > tolerated => {
            format!("{} has writes that it lacks", better.name)
        }
        _ => return Ok(()),
    };
    let name = &node.name;
    let better = &better.name;
    let sentence =
        format!("{name} cannot be promoted: {why}. The better choice in {cluster} is {better}");
    Err(Error::conflict(ErrorCode::BetterCandidate, sentence))
}

fn bytes_behind_other(node: &NodeObservation, other: &NodeObservation) -> Option<u64> {
    node.position.as_ref()?.bytes_behind(other.position.as_ref()?)
}

fn detail(observation: &NodeObservation) -> String {
    observation.detail.as_ref().map(|d| format!(" ({d})")).unwrap_or_default()
}

/// Replicas that get no reads: those that are known to be disconnected, while another one is known
/// to be connected.
pub fn disconnected_replicas(replicas: &[(&Node, NodeObservation)], now: Time) -> Vec<NodeId> {
    let link = |observation: &NodeObservation| {
        observation.link_up.filter(|_| {
            observation.state == EngineState::Ready
                && now.seconds_since(observation.at) <= STALE_SECONDS
        })
    };
    let has_current = replicas.iter().any(|(node, observation)| {
        node.phase.is_none() && node.is_verified() && link(observation) == Some(true)
    });
    replicas
        .iter()
        .filter(|(_, observation)| has_current && link(observation) == Some(false))
        .map(|(node, _)| node.id.clone())
        .collect()
}

/// Whether the replica is connected and has the primary's history, so that a backup can read from
/// it.
pub fn can_be_backup_source(replica: &NodeObservation, primary: &NodeObservation) -> bool {
    replica.state == EngineState::Ready
        && replica.role == Some(NodeRole::Replica)
        && replica.link_up == Some(true)
        && matches!((&replica.position, &primary.position), (Some(r), Some(p)) if r.bytes_behind(p).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::node::{PositionUnit, UnverifiedData};

    fn look(
        state: EngineState,
        role: NodeRole,
        link: bool,
        history: &str,
        bytes: u64,
    ) -> NodeObservation {
        let position = Some(WalPosition::from_bytes(history, bytes.to_string(), bytes));
        NodeObservation {
            state,
            role: Some(role),
            link_up: Some(link),
            position,
            detail: None,
            ..NodeObservation::unknown(Time(0), "")
        }
    }

    #[test]
    fn promotion_is_refused_with_the_reason() {
        use EngineState::*;
        use NodeRole::*;
        let primary = look(Ready, Primary, false, "h", 1000);
        let cases = [
            (look(Ready, Replica, true, "h", 990), &primary, None),
            (look(Stopped, Replica, true, "h", 990), &primary, Some("candidate_unhealthy")),
            (look(Ready, Primary, true, "h", 990), &primary, Some("candidate_diverged")),
            (look(Ready, Replica, false, "h", 990), &primary, Some("candidate_disconnected")),
            (look(Ready, Replica, true, "other", 990), &primary, Some("candidate_diverged")),
            (look(Ready, Replica, true, "h", 100), &primary, Some("candidate_behind")),
            (
                look(Ready, Replica, true, "h", 990),
                &look(Unknown, Primary, false, "h", 0),
                Some("primary_unreachable"),
            ),
        ];
        for (candidate, primary, code) in cases {
            let got = require_promotable("abc-2", &candidate, primary, 500);
            assert_eq!(got.as_ref().err().map(|e| e.code.as_str()), code, "{candidate:?}: {got:?}");
        }
    }

    #[test]
    fn what_is_lost_is_said_as_far_as_it_is_known() {
        use EngineState::*;
        use NodeRole::*;
        let node = |phase| Node {
            host: None,
            id: mainstay_model::NodeId::new(),
            cluster: mainstay_model::ClusterId::new(),
            name: "abc-2".into(),
            number: 2,
            address: mainstay_model::cluster::SocketAddress { host: "127.0.0.1".into(), port: 1 },
            phase,
            unverified: None,
            created_at: Time(0),
        };
        let known = |history: &str, bytes: u64| {
            (WalPosition::from_bytes(history, bytes.to_string(), bytes), Time(0))
        };
        let here = look(Ready, Replica, false, "h", 900);
        let now = Time(0).plus_seconds(40);
        let said = |primary: Option<&LastKnownPosition>| {
            forced_promotion_loss(&node(None), &here, primary, now).unwrap()
        };
        let some = said(Some(&known("h", 1000)));
        assert_eq!((some.bytes, some.seconds), (Some(100), Some(40.0)));
        assert_eq!(
            some.warning("abc-2"),
            "100 bytes will be lost: abc-2 is at 900, the primary was at 1000 when it was last seen, 40 seconds ago; later writes may be \
             lost"
        );
        let counted =
            DataLoss { unit: PositionUnit::Transactions.into(), bytes: Some(4 * 1024), ..some };
        assert!(counted.warning("abc-2").starts_with("4 transactions will be lost"));
        assert!(counted.write_loss().clause().contains("about 4 transactions"));
        assert!(
            said(Some(&known("h", 900)))
                .warning("abc-2")
                .starts_with("the data loss is unknown: abc-2 has everything")
        );
        for unknown in [said(Some(&known("other", 1000))), said(None)] {
            assert!(unknown.bytes.is_none());
            assert!(unknown.warning("abc-2").starts_with("the data loss is unknown"));
        }
        for (node, observation, code) in [
            (node(Some(mainstay_model::node::NodeStatus::Fenced)), here.clone(), "fenced"),
            (node(None), look(Stopped, Replica, false, "h", 900), "candidate_unhealthy"),
            (node(None), look(Ready, Primary, false, "h", 900), "candidate_diverged"),
        ] {
            assert_eq!(
                forced_promotion_loss(&node, &observation, None, now).unwrap_err().code,
                code
            );
        }
    }

    #[test]
    fn a_forced_promotion_gives_up_nothing_that_another_replica_has() {
        use {EngineState::*, NodeRole::Replica};
        let node = |number: i64| -> Node {
            let value = serde_json::json!({
                "id": mainstay_model::NodeId::new(), "cluster": mainstay_model::ClusterId::new(), "name": format!("shop-{number}"),
                "number": number, "address": { "host": "127.0.0.1", "port": 1 }, "phase": null, "created_at": Time(0),
            });
            serde_json::from_value(value).unwrap()
        };
        let at = |link, bytes| look(Ready, Replica, link, "h", bytes);
        let broken = |bytes| NodeObservation {
            apply_error: Some("Duplicate entry".into()),
            ..at(false, bytes)
        };
        let chosen = node(2);
        let other = node(3);
        for (what, observation, other_state, refusal) in [
            ("equal", at(false, 900), at(false, 900), None),
            ("behind", at(false, 899), at(true, 900), Some("shop-3 has writes")),
            ("both are connected", at(true, 899), at(true, 900), None),
            ("connected, but far behind", at(true, 100), at(true, 900), Some("shop-3 has writes")),
            (
                "the other does not answer",
                at(false, 1),
                look(Unknown, Replica, false, "h", 900),
                None,
            ),
            (
                "the other has another history",
                at(false, 1),
                look(Ready, Replica, false, "x", 900),
                None,
            ),
            ("the other has stopped applying", at(false, 1), broken(900), None),
            ("it has stopped applying", broken(900), at(false, 1), Some("Duplicate entry")),
            ("both have", broken(1), broken(900), None),
        ] {
            let refused = require_best_replica(
                "shop",
                (&chosen, &observation),
                &[(&chosen, &observation), (&other, &other_state)],
                500,
            )
            .err();
            assert_eq!(refused.is_some(), refusal.is_some(), "{what}: {refused:?}");
            for (refused, why) in refused.iter().zip(refusal) {
                assert!(refused.message.contains(why), "{what}: {refused}");
                assert!(refused.message.contains("in shop is shop-3"), "{what}: {refused}");
            }
        }
        let unverified = Some(Box::new(UnverifiedData::new(Time(0))));
        let rewound = Node { unverified, ..chosen.clone() };
        for (bytes, is_allowed) in [(900, false), (901, true)] {
            let observation = at(false, bytes);
            let other_state = at(false, 900);
            let both = [(&rewound, &observation), (&other, &other_state)];
            assert_eq!(
                require_best_replica("shop", both[0], &both, 500).is_ok(),
                is_allowed,
                "{bytes}"
            );
            assert_eq!(best(&both).unwrap().0.id == rewound.id, is_allowed, "{bytes}");
        }
        let without_reads = |observation, other_state| {
            disconnected_replicas(&[(&chosen, observation), (&other, other_state)], Time(0))
        };
        assert_eq!(without_reads(at(false, 1), at(true, 9)), std::slice::from_ref(&chosen.id));
        assert_eq!(without_reads(at(false, 1), at(false, 9)), [], "old data is better than none");
        let loss = forced_promotion_loss(
            &chosen,
            &broken(900),
            Some(&(at(false, 900).position.unwrap(), Time(0))),
            Time(0),
        )
        .unwrap();
        assert!(loss.bytes.is_none(), "{loss:?}");
        assert!(loss.warning("shop-2").contains("Duplicate entry"), "{loss:?}");
    }

    #[test]
    fn a_diverged_or_cut_off_replica_is_no_source() {
        use EngineState::*;
        use NodeRole::*;
        let primary = look(Ready, Primary, false, "h", 1000);
        assert!(can_be_backup_source(&look(Ready, Replica, true, "h", 10), &primary));
        assert!(!can_be_backup_source(&look(Ready, Replica, true, "x", 10), &primary));
        assert!(!can_be_backup_source(&look(Ready, Replica, false, "h", 10), &primary));
        assert!(!can_be_backup_source(&look(Starting, Replica, true, "h", 10), &primary));
    }
}
