//! Turns the warnings that engines report about a serving cluster into its status and alerts.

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
    cluster::ClusterStatus,
    health::EngineWarningKind,
    node::{EngineState, NodeObservation, NodeRole},
};
use std::collections::BTreeMap;

/// The alerts that [`conditions`] decides about.
pub const KINDS: [AlertKind; 3] =
    [AlertKind::TooFewCopies, AlertKind::LoginRefused, AlertKind::KnownPassword];

/// A report can be half a minute old, and a node that has returned needs time to catch up. With no
/// `pause`, each interruption restarts the delay, so the gaps of a rolling restart do not add up.
const DELAYS: Delays = Delays { raise: 120.0, pause: 0.0, clear: 30.0 };

/// The status of a cluster that has no other fault, with the warnings of its nodes as the reason.
/// Only missing copies make it degraded: a login is also refused if its owner has deliberately
/// changed it.
pub fn status<'a>(
    nodes: impl Iterator<Item = &'a NodeObservation>,
    now: Time,
) -> (ClusterStatus, Option<String>) {
    let warnings = warnings_by_kind(nodes, now);
    let status = if warnings.contains_key(&EngineWarningKind::TooFewCopies) {
        ClusterStatus::Degraded
    } else {
        ClusterStatus::Running
    };
    let sentences: Vec<&str> = warnings.into_values().collect();
    (status, (!sentences.is_empty()).then(|| sentences.join("; ")))
}

/// The kinds of the alerts that report the same warnings as the reason of [`status`]. Empty if any
/// of the warnings has no alert of its own.
pub fn alert_kinds<'a>(
    nodes: impl Iterator<Item = &'a NodeObservation>,
    now: Time,
) -> Vec<AlertKind> {
    let alert_kind = |warning| match warning {
        EngineWarningKind::TooFewCopies => Some(AlertKind::TooFewCopies),
        EngineWarningKind::LoginRefused => Some(AlertKind::LoginRefused),
        EngineWarningKind::KnownPassword => Some(AlertKind::KnownPassword),
        EngineWarningKind::Other => None,
    };
    warnings_by_kind(nodes, now)
        .into_keys()
        .map(alert_kind)
        .collect::<Option<_>>()
        .unwrap_or_default()
}

/// One alert of the cluster for each kind of warning that lasts. While it cannot be judged, an open
/// alert stays and no new one is raised.
pub fn conditions(
    health: &ClusterHealth,
    open: &[Alert],
    pending: &mut PendingAlerts,
    now: Time,
) -> Vec<AlertCondition> {
    let cluster = &health.cluster;
    let object = cluster.id.as_str();
    let warnings = warnings_by_kind(health.nodes.iter().map(|node| &node.seen), now);
    let is_at_rest = cluster.phase.is_none() && !health.is_worked_on;
    let all_serve =
        health.nodes.iter().all(|node| node.node.phase.is_none() && is_ready(&node.seen, now));
    let is_checked = is_checked(health, now);
    let mut result = vec![];
    for (warning, kind, can_judge) in [
        // A node that is down takes its copies with it, and has an alert of its own.
        (EngineWarningKind::TooFewCopies, AlertKind::TooFewCopies, is_at_rest && all_serve),
        (EngineWarningKind::LoginRefused, AlertKind::LoginRefused, is_at_rest),
        (EngineWarningKind::KnownPassword, AlertKind::KnownPassword, is_at_rest),
    ] {
        let sentence = warnings.get(&warning).filter(|_| can_judge);
        let alert = open.iter().find(|alert| alert.condition.is_about(kind, object));
        let is_unknown = sentence.is_none() && !(can_judge && is_checked);
        // Without an open alert, an unknown state counts as good, which restarts the delay.
        let is_bad = if is_unknown && alert.is_some() { None } else { Some(sentence.is_some()) };
        let raised_at = alert.map(|alert| alert.raised_at);
        if pending.alerting_since((kind, object), is_bad, DELAYS, raised_at, now).is_none() {
            continue;
        }
        let current = sentence.map(|sentence| {
            let sentence = format!("in cluster {}, {sentence}", cluster.name);
            AlertCondition::for_cluster(cluster, kind, sentence)
        });
        result.extend(current.or_else(|| alert.map(|alert| alert.condition.clone())));
    }
    result
}

/// Several nodes may report the same fault, so the sentence of the first one is taken.
fn warnings_by_kind<'a>(
    nodes: impl Iterator<Item = &'a NodeObservation>,
    now: Time,
) -> BTreeMap<EngineWarningKind, &'a str> {
    let mut all = BTreeMap::new();
    for observation in nodes.filter(|observation| is_ready(observation, now)) {
        for warning in observation.health.warnings() {
            all.entry(warning.kind).or_insert(warning.sentence.as_str());
        }
    }
    all
}

/// Whether a primary serves, and every node that serves has a report. Replicas alone may not see a
/// fault, such as that of a server which runs only beside the primary.
fn is_checked(health: &ClusterHealth, now: Time) -> bool {
    let serving: Vec<&NodeHealth> =
        health.nodes.iter().filter(|node| is_ready(&node.seen, now)).collect();
    serving.iter().any(|node| node.role == NodeRole::Primary)
        && serving.iter().all(|node| node.seen.health.report.is_some())
}

fn is_ready(observation: &NodeObservation, now: Time) -> bool {
    observation.state == EngineState::Ready && now.seconds_since(observation.at) <= STALE_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, node, raised_at};
    use mainstay_model::health::{EngineWarning, HealthReport};

    fn reporting(role: NodeRole, kinds: &[EngineWarningKind]) -> NodeHealth {
        let warning = |kind: &EngineWarningKind| EngineWarning {
            kind: *kind,
            sentence: format!("{kind:?}"),
            actions: vec![],
        };
        let report = HealthReport {
            warnings: kinds.iter().map(warning).collect(),
            ..HealthReport::default()
        };
        let mut node = node(role, None, EngineState::Ready);
        node.seen.health.report = Some(Box::new(report));
        node
    }

    #[test]
    fn the_status_says_each_warning_once_and_only_missing_copies_degrade_it() {
        use EngineWarningKind::{LoginRefused, Other, TooFewCopies};
        for (kinds, seconds, expected, reason) in [
            (vec![], 0, ClusterStatus::Running, None),
            (vec![LoginRefused], 0, ClusterStatus::Running, Some("LoginRefused")),
            (vec![Other, TooFewCopies], 0, ClusterStatus::Degraded, Some("TooFewCopies; Other")),
            (vec![TooFewCopies], 60, ClusterStatus::Running, None),
        ] {
            let nodes = [NodeRole::Primary, NodeRole::Replica].map(|role| reporting(role, &kinds));
            let found = status(nodes.iter().map(|node| &node.seen), at(seconds));
            assert_eq!(found, (expected, reason.map(String::from)), "{kinds:?}");
        }
    }

    /// Checks once a minute. The primary warns in `x`, in `d` with the other node down, and in `o`
    /// during an operation. It does not warn in `.`, and has no report in `?`. `A` is an alert.
    fn play(kind: EngineWarningKind, checks: &str) -> String {
        let cluster = cluster("running", None);
        let mut pending = PendingAlerts::default();
        let mut open: Vec<Alert> = vec![];
        let mut shown = String::new();
        for (minute, check) in (0..).zip(checks.chars()) {
            let now = at(minute * 60);
            let kinds = if check == '.' { vec![] } else { vec![kind] };
            let mut nodes =
                vec![reporting(NodeRole::Primary, &kinds), reporting(NodeRole::Replica, &[])];
            for node in &mut nodes {
                node.seen.at = now;
            }
            match check {
                '?' => nodes[0].seen.health.report = None,
                'd' => nodes[1].seen.state = EngineState::Crashed,
                _ => {}
            }
            let health =
                ClusterHealth { cluster: cluster.clone(), nodes, is_worked_on: check == 'o' };
            let found = conditions(&health, &open, &mut pending, now);
            open = found.into_iter().map(|condition| raised_at(condition, now)).collect();
            shown.push(if open.is_empty() { '-' } else { 'A' });
        }
        shown
    }

    #[test]
    fn an_alert_needs_a_lasting_warning_and_ends_only_with_a_good_check() {
        use EngineWarningKind::{KnownPassword, LoginRefused, Other, TooFewCopies};
        for (kind, checks, alerts) in [
            (TooFewCopies, "xxx.", "--A-"),
            (TooFewCopies, "ddddx.", "------"),
            (TooFewCopies, "xdxdxdx.", "--------"),
            (TooFewCopies, "oooox.", "------"),
            (TooFewCopies, "xxxdo?x.", "--AAAAA-"),
            (LoginRefused, "ddd???.", "--AAAA-"),
            (KnownPassword, "xxx.", "--A-"),
            (Other, "xxx", "---"),
        ] {
            assert_eq!(play(kind, checks), alerts, "{kind:?} {checks}");
        }
    }
}
