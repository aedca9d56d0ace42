//! Alerts about nodes whose server has read a damaged page, or whose verification after a rewind
//! has found one or cannot end. Damage that a backup finds is an alert of the cluster.

use crate::monitoring::health::{ClusterHealth, NodeHealth};
use mainstay_model::{
    ActionKind, Message,
    alert::{Alert, AlertCondition, AlertKind},
};

/// Whether [`conditions`] decides about this alert.
pub fn owns_alert(condition: &AlertCondition) -> bool {
    matches!(condition.kind, AlertKind::DataDamaged | AlertKind::DataUnverified)
        && condition.object_kind == "node"
}

/// Returns the alerts that should be open for the cluster's nodes. A page that is no longer read
/// may still be damaged, so an `open` alert about damage ends only after a user has acknowledged
/// it, and the node reports no damage.
pub fn conditions(health: &ClusterHealth, open: &[Alert]) -> Vec<AlertCondition> {
    let node_condition = |node: &NodeHealth| {
        let report = node.seen.health.report.as_ref();
        let read_damage = report.and_then(|report| report.damage.as_ref());
        let rewind_message =
            node.node.damage().map(|damage| rewind_damage_message(health, node, damage));
        if let Some(text) = rewind_message
            .or_else(|| read_damage.map(|damage| damaged_read_message(health, node, damage)))
        {
            return Some(AlertCondition::for_node(
                &health.cluster,
                &node.node,
                AlertKind::DataDamaged,
                text,
            ));
        }
        let alert = open.iter().find(|alert| {
            alert.condition.is_about(AlertKind::DataDamaged, node.node.id.as_str())
        })?;
        (report.is_none() || alert.acknowledged_at.is_none()).then(|| alert.condition.clone())
    };
    let unverified =
        health.nodes.iter().filter_map(|node| unverifiable_data_condition(health, node));
    health.nodes.iter().filter_map(node_condition).chain(unverified).collect()
}

/// The alert for a rewound primary that has no verified node left to compare its data with.
fn unverifiable_data_condition(
    health: &ClusterHealth,
    node: &NodeHealth,
) -> Option<AlertCondition> {
    let node = &node.node;
    let is_primary = health.cluster.primary_of(&node.id) == Some(&node.id);
    (is_primary && node.unverified.as_ref()?.lacks_reference).then(|| {
        let sentence = format!(
            "the data of node {} of cluster {} comes from a rewind, and no verified node is left \
             to compare it with. Its checksums are right, but a page that the disk has emptied or \
             a change that is missing in the WAL cannot be found. Restore a backup from before the \
             rewind, or acknowledge this alert to accept the data as verified",
            node.name, health.cluster.name
        );
        AlertCondition::for_node(&health.cluster, node, AlertKind::DataUnverified, sentence)
    })
}

fn rewind_damage_message(health: &ClusterHealth, node: &NodeHealth, damage: &str) -> Message {
    let cluster = &health.cluster.name;
    let name = &node.node.name;
    if node.node.unverified.as_ref().is_some_and(|data| data.has_own_values) {
        let sentence = format!(
            "replica {name} of cluster {cluster} has other data than its primary: {damage}. It \
             serves no reads, and gets a full copy if its disk has room for one. Acknowledge this \
             alert when the replica runs again"
        );
        return sentence.into();
    }
    let advice = if health.cluster.primary_of(&node.node.id) == Some(&node.node.id) {
        let promote = ActionKind::PromoteNode.on(cluster).without_names();
        let advice = format!(
            "It is the primary: promote a verified replica with {promote}, or restore a backup"
        );
        Message::new(advice, [promote])
    } else {
        "It serves no reads, and gets a full copy if its disk has room for one".into()
    };
    let sentence = format!(
        "the verification after a rewind has found damage on node {name} of cluster {cluster}: \
         {damage}. {advice}. Check the disk and the memory of the host, and acknowledge this alert"
    );
    Message::new(sentence, advice.actions)
}

fn damaged_read_message(health: &ClusterHealth, node: &NodeHealth, damage: &str) -> Message {
    let cluster = &health.cluster.name;
    let name = &node.node.name;
    let resync = ActionKind::Resync.on(cluster).target(name);
    let rebuild_advice = format!("rebuild this node with {resync}");
    let advice = if health.nodes.len() == 1 {
        "Restore the last good backup as a new cluster, and copy the damaged table from there"
            .into()
    } else if health.cluster.primary_of(&node.node.id) == Some(&node.node.id)
        && !health.cluster.is_multi_primary()
    {
        let promote = ActionKind::PromoteNode.on(cluster).without_names();
        let advice = format!(
            "A replica has its own pages, so do not rebuild one now: promote one with \
             {promote}, then {rebuild_advice}"
        );
        Message::new(advice, [promote, resync])
    } else {
        Message::new(format!("The other nodes have their own pages, so {rebuild_advice}"), [resync])
    };
    let logs = ActionKind::ShowLogs.on(cluster).target(name);
    let sentence = format!(
        "node {name} of cluster {cluster} has read a damaged page in {damage}; {logs} has the \
         details. {advice}. Check the disk and the memory of the host, and acknowledge this alert: \
         it then ends an hour after the last such read"
    );
    Message::new(sentence, [logs]).with_actions(advice.actions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, node, raised_at};
    use mainstay_model::{
        health::HealthReport,
        node::{EngineState, NodeRole},
    };

    #[test]
    fn damage_stays_an_alert_until_it_is_acknowledged_and_no_longer_read() {
        let report = |damage: Option<&str>| {
            Some(Box::new(HealthReport {
                damage: damage.map(Into::into),
                ..HealthReport::default()
            }))
        };
        let nodes = vec![node(NodeRole::Primary, None, EngineState::Ready)];
        let mut health =
            ClusterHealth { cluster: cluster("running", None), nodes, is_worked_on: false };
        assert_eq!(conditions(&health, &[]), []);
        health.nodes[0].seen.health.report = report(Some("database shop"));
        let alert = raised_at(conditions(&health, &[]).remove(0), at(0));
        assert!(owns_alert(&alert.condition), "{alert:?}");
        assert!(alert.condition.sentence.contains("shop-primary"), "{alert:?}");
        for (reported, acknowledged_at, stays) in [
            (report(Some("database shop")), Some(at(1)), true),
            (report(None), None, true),
            (None, Some(at(1)), true),
            (report(None), Some(at(1)), false),
        ] {
            health.nodes[0].seen.health.report = reported;
            let open = [Alert { acknowledged_at, ..alert.clone() }];
            assert_eq!(
                conditions(&health, &open).len(),
                usize::from(stays),
                "{:?} {acknowledged_at:?}",
                health.nodes[0].seen.health
            );
        }
    }
}
