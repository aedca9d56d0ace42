//! The rule by which a replica takes over from a primary on another host. The agents decide by it,
//! and the forecast of a failover asks it. The *key* is the cluster's leader record in etcd, and
//! *candidates* are the replicas that may take over.

use crate::{
    NodeId,
    leader::{ElectionReply, LeaderRecord, ReplicationMode},
    node::WalPosition,
};
use std::{cmp::Reverse, collections::BTreeMap};

/// In `async` mode, a replica that lacks more than this does not take over.
const MAX_LOST_BYTES: u64 = 64 << 20;

/// Whether the position belongs to the data of the key's last primary.
fn has_same_origin(key: &LeaderRecord, position: &WalPosition) -> bool {
    // The first part of a history ID does not change with a promotion.
    let origin = |position: &WalPosition| position.history.split('/').next().map(String::from);
    key.position.as_ref().is_none_or(|last| origin(last) == origin(position))
}

/// Returns the positions of the candidates that may have forgotten acknowledged writes, if the old
/// primary's data was deleted. What they have forgotten is then on another candidate or nowhere, so
/// a takeover cannot lose it.
fn restarted_positions(key: &LeaderRecord, answers: &BTreeMap<NodeId, ElectionReply>) -> Vec<u64> {
    if answers.get(&key.last_primary) != Some(&ElectionReply::PrimaryWithoutData) {
        return vec![];
    }
    let position_of = |candidate: &NodeId| match answers.get(candidate)? {
        ElectionReply::RestartedReplica(at) if has_same_origin(key, at) => Some(at.bytes),
        _ => None,
    };
    key.candidates.iter().filter_map(position_of).collect()
}

/// Returns the candidate that takes over, with the bytes that it is known to lack (`None` if it has
/// every acknowledged write). The most data wins, and then the lowest `rank`. `has_waited` says that
/// all candidates have had time to answer.
pub fn winner<Rank: Ord>(
    key: &LeaderRecord,
    answers: &BTreeMap<NodeId, ElectionReply>,
    has_waited: bool,
    rank: impl Fn(&NodeId) -> Rank,
) -> Option<(NodeId, Option<u64>)> {
    let position_of = |candidate: &NodeId| match answers.get(candidate)? {
        ElectionReply::Replica(at) if has_same_origin(key, at) => {
            Some((candidate.clone(), at.bytes))
        }
        _ => None,
    };
    let positions: Vec<(NodeId, u64)> = key.candidates.iter().filter_map(position_of).collect();
    let restarted = restarted_positions(key, answers);
    let is_async = key.replication == ReplicationMode::Async;
    // Any candidate may be the only one that has an acknowledged write.
    let have_all_answered = positions.len() + restarted.len() == key.candidates.len();
    let is_enough = key.allows_takeover() && (have_all_answered || is_async && has_waited);
    let best = positions
        .into_iter()
        .min_by_key(|(node, bytes)| (Reverse(*bytes), rank(node), node.clone()));
    let lost = |bytes: u64| {
        let lacking = key.position.as_ref().map_or(0, |last| last.bytes.saturating_sub(bytes));
        (is_async || !restarted.is_empty()).then_some(lacking)
    };
    let max_lost = if is_async { MAX_LOST_BYTES } else { 0 };
    best.filter(|(_, bytes)| restarted.iter().all(|other| other <= bytes))
        .map(|(node, bytes)| (node, lost(bytes)))
        .filter(|(_, lost)| is_enough && *lost <= Some(max_lost))
}

/// Whether an election has a winner if the primary is lost, and only the candidates that
/// `would_answer` do so, each with the primary's last position.
pub fn would_have_winner(key: &LeaderRecord, would_answer: impl Fn(&NodeId) -> bool) -> bool {
    let position = key.position.clone().unwrap_or_else(|| WalPosition::from_bytes("", "", 0));
    let reply = |node: &NodeId| (node.clone(), ElectionReply::Replica(position.clone()));
    let answers = key.candidates.iter().filter(|node| would_answer(node)).map(reply).collect();
    let has_waited = true;
    winner(key, &answers, has_waited, |_| ()).is_some()
}
