//! Alerts about transactions that last long, wait long for a lock, or were prepared and then forgotten.

use crate::plan::{
    health::{ClusterHealth, NodeHealth},
    pending::{Delays, Pending},
};
use mainstay_model::{
    Time,
    alert::{Alert, AlertKind, Condition},
    cluster::Wanted,
    health::{HealthReport, SlowSession},
    node::NodeRole,
    text::count,
    threshold::{Threshold, Thresholds},
};

/// The alerts that [`conditions`] decides about.
pub const KINDS: [AlertKind; 3] = [AlertKind::PreparedTransaction, AlertKind::LongTransaction, AlertKind::LongLockWait];

/// The server has measured how long the problem lasts.
const DELAYS: Delays = Delays { raise: 0.0, pause: 0.0, clear: 20.0 };

/// One alert of each kind for each node. An open alert stays while its node cannot be checked.
pub fn conditions(health: &ClusterHealth, held: &Thresholds, open: &[Alert], pending: &mut Pending, now: Time) -> Vec<Condition> {
    let mut all = vec![];
    if health.cluster.wanted != Wanted::Running {
        return all;
    }
    for node in health.nodes.iter().filter(|node| !node.node.is_fenced()) {
        let report = node.seen.health.report.as_deref();
        for kind in KINDS {
            let sentence = report.and_then(|report| problem(kind, health, node, report, held));
            let alert = open.iter().find(|alert| alert.condition.is(kind, node.node.id.as_str()));
            let is_bad = report.map(|_| sentence.is_some());
            if pending.lasts((kind, node.node.id.as_str()), is_bad, DELAYS, alert.map(|alert| alert.raised_at), now).is_some() {
                let current = sentence.map(|sentence| Condition::of_node(&health.cluster, &node.node, kind, sentence));
                all.extend(current.or_else(|| alert.map(|alert| alert.condition.clone())));
            }
        }
    }
    all
}

fn problem(kind: AlertKind, health: &ClusterHealth, node: &NodeHealth, report: &HealthReport, held: &Thresholds) -> Option<String> {
    let (cluster, name) = (&health.cluster.name, &node.node.name);
    let beyond = |slow: Option<SlowSession>, threshold: Threshold| {
        let minutes = held.value(threshold);
        slow.filter(|slow| slow.seconds >= minutes * 60).map(|slow| (slow.session, count(minutes, "minute")))
    };
    match kind {
        AlertKind::LongTransaction => beyond(report.longest_transaction, Threshold::TransactionMinutes).map(|(session, time)| {
            format!(
                "session {session} on node {name} of cluster {cluster} has had a transaction open for more than {time}, so it keeps its \
                 locks and old row versions pile up. See it with `mainstay cluster activity {cluster}`, and end it with `--terminate \
                 {session}`"
            )
        }),
        AlertKind::LongLockWait => beyond(report.longest_lock_wait, Threshold::LockWaitMinutes).map(|(session, time)| {
            format!(
                "session {session} on node {name} of cluster {cluster} has waited for a lock for more than {time}. `mainstay cluster \
                 activity {cluster}` shows what blocks it, and `--terminate` ends a session"
            )
        }),
        _ => {
            // A replica repeats the prepared transactions of its primary.
            let minutes = held.value(Threshold::PreparedMinutes);
            let old = report.prepared.iter().find(|prepared| node.role == NodeRole::Primary && prepared.seconds >= Some(minutes * 60))?;
            let database = old.database.as_ref().map(|database| format!(" in database {database}")).unwrap_or_default();
            Some(format!(
                "the transaction {} on node {name} of cluster {cluster} was prepared more than {} ago, and keeps its locks. Ask its \
                 coordinator how it should end; to roll it back, run `{}`{database}",
                old.name,
                count(minutes, "minute"),
                old.rollback
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::health::tests::{at, cluster, node};
    use mainstay_model::{node::EngineState, workload::PreparedTransaction};

    #[test]
    fn only_what_lasts_beyond_its_threshold_is_an_alert() {
        let slow = |seconds| Some(SlowSession { session: 7, seconds });
        let prepared = |seconds| vec![PreparedTransaction { name: "'a'".into(), seconds: Some(seconds), ..PreparedTransaction::default() }];
        let none = HealthReport::default;
        for (role, report, alert) in [
            (NodeRole::Primary, none(), None),
            (NodeRole::Primary, HealthReport { longest_transaction: slow(3599), longest_lock_wait: slow(119), ..none() }, None),
            (NodeRole::Replica, HealthReport { longest_transaction: slow(3600), ..none() }, Some(AlertKind::LongTransaction)),
            (NodeRole::Primary, HealthReport { longest_lock_wait: slow(120), ..none() }, Some(AlertKind::LongLockWait)),
            (NodeRole::Primary, HealthReport { prepared: prepared(299), ..none() }, None),
            (NodeRole::Primary, HealthReport { prepared: prepared(300), ..none() }, Some(AlertKind::PreparedTransaction)),
            (NodeRole::Replica, HealthReport { prepared: prepared(300), ..none() }, None),
        ] {
            let mut checked = node(role, None, EngineState::Ready);
            checked.seen.health.report = Some(Box::new(report.clone()));
            let health = ClusterHealth { cluster: cluster("running", None), nodes: vec![checked], is_worked_on: false };
            let found = conditions(&health, &Thresholds::default(), &[], &mut Pending::default(), at(0));
            assert_eq!(found.iter().map(|condition| condition.kind).collect::<Vec<_>>(), Vec::from_iter(alert), "{role:?} {report:?}");
        }
    }
}
