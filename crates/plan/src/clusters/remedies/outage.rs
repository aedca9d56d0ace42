//! Remedies for a cluster, or a shard, that accepts no writes.
//!
//! A node's `seen` is the result of its latest probe, and its `silent_host` is set if its host does
//! not answer. A primary is *held back* (not started) if a replica has more data.

use super::facts::{
    NodeFacts, RemedyFacts, RestorePoint, remedy, with_loss_after, with_unknown_loss,
};
use crate::nodes::candidate;
use mainstay_model::{
    Action, ActionKind,
    node::EngineState,
    remedy::{Remedy, RemedyAction},
};

pub(super) fn remedies(facts: &RemedyFacts) -> Vec<Remedy> {
    let mut result = match facts.cluster.is_multi_primary() {
        true => remedies_for_multi_primary(facts),
        false => facts
            .failed_primaries()
            .flat_map(|primary| remedies_for_primary(facts, primary))
            .collect(),
    };
    // A primary that feeds a replica may be serving clients.
    if !facts.failed_primaries().any(|primary| feeds_a_replica(facts, primary)) {
        result.extend(restore_or_start_empty(facts, "the cluster accepts no writes"));
    }
    result
}

/// Returns the remedies for a cluster whose records do not say which node has the right data.
pub(super) fn interrupted(facts: &RemedyFacts) -> Vec<Remedy> {
    let reason = "an operation was abandoned halfway";
    let undo = facts.abandoned_restore.iter().map(|id| {
        let title = "Return to the data from before the restore".into();
        with_unknown_loss(remedy(
            RemedyAction::UndoRestore,
            Some(id.as_str()),
            title,
            reason,
            Some(ActionKind::UndoRestore.target(id)),
        ))
    });
    let mut with_data: Vec<_> = facts
        .nodes
        .iter()
        .filter(|node| node.silent_host.is_none() && !node.seen.needs_data())
        .collect();
    with_data.sort_by_key(|node| !node.accepts_writes());
    undo.chain(with_data.into_iter().map(|node| facts.promote(node, reason)))
        .chain(restore_or_start_empty(facts, reason))
        .collect()
}

/// The remedies for one failed primary, in this order: wait, start or restart it, promote a
/// replica, and promote the primary itself if it runs but is read-only.
fn remedies_for_primary(facts: &RemedyFacts, primary: &NodeFacts) -> Vec<Remedy> {
    let seen = &primary.seen;
    let reason = format!("the primary {}", primary.condition());
    let mut result = Vec::from_iter(
        facts.wait(primary, facts.settle_seconds / 2.0, &reason).filter(|_| !seen.needs_data()),
    );
    if primary.silent_host.is_none() && !seen.needs_data() && !seen.is_held_back() {
        result.extend(start_or_restart(facts, primary, &reason));
    }
    // The primary still runs, so no promotion is suggested.
    if primary.silent_host.is_some() && feeds_a_replica(facts, primary) {
        return result;
    }
    let others: Vec<_> = replicas_of(facts, primary)
        .filter(|node| node.silent_host.is_none() && !node.seen.needs_data())
        .collect();
    let observations: Vec<_> = others.iter().map(|node| (node.node, &node.seen)).collect();
    let best = candidate::best(&observations)
        .and_then(|(best, _)| others.iter().find(|node| node.node.id == best.id));
    match best {
        Some(best) => result.push(promote_replica(facts, primary, best, &reason)),
        None => {
            // No replica serves: restart those that hang, or promote any that has data.
            let stranded = others.iter().filter(|node| {
                matches!(node.seen.state, EngineState::Unknown | EngineState::Starting)
            });
            result.extend(
                stranded
                    .filter(|node| !node.node.is_fenced())
                    .map(|node| facts.restart(node, &node.condition())),
            );
            result.extend(others.iter().map(|node| facts.promote(node, &reason)));
        }
    }
    if seen.state == EngineState::Ready {
        result.push(facts.promote(primary, &reason));
    }
    result
}

/// A start waits for as long as the node makes progress. A restart ends a process that hangs.
fn start_or_restart(facts: &RemedyFacts, node: &NodeFacts, reason: &str) -> Vec<Remedy> {
    match node.seen.state {
        EngineState::Stopped | EngineState::Crashed => vec![facts.start(reason)],
        EngineState::Starting => vec![facts.start(reason), facts.restart(node, reason)],
        EngineState::Unknown | EngineState::Ready => vec![facts.restart(node, reason)],
    }
}

fn replicas_of<'a>(
    facts: &'a RemedyFacts,
    primary: &'a NodeFacts,
) -> impl Iterator<Item = &'a NodeFacts<'a>> {
    let id = &primary.node.id;
    facts.nodes.iter().filter(move |node| {
        node.node.id != *id && facts.cluster.primary_of(&node.node.id) == Some(id)
    })
}

/// Whether the primary's host does not answer, but a replica is still connected to the primary.
fn feeds_a_replica(facts: &RemedyFacts, primary: &NodeFacts) -> bool {
    primary.silent_host.is_some()
        && replicas_of(facts, primary)
            .any(|node| node.seen.is_serving() && node.seen.link_up == Some(true))
}

/// Promotes the replica. If it has everything that the primary was last known to have, only writes
/// after that time can be lost.
fn promote_replica(
    facts: &RemedyFacts,
    primary: &NodeFacts,
    replica: &NodeFacts,
    reason: &str,
) -> Remedy {
    let promote = facts.promote(replica, reason);
    let position = replica.seen.position.as_ref().filter(|_| replica.seen.apply_error.is_none());
    match position.zip(primary.last_position.as_ref()) {
        Some((position, (last, at))) if position.bytes_behind(last) == Some(0) => {
            with_loss_after(*at, promote)
        }
        _ => promote,
    }
}

/// Returns the remedies for a multi-primary cluster in which no node serves. Without a quorum
/// protocol, the nodes can only start if all of them have their data.
fn remedies_for_multi_primary(facts: &RemedyFacts) -> Vec<Remedy> {
    let reachable: Vec<_> = facts
        .nodes
        .iter()
        .filter(|node| node.silent_host.is_none() && !node.node.is_fenced())
        .collect();
    let with_data: Vec<_> = reachable.iter().filter(|node| !node.seen.needs_data()).collect();
    let Some(last_to_fail) = with_data.iter().max_by_key(|node| node.unhealthy_since) else {
        return vec![];
    };
    // Neither waiting nor a start helps voters until a majority of them has hosts and data.
    let voters = facts.nodes.iter().filter(|node| node.node.phase.is_none()).count();
    if facts.votes && with_data.len() * 2 <= voters {
        return vec![];
    }
    let reason = "no node accepts clients";
    let mut result = Vec::from_iter(facts.wait(last_to_fail, facts.settle_seconds / 2.0, reason));
    let hanging: Vec<_> =
        with_data.iter().filter(|node| node.seen.state == EngineState::Unknown).collect();
    result.extend(hanging.iter().map(|node| facts.restart(node, &node.condition())));
    if hanging.is_empty() {
        result.push(facts.start(reason));
    }
    // Nodes that have no data, or are not stopped, may keep the others from starting.
    if !facts.votes {
        let is_in_the_way =
            |node: &&&NodeFacts| node.seen.needs_data() || node.seen.state != EngineState::Stopped;
        result.extend(
            reachable
                .iter()
                .filter(is_in_the_way)
                .map(|node| facts.remove(node, &node.condition())),
        );
    }
    result
}

/// The last resorts: restore one of the restore points, or start empty if no node has data.
fn restore_or_start_empty(facts: &RemedyFacts, reason: &str) -> Vec<Remedy> {
    let name = &facts.cluster.name;
    let mut result: Vec<_> =
        facts.restore_points.iter().map(|point| restore(facts, point, reason)).collect();
    if facts.nodes.iter().all(|node| node.seen.needs_data()) {
        let reason = "no node has data";
        if facts.nodes.iter().any(|node| node.seen.is_data_lost) {
            result.push(remedy(
                RemedyAction::Manual,
                None,
                "Mount the volume with the data, if it still exists".into(),
                reason,
                None,
            ));
        }
        let title = format!("Start {name} empty, and give up all of its data");
        result.push(with_unknown_loss(remedy(
            RemedyAction::StartEmpty,
            None,
            title,
            reason,
            Some(ActionKind::StartClusterEmpty.on(name)),
        )));
    }
    result
}

fn restore(facts: &RemedyFacts, point: &RestorePoint, reason: &str) -> Remedy {
    let RestorePoint { backup, until, as_of, is_replaced } = point;
    let mut command = ActionKind::Restore.on(&facts.cluster.name).target(backup);
    if let Some(at) = until {
        // The command text gives the time in UTC, with a `Z`.
        command = Action { until: *until, ..command.with_args(format!("--until {at}")) };
    }
    let title = if *is_replaced {
        format!("Restore backup {backup}, although its data was replaced since")
    } else if until.is_some() {
        "Restore to the end of the WAL archive".into()
    } else {
        format!("Restore backup {backup}")
    };
    with_loss_after(
        *as_of,
        Remedy {
            until: *until,
            ..remedy(RemedyAction::Restore, Some(backup.as_str()), title, reason, Some(command))
        },
    )
}
