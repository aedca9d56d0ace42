//! Finds nodes whose collation rules differ from those that their indexes were built with.

use mainstay_model::{
    ActionKind, Message,
    alert::{Alert, AlertCondition, AlertKind},
    cluster::Cluster,
    node::{Node, NodeObservation, NodeRole},
};

/// How many collations a sentence names.
const NAMED: usize = 3;

/// What is wrong and what to do. Reindexing the primary comes first, as it decides what is right
/// for the replicas.
pub fn changed(cluster: &Cluster, nodes: &[(&Node, &NodeObservation)]) -> Option<Message> {
    let affected = nodes.iter().filter_map(|(node, seen)| {
        Some((node, seen.changed_collations.as_ref().filter(|all| !all.is_empty())?))
    });
    let (node, all) =
        affected.min_by_key(|(node, _)| cluster.role_of(&node.id) != NodeRole::Primary)?;
    let more =
        if all.len() > NAMED { format!("; and {} more", all.len() - NAMED) } else { String::new() };
    let name = &node.name;
    let which = format!("{}{more}", all[..all.len().min(NAMED)].join("; "));
    Some(match cluster.role_of(&node.id) {
        NodeRole::Primary => {
            let reindex = ActionKind::RebuildIndexes.on(&cluster.name);
            let sentence = format!(
                "the rules for sorting text have changed on {name} ({which}), so queries may \
                 miss rows and unique indexes may accept duplicates; run {reindex}"
            );
            Message::new(sentence, [reindex])
        }
        _ => format!(
            "the replica {name} sorts text by other rules than its primary ({which}), so its \
             queries may miss rows; install the same versions of ICU and the C library on both \
             hosts and restart it, or remove it"
        )
        .into(),
    })
}

/// An open alert stays while a node cannot say.
pub fn condition(
    cluster: &Cluster,
    nodes: &[(&Node, &NodeObservation)],
    open: &[Alert],
) -> Option<AlertCondition> {
    if let Some(sentence) = changed(cluster, nodes) {
        return Some(AlertCondition::for_cluster(cluster, AlertKind::CollationChanged, sentence));
    }
    let is_unknown =
        nodes.iter().any(|(node, seen)| seen.changed_collations.is_none() && !node.is_fenced());
    open.iter()
        .find(|a| {
            is_unknown && a.condition.is_about(AlertKind::CollationChanged, cluster.id.as_str())
        })
        .map(|a| a.condition.clone())
}
