//! The alert for a primary that acknowledges writes alone, although its replication mode requires a
//! second copy.

use crate::{
    clusters::status::STALE_SECONDS,
    monitoring::{
        alert_delays::{Delays, PendingAlerts},
        health::ClusterHealth,
    },
    nodes::leader::spans_hosts,
};
use mainstay_model::{
    ActionKind, Message, Time,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::DesiredState,
    leader::ReplicationMode,
    node::{Node, NodeRole, NodeStatus},
};

/// Returns the alert if it should be open. `open` has the alerts that are open already, and
/// `pending` times the problem, so that a short one raises no alert.
pub fn condition(
    health: &ClusterHealth,
    (open, pending, now): (&[Alert], &mut PendingAlerts, Time),
) -> Option<AlertCondition> {
    let cluster = &health.cluster;
    let kind = AlertKind::SingleCopy;
    let is_spread = spans_hosts(health.nodes.iter().map(|n| &n.node));
    let requires_second_copy = match cluster.setup.replication {
        Some(ReplicationMode::Async) => false,
        Some(ReplicationMode::Strict) => true,
        Some(ReplicationMode::Sync) | None => is_spread,
    };
    let primary = health
        .nodes
        .iter()
        .find(|n| n.role == NodeRole::Primary && now.seconds_since(n.seen.at) <= STALE_SECONDS);
    // A replica that is being added has not been lost.
    let is_being_built =
        |node: &Node| matches!(node.phase, Some(NodeStatus::Creating | NodeStatus::Seeding));
    let complete_nodes = health.nodes.iter().map(|n| &n.node).filter(|node| !is_being_built(node));
    let is_second_copy_being_built = is_spread && !spans_hosts(complete_nodes);
    // `None` means unknown, which neither raises the alert nor ends it.
    let is_alone = if !requires_second_copy || cluster.desired_state != DesiredState::Running {
        Some(false)
    } else if cluster.phase.is_some() || is_second_copy_being_built {
        None
    } else {
        primary.and_then(|n| n.seen.waits_for_replica).map(|waits| !waits)
    };
    let open_alert = open.iter().find(|a| a.condition.is_about(kind, cluster.id.as_str()));
    let since = pending.alerting_since(
        (kind, cluster.id.as_str()),
        is_alone,
        Delays { raise: 5.0, pause: 5.0, clear: 5.0 },
        open_alert.map(|a| a.raised_at),
        now,
    )?;
    let name = &cluster.name;
    let (why, action) = match is_spread {
        true => ("no replica on another host keeps up; see", ActionKind::ShowNodes.on(name)),
        false => (
            "it has no replica on another host; add one with",
            ActionKind::AddNode.on(name).with_args("--host HOST"),
        ),
    };
    let sentence = format!(
        "since {since}, the writes of {name} are acknowledged without a second copy, as {why} \
         {action}"
    );
    let sentence = Message::new(sentence, [action]);
    Some(open_alert.map_or_else(
        || AlertCondition::for_cluster(cluster, kind, sentence),
        |a| a.condition.clone(),
    ))
}
