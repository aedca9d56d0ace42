//! Derives the next steps for an unhealthy cluster from what is observed. These are candidates: the
//! dry run of each request decides whether it is offered, so no precondition is repeated here.
//!
//! The `holder` is the operation that has the cluster's lock. A node is *covered* if deleting it
//! loses no data, and `seen` is the result of its latest probe.

mod facts;
mod operation;
mod outage;
#[cfg(test)]
mod tests;
mod unhealthy_node;

pub use facts::{LockingOperation, NodeFacts, RemedyFacts, RestorePoint, UnreachableHost};

use facts::{remedy, with_unknown_loss};
use mainstay_model::{
    ActionKind, Message, amount,
    cluster::DesiredState,
    node::NodeObservation,
    remedy::{Remedy, RemedyAction, RemedyLoss},
};
use mainstay_rpc::verbs::DiskStatus;

/// Returns the candidate remedies. Remedies that lose no data come first, and a gentler step comes
/// before a harsher one.
pub fn candidates(facts: &RemedyFacts) -> Vec<Remedy> {
    if !facts.needs_repair() {
        return vec![];
    }
    let mut remedies = vec![];
    match &facts.holder {
        Some(holder) if holder.is_stuck => {
            remedies.extend(remedies_for_state(facts));
            // The retry comes first, unless it is unlikely to help: most operations fail again
            // until every node has data, and the remedies for the nodes include all that the retry
            // of a start would do.
            let is_futile =
                holder.only_starts || facts.nodes.iter().any(|node| !node.seen.is_startable());
            let retry_index = if is_futile { remedies.len() } else { 0 };
            remedies.splice(retry_index..retry_index, operation::retry(holder));
            remedies.extend(operation::abandon(holder));
        }
        Some(holder) if holder.is_exclusive => remedies.extend(operation::running(facts, holder)),
        Some(holder) => remedies
            .extend(remedies_for_state(facts).into_iter().chain(operation::running(facts, holder))),
        None => remedies.extend(remedies_for_state(facts)),
    }
    remedies.extend(remedies_for_unreachable_hosts(facts));
    // `false` sorts first, and the sort is stable, so the order above decides among equals.
    remedies.sort_by_key(|remedy| {
        (remedy.loss != RemedyLoss::None, remedy.action != RemedyAction::Wait && !is_gentle(remedy))
    });
    // Nothing else helps for long while the disk is full.
    let mut unique = facts.full_disk.as_ref().map(remedies_for_full_disk).unwrap_or_default();
    for remedy in remedies {
        if !unique.iter().any(|known| {
            (known.action, &known.target, known.until)
                == (remedy.action, &remedy.target, remedy.until)
        }) {
            unique.push(remedy);
        }
    }
    unique
}

/// Returns the steps that make room on a full disk.
fn remedies_for_full_disk(disk: &DiskStatus) -> Vec<Remedy> {
    let path = disk.path.display().to_string();
    let reason = format!("the disk {path} is full");
    let release = (disk.reserve_bytes > 0).then(|| {
        let size = amount::approximate_size(disk.reserve_bytes);
        let title = format!("Free {size} of reserved disk space");
        let command = ActionKind::ReleaseDiskReserve.action();
        remedy(RemedyAction::Manual, Some("reserve"), title, &reason, Some(command))
    });
    let title =
        "Delete data or backups, or enlarge the disk; `mainstay disk list` shows what uses it";
    let delete = remedy(RemedyAction::Manual, Some(&path), title.into(), &reason, None);
    release.into_iter().chain([delete]).collect()
}

/// Whether the remedy is sorted before the steps that cancel an operation or remove something.
/// Among the remedies that lose data, the removal of a host counts as gentle too.
fn is_gentle(remedy: &Remedy) -> bool {
    !remedy.known_action().needs_decision()
        || remedy.loss != RemedyLoss::None && remedy.action == RemedyAction::RemoveHost
}

/// Returns manual advice for when no candidate is accepted, for example with a replica that
/// cannot keep up.
pub fn last_resort(facts: &RemedyFacts) -> Option<Remedy> {
    let node = facts
        .nodes
        .iter()
        .find(|node| !node.is_healthy())
        .or(facts.nodes.first())
        .filter(|_| facts.needs_repair())?;
    let mut reachable = facts.nodes.iter().filter(|node| node.silent_host.is_none());
    if let Some(known) = reachable.find_map(|node| remedy_for_refusal(&node.node.name, &node.seen))
    {
        return Some(known);
    }
    let reason = facts.status_reason.unwrap_or("the cluster is not healthy");
    let logs = ActionKind::ShowLogs.on(&facts.cluster.name).target(&node.node.name);
    let title = format!("Remove the cause; {logs} may name it");
    let repair = ActionKind::RepairCluster.on(&facts.cluster.name);
    let reason_message = Message::quoting(reason, &[repair]).with_quoted(&node.seen.all_actions());
    let actions = [vec![logs], reason_message.actions].concat();
    Some(Remedy { actions, ..remedy(RemedyAction::Manual, None, title, reason, None) })
}

/// Turns a node's refusal of writes or clients into manual advice. A node that refuses its clients
/// reports the cause and what helps, so its log is not needed.
fn remedy_for_refusal(name: &str, seen: &NodeObservation) -> Option<Remedy> {
    if let Some(why) = &seen.blocked {
        let title = format!("Let {name} accept writes again: {why}");
        let reason = format!("{name} refuses writes");
        let actions = Message::quoting(why, &seen.actions).actions;
        return Some(Remedy {
            actions,
            ..remedy(RemedyAction::Manual, None, title, &reason, None)
        });
    }
    let limit = seen.health.all_limits().find(|limit| limit.refuses_clients())?;
    // The title is the advice with a capital first letter.
    let mut letters = limit.advice.chars();
    let title: String =
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
    let reason = format!(
        "{name} {}: it has used up {}",
        limit.effect.text(|effect| effect.present_tense()),
        limit.subject()
    );
    let actions = limit.advice_actions.clone();
    Some(Remedy { actions, ..remedy(RemedyAction::Manual, None, title, &reason, None) })
}

/// The remedies for the state of the nodes, whatever operation has the cluster's lock.
fn remedies_for_state(facts: &RemedyFacts) -> Vec<Remedy> {
    if facts.cluster.desired_state != DesiredState::Running {
        return vec![];
    }
    if facts.cluster.setup.interrupted_by.is_some() {
        return outage::interrupted(facts);
    }
    if facts.has_outage() {
        return outage::remedies(facts);
    }
    let start =
        facts.cluster.setup.is_start_due.then(|| {
            facts.start("an operation was left unfinished, and may have locked clients out")
        });
    let reachable = facts.nodes.iter().filter(|node| node.silent_host.is_none());
    start
        .into_iter()
        .chain(reachable.flat_map(|node| unhealthy_node::remedies(facts, node)))
        .collect()
}

/// For each host that does not answer: bring it back, or give it up. A host with several nodes is
/// listed several times, and [`candidates`] removes the duplicates.
fn remedies_for_unreachable_hosts(facts: &RemedyFacts) -> Vec<Remedy> {
    let mut remedies = vec![];
    for host in facts.nodes.iter().filter_map(|node| node.silent_host.as_ref()) {
        let name = &host.name;
        let reason = format!("host {name} does not answer");
        remedies.push(remedy(
            RemedyAction::Manual,
            Some(name),
            format!("Bring host {name} back"),
            &reason,
            None,
        ));
        let mut host_nodes = facts
            .nodes
            .iter()
            .filter(|node| node.silent_host.as_ref().is_some_and(|other| other.name == *name));
        let is_covered = !host.has_other_data && host_nodes.all(NodeFacts::is_covered);
        let title = format!("Give up host {name} and all data on it");
        let removal = remedy(
            RemedyAction::RemoveHost,
            Some(name),
            title,
            &reason,
            Some(ActionKind::RemoveGoneHost.target(name)),
        );
        remedies.push(if is_covered { removal } else { with_unknown_loss(removal) });
    }
    remedies
}
