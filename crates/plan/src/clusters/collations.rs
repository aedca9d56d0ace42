//! Finds nodes whose collation rules differ from those that their indexes were built with.

use mainstay_model::{
    ActionKind, Message,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::Cluster,
    node::{Node, NodeObservation, NodeRole},
};

/// How many collations a sentence names.
const MAX_LISTED: usize = 3;

/// Describes the changed collations of one node, and what to do. `None` if no node reports any. An
/// affected primary is preferred, because its indexes decide what is right for the replicas.
pub fn describe_changed_collations(
    cluster: &Cluster,
    nodes: &[(&Node, &NodeObservation)],
) -> Option<Message> {
    let affected = nodes.iter().filter_map(|(node, observation)| {
        Some((
            node,
            observation.changed_collations.as_ref().filter(|collations| !collations.is_empty())?,
        ))
    });
    let (node, collations) =
        affected.min_by_key(|(node, _)| cluster.role_of(&node.id) != NodeRole::Primary)?;
    let more = if collations.len() > MAX_LISTED {
        format!("; and {} more", collations.len() - MAX_LISTED)
    } else {
        String::new()
    };
    let name = &node.name;
    let list = format!("{}{more}", collations[..collations.len().min(MAX_LISTED)].join("; "));
    Some(match cluster.role_of(&node.id) {
        NodeRole::Primary => {
            let reindex = ActionKind::RebuildIndexes.on(&cluster.name);
            let sentence = format!(
                "the rules for sorting text have changed on {name} ({list}), so queries may \
                 miss rows and unique indexes may accept duplicates; run {reindex}"
            );
            Message::new(sentence, [reindex])
        }
        _ => format!(
            "the replica {name} sorts text by other rules than its primary ({list}), so its \
             queries may miss rows; install the same versions of ICU and the C library on both \
             hosts and restart it, or remove it"
        )
        .into(),
    })
}

/// Returns the alert's condition. An open alert stays while a node's collations are unknown.
pub fn condition(
    cluster: &Cluster,
    nodes: &[(&Node, &NodeObservation)],
    open: &[Alert],
) -> Option<AlertCondition> {
    if let Some(sentence) = describe_changed_collations(cluster, nodes) {
        return Some(AlertCondition::for_cluster(cluster, AlertKind::CollationChanged, sentence));
    }
    let is_unknown = nodes
        .iter()
        .any(|(node, observation)| observation.changed_collations.is_none() && !node.is_fenced());
    open.iter()
        .find(|a| {
            is_unknown && a.condition.is_about(AlertKind::CollationChanged, cluster.id.as_str())
        })
        .map(|a| a.condition.clone())
}
