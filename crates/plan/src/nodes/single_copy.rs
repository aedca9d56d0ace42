//! The alert for a primary that acknowledges writes alone, although its replication mode requires a
//! second copy.

use crate::{
    clusters::status::STALE_SECONDS,
    monitoring::{
        alert_delays::{Delays, Pending},
        health::ClusterHealth,
    },
    nodes::leader::spans_hosts,
};
use mainstay_model::{
    Time,
    alert::{Alert, AlertKind, Condition},
    cluster::Wanted,
    leader::Replication,
    node::{Node, NodeRole, NodeStatus},
};

pub fn condition(
    health: &ClusterHealth,
    (open, pending, now): (&[Alert], &mut Pending, Time),
) -> Option<Condition> {
    let cluster = &health.cluster;
    let kind = AlertKind::SingleCopy;
    let is_spread = spans_hosts(health.nodes.iter().map(|n| &n.node));
    let is_asked_for = match cluster.setup.replication {
        Some(Replication::Async) => false,
        Some(Replication::Strict) => true,
        Some(Replication::Sync) | None => is_spread,
    };
    let primary = health
        .nodes
        .iter()
        .find(|n| n.role == NodeRole::Primary && now.seconds_since(n.seen.at) <= STALE_SECONDS);
    // A replica that is being added has not been lost.
    let is_built =
        |node: &Node| matches!(node.phase, Some(NodeStatus::Creating | NodeStatus::Seeding));
    let is_worked_on = cluster.phase.is_some()
        || is_spread
            && !spans_hosts(health.nodes.iter().map(|n| &n.node).filter(|node| !is_built(node)));
    let is_alone = match is_asked_for && cluster.wanted == Wanted::Running {
        true => primary
            .filter(|_| !is_worked_on)
            .and_then(|n| n.seen.waits_for_replica)
            .map(|waits| !waits),
        false => Some(false),
    };
    let told = open.iter().find(|a| a.condition.is(kind, cluster.id.as_str()));
    let since = pending.lasts(
        (kind, cluster.id.as_str()),
        is_alone,
        Delays { raise: 5.0, pause: 5.0, clear: 5.0 },
        told.map(|a| a.raised_at),
        now,
    )?;
    let name = &cluster.name;
    let why = match is_spread {
        true => format!("no replica on another host keeps up; see `mainstay node list {name}`"),
        false => format!(
            "it has no replica on another host; add one with `mainstay node add {name} --host HOST`"
        ),
    };
    let sentence = format!(
        "since {since}, the writes of {name} are acknowledged without a second copy, as {why}"
    );
    Some(
        told.map_or_else(
            || Condition::of_cluster(cluster, kind, sentence),
            |a| a.condition.clone(),
        ),
    )
}
