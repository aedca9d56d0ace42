//! Alerts about a node's missing firewall rules or resource limits, and about out-of-memory kills.

use crate::monitoring::{
    alert_delays::{Delays, PendingAlerts},
    health::{ClusterHealth, NodeHealth},
};
use mainstay_model::{
    ActionKind, Message, Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::Cluster,
    kernel::{KernelReport, MemoryKill},
    node::Crash,
};

pub const KINDS: [AlertKind; 3] =
    [AlertKind::FirewallRulesMissing, AlertKind::LimitsMissing, AlertKind::OutOfMemory];

/// The agent tries to set missing rules and limits every few seconds, so a short lack is no alert.
const MISSING_DELAYS: Delays = Delays { raise: 15.0, pause: 10.0, clear: 10.0 };
const NO_DELAYS: Delays = Delays { raise: 0.0, pause: 0.0, clear: 0.0 };

/// Returns the alerts of [`KINDS`] that should be open for the cluster's nodes. An alert stays as
/// it is while the node's host has not reported.
pub fn conditions(
    health: &ClusterHealth,
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let mut conditions = vec![];
    for node in &health.nodes {
        for kind in KINDS {
            let key = (kind, node.node.id.as_str());
            let open_alert = open.iter().find(|alert| alert.condition.is_about(kind, key.1));
            let report = node.seen.kernel.as_deref();
            let sentence =
                report.and_then(|report| problem(kind, &health.cluster, node, report, now));
            let is_bad = report.map(|_| sentence.is_some());
            let delays = if kind == AlertKind::OutOfMemory { NO_DELAYS } else { MISSING_DELAYS };
            if pending
                .alerting_since(key, is_bad, delays, open_alert.map(|alert| alert.raised_at), now)
                .is_some()
            {
                let condition = sentence.map(|sentence| {
                    AlertCondition::for_node(&health.cluster, &node.node, kind, sentence)
                });
                let previous = || open_alert.map(|alert| alert.condition.clone());
                conditions.extend(condition.or_else(previous));
            }
        }
    }
    conditions
}

/// The sentence for the alert of this kind, if the node has that problem. `OutOfMemory`, the last
/// arm, needs at least two kills within a day.
fn problem(
    kind: AlertKind,
    cluster: &Cluster,
    node: &NodeHealth,
    report: &KernelReport,
    now: Time,
) -> Option<Message> {
    let name = &node.node.name;
    match kind {
        AlertKind::FirewallRulesMissing => report.firewall_problem.as_ref().map(|why| {
            format!(
                "the firewall rules for the ports of node {name} could not be set, so all \
                 programs on its host may be able to connect to these ports: {why}. Check that \
                 `nft list tables` works as root on that host; Mainstay keeps trying"
            )
            .into()
        }),
        AlertKind::LimitsMissing => report.limits_problem.as_ref().map(|why| {
            format!(
                "the limits of node {name} could not be set, so the node may use more processors \
                 and memory than its plan has: {why}. Check that root can write to /sys/fs/cgroup \
                 on its host; Mainstay keeps trying"
            )
            .into()
        }),
        _ => {
            let limit = cluster.setup.plan_for_node(&node.node.id).map(|size| size.memory_bytes);
            // Kills under another memory limit do not count, so a resize ends the alert.
            let is_relevant = |kill: &&MemoryKill| {
                kill.at > now.plus_days(-1)
                    && (kill.limit_bytes.is_none() || kill.limit_bytes == limit)
            };
            let kills: Vec<&MemoryKill> = report.memory_kills.iter().filter(is_relevant).collect();
            let [.., _earlier, last] = kills.as_slice() else { return None };
            let advice = advice(cluster, last);
            let sentence = format!(
                "the kernel has killed processes of node {name} more than once within 24 hours, \
                 because {}; {advice}",
                last.cause()
            );
            Some(Message::new(sentence, advice.actions))
        }
    }
}

/// The node's last kill as an event, whose sentence begins with the node's name.
pub fn last_kill(cluster: &Cluster, node: &NodeHealth) -> Option<Crash> {
    let kill = node.seen.kernel.as_ref()?.memory_kills.last()?;
    let detail = format!(
        "had a process killed by the kernel because {}; {}",
        kill.cause(),
        advice(cluster, kill)
    );
    Some(Crash { at: kill.at, detail, is_noticed_late: false })
}

fn advice(cluster: &Cluster, kill: &MemoryKill) -> Message {
    if kill.limit_bytes.is_some() {
        let resize = ActionKind::ResizeCluster.on(&cluster.name);
        let advice = format!("give it more memory with {resize}, or lower its load");
        return Message::new(advice, [resize]);
    }
    let move_node = ActionKind::MoveNode.on(&cluster.name).without_names();
    let advice = format!("free memory on that host, or move a node away with {move_node}");
    Message::new(advice, [move_node])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, node, raised_at};
    use mainstay_model::node::{EngineState, NodeRole};

    fn reporting(report: Option<KernelReport>) -> ClusterHealth {
        let mut node = node(NodeRole::Primary, None, EngineState::Ready);
        node.seen.kernel = report.map(Box::new);
        ClusterHealth { cluster: cluster("running", None), nodes: vec![node], is_worked_on: false }
    }

    fn killed(seconds: &[i64], limit_bytes: Option<u64>) -> ClusterHealth {
        let memory_kills =
            seconds.iter().map(|seconds| MemoryKill { at: at(*seconds), limit_bytes }).collect();
        reporting(Some(KernelReport { memory_kills, ..KernelReport::default() }))
    }

    #[test]
    fn a_kill_is_an_event_and_a_second_one_within_a_day_an_alert() {
        let health = killed(&[1], Some(512 << 20));
        let event = last_kill(&health.cluster, &health.nodes[0]).unwrap().detail;
        assert!(event.contains("memory limit of 512MB"), "{event}");
        assert!(event.contains("mainstay cluster resize shop"), "{event}");
        for (seconds, limit_bytes, alerts) in [
            (vec![90_000], None, 0),
            (vec![80_000, 90_000], None, 1),
            (vec![1, 90_000], None, 0),
            // The cluster has another size by now.
            (vec![80_000, 90_000], Some(512 << 20), 0),
        ] {
            let found = conditions(
                &killed(&seconds, limit_bytes),
                &[],
                &mut PendingAlerts::default(),
                at(90_001),
            );
            assert_eq!(found.len(), alerts, "{seconds:?} {limit_bytes:?}");
        }
    }

    #[test]
    fn rules_that_stay_missing_are_an_alert_until_the_host_has_them() {
        let mut health = reporting(Some(KernelReport {
            firewall_problem: Some("nft: no".into()),
            ..KernelReport::default()
        }));
        let mut pending = PendingAlerts::default();
        assert_eq!(conditions(&health, &[], &mut pending, at(0)), []);
        let open = [raised_at(conditions(&health, &[], &mut pending, at(15)).remove(0), at(15))];
        assert_eq!(open[0].condition.kind, AlertKind::FirewallRulesMissing);
        health.nodes[0].seen.kernel = None;
        assert_eq!(conditions(&health, &open, &mut pending, at(100)).len(), 1);
        health.nodes[0].seen.kernel = Some(Box::default());
        assert_eq!(conditions(&health, &open, &mut pending, at(105)), []);
    }
}
