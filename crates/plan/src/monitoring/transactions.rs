//! Alerts about transactions that last long, wait long for a lock, or were prepared and then
//! forgotten.

use crate::monitoring::{
    alert_delays::{Delays, PendingAlerts},
    health::{ClusterHealth, NodeHealth},
};
use mainstay_model::{
    ActionKind, Message, Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::DesiredState,
    health::{HealthReport, LockHolder, SlowSession},
    node::NodeRole,
    text::pluralize,
    threshold::{Threshold, Thresholds},
};

/// The alerts that [`conditions`] decides about.
pub const KINDS: [AlertKind; 3] =
    [AlertKind::PreparedTransaction, AlertKind::LongTransaction, AlertKind::LongLockWait];

/// An alert is raised at once, because the server has measured how long the problem has lasted.
const DELAYS: Delays = Delays { raise: 0.0, pause: 0.0, clear: 20.0 };

/// One alert of each kind for each node. An open alert stays while its node cannot be checked.
pub fn conditions(
    health: &ClusterHealth,
    thresholds: &Thresholds,
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let mut conditions = vec![];
    if health.cluster.desired_state != DesiredState::Running {
        return conditions;
    }
    for node in health.nodes.iter().filter(|node| !node.node.is_fenced()) {
        let report = node.seen.health.report.as_deref();
        for kind in KINDS {
            let sentence =
                report.and_then(|report| problem(kind, health, node, report, thresholds));
            let alert =
                open.iter().find(|alert| alert.condition.is_about(kind, node.node.id.as_str()));
            let is_bad = report.map(|_| sentence.is_some());
            if pending
                .alerting_since(
                    (kind, node.node.id.as_str()),
                    is_bad,
                    DELAYS,
                    alert.map(|alert| alert.raised_at),
                    now,
                )
                .is_some()
            {
                let current = sentence.map(|sentence| {
                    AlertCondition::for_node(&health.cluster, &node.node, kind, sentence)
                });
                conditions.extend(current.or_else(|| alert.map(|alert| alert.condition.clone())));
            }
        }
    }
    conditions
}

/// The sentence for the alert of this kind, if the node's report is over the threshold. The last
/// arm is for `PreparedTransaction`.
fn problem(
    kind: AlertKind,
    health: &ClusterHealth,
    node: &NodeHealth,
    report: &HealthReport,
    thresholds: &Thresholds,
) -> Option<Message> {
    let cluster = &health.cluster.name;
    let name = &node.node.name;
    let over_threshold = |slow: Option<SlowSession>, threshold: Threshold| {
        let minutes = thresholds.get_or_default(threshold);
        slow.filter(|slow| slow.seconds >= minutes * 60)
            .map(|slow| (slow, pluralize(minutes, "minute")))
    };
    match kind {
        AlertKind::LongTransaction => over_threshold(
            report.longest_transaction,
            Threshold::TransactionMinutes,
        )
        .map(|(slow, duration)| {
            let is_waiting =
                report.longest_lock_wait.is_some_and(|waiting| waiting.session == slow.session);
            let advice = advice(cluster.as_str(), slow, is_waiting);
            let sentence = format!(
                "session {} on node {name} of cluster {cluster} has had a transaction open \
                     for more than {duration}, so it keeps its locks and old row versions pile up. \
                     {advice}",
                slow.session
            );
            Message::new(sentence, advice.actions)
        }),
        AlertKind::LongLockWait => {
            over_threshold(report.longest_lock_wait, Threshold::LockWaitMinutes).map(
                |(slow, duration)| {
                    let advice = advice(cluster.as_str(), slow, true);
                    let sentence = format!(
                        "session {} on node {name} of cluster {cluster} has waited for a lock for \
                     more than {duration}. {advice}",
                        slow.session
                    );
                    Message::new(sentence, advice.actions)
                },
            )
        }
        _ => {
            // A replica repeats the prepared transactions of its primary.
            let minutes = thresholds.get_or_default(Threshold::PreparedMinutes);
            let oldest = report.prepared.iter().find(|prepared| {
                node.role == NodeRole::Primary && prepared.seconds >= Some(minutes * 60)
            })?;
            let database = oldest
                .database
                .as_ref()
                .map(|database| format!(" in database {database}"))
                .unwrap_or_default();
            let sentence = format!(
                "the transaction {} on node {name} of cluster {cluster} was prepared more than {} \
                 ago, and keeps its locks. Ask its coordinator how it should end; to roll it back, \
                 run `{}`{database}",
                oldest.name,
                pluralize(minutes, "minute"),
                oldest.rollback
            );
            Some(sentence.into())
        }
    }
}

/// Says which session to end. If the slow session waits for a lock, that is the lock's holder:
/// ending a session that only waits frees nothing for the others in the queue.
fn advice(cluster: &str, slow: SlowSession, is_waiting: bool) -> Message {
    let activity = ActionKind::ShowActivity.on(cluster);
    let terminate = |session: u64| ActionKind::TerminateSession.on(cluster).target(session);
    match slow.lock_holder {
        Some(LockHolder::Session(holder)) => {
            let end = terminate(holder);
            let advice = format!(
                "It waits for session {holder}, which holds the lock. See that session with \
                 {activity}, and end it with {end}"
            );
            Message::new(advice, [activity, end])
        }
        Some(LockHolder::PreparedTransaction) => {
            let advice = format!(
                "It waits for a prepared transaction, which holds the lock. See that \
                 transaction with {activity}"
            );
            Message::new(advice, [activity])
        }
        None if is_waiting => {
            let end = ActionKind::OptionTerminate.on(cluster);
            let advice = format!("{activity} shows what blocks it, and {end} ends a session");
            Message::new(advice, [activity, end])
        }
        None => {
            let end = terminate(slow.session);
            Message::new(format!("See it with {activity}, and end it with {end}"), [activity, end])
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, node};
    use mainstay_model::{node::EngineState, workload::PreparedTransaction};

    #[test]
    fn the_advice_ends_the_holder_of_a_lock_and_not_a_session_that_waits() {
        let advised = |lock_holder, is_waiting| {
            advice("shop", SlowSession { session: 7, seconds: 0, lock_holder }, is_waiting)
        };
        assert!(advised(None, false).contains("--terminate 7"));
        assert!(!advised(None, true).contains("--terminate 7"));
        assert!(advised(Some(LockHolder::Session(3)), true).contains("--terminate 3"));
        assert!(!advised(Some(LockHolder::PreparedTransaction), true).contains("--terminate"));
    }

    #[test]
    fn only_what_lasts_beyond_its_threshold_is_an_alert() {
        let slow = |seconds| Some(SlowSession { session: 7, seconds, lock_holder: None });
        let prepared = |seconds| {
            vec![PreparedTransaction {
                name: "'a'".into(),
                seconds: Some(seconds),
                ..PreparedTransaction::default()
            }]
        };
        let none = HealthReport::default;
        for (role, report, alert) in [
            (NodeRole::Primary, none(), None),
            (
                NodeRole::Primary,
                HealthReport {
                    longest_transaction: slow(3599),
                    longest_lock_wait: slow(119),
                    ..none()
                },
                None,
            ),
            (
                NodeRole::Replica,
                HealthReport { longest_transaction: slow(3600), ..none() },
                Some(AlertKind::LongTransaction),
            ),
            (
                NodeRole::Primary,
                HealthReport { longest_lock_wait: slow(120), ..none() },
                Some(AlertKind::LongLockWait),
            ),
            (NodeRole::Primary, HealthReport { prepared: prepared(299), ..none() }, None),
            (
                NodeRole::Primary,
                HealthReport { prepared: prepared(300), ..none() },
                Some(AlertKind::PreparedTransaction),
            ),
            (NodeRole::Replica, HealthReport { prepared: prepared(300), ..none() }, None),
        ] {
            let mut checked = node(role, None, EngineState::Ready);
            checked.seen.health.report = Some(Box::new(report.clone()));
            let health = ClusterHealth {
                cluster: cluster("running", None),
                nodes: vec![checked],
                is_worked_on: false,
            };
            let found = conditions(
                &health,
                &Thresholds::default(),
                &[],
                &mut PendingAlerts::default(),
                at(0),
            );
            assert_eq!(
                found.iter().map(|condition| condition.kind).collect::<Vec<_>>(),
                Vec::from_iter(alert),
                "{role:?} {report:?}"
            );
        }
    }
}
