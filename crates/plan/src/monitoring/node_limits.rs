//! Turns the limits that drivers report into the status of a cluster and into alerts.

use crate::{
    clusters::status::STALE_SECONDS,
    monitoring::{
        alert_delays::{Delays, PendingAlerts},
        health::{ClusterHealth, NodeHealth},
    },
};
use mainstay_model::{
    Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::DesiredState,
    node::{EngineState, NodeObservation},
    node_limit::{LimitEffect, LimitName, NodeLimit},
};

/// The alerts that [`conditions`] decides about. A limit that stops all writes raises
/// `writes_blocked`, and disks have their own alerts.
pub const KINDS: [AlertKind; 2] = [AlertKind::LimitNear, AlertKind::LimitReached];

/// The use in percent from which a limit is near. The longer the cure takes, the earlier the
/// warning comes.
const NEAR_PERCENT: [(LimitName, f64); 6] = [
    (LimitName::Connections, 90.0),
    (LimitName::Memory, 90.0),
    (LimitName::TransactionIds, 50.0),
    (LimitName::MultixactIds, 50.0),
    // Autovacuum begins to free them only at 50 %.
    (LimitName::MultixactMembers, 75.0),
    (LimitName::Sequence, 75.0),
];

const NEAR_DELAYS: Delays = Delays { raise: 45.0, pause: 10.0, clear: 60.0 };
const REACHED_DELAYS: Delays = Delays { raise: 15.0, pause: 10.0, clear: 15.0 };

/// Why the node refuses clients, for the status of its cluster.
pub fn refusal(node_name: &str, observation: &NodeObservation) -> Option<String> {
    if let Some(why) = observation.write_refusal() {
        return Some(format!("{node_name} refuses writes: {why}"));
    }
    let limit = observation.health.all_limits().find(|limit| limit.refuses_clients())?;
    Some(format!(
        "{node_name} {}: {}",
        limit.effect.text(|effect| effect.present_tense()),
        limit.reason()
    ))
}

/// The kind of the alert that reports the node's [`refusal`].
pub fn refusal_kind(observation: &NodeObservation) -> Option<AlertKind> {
    if observation.write_refusal().is_some() {
        return Some(AlertKind::WritesBlocked);
    }
    observation
        .health
        .all_limits()
        .any(NodeLimit::refuses_clients)
        .then_some(AlertKind::LimitReached)
}

/// One alert for each limit of each node. An open alert stays while its limit cannot be measured.
pub fn conditions(
    health: &ClusterHealth,
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let mut conditions = vec![];
    if health.cluster.desired_state != DesiredState::Running {
        return conditions;
    }
    for node in health.nodes.iter().filter(|node| !node.node.is_fenced()) {
        for (name, percent) in NEAR_PERCENT {
            let object = [node.node.id.as_str(), name.as_str()].join(":");
            let limit = node.seen.health.all_limits().find(|limit| limit.name == name);
            let is_known = now.seconds_since(node.seen.at) <= STALE_SECONDS
                && (limit.is_some() || is_measured(&node.seen, name));
            let near = limit.and_then(|limit| near_limit_message(health, node, limit, percent));
            let reached = limit.and_then(|limit| reached_limit_message(health, node, limit));
            // At the limit, the warning is neither raised nor resolved.
            let is_near_known = is_known && !limit.is_some_and(NodeLimit::refuses_clients);
            for (kind, delays, is_known, sentence) in [
                (AlertKind::LimitNear, NEAR_DELAYS, is_near_known, near),
                (AlertKind::LimitReached, REACHED_DELAYS, is_known, reached),
            ] {
                let alert = open.iter().find(|alert| alert.condition.is_about(kind, &object));
                let is_bad = is_known.then_some(sentence.is_some());
                if pending
                    .alerting_since(
                        (kind, &object),
                        is_bad,
                        delays,
                        alert.map(|alert| alert.raised_at),
                        now,
                    )
                    .is_some()
                {
                    let current = sentence.map(|sentence| {
                        AlertCondition::for_node(&health.cluster, &node.node, kind, sentence)
                    });
                    let current = current
                        .map(|condition| AlertCondition { object: object.clone(), ..condition });
                    let previous = || alert.map(|alert| alert.condition.clone());
                    conditions.extend(current.or_else(previous));
                }
            }
        }
    }
    conditions
}

/// Whether the node would have reported this limit if it had one.
fn is_measured(observation: &NodeObservation, name: LimitName) -> bool {
    match name {
        LimitName::TransactionIds | LimitName::MultixactIds | LimitName::MultixactMembers => {
            observation.health.report.is_some()
        }
        LimitName::Sequence => observation.health.sequences.is_some(),
        LimitName::Connections | LimitName::Memory | LimitName::Disk => {
            observation.state == EngineState::Ready
        }
    }
}

/// The warning if at least `percent` of the limit is used. A cache that evicts keys gets none.
fn near_limit_message(
    health: &ClusterHealth,
    node: &NodeHealth,
    limit: &NodeLimit,
    percent: f64,
) -> Option<String> {
    (limit.effect != LimitEffect::Evicts && limit.percent() >= percent).then(|| {
        format!(
            "node {} of cluster {} has used {} % of {}. At 100 %, it will {}; {}",
            node.node.name,
            health.cluster.name,
            limit.percent().floor(),
            limit.subject(),
            limit.effect.text(|effect| effect.infinitive()),
            limit.advice
        )
    })
}

/// The sentence if the node refuses clients at this limit. A refusal of writes has its own alert.
fn reached_limit_message(
    health: &ClusterHealth,
    node: &NodeHealth,
    limit: &NodeLimit,
) -> Option<String> {
    (limit.refuses_clients() && limit.effect != LimitEffect::RefusesWrites).then(|| {
        format!(
            "node {} of cluster {} {}: {}",
            node.node.name,
            health.cluster.name,
            limit.effect.text(|effect| effect.present_tense()),
            limit.reason()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::{
        tests::{at, cluster, node, raised_at},
        writes_refused,
    };
    use mainstay_model::node::NodeRole;

    fn with_limit(name: LimitName, used: u64, effect: LimitEffect) -> ClusterHealth {
        let mut primary = node(NodeRole::Primary, None, EngineState::Ready);
        primary.seen.health.limits =
            vec![NodeLimit::new(name, used, 100, effect, "raise it".into())];
        ClusterHealth {
            cluster: cluster("running", None),
            nodes: vec![primary],
            is_worked_on: false,
        }
    }

    /// The conditions after a minute without a change.
    fn after_a_minute(health: &mut ClusterHealth, open: &[Alert]) -> Vec<AlertCondition> {
        let mut pending = PendingAlerts::default();
        let mut all = vec![];
        for seconds in (0..=65).step_by(5) {
            health.nodes[0].seen.at = at(seconds);
            all = conditions(health, open, &mut pending, at(seconds));
            all.extend(writes_refused(health, (open, &mut pending, at(seconds))));
        }
        all
    }

    #[test]
    fn a_limit_warns_near_its_end_and_degrades_the_cluster_there() {
        use {AlertKind::*, LimitEffect::*, LimitName::*};
        for (name, used, effect, alert) in [
            (Connections, 89, RefusesConnections, None),
            (Connections, 90, RefusesConnections, Some(LimitNear)),
            (Connections, 100, RefusesConnections, Some(LimitReached)),
            (Memory, 95, RefusesWrites, Some(LimitNear)),
            (Memory, 100, RefusesWrites, Some(WritesBlocked)),
            (Memory, 100, Evicts, None),
            (TransactionIds, 10, RefusesWrites, None),
            (TransactionIds, 50, RefusesWrites, Some(LimitNear)),
            (MultixactMembers, 60, RefusesWrites, None),
            (MultixactMembers, 75, RefusesWrites, Some(LimitNear)),
            (Sequence, 75, RefusesInserts, Some(LimitNear)),
            (Sequence, 100, RefusesInserts, Some(LimitReached)),
        ] {
            let mut health = with_limit(name, used, effect);
            let kinds: Vec<_> =
                after_a_minute(&mut health, &[]).iter().map(|condition| condition.kind).collect();
            assert_eq!(kinds, Vec::from_iter(alert), "{name:?} {used} {effect:?}");
            let is_degraded = refusal("shop-1", &health.nodes[0].seen).is_some();
            assert_eq!(
                is_degraded,
                matches!(alert, Some(LimitReached | WritesBlocked)),
                "{name:?} {used} {effect:?}"
            );
        }
    }

    #[test]
    fn a_warning_has_the_real_use_and_says_that_nothing_is_refused_yet() {
        let mut health = with_limit(LimitName::Sequence, 93, LimitEffect::RefusesInserts);
        let sentence = after_a_minute(&mut health, &[]).remove(0).sentence;
        assert!(sentence.contains("has used 93 % of"), "{sentence}");
        assert!(sentence.contains("At 100 %, it will refuse inserts"), "{sentence}");
    }

    #[test]
    fn an_alert_stays_until_its_limit_is_measured_again() {
        let mut health = with_limit(LimitName::Sequence, 80, LimitEffect::RefusesInserts);
        let open = [raised_at(after_a_minute(&mut health, &[]).remove(0), at(0))];
        health.nodes[0].seen.health.limits.clear();
        assert_eq!(after_a_minute(&mut health, &open).first(), Some(&open[0].condition));
        health.nodes[0].seen.health.sequences = Some(vec![]);
        assert_eq!(after_a_minute(&mut health, &open), []);
    }
}
