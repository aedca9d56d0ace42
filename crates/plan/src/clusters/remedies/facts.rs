//! The facts from which remedies are derived, and the constructors of remedies.

use crate::nodes::{candidate::LastKnownPosition, safe_to_destroy::Coverage};
use mainstay_model::{
    Action, ActionKind, BackupId, OperationId, RestoreId, Time,
    cluster::{Cluster, ClusterStatus},
    node::{EngineState, Node, NodeObservation, NodeRole},
    remedy::{Remedy, RemedyAction, RemedyLoss},
};
use mainstay_operations::AllowedActions;
use mainstay_rpc::verbs::DiskStatus;

pub struct RemedyFacts<'a> {
    /// The cluster, with the primaries of its shards as they were observed.
    pub cluster: &'a Cluster,
    pub status: ClusterStatus,
    pub status_reason: Option<&'a str>,
    pub nodes: Vec<NodeFacts<'a>>,
    /// Whether the nodes need a majority to serve, as in etcd.
    pub votes: bool,
    /// Whether the engine can acknowledge a write that is not in its files yet.
    pub delays_writes: bool,
    pub holder: Option<LockingOperation>,
    /// A disk of the nodes that was full at its latest measurement.
    pub full_disk: Option<DiskStatus>,
    /// The restore points, newest first. They are only needed if [`RemedyFacts::has_outage`].
    pub restore_points: Vec<RestorePoint>,
    /// The restore that was abandoned halfway, so that the cluster's endpoints stay closed.
    pub abandoned_restore: Option<RestoreId>,
    /// For how many seconds a node may be unhealthy before Mainstay is expected to have repaired
    /// it.
    pub settle_seconds: f64,
    pub now: Time,
}

pub struct NodeFacts<'a> {
    pub node: &'a Node,
    /// The result of the node's latest probe.
    pub seen: NodeObservation,
    /// Whether the node's data exists elsewhere too.
    pub coverage: Coverage,
    /// The node's host, if it does not answer.
    pub silent_host: Option<UnreachableHost>,
    pub unhealthy_since: Option<Time>,
    pub last_position: Option<LastKnownPosition>,
}

pub struct UnreachableHost {
    pub name: String,
    /// Whether it may have the only copy of writes of another cluster.
    pub has_other_data: bool,
}

/// The operation that has the cluster's lock.
pub struct LockingOperation {
    pub id: OperationId,
    /// The name within a sentence, such as "backup".
    pub name: String,
    pub is_stuck: bool,
    pub is_rolling_back: bool,
    /// Whether it keeps a start of the cluster waiting, unlike a backup.
    pub is_exclusive: bool,
    /// Whether it replaces or deletes the cluster's data, which clients may have written to since
    /// it was requested.
    pub replaces_data: bool,
    /// Whether all that it does is to start or restart nodes.
    pub only_starts: bool,
    /// What a user may do with the operation: retry, cancel or abandon it.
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

impl RemedyFacts<'_> {
    /// Whether an operation is stuck or the cluster is unhealthy. The health of an attached cluster
    /// does not count, as Mainstay does not run its nodes.
    pub(super) fn needs_repair(&self) -> bool {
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

    pub(super) fn failed_primaries(&self) -> impl Iterator<Item = &NodeFacts<'_>> {
        self.nodes
            .iter()
            .filter(|node| self.cluster.is_sole_primary(&node.node.id) && !node.accepts_writes())
    }

    pub(super) fn start(&self, reason: &str) -> Remedy {
        let name = &self.cluster.name;
        remedy(
            RemedyAction::Start,
            None,
            format!("Start {name}"),
            reason,
            Some(ActionKind::StartCluster.on(name)),
        )
    }

    /// Returns the remedy that restarts the node. A primary that hangs may have to be killed.
    pub(super) fn restart(&self, node: &NodeFacts, reason: &str) -> Remedy {
        let name = &node.node.name;
        let command = ActionKind::RestartNode.on(&self.cluster.name).target(name);
        let restart = remedy(
            RemedyAction::RestartNode,
            Some(name),
            format!("Restart {name}"),
            reason,
            Some(command),
        );
        let is_hanging_primary = node.seen.state == EngineState::Unknown
            && self.cluster.role_of(&node.node.id) == NodeRole::Primary;
        if self.delays_writes && is_hanging_primary { with_unknown_loss(restart) } else { restart }
    }

    /// Returns the remedy that promotes the node, with an unknown loss of data.
    pub(super) fn promote(&self, node: &NodeFacts, reason: &str) -> Remedy {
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

    pub(super) fn remove(&self, node: &NodeFacts, reason: &str) -> Remedy {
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
    pub(super) fn wait(&self, node: &NodeFacts, seconds: f64, reason: &str) -> Option<Remedy> {
        let until = node.unhealthy_since?.plus_seconds(seconds.ceil() as i64);
        let title = format!("Wait for {}", node.node.name);
        (until > self.now).then(|| Remedy {
            until: Some(until),
            ..remedy(RemedyAction::Wait, Some(&node.node.name), title, reason, None)
        })
    }
}

impl NodeFacts<'_> {
    /// Whether deleting the node's data would cause no new loss.
    pub(super) fn is_covered(&self) -> bool {
        self.coverage.risk(&self.node.name).is_none()
    }

    pub(super) fn with_loss_if_uncovered(&self, remedy: Remedy) -> Remedy {
        if self.is_covered() { remedy } else { with_unknown_loss(remedy) }
    }

    pub(super) fn accepts_writes(&self) -> bool {
        self.seen.is_serving() && self.seen.role != Some(mainstay_model::node::NodeRole::Replica)
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.seen.is_serving() && self.seen.link_up != Some(false) && self.node.phase.is_none()
    }

    /// Describes the node's state. It has no details that change from probe to probe, because a
    /// repair uses this text to recognise what it has tried.
    pub(super) fn condition(&self) -> String {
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
pub(super) fn remedy(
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

pub(super) fn with_unknown_loss(remedy: Remedy) -> Remedy {
    Remedy { loss: RemedyLoss::Unknown.into(), loses_after: None, ..remedy }
}

pub(super) fn with_loss_after(time: Time, remedy: Remedy) -> Remedy {
    Remedy { loss: RemedyLoss::After.into(), loses_after: Some(time), ..remedy }
}
