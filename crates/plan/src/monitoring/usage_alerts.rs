//! Alerts about high resource use of a machine, and about replicas that stay behind.

use crate::{
    monitoring::{
        alert_delays::{Delays, PendingAlerts},
        health::{ClusterHealth, NodeHealth},
    },
    nodes::stopped_replicas,
};
use mainstay_model::{
    ActionKind, Message, ProjectId, Time,
    alert::{Alert, AlertCondition, AlertKind},
    amount,
    cluster::{Cluster, DesiredState},
    node::{EngineState, NodeRole},
    threshold::{Threshold, Thresholds},
};

/// The alerts that [`machine_conditions`] and [`lag_conditions`] decide about.
pub const KINDS: [AlertKind; 3] =
    [AlertKind::CpuHigh, AlertKind::MemoryHigh, AlertKind::ReplicationLag];

/// Resource use of a machine in percent; `None` is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct MachineUsage {
    pub processors: Option<f64>,
    pub memory: Option<f64>,
}

const MINUTE: f64 = 60.0;
const CLEAR_SECONDS: f64 = 300.0;
/// A replica that has stopped for an error will not catch up, so its alert does not wait for
/// `lag_minutes`.
const STOPPED_SECONDS: f64 = 10.0;

/// A cluster with its thresholds.
pub type ClusterWithThresholds<'a> = (&'a ClusterHealth, Thresholds);

fn delays(minutes: u64) -> Delays {
    Delays { raise: minutes as f64 * MINUTE, pause: 0.0, clear: CLEAR_SECONDS }
}

fn open_alert<'a>(open: &'a [Alert], kind: AlertKind, object: &str) -> Option<&'a Alert> {
    open.iter().find(|a| a.condition.is_about(kind, object))
}

/// The CPU and memory alerts of the machine `name`. Each project with a cluster on it gets its own,
/// with the lowest thresholds of its clusters.
pub fn machine_conditions(
    clusters: &[ClusterWithThresholds<'_>],
    name: &str,
    used: MachineUsage,
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let mut projects: Vec<&ProjectId> =
        clusters.iter().map(|(health, _)| &health.cluster.project).collect();
    projects.sort();
    projects.dedup();
    let mut conditions = vec![];
    for project in projects {
        let project_clusters: Vec<&ClusterWithThresholds<'_>> =
            clusters.iter().filter(|(health, _)| &health.cluster.project == project).collect();
        let lowest = |threshold| {
            project_clusters
                .iter()
                .map(|(_, thresholds)| thresholds.get_or_default(threshold))
                .min()
                .unwrap_or(100)
        };
        for (kind, threshold, used, resource) in [
            (AlertKind::CpuHigh, Threshold::CpuPercent, used.processors, "CPU"),
            (
                AlertKind::MemoryHigh,
                Threshold::MemoryPercent,
                used.memory,
                "memory (without caches)",
            ),
        ] {
            let percent = lowest(threshold);
            let object = format!("{project}:{name}");
            let existing = open_alert(open, kind, &object);
            let is_high = used.map(|used| used > percent as f64);
            let delays = delays(lowest(Threshold::UsageMinutes));
            let Some(since) = pending.alerting_since(
                (kind, &object),
                is_high,
                delays,
                existing.map(|a| a.raised_at),
                now,
            ) else {
                continue;
            };
            let metrics = ActionKind::ShowMetrics.action();
            let sentence = format!(
                "{resource} above {percent} % on host {name} since {since}; {metrics} shows the \
                 use of each node. Move load to another host, or add resources"
            );
            let sentence = Message::new(sentence, [metrics]);
            conditions.push(existing.map_or_else(
                || machine_condition(project, kind, name, object, &project_clusters, sentence),
                |a| a.condition.clone(),
            ));
        }
    }
    conditions
}

fn machine_condition(
    project: &ProjectId,
    kind: AlertKind,
    name: &str,
    object: String,
    clusters: &[&ClusterWithThresholds<'_>],
    message: Message,
) -> AlertCondition {
    AlertCondition {
        project: project.clone(),
        kind,
        object_kind: "machine".into(),
        object,
        object_name: name.into(),
        cluster: None,
        cluster_name: None,
        clusters: clusters.iter().map(|(health, _)| health.cluster.id.clone()).collect(),
        sentence: message.text,
        actions: message.actions,
    }
}

/// One alert for each replica that stays behind.
pub fn lag_conditions(
    clusters: &[ClusterWithThresholds<'_>],
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let replicas = clusters.iter().flat_map(|(health, thresholds)| {
        let replicas = health.nodes.iter().filter(|n| n.role == NodeRole::Replica);
        replicas.map(move |node| (*health, node, thresholds))
    });
    let mut conditions = vec![];
    for (health, node, thresholds) in replicas {
        let cluster = &health.cluster;
        let error = stopped_replicas::reason(
            &node.node,
            &node.seen,
            health.nodes.iter().map(|other| &other.seen),
        );
        let kind = AlertKind::ReplicationLag;
        let id = node.node.id.as_str();
        let existing = open_alert(open, kind, id);
        let usual = delays(thresholds.get_or_default(Threshold::LagMinutes));
        let delays = if error.is_some() || node.seen.is_ahead {
            Delays { raise: STOPPED_SECONDS, ..usual }
        } else {
            usual
        };
        let Some(since) = pending.alerting_since(
            (kind, id),
            is_behind(cluster, node, thresholds),
            delays,
            existing.map(|a| a.raised_at),
            now,
        ) else {
            continue;
        };
        conditions.push(match error {
            _ if node.seen.is_ahead => ahead_condition(cluster, node),
            Some(error) => stopped_condition(cluster, node, &error),
            None => existing.map_or_else(
                || behind_condition(cluster, node, thresholds, since),
                |a| a.condition.clone(),
            ),
        });
    }
    conditions
}

/// Whether the replica is disconnected, or lags by more than a threshold. `None` if that is
/// unknown, as for a node that is down, which has an alert of its own.
fn is_behind(cluster: &Cluster, node: &NodeHealth, thresholds: &Thresholds) -> Option<bool> {
    let seen = &node.seen;
    if cluster.desired_state != DesiredState::Running {
        return Some(false);
    }
    if seen.state != EngineState::Ready || node.node.phase.is_some() {
        return None;
    }
    let bytes = seen.lag_bytes.map(|bytes| bytes > thresholds.get_or_default(Threshold::LagBytes));
    let seconds = seen
        .lag_seconds
        .map(|seconds| seconds > thresholds.get_or_default(Threshold::LagSeconds) as f64);
    match (seen.link_up, bytes, seconds) {
        (Some(false), ..) => Some(true),
        (_, None, None) => None,
        (_, bytes, seconds) => Some(bytes == Some(true) || seconds == Some(true)),
    }
}

fn ahead_condition(cluster: &Cluster, node: &NodeHealth) -> AlertCondition {
    let cluster_name = cluster.name.as_str();
    let name = &node.node.name;
    let hint = mainstay_model::remedy::repair_hint(cluster_name);
    let sentence = format!(
        "the replica {name} of cluster {cluster_name} has writes that the primary lacks; {hint}"
    );
    let sentence = Message::new(sentence, hint.actions);
    AlertCondition::for_node(cluster, &node.node, AlertKind::ReplicationLag, sentence)
}

fn stopped_condition(cluster: &Cluster, node: &NodeHealth, error: &str) -> AlertCondition {
    let cluster_name = &cluster.name;
    let name = &node.node.name;
    let hint = mainstay_model::remedy::repair_hint(cluster_name.as_str());
    let sentence = format!(
        "the replica {name} of cluster {cluster_name} has stopped and will not catch up: {error}. \
         Its data is old, so the read-only endpoint sends it no clients; {hint}"
    );
    let sentence = Message::new(sentence, hint.actions);
    AlertCondition::for_node(cluster, &node.node, AlertKind::ReplicationLag, sentence)
}

fn behind_condition(
    cluster: &Cluster,
    node: &NodeHealth,
    thresholds: &Thresholds,
    since: Time,
) -> AlertCondition {
    let bytes = amount::approximate_size(thresholds.get_or_default(Threshold::LagBytes));
    let seconds = thresholds.get_or_default(Threshold::LagSeconds);
    let how = match node.seen.link_up {
        Some(false) => "has not been connected to the primary".into(),
        _ => format!("has been more than {bytes} or {seconds} s behind the primary"),
    };
    let name = &cluster.name;
    let node = &node.node;
    let list = ActionKind::ShowNodes.on(name);
    let hint = mainstay_model::remedy::repair_hint(name.as_str());
    let sentence = format!(
        "the replica {} of cluster {name} {how} since {since}: promoting it now would lose \
         data. {list} shows how far it is behind, and {hint}",
        node.name
    );
    let sentence = Message::new(sentence, [list]).with_actions(hint.actions);
    AlertCondition {
        object_kind: "node".into(),
        object: node.id.to_string(),
        object_name: node.name.clone(),
        ..AlertCondition::for_cluster(cluster, AlertKind::ReplicationLag, sentence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, node};
    use mainstay_model::node::NodeObservation;

    fn health(nodes: Vec<NodeHealth>) -> ClusterHealth {
        ClusterHealth { cluster: cluster("running", None), nodes, is_worked_on: false }
    }

    /// After how many minutes of constant use there is an alert.
    fn minutes(used: MachineUsage, thresholds: &[(&str, u64)]) -> Option<i64> {
        let mut held = Thresholds::default();
        thresholds.iter().for_each(|(name, value)| held.set(name, Some(*value)).unwrap());
        let health = health(vec![]);
        let mut pending = PendingAlerts::default();
        let one = [(&health, held)];
        (0..40).find(|minute| {
            !machine_conditions(&one, "vm", used, &[], &mut pending, at(minute * 60)).is_empty()
        })
    }

    #[test]
    fn a_machine_at_its_limits_for_a_quarter_of_an_hour() {
        let used = |processors, memory| MachineUsage { processors, memory };
        assert_eq!(minutes(used(Some(91.0), None), &[]), Some(15));
        assert_eq!(minutes(used(None, Some(91.0)), &[]), Some(15));
        assert_eq!(minutes(used(Some(90.0), Some(89.0)), &[]), None);
        assert_eq!(minutes(used(None, None), &[]), None, "what cannot be measured is no trouble");
        assert_eq!(
            minutes(used(Some(60.0), None), &[("cpu_percent", 50), ("usage_minutes", 5)]),
            Some(5)
        );
    }

    #[test]
    fn the_alert_of_a_stopped_replica_comes_soon_and_has_the_error() {
        let mut replica = node(NodeRole::Replica, None, EngineState::Ready);
        replica.seen.link_up = Some(false);
        replica.seen.apply_error = Some("Duplicate entry".into());
        let health = health(vec![replica]);
        let mut pending = PendingAlerts::default();
        let clusters = [(&health, Thresholds::default())];
        let raised = (0..60).find_map(|seconds| {
            Some((seconds, lag_conditions(&clusters, &[], &mut pending, at(seconds)).pop()?))
        });
        let (seconds, alert) = raised.unwrap();
        assert!(seconds == 10, "{seconds} {alert:?}");
        assert!(alert.sentence.contains("Duplicate entry"), "{seconds} {alert:?}");
    }

    #[test]
    fn a_replica_that_stays_behind() {
        const MIB: u64 = 1 << 20;
        for (link_up, lag_bytes, lag_seconds, behind_condition) in [
            (Some(true), Some(16 * MIB), Some(60.0), Some(false)),
            (Some(true), Some(16 * MIB + 1), Some(0.0), Some(true)),
            (Some(true), Some(0), Some(61.0), Some(true)),
            (Some(true), None, Some(61.0), Some(true)),
            (Some(true), Some(0), None, Some(false)),
            (Some(false), None, None, Some(true)),
            (Some(true), None, None, None),
            (None, None, None, None),
        ] {
            let replica = node(NodeRole::Replica, None, EngineState::Ready);
            let seen = NodeObservation { link_up, lag_bytes, lag_seconds, ..replica.seen.clone() };
            let health = health(vec![NodeHealth { seen, ..replica }]);
            assert_eq!(
                is_behind(&health.cluster, &health.nodes[0], &Thresholds::default()),
                behind_condition,
                "{link_up:?} {lag_bytes:?} {lag_seconds:?}"
            );
            let mut pending = PendingAlerts::default();
            let clusters = [(&health, Thresholds::default())];
            let after = (0..20).find(|minute| {
                !lag_conditions(&clusters, &[], &mut pending, at(minute * 60)).is_empty()
            });
            assert_eq!(after, behind_condition.filter(|b| *b).map(|_| 5));
        }
        let down = health(vec![node(NodeRole::Replica, None, EngineState::Crashed)]);
        assert_eq!(
            is_behind(&down.cluster, &down.nodes[0], &Thresholds::default()),
            None,
            "that is another alert"
        );
    }
}
