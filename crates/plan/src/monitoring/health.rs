//! Alerts about nodes that are down and operations that are stuck.
//!
//! It also covers hosts and etcd that do not answer, and blocked writes. Each function returns the
//! *conditions* of the alerts that should be open now. `open` has the alerts that are open already,
//! and `pending` times the problems, so that a short one raises no alert.

use crate::{
    clusters::status,
    monitoring::{
        alert_delays::{Delays, PendingAlerts},
        lost_host,
    },
    nodes::better_copy,
};
use mainstay_model::{
    ActionKind, ClusterId, Message, ProjectId, Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::{Cluster, DesiredState},
    fleet::Host,
    node::{EngineState, Node, NodeObservation, NodeRole, NodeStatus},
    remedy,
};
use mainstay_operations::OperationView;

/// The alerts that [`nodes_down`], [`nodes_slow`] and [`stuck_operations`] decide about.
pub const KINDS: [AlertKind; 3] =
    [AlertKind::NodeDown, AlertKind::NodeSlow, AlertKind::OperationStuck];

/// A node restarts by itself after a crash, which takes less than this.
const DOWN_SECONDS: f64 = 30.0;
/// A start may have to replay much WAL, and a probe may fail on a busy machine.
const STARTING_SECONDS: f64 = 120.0;
/// An operation may stop nodes for this long.
const DURING_OPERATION_SECONDS: f64 = 300.0;

/// A host counts as unreachable this long after its last answer.
const SILENT_SECONDS: f64 = 15.0;

/// A node with the result of its latest probe.
pub struct NodeHealth {
    pub node: Node,
    pub role: NodeRole,
    pub seen: NodeObservation,
}

pub struct ClusterHealth {
    pub cluster: Cluster,
    pub nodes: Vec<NodeHealth>,
    /// Whether an operation is working on the cluster.
    pub is_worked_on: bool,
}

/// One alert for each node that should run and does not. The sentence of an open alert does not
/// change.
pub fn nodes_down(
    clusters: &[ClusterHealth],
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let mut conditions = vec![];
    for (health, node) in
        clusters.iter().flat_map(|health| health.nodes.iter().map(move |n| (health, n)))
    {
        let NodeOutage { is_down, grace_seconds, reason } = detect_outage(health, node, now);
        let open_alert =
            open.iter().find(|a| a.condition.is_about(AlertKind::NodeDown, node.node.id.as_str()));
        let delays = Delays { raise: grace_seconds, pause: 10.0, clear: 30.0 };
        let key = (AlertKind::NodeDown, node.node.id.as_str());
        if let Some(since) =
            pending.alerting_since(key, is_down, delays, open_alert.map(|a| a.raised_at), now)
        {
            conditions.push(open_alert.map_or_else(
                || node_down_condition(health, node, &reason, (since, now)),
                |a| a.condition.clone(),
            ));
        }
    }
    conditions
}

/// Whether the node is known not to be down. Its alert may still be open, in case it fails again.
pub fn is_up(health: &ClusterHealth, node: &NodeHealth, now: Time) -> bool {
    detect_outage(health, node, now).is_down == Some(false)
}

/// One alert for each node that keeps answering too late.
pub fn nodes_slow(
    clusters: &[ClusterHealth],
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let slow_condition =
        |(health, NodeHealth { node, seen, .. }): (&ClusterHealth, &NodeHealth)| {
            let kind = AlertKind::NodeSlow;
            let cluster = &health.cluster.name;
            let name = &node.name;
            let raised = open
                .iter()
                .find(|a| a.condition.is_about(kind, node.id.as_str()))
                .map(|a| a.raised_at);
            let delays = Delays { raise: STARTING_SECONDS, pause: 30.0, clear: 60.0 };
            pending.alerting_since(
                (kind, node.id.as_str()),
                Some(seen.slow),
                delays,
                raised,
                now,
            )?;
            let metrics = ActionKind::ShowMetrics.on(cluster);
            let logs = ActionKind::ShowLogs.on(cluster).target(name);
            let sentence = format!(
                "node {name} of cluster {cluster} responds slowly, but it is running and serves \
             clients. Check the load of its host, {metrics} and {logs}"
            );
            let sentence = Message::new(sentence, [metrics, logs]);
            let cluster_condition = AlertCondition::for_cluster(&health.cluster, kind, sentence);
            Some(AlertCondition {
                object_kind: "node".into(),
                object: node.id.to_string(),
                object_name: name.clone(),
                ..cluster_condition
            })
        };
    clusters
        .iter()
        .flat_map(|health| health.nodes.iter().map(move |node| (health, node)))
        .filter_map(slow_condition)
        .collect()
}

/// The alerts for a host that does not answer: one for `project`, which gets the alerts about the
/// whole installation, and one for each project with nodes on the host. `is_silent` says whether
/// the last call failed, and is `None` before the first. `answered_at` is the last answer. The
/// caller adds the sentence from [`lost_host::describe`].
pub fn host_unreachable(
    host: &Host,
    (is_silent, answered_at): (Option<bool>, Option<Time>),
    hosted_clusters: &[&Cluster],
    project: &ProjectId,
    (open, pending, now): (&[Alert], &mut PendingAlerts, Time),
) -> Vec<AlertCondition> {
    // Even after a long silence, wait 3 s: this machine may have been paused, and a call that fails
    // right after that says nothing about the host.
    let raise = if answered_at.is_some_and(|at| now.seconds_since(at) >= SILENT_SECONDS) {
        3.0
    } else {
        SILENT_SECONDS
    };
    let projects: std::collections::BTreeSet<&ProjectId> =
        hosted_clusters.iter().map(|c| &c.project).chain([project]).collect();
    let project_condition = |project: &ProjectId| {
        let kind = AlertKind::HostUnreachable;
        let object = lost_host::alert_object(project, &host.id);
        let raised = open.iter().find(|a| a.condition.is_about(kind, &object)).map(|a| a.raised_at);
        pending.alerting_since(
            (kind, &object),
            is_silent,
            Delays { raise, pause: 10.0, clear: 10.0 },
            raised,
            now,
        )?;
        Some(AlertCondition {
            project: project.clone(),
            kind,
            object_kind: "host".into(),
            object,
            object_name: host.name.clone(),
            cluster: None,
            cluster_name: None,
            clusters: hosted_clusters
                .iter()
                .filter(|c| &c.project == project)
                .map(|c| c.id.clone())
                .collect(),
            sentence: String::new(),
            actions: vec![],
        })
    };
    projects.into_iter().filter_map(project_condition).collect()
}

/// The alert for an unhealthy etcd. After etcd has recovered, the alert keeps its last sentence
/// until it ends.
pub fn etcd_unwell(
    is_unwell: bool,
    sentence: Message,
    project: &ProjectId,
    (open, pending, now): (&[Alert], &mut PendingAlerts, Time),
) -> Option<AlertCondition> {
    let kind = AlertKind::EtcdUnwell;
    let etcd = String::from("etcd");
    let open_alert = open.iter().find(|a| a.condition.is_about(kind, &etcd));
    pending.alerting_since(
        (kind, &etcd),
        Some(is_unwell),
        Delays { raise: 30.0, pause: 10.0, clear: 10.0 },
        open_alert.map(|a| a.raised_at),
        now,
    )?;
    let Message { text: sentence, actions, .. } =
        open_alert.filter(|_| !is_unwell).map_or(sentence, |a| a.condition.message());

    Some(AlertCondition {
        project: project.clone(),
        kind,
        object_kind: "coordination".into(),
        object: etcd.clone(),
        object_name: etcd,
        cluster: None,
        cluster_name: None,
        clusters: vec![],
        sentence,
        actions,
    })
}

/// The alert for a cluster whose writes are blocked. `why` is set for as long as they are.
pub fn writes_blocked(
    cluster: &Cluster,
    why: Option<&Message>,
    (open, pending, now): (&[Alert], &mut PendingAlerts, Time),
) -> Option<AlertCondition> {
    let kind = AlertKind::WritesBlocked;
    let object = cluster.id.as_str();
    let open_alert = open.iter().find(|a| a.condition.is_about(kind, object));
    pending.alerting_since(
        (kind, object),
        Some(why.is_some()),
        Delays { raise: 5.0, pause: 5.0, clear: 5.0 },
        open_alert.map(|a| a.raised_at),
        now,
    )?;
    Some(AlertCondition::for_cluster(
        cluster,
        kind,
        why.cloned().or_else(|| open_alert.map(|a| a.condition.message()))?,
    ))
}

/// The same alert for an engine that runs and refuses writes, as etcd does at its quota.
pub fn writes_refused(
    health: &ClusterHealth,
    (open, pending, now): (&[Alert], &mut PendingAlerts, Time),
) -> Option<AlertCondition> {
    let cluster = &health.cluster;
    let kind = AlertKind::WritesBlocked;
    let answers = |n: &&NodeHealth| {
        n.seen.state == EngineState::Ready && now.seconds_since(n.seen.at) <= status::STALE_SECONDS
    };
    let mut ready_nodes = health.nodes.iter().filter(answers).peekable();
    let is_known = ready_nodes.peek().is_some();
    let why = ready_nodes.find_map(|n| {
        Some(format!(
            "node {} of cluster {} refuses writes: {}",
            n.node.name,
            cluster.name,
            n.seen.write_refusal()?
        ))
    });
    let is_refusing = if cluster.desired_state == DesiredState::Running {
        is_known.then_some(why.is_some())
    } else {
        Some(false)
    };
    let open_alert = open.iter().find(|a| a.condition.is_about(kind, cluster.id.as_str()));
    let delays = Delays {
        raise: if health.is_worked_on { DURING_OPERATION_SECONDS } else { DOWN_SECONDS },
        pause: 10.0,
        clear: 10.0,
    };
    pending.alerting_since(
        (kind, cluster.id.as_str()),
        is_refusing,
        delays,
        open_alert.map(|a| a.raised_at),
        now,
    )?;
    open_alert
        .map(|a| a.condition.clone())
        .or_else(|| Some(AlertCondition::for_cluster(cluster, kind, why?)))
}

/// Whether a node is down, as far as its alert is concerned.
#[derive(Default)]
struct NodeOutage {
    /// `None` if that is unknown.
    is_down: Option<bool>,
    /// For how long the outage is normal, and raises no alert.
    grace_seconds: f64,
    reason: String,
}

/// Judges one node. The result is unknown while it is in transition, or its probe is too old.
fn detect_outage(health: &ClusterHealth, node: &NodeHealth, now: Time) -> NodeOutage {
    let cluster = &health.cluster;
    if cluster.desired_state != DesiredState::Running {
        return NodeOutage { is_down: Some(false), ..NodeOutage::default() };
    }
    let is_in_transition =
        cluster.phase.is_some() || node.node.phase.is_some_and(|phase| phase != NodeStatus::Fenced);
    let is_stale =
        now.seconds_since(node.seen.at) > status::STALE_SECONDS && !node.node.is_fenced();
    if is_in_transition || is_stale {
        return NodeOutage { is_down: None, ..NodeOutage::default() };
    }
    let (status, why) = match node.node.is_fenced() {
        true => status::node_status_in(cluster, &node.node, &node.seen, now),
        false => status::node_status(&node.node, node.role, cluster.desired_state, &node.seen, now),
    };
    let delay = match status {
        NodeStatus::Running | NodeStatus::Lagging | NodeStatus::Ahead
            if node.seen.post_start_problem.is_none() =>
        {
            return NodeOutage { is_down: Some(false), ..NodeOutage::default() };
        }
        _ if health.is_worked_on => DURING_OPERATION_SECONDS,
        NodeStatus::Unknown | NodeStatus::Seeding | NodeStatus::Running => STARTING_SECONDS,
        _ => DOWN_SECONDS,
    };
    let reason =
        why.or(node.seen.post_start_problem.clone()).unwrap_or_else(|| "it does not answer".into());
    NodeOutage { is_down: Some(true), grace_seconds: delay, reason }
}

fn node_down_condition(
    health: &ClusterHealth,
    node: &NodeHealth,
    why: &str,
    (since, now): (Time, Time),
) -> AlertCondition {
    let cluster = &health.cluster.name;
    let name = &node.node.name;
    let is_replica_in_shard = |n: &&NodeHealth| {
        n.role == NodeRole::Replica
            && health.cluster.shard_of(&n.node.id) == health.cluster.shard_of(&node.node.id)
    };
    let replicas: Vec<_> = health
        .nodes
        .iter()
        .filter(is_replica_in_shard)
        .filter(|n| !n.node.is_fenced())
        .map(|n| (&n.node, &n.seen))
        .collect();
    let is_silent_primary = node.role == NodeRole::Primary
        && node.seen.state == EngineState::Unknown
        && !health.cluster.is_multi_primary();
    let is_connected = |seen: &NodeObservation| {
        seen.link_up == Some(true) && now.seconds_since(seen.at) <= status::STALE_SECONDS
    };
    let connected_replica =
        replicas.iter().find(|(_, seen)| is_silent_primary && is_connected(seen));
    let role_text = match node.role {
        _ if node.node.is_fenced() => "a former primary",
        _ if health.cluster.is_multi_primary() && health.nodes.len() > 1 => {
            "one of several primaries"
        }
        NodeRole::Replica if node.seen.is_ahead => "a replica with writes that the primary lacks",
        NodeRole::Replica => "a replica",
        NodeRole::Primary if !replicas.is_empty() => "the primary",
        NodeRole::Primary if health.cluster.is_sharded() => "the only node of a shard",
        NodeRole::Primary => "the only node",
    };
    let logs = ActionKind::ShowLogs.on(cluster).target(name);
    let repair = remedy::repair_hint(cluster.as_str());
    let details = match better_copy::is_writable_replica(node.role, &node.node, &node.seen) {
        true => better_copy::how_to_save_writes(name),
        false => format!("for details, run {logs}"),
    };
    let sentence = if health.cluster.setup.attached {
        format!(
            "the attached cluster {cluster} has been unhealthy since {since}: {why}. Check it on \
             the machines where it runs"
        )
    } else if let Some((replica, _)) = connected_replica {
        format!(
            "Mainstay has had no answer from node {name}, the primary of cluster {cluster}, since \
             {since}: {why}. It still feeds {}, so it is running and may take writes. Check the \
             load of its host, and the network between that and the first host",
            replica.name
        )
    } else {
        format!(
            "node {name}, {role_text} of cluster {cluster}, has been down since {since}: {why}; \
             {details}. {repair}"
        )
    };
    let sentence = Message::quoting(sentence, &[logs]).with_quoted(&repair.actions);
    AlertCondition {
        object_kind: "node".into(),
        object: node.node.id.to_string(),
        object_name: name.clone(),
        ..AlertCondition::for_cluster(&health.cluster, AlertKind::NodeDown, sentence)
    }
}

/// One alert for each operation that needs a decision. If a child operation is stuck, the alert is
/// about its parent.
pub fn stuck_operations(operations: &[OperationView]) -> Vec<AlertCondition> {
    let is_child = |operation: &OperationView| {
        operations.iter().any(|other| operation.parent.as_ref() == Some(&other.id))
    };
    operations.iter().filter(|operation| !is_child(operation)).filter_map(stuck_condition).collect()
}

fn stuck_condition(operation: &OperationView) -> Option<AlertCondition> {
    let cluster_suffix = operation
        .cluster
        .as_ref()
        .filter(|name| !name.is_empty())
        .map(|name| format!(" of {name}"))
        .unwrap_or_default();
    let kind = operation.name();
    let cluster = operation.cluster_key.as_deref().and_then(ClusterId::parse);
    let Message { text: sentence, actions, .. } = Message::join(
        &[operation.failure_message()?, mainstay_operations::stuck_hint(&operation.id)],
        "; ",
    );
    Some(AlertCondition {
        project: ProjectId::parse(operation.project.as_deref()?)?,
        kind: AlertKind::OperationStuck,
        object_kind: "operation".into(),
        object: operation.id.to_string(),
        object_name: format!("{kind}{cluster_suffix}"),
        cluster_name: operation.cluster.clone().filter(|_| cluster.is_some()),
        cluster,
        clusters: vec![],
        sentence,
        actions,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use mainstay_operations::ExecutionStatus;
    use mainstay_operations::Wording;
    use serde_json::json;
    use {mainstay_model::NodeId, mainstay_model::OperationId};

    const RESTART: Wording = Wording::new("Restart", "could not restart {}");

    pub fn at(seconds: i64) -> Time {
        Time::from_micros(0).plus_seconds(seconds)
    }

    pub fn cluster(wanted: &str, phase: Option<&str>) -> Cluster {
        let text = json!({
            "id": ClusterId::new(), "project": ProjectId::new(), "name": "shop", "engine": "memo", "version": "1", "mode": "single",
            "wanted": wanted, "phase": phase, "phase_reason": null, "primary": null, "protected": false, "auto_failover": false,
            "settings": {}, "allow_list": [], "read_write": {"host": "127.70.1.2", "port": 1}, "read_only": null, "next_node": 2,
            "generation": 1, "created_at": at(0), "deleted_at": null,
        });
        serde_json::from_value(text).unwrap()
    }

    pub fn node(role: NodeRole, phase: Option<NodeStatus>, state: EngineState) -> NodeHealth {
        let text = json!({
            "id": NodeId::new(), "cluster": ClusterId::new(), "name": format!("shop-{role:?}").to_lowercase(), "number": 1,
            "address": {"host": "127.70.1.2", "port": 1}, "phase": phase, "created_at": at(0),
        });
        let seen = NodeObservation {
            state,
            role: Some(role),
            link_up: Some(true),
            ..NodeObservation::unknown(at(0), "exit code 1")
        };
        NodeHealth { node: serde_json::from_value(text).unwrap(), role, seen }
    }

    pub fn raised_at(condition: AlertCondition, raised_at: Time) -> Alert {
        Alert {
            id: mainstay_model::AlertId::new(),
            condition,
            raised_at,
            acknowledged_at: None,
            acknowledged_by: None,
            cleared_at: None,
            hold: None,
        }
    }

    /// The alert, and after how many seconds it is raised.
    fn raised(mut health: ClusterHealth) -> Option<(i64, String)> {
        let mut pending = PendingAlerts::default();
        for seconds in (0..600).step_by(5) {
            health.nodes[0].seen.at = at(seconds);
            if let Some(c) =
                nodes_down(std::slice::from_ref(&health), &[], &mut pending, at(seconds)).pop()
            {
                return Some((seconds, c.sentence));
            }
        }
        None
    }

    #[test]
    fn a_node_that_should_serve_and_does_not_is_told_of() {
        use EngineState::{Crashed, Ready, Starting, Stopped, Unknown};
        let primary = |state| node(NodeRole::Primary, None, state);
        let health = |wanted: &str, phase, node, is_worked_on| ClusterHealth {
            cluster: cluster(wanted, phase),
            nodes: vec![node],
            is_worked_on,
        };
        let fenced = node(NodeRole::Replica, Some(NodeStatus::Fenced), Stopped);
        let mut half = primary(Ready);
        half.seen.post_start_problem = Some("its second process does not answer".into());
        for (what, health, after) in [
            ("without its companion", health("running", None, half, false), Some(120)),
            ("crashed", health("running", None, primary(Crashed), false), Some(30)),
            ("stopped", health("running", None, primary(Stopped), false), Some(30)),
            ("starting", health("running", None, primary(Starting), false), Some(120)),
            ("not known", health("running", None, primary(Unknown), false), Some(120)),
            ("under an operation", health("running", None, primary(Stopped), true), Some(300)),
            ("fenced", health("running", None, fenced, false), Some(30)),
            ("serves", health("running", None, primary(Ready), false), None),
            ("stopped on request", health("stopped", None, primary(Stopped), false), None),
            ("being created", health("running", Some("creating"), primary(Stopped), true), None),
            (
                "being seeded",
                health(
                    "running",
                    None,
                    node(NodeRole::Replica, Some(NodeStatus::Seeding), Stopped),
                    false,
                ),
                None,
            ),
        ] {
            assert_eq!(raised(health).map(|(seconds, _)| seconds), after, "{what}");
        }
    }

    #[test]
    fn a_node_that_refuses_writes_raises_an_alert() {
        for (wanted, blocked, is_probed, after) in [
            ("running", Some("it is full"), true, Some(30)),
            ("running", Some("it is full"), false, None),
            ("running", None, true, None),
            ("stopped", Some("it is full"), true, None),
        ] {
            let nodes = vec![node(NodeRole::Primary, None, EngineState::Ready)];
            let mut health =
                ClusterHealth { cluster: cluster(wanted, None), nodes, is_worked_on: false };
            let mut pending = PendingAlerts::default();
            health.nodes[0].seen.blocked = blocked.map(Into::into);
            let raised = (0..600).step_by(5).find_map(|seconds| {
                health.nodes[0].seen.at = at(if is_probed { seconds } else { 0 });
                Some((seconds, writes_refused(&health, (&[], &mut pending, at(seconds)))?.sentence))
            });
            let sentence = "node shop-primary of cluster shop refuses writes: it is full";
            assert_eq!(
                raised,
                after.map(|seconds| (seconds, sentence.into())),
                "{wanted} {blocked:?} {is_probed}"
            );
        }
    }

    #[test]
    fn a_slow_primary_is_not_down_and_no_promotion_is_advised() {
        let mut nodes = vec![
            node(NodeRole::Primary, None, EngineState::Unknown),
            node(NodeRole::Replica, None, EngineState::Ready),
        ];
        nodes[0].seen.slow = true;
        let health =
            [ClusterHealth { cluster: cluster("running", None), nodes, is_worked_on: false }];
        let mut pending = PendingAlerts::default();
        let slow = (0..600).step_by(5).find_map(|seconds| {
            Some((seconds, nodes_slow(&health, &[], &mut pending, at(seconds)).pop()?))
        });
        let (after, alert) = slow.unwrap();
        assert!(after == 120, "{alert:?}");
        assert!(alert.sentence.contains("responds slowly"), "{alert:?}");
        assert!(!alert.sentence.contains("promot"), "{alert:?}");
        let [health] = health;
        assert_eq!(raised(health), None);
    }

    #[test]
    fn what_nobody_looked_at_is_not_down() {
        let health = ClusterHealth {
            cluster: cluster("running", None),
            nodes: vec![node(NodeRole::Primary, None, EngineState::Crashed)],
            is_worked_on: false,
        };
        let mut pending = PendingAlerts::default();
        for seconds in (20..600).step_by(5) {
            assert_eq!(
                nodes_down(std::slice::from_ref(&health), &[], &mut pending, at(seconds)),
                []
            );
        }
    }

    #[test]
    fn it_says_what_is_down_since_when_and_what_to_type() {
        let health = |role, others: Vec<NodeHealth>| ClusterHealth {
            cluster: cluster("running", None),
            nodes: std::iter::once(node(role, None, EngineState::Crashed)).chain(others).collect(),
            is_worked_on: false,
        };
        let said = |health| raised(health).unwrap().1;
        let alone = said(health(NodeRole::Primary, vec![]));
        assert!(alone.starts_with("node shop-primary, the only node of cluster shop, has been down since 1970-01-01T00:00:00"), "{alone}");
        assert!(alone.contains("exit code 1"), "{alone}");
        assert!(alone.contains("`mainstay node logs shop shop-primary`"), "{alone}");
        let replica = node(NodeRole::Replica, None, EngineState::Ready);
        assert!(
            said(health(NodeRole::Primary, vec![replica]))
                .ends_with("`mainstay cluster repair shop` shows what to do")
        );
        let mut attached = health(NodeRole::Primary, vec![]);
        attached.cluster.setup.attached = true;
        assert!(said(attached).ends_with("exit code 1. Check it on the machines where it runs"));
    }

    #[test]
    fn no_promotion_is_advised_while_the_primary_feeds_a_replica() {
        let replica = |name: &str, link_up, bytes| {
            let mut replica = node(NodeRole::Replica, None, EngineState::Ready);
            replica.seen.position =
                Some(mainstay_model::node::WalPosition::from_bytes("h", String::new(), bytes));
            (replica.node.name, replica.seen.link_up, replica.seen.at) =
                (name.into(), Some(link_up), at(120));
            replica
        };
        let said = |link_up| {
            let nodes = vec![
                node(NodeRole::Primary, None, EngineState::Unknown),
                replica("shop-2", false, 1),
                replica("shop-3", link_up, 9),
            ];
            let health =
                ClusterHealth { cluster: cluster("running", None), nodes, is_worked_on: false };
            node_down_condition(
                &health,
                &health.nodes[0],
                "its host does not answer",
                (at(0), at(120)),
            )
            .sentence
        };
        assert!(said(true).contains("still feeds shop-3"), "{}", said(true));
        assert!(!said(true).contains("promote"), "{}", said(true));
        assert!(said(false).contains("has been down since"), "{}", said(false));
    }

    fn operation(parent: Option<&OperationView>) -> OperationView {
        OperationView {
            facts: Default::default(),
            id: OperationId::new(),
            kind: "restart_cluster".into(),
            project: Some(ProjectId::new().to_string()),
            cluster: Some("shop".into()),
            cluster_key: Some(ClusterId::new().to_string()),
            parent: parent.map(|p| p.id.clone()),
            status: ExecutionStatus::Stuck,
            step: None,
            percent: 0,
            sentence:
                "stuck at Start the node: exit code 1; `mainstay operation retry op_1` tries again"
                    .into(),
            requested_by: String::new(),
            created_at: at(0),
            finished_at: None,
            error: None,
            output: json!(null),
            steps: vec![],
            point_of_no_return_passed: false,
            wording: Some(&RESTART),
        }
    }

    #[test]
    fn a_stuck_operation_is_told_of_as_a_whole() {
        let whole = operation(None);
        let found = stuck_operations(&[operation(Some(&whole)), whole.clone(), operation(None)]);
        assert_eq!(found.len(), 2);
        assert!(found[0].is_about(AlertKind::OperationStuck, whole.id.as_str()));
        assert!(found[0].cluster_name.as_deref() == Some("shop"));
        let said = &found[0].sentence;
        assert!(said.starts_with("could not restart shop: "), "{said}");
        assert!(said.contains(&format!("retry {}", whole.id)), "{said}");
    }
}
