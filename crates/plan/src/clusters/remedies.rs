//! Derives the next steps for an unhealthy cluster from what is observed. These are candidates: the
//! dry run of each request decides whether it is offered, so no precondition is repeated here.

mod operation;
mod outage;
#[cfg(test)]
mod tests;
mod unhealthy_node;

use crate::nodes::{candidate::LastKnown, safe_to_destroy::Coverage};
use mainstay_model::{
    Action, ActionKind, BackupId, Message, OperationId, RestoreId, Time,
    cluster::{Cluster, ClusterStatus, DesiredState},
    node::{Node, NodeObservation},
    remedy::{Remedy, RemedyAction, RemedyLoss},
};
use mainstay_operations::AllowedActions;

pub struct RemedyFacts<'a> {
    /// The cluster, with the primaries of its shards as they were observed.
    pub cluster: &'a Cluster,
    pub status: ClusterStatus,
    pub status_reason: Option<&'a str>,
    pub nodes: Vec<NodeFacts<'a>>,
    pub votes: bool,
    pub holder: Option<Holder>,
    /// The restore points, newest first. They are only needed if [`RemedyFacts::has_outage`].
    pub restore_points: Vec<RestorePoint>,
    /// The restore that has closed the cluster.
    pub abandoned_restore: Option<RestoreId>,
    /// For how many seconds a node may be unhealthy before Mainstay is expected to have repaired
    /// it.
    pub settle_seconds: f64,
    pub now: Time,
}

pub struct NodeFacts<'a> {
    pub node: &'a Node,
    pub seen: NodeObservation,
    pub coverage: Coverage,
    pub silent_host: Option<SilentHost>,
    pub unhealthy_since: Option<Time>,
    pub last_position: Option<LastKnown>,
}

pub struct SilentHost {
    pub name: String,
    pub has_other_clusters: bool,
}

/// The operation that has the cluster's lock.
pub struct Holder {
    pub id: OperationId,
    pub kind: String,
    pub is_stuck: bool,
    pub is_rolling_back: bool,
    /// Whether it keeps a start of the cluster waiting, unlike a backup.
    pub is_exclusive: bool,
    /// Whether it replaces or deletes the cluster's data, which clients may have written to since
    /// it was requested.
    pub replaces_data: bool,
    /// Whether all that it does is to start or restart nodes.
    pub only_starts: bool,
    pub choices: AllowedActions,
    /// By this time the operation has either made progress or stalled.
    pub deadline: Time,
}

pub struct RestorePoint {
    pub backup: BackupId,
    /// The end of the WAL to replay.
    pub until: Option<Time>,
    /// The restored cluster has the writes up to this time.
    pub as_of: Time,
    /// Whether a restore or an upgrade has replaced this data since.
    pub is_replaced: bool,
}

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
            // Most operations fail again until every node has data. The retry of a start is no
            // more than the remedies of its nodes, which also lead further.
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
    remedies.extend(silent_hosts(facts));
    remedies.sort_by_key(|remedy| {
        (remedy.loss != RemedyLoss::None, remedy.action != RemedyAction::Wait && !is_gentle(remedy))
    });
    let mut unique: Vec<Remedy> = vec![];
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

fn is_gentle(remedy: &Remedy) -> bool {
    !remedy.known_action().needs_decision()
        || remedy.loss != RemedyLoss::None && remedy.action == RemedyAction::RemoveHost
}

/// Returns manual advice for when no candidate is accepted, for example with a full disk or a
/// replica that cannot keep up.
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

/// A node that refuses its clients reports the cause and what helps, so its log is not needed.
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
    let mut letters = limit.advice.chars();
    let title: String =
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
    let reason =
        format!("{name} {}: it has used up {}", limit.effect.text(|effect| effect.present_tense()), limit.subject());
    let actions = limit.advice_actions.clone();
    Some(Remedy { actions, ..remedy(RemedyAction::Manual, None, title, &reason, None) })
}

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

fn silent_hosts(facts: &RemedyFacts) -> Vec<Remedy> {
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
        let is_covered = !host.has_other_clusters && host_nodes.all(NodeFacts::is_covered);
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

impl RemedyFacts<'_> {
    fn needs_repair(&self) -> bool {
        let is_stuck = self.holder.as_ref().is_some_and(|holder| holder.is_stuck);
        let is_healthy = matches!(
            self.status,
            ClusterStatus::Running | ClusterStatus::Stopped | ClusterStatus::Deleted
        );
        is_stuck || !is_healthy && !self.cluster.setup.attached
    }

    /// Whether some or all of the data cannot be written.
    pub fn has_outage(&self) -> bool {
        match self.cluster.is_multi_primary() {
            true => !self.nodes.iter().any(|node| node.seen.is_serving()),
            false => self.failed_primaries().next().is_some(),
        }
    }

    fn failed_primaries(&self) -> impl Iterator<Item = &NodeFacts<'_>> {
        self.nodes
            .iter()
            .filter(|node| self.cluster.is_sole_primary(&node.node.id) && !node.accepts_writes())
    }

    fn start(&self, reason: &str) -> Remedy {
        let name = &self.cluster.name;
        remedy(
            RemedyAction::Start,
            None,
            format!("Start {name}"),
            reason,
            Some(ActionKind::StartCluster.on(name)),
        )
    }

    fn restart(&self, node: &NodeFacts, reason: &str) -> Remedy {
        let name = &node.node.name;
        let command = ActionKind::RestartNode.on(&self.cluster.name).target(name);
        remedy(
            RemedyAction::RestartNode,
            Some(name),
            format!("Restart {name}"),
            reason,
            Some(command),
        )
    }

    /// Returns the remedy that promotes the node, with an unknown loss of data.
    fn promote(&self, node: &NodeFacts, reason: &str) -> Remedy {
        let name = &node.node.name;
        let command = ActionKind::PromoteNodeWithDataLoss.on(&self.cluster.name).target(name);
        with_unknown_loss(remedy(
            RemedyAction::Promote,
            Some(name),
            format!("Promote {name}"),
            reason,
            Some(command),
        ))
    }

    fn remove(&self, node: &NodeFacts, reason: &str) -> Remedy {
        let name = &node.node.name;
        let kind = if node.is_covered() {
            ActionKind::RemoveNode
        } else {
            ActionKind::RemoveNodeWithDataLoss
        };
        let command = kind.on(&self.cluster.name).target(name);
        node.with_loss_if_uncovered(remedy(
            RemedyAction::RemoveNode,
            Some(name),
            format!("Remove {name}"),
            reason,
            Some(command),
        ))
    }

    /// Returns the advice to wait, or `None` once the node has been unhealthy for `seconds`.
    fn wait(&self, node: &NodeFacts, seconds: f64, reason: &str) -> Option<Remedy> {
        let until = node.unhealthy_since?.plus_seconds(seconds.ceil() as i64);
        let title = format!("Wait for {}", node.node.name);
        (until > self.now).then(|| Remedy {
            until: Some(until),
            ..remedy(RemedyAction::Wait, Some(&node.node.name), title, reason, None)
        })
    }
}

impl NodeFacts<'_> {
    fn is_covered(&self) -> bool {
        self.coverage.risk(&self.node.name).is_none()
    }

    fn with_loss_if_uncovered(&self, remedy: Remedy) -> Remedy {
        if self.is_covered() { remedy } else { with_unknown_loss(remedy) }
    }

    fn accepts_writes(&self) -> bool {
        self.seen.is_serving() && self.seen.role != Some(mainstay_model::node::NodeRole::Replica)
    }

    fn is_healthy(&self) -> bool {
        self.seen.is_serving() && self.seen.link_up != Some(false) && self.node.phase.is_none()
    }

    /// Describes the node's state. It has no details that change from probe to probe, because a
    /// repair uses this text to recognise what it has tried.
    fn condition(&self) -> String {
        use mainstay_model::node::EngineState::{Crashed, Ready, Starting, Stopped, Unknown};
        let state = match self.seen.state {
            _ if self.silent_host.is_some() => "is on a host that does not answer",
            _ if self.seen.needs_data() => "has no data",
            _ if self.seen.is_held_back() => "has less data than a replica, so it is not started",
            Ready => "is read-only",
            Stopped => "is stopped",
            Crashed => "has crashed",
            Starting => "is starting",
            Unknown => "does not answer",
        };
        format!("{} {state}", self.node.name)
    }
}

/// Builds a remedy that loses no data.
fn remedy(
    action: RemedyAction,
    target: Option<&str>,
    title: String,
    reason: &str,
    command: Option<Action>,
) -> Remedy {
    Remedy {
        action: action.into(),
        target: target.map(Into::into),
        until: None,
        title,
        reason: reason.into(),
        loss: RemedyLoss::None.into(),
        loses_after: None,
        command: command.as_ref().map(|action| action.command.clone()),
        actions: Vec::from_iter(command),
    }
}

fn with_unknown_loss(remedy: Remedy) -> Remedy {
    Remedy { loss: RemedyLoss::Unknown.into(), loses_after: None, ..remedy }
}

fn with_loss_after(time: Time, remedy: Remedy) -> Remedy {
    Remedy { loss: RemedyLoss::After.into(), loses_after: Some(time), ..remedy }
}
