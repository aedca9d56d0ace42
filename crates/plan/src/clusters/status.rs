//! Computes the status of a cluster and its nodes from what is wanted and what was observed.
//!
//! An old observation counts as unknown, and a cluster whose primary is unknown is unreachable,
//! never running.

use mainstay_model::{
    ActionKind, Message, Time,
    cluster::{Cluster, ClusterStatus, DesiredState},
    node::{EngineState, Node, NodeObservation, NodeRole, NodeStatus},
    remedy,
};

/// An observation that is older than this counts as unknown.
pub const STALE_SECONDS: f64 = 15.0;
/// A replica further behind than this, in bytes, is lagging.
pub const LAG_BYTES: u64 = 64 * 1024 * 1024;

const FENCED: &str =
    "another node is the primary now, and this node may have writes that no other node has";

/// Like [`node_status`], but a fenced node's reason says what its failover has lost.
pub fn node_status_in(
    cluster: &Cluster,
    node: &Node,
    observation: &NodeObservation,
    now: Time,
) -> (NodeStatus, Option<String>) {
    match cluster.setup.loss_of_fenced(node) {
        Some(loss) => (
            NodeStatus::Fenced,
            Some(format!("another node has taken over, and {}", loss.clause())),
        ),
        None => {
            node_status(node, cluster.role_of(&node.id), cluster.desired_state, observation, now)
        }
    }
}

/// Returns a node's status and the reason for it. A status that an operation has set (the node's
/// `phase`) overrides the observation.
pub fn node_status(
    node: &Node,
    role: NodeRole,
    wanted: DesiredState,
    observation: &NodeObservation,
    now: Time,
) -> (NodeStatus, Option<String>) {
    if node.is_fenced() {
        return (NodeStatus::Fenced, Some(FENCED.into()));
    }
    if let Some(phase) = node.phase {
        return (phase, None);
    }
    if now.seconds_since(observation.at) > STALE_SECONDS {
        return (NodeStatus::Unknown, Some("no recent status".into()));
    }
    match observation.state {
        // The node answers, but too late for a probe.
        EngineState::Unknown if observation.slow => {
            (NodeStatus::Running, observation.detail.clone())
        }
        EngineState::Unknown => (NodeStatus::Unknown, observation.detail.clone()),
        EngineState::Crashed => (
            NodeStatus::Failed,
            observation.detail.clone().or(Some("the database process exited".into())),
        ),
        EngineState::Stopped if wanted == DesiredState::Stopped => (NodeStatus::Stopped, None),
        EngineState::Stopped => (NodeStatus::Stopped, Some("stopped, but it should run".into())),
        EngineState::Starting => {
            (NodeStatus::Seeding, observation.detail.clone().or(Some("starting".into())))
        }
        EngineState::Ready => status_when_ready(role, observation),
    }
}

fn status_when_ready(
    role: NodeRole,
    observation: &NodeObservation,
) -> (NodeStatus, Option<String>) {
    if observation.role.is_some_and(|r| r != role) {
        let problem = if role == NodeRole::Primary {
            "read-only, although it is the primary"
        } else {
            "writable, although it is a replica"
        };
        return (NodeStatus::Failed, Some(format!("the database is {problem}")));
    }
    if role == NodeRole::Primary {
        return (NodeStatus::Running, observation.detail.clone());
    }
    if observation.is_ahead {
        return (NodeStatus::Ahead, Some("has writes that the primary lacks".into()));
    }
    if let Some(error) = &observation.apply_error {
        return (NodeStatus::Lagging, Some(format!("stopped applying changes: {error}")));
    }
    match (observation.link_up, observation.lag_bytes) {
        (Some(true), Some(lag)) if lag > LAG_BYTES => (
            NodeStatus::Lagging,
            Some(format!("{} behind the primary", observation.lag_unit().format_amount(lag))),
        ),
        (Some(true), _) => (NodeStatus::Running, None),
        _ => (NodeStatus::Lagging, Some("not connected to the primary".into())),
    }
}

/// Adds to a result of [`node_status`] what is known about the data of a rewound node. Operations
/// and the alerts about nodes that are down do not call this, so that they do not wait for a
/// verification.
pub fn with_verification(
    node: &Node,
    role: NodeRole,
    (status, reason): (NodeStatus, Option<String>),
) -> (NodeStatus, Option<String>) {
    let Some(data) = node.unverified.as_ref().filter(|_| status == NodeStatus::Running) else {
        return (status, reason);
    };
    if let Some(damage) = &data.damage {
        // A damaged primary still serves, and has an alert.
        let shown = if role == NodeRole::Primary { status } else { NodeStatus::Failed };
        return (shown, Some(format!("its data is damaged: {damage}")));
    }
    let reason = match &data.error {
        Some(error) => format!("the verification of its data is tried again: {error}"),
        None if data.lacks_reference => "no verified node is left to compare its data with".into(),
        None => "its data is being verified after a rewind".into(),
    };
    (NodeStatus::Verifying, Some(reason))
}

/// Returns a cluster's status and the reason for it. `nodes` are the results of
/// [`with_verification`], with each node's name and role.
pub fn cluster_status(
    cluster: &Cluster,
    nodes: &[(String, NodeRole, NodeStatus, Option<String>)],
) -> (ClusterStatus, Option<Message>) {
    let phase_reason = || {
        let undelete = ActionKind::UndeleteCluster.on(&cluster.name).short();
        cluster.phase_reason.as_ref().map(|reason| Message::quoting(reason, &[undelete]))
    };
    if cluster.desired_state == DesiredState::Deleted && cluster.phase.is_none() {
        return (ClusterStatus::Deleted, phase_reason());
    }
    if let Some(phase) = cluster.phase {
        return (phase, phase_reason());
    }
    if cluster.desired_state == DesiredState::Stopped {
        let start = ActionKind::StartCluster.on(&cluster.name).short();
        let reason =
            Message::new(format!("stopped by a user; when you need it again: {start}"), [start]);
        return (ClusterStatus::Stopped, Some(reason));
    }
    let nodes: Vec<NodeSummary> = nodes
        .iter()
        .map(|(name, role, status, reason)| NodeSummary {
            name,
            role: *role,
            status: *status,
            reason,
        })
        .collect();
    let from_nodes = match cluster.has_own_failover() {
        true => multi_primary_status(&nodes),
        false => single_primary_status(&nodes),
    };
    let (status, reason) = match from_nodes {
        (ClusterStatus::Running, _) if cluster.setup.is_start_due => (
            ClusterStatus::Degraded,
            Some(
                "an operation was left unfinished, and clients may be locked out until the \
                     next start"
                    .into(),
            ),
        ),
        other => other,
    };
    let with_hint = |reason: String| {
        Message::join(&[reason.into(), remedy::repair_hint(cluster.name.as_str())], "; ")
    };
    (status, reason.map(with_hint))
}

struct NodeSummary<'a> {
    name: &'a str,
    role: NodeRole,
    status: NodeStatus,
    reason: &'a Option<String>,
}

impl NodeSummary<'_> {
    /// Whether the node is new, and so was not available before. A restarting node has a reason.
    fn is_being_added(&self) -> bool {
        matches!(self.status, NodeStatus::Creating | NodeStatus::Seeding) && self.reason.is_none()
    }

    fn with_reason(&self) -> String {
        format!("{}{}", self.name, in_parentheses(self.reason))
    }
}

fn single_primary_status(nodes: &[NodeSummary]) -> (ClusterStatus, Option<String>) {
    let Some(primary) = nodes.iter().find(|node| node.role == NodeRole::Primary) else {
        return (ClusterStatus::Failed, Some("there is no primary".into()));
    };
    match primary.status {
        NodeStatus::Running | NodeStatus::Verifying => status_from_replicas(nodes),
        NodeStatus::Unknown => {
            let connected = nodes.iter().find(|node| {
                node.role == NodeRole::Replica
                    && node.status == NodeStatus::Running
                    && node.reason.is_none()
            });
            let but = connected
                .map(|node| {
                    format!("; {} is still connected to it, so it may be running", node.name)
                })
                .unwrap_or_default();
            (
                ClusterStatus::Unreachable,
                Some(format!(
                    "{} {}{but}",
                    primary.name,
                    primary.reason.as_deref().unwrap_or("does not answer")
                )),
            )
        }
        NodeStatus::Seeding => (
            ClusterStatus::Degraded,
            Some(format!("{} is starting{}", primary.name, in_parentheses(primary.reason))),
        ),
        _ => (
            ClusterStatus::Failed,
            Some(format!(
                "{} is not running correctly{}",
                primary.name,
                in_parentheses(primary.reason)
            )),
        ),
    }
}

/// The status of a multi-primary or sharded cluster. One running node is enough to serve clients.
fn multi_primary_status(nodes: &[NodeSummary]) -> (ClusterStatus, Option<String>) {
    let missing: Vec<_> = nodes
        .iter()
        .filter(|node| node.status != NodeStatus::Running && !node.is_being_added())
        .collect();
    let names = missing.iter().map(|node| node.with_reason()).collect::<Vec<_>>().join(", ");
    let is_any_running = nodes.iter().any(|node| node.status == NodeStatus::Running);
    if is_any_running && missing.is_empty() {
        (ClusterStatus::Running, None)
    } else if is_any_running {
        (
            ClusterStatus::Degraded,
            Some(format!("clients are served, but not all nodes are running: {names}")),
        )
    } else if missing.iter().all(|node| node.status == NodeStatus::Unknown) {
        (ClusterStatus::Unreachable, Some(format!("no node answers: {names}")))
    } else {
        (ClusterStatus::Failed, Some(format!("no node accepts clients: {names}")))
    }
}

/// Adds a full disk to the status: a running cluster becomes degraded, as it cannot write. `full`
/// describes the disk, and is `None` if no disk is full.
pub fn with_disk(
    (status, reason): (ClusterStatus, Option<Message>),
    full: Option<Message>,
) -> (ClusterStatus, Option<Message>) {
    match (status, full) {
        (ClusterStatus::Running | ClusterStatus::Degraded, Some(full)) => {
            (ClusterStatus::Degraded, Some(full))
        }
        (ClusterStatus::Failed, Some(full)) => {
            (status, Some(Message::join(&[full, reason.unwrap_or_default()], ". ")))
        }
        _ => (status, reason),
    }
}

fn status_from_replicas(nodes: &[NodeSummary]) -> (ClusterStatus, Option<String>) {
    let is_bad = |node: &&NodeSummary| {
        let replicates = matches!(node.status, NodeStatus::Running | NodeStatus::Verifying);
        node.role == NodeRole::Replica && !replicates && !node.is_being_added()
    };
    let bad: Vec<String> = nodes.iter().filter(is_bad).map(|node| node.with_reason()).collect();
    if bad.is_empty() {
        return (ClusterStatus::Running, None);
    }
    (
        ClusterStatus::Degraded,
        Some(format!("the primary is running, but not all replicas are: {}", bad.join(", "))),
    )
}

fn in_parentheses(detail: &Option<String>) -> String {
    detail.as_ref().map(|d| format!(" ({d})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        mainstay_model::ClusterId, mainstay_model::ClusterName, mainstay_model::NodeId,
        mainstay_model::ProjectId, mainstay_model::cluster::*,
    };

    fn cluster(desired_state: DesiredState) -> Cluster {
        Cluster {
            id: ClusterId::new(),
            project: ProjectId::new(),
            name: ClusterName::parse("abc").unwrap(),
            engine: "e".into(),
            version: "1".into(),
            mode: ClusterMode::PrimaryReplica,
            desired_state,
            phase: None,
            phase_reason: None,
            primary: None,
            protected: false,
            auto_failover: true,
            settings: Default::default(),
            allow_list: vec![],
            read_write: SocketAddress { host: "127.0.0.1".into(), port: 1 },
            read_only: None,
            next_node: 3,
            generation: 0,
            created_at: Time(0),
            deleted_at: None,
            bin: None,
            setup: Default::default(),
            pitr: None,
            failover: None,
        }
    }

    fn node() -> Node {
        let address = SocketAddress { host: "127.0.0.1".into(), port: 1 };
        Node {
            id: NodeId::new(),
            cluster: ClusterId::new(),
            name: "abc-1".into(),
            number: 1,
            host: None,
            address,
            phase: None,
            unverified: None,
            created_at: Time(0),
        }
    }

    fn observation(
        state: EngineState,
        role: NodeRole,
        link: Option<bool>,
        lag: Option<u64>,
    ) -> NodeObservation {
        NodeObservation {
            state,
            role: Some(role),
            link_up: link,
            lag_bytes: lag,
            detail: None,
            ..NodeObservation::unknown(Time(0), "")
        }
    }

    #[test]
    fn nodes() {
        use EngineState::*;
        use NodeRole::*;
        let cases = [
            (Primary, observation(Ready, Primary, None, None), NodeStatus::Running),
            (Primary, observation(Ready, Replica, None, None), NodeStatus::Failed),
            (Replica, observation(Ready, Primary, None, None), NodeStatus::Failed),
            (Replica, observation(Ready, Replica, Some(true), Some(0)), NodeStatus::Running),
            (Replica, observation(Ready, Replica, Some(true), None), NodeStatus::Running),
            (
                Replica,
                observation(Ready, Replica, Some(true), Some(LAG_BYTES + 1)),
                NodeStatus::Lagging,
            ),
            (Replica, observation(Ready, Replica, Some(false), Some(0)), NodeStatus::Lagging),
            (Replica, observation(Ready, Replica, None, None), NodeStatus::Lagging),
            (
                Replica,
                NodeObservation {
                    is_ahead: true,
                    ..observation(Ready, Replica, Some(false), None)
                },
                NodeStatus::Ahead,
            ),
            (Primary, observation(Starting, Primary, None, None), NodeStatus::Seeding),
            (Primary, observation(Crashed, Primary, None, None), NodeStatus::Failed),
            (Primary, observation(Stopped, Primary, None, None), NodeStatus::Stopped),
            (Primary, observation(Unknown, Primary, None, None), NodeStatus::Unknown),
            (
                Primary,
                NodeObservation { slow: true, ..observation(Unknown, Primary, None, None) },
                NodeStatus::Running,
            ),
        ];
        for (role, observation, expected) in cases {
            assert_eq!(
                node_status(&node(), role, DesiredState::Running, &observation, Time(0)).0,
                expected,
                "{role:?} {observation:?}"
            );
        }
    }

    #[test]
    fn a_full_disk_is_never_running() {
        use ClusterStatus::{Degraded, Failed, Running, Stopped};
        let full = || Some(Message::from("the disk /srv is full"));
        assert_eq!(with_disk((Running, None), full()), (Degraded, full()));
        assert_eq!(with_disk((Running, None), None), (Running, None));
        assert_eq!(with_disk((Stopped, None), full()), (Stopped, None));
        assert_eq!(
            with_disk((Failed, Some("shop-1 is down".into())), full()).1.unwrap(),
            "the disk /srv is full. shop-1 is down"
        );
    }

    #[test]
    fn an_old_look_is_unknown_however_good_it_was() {
        let good = observation(EngineState::Ready, NodeRole::Primary, None, None);
        let later = Time(0).plus_seconds(60);
        assert_eq!(
            node_status(&node(), NodeRole::Primary, DesiredState::Running, &good, later).0,
            NodeStatus::Unknown
        );
    }

    #[test]
    fn clusters() {
        let row = |role, status| ("abc-1".to_string(), role, status, None);
        let p = NodeRole::Primary;
        let r = NodeRole::Replica;
        let cases = [
            (vec![row(p, NodeStatus::Running)], ClusterStatus::Running),
            (
                vec![row(p, NodeStatus::Running), row(r, NodeStatus::Running)],
                ClusterStatus::Running,
            ),
            (
                vec![row(p, NodeStatus::Running), row(r, NodeStatus::Unknown)],
                ClusterStatus::Degraded,
            ),
            (
                vec![row(p, NodeStatus::Running), row(r, NodeStatus::Creating)],
                ClusterStatus::Running,
            ),
            (
                vec![
                    row(p, NodeStatus::Running),
                    row(r, NodeStatus::Seeding),
                    row(r, NodeStatus::Lagging),
                ],
                ClusterStatus::Degraded,
            ),
            (
                vec![row(p, NodeStatus::Unknown), row(r, NodeStatus::Running)],
                ClusterStatus::Unreachable,
            ),
            (vec![row(p, NodeStatus::Failed), row(r, NodeStatus::Running)], ClusterStatus::Failed),
            (vec![row(p, NodeStatus::Stopped)], ClusterStatus::Failed),
            (vec![row(r, NodeStatus::Running)], ClusterStatus::Failed),
        ];
        for (nodes, expected) in cases {
            let (status, reason) = cluster_status(&cluster(DesiredState::Running), &nodes);
            assert_eq!(status, expected, "{nodes:?}");
            assert_eq!(
                reason.is_none(),
                status == ClusterStatus::Running,
                "every status but running says why"
            );
        }
        let multi_primary_status =
            Cluster { mode: ClusterMode::MultiPrimary, ..cluster(DesiredState::Running) };
        for (nodes, expected) in [
            (
                vec![row(p, NodeStatus::Running), row(p, NodeStatus::Running)],
                ClusterStatus::Running,
            ),
            (
                vec![row(p, NodeStatus::Failed), row(p, NodeStatus::Running)],
                ClusterStatus::Degraded,
            ),
            (vec![row(p, NodeStatus::Seeding), row(p, NodeStatus::Failed)], ClusterStatus::Failed),
            (
                vec![row(p, NodeStatus::Unknown), row(p, NodeStatus::Unknown)],
                ClusterStatus::Unreachable,
            ),
        ] {
            assert_eq!(cluster_status(&multi_primary_status, &nodes).0, expected, "{nodes:?}");
        }
        assert_eq!(cluster_status(&cluster(DesiredState::Stopped), &[]).0, ClusterStatus::Stopped);
        let restarts = node_status(
            &node(),
            r,
            DesiredState::Running,
            &observation(EngineState::Starting, r, None, None),
            Time(0),
        );
        let nodes = [row(p, NodeStatus::Running), ("abc-2".into(), r, restarts.0, restarts.1)];
        assert_eq!(
            cluster_status(&cluster(DesiredState::Running), &nodes).0,
            ClusterStatus::Degraded,
            "a replica that starts again is missed"
        );
    }
}
