//! Marks the data of a rewound node as unverified, and what is copied from it. The task
//! `verify_rewound` keeps the mark in a node's row in step with the one in its data directory.

use crate::App;
use mainstay_model::{
    ClusterId, NodeId, OptionalExtension, Result, Time,
    node::{NodeRole, UnverifiedData},
};
use mainstay_operations::Tx;
use mainstay_store as store;

/// Marks the node as unverified. An existing mark stays as it is.
pub(crate) async fn mark(app: &App, id: &NodeId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut node = store::nodes::get(&mut tx, id).await?;
    node.unverified.get_or_insert_with(|| Box::new(UnverifiedData::new(app.now())));
    store::nodes::update(&mut tx, &node).await?;
    store::commit(tx).await
}

/// Marks the cluster's replicas as having other values than the primary. Like damaged ones, they
/// then serve no reads or backups, are the last choice in a failover, and get a full copy.
pub(crate) async fn mark_own_values(
    tx: &mut Tx,
    cluster: &ClusterId,
    now: Time,
    why: &str,
) -> Result<()> {
    let cluster = store::clusters::get(tx, cluster).await?;
    for mut node in store::nodes::of_cluster(tx, &cluster.id).await? {
        if cluster.role_of(&node.id) == NodeRole::Replica && !node.is_fenced() {
            let damage = Some(why.to_string());
            let data = UnverifiedData { damage, has_own_values: true, ..UnverifiedData::new(now) };
            node.unverified = Some(Box::new(data));
            store::nodes::update(tx, &node).await?;
        }
    }
    Ok(())
}

/// Why a copy of the node's data cannot be trusted. `None` for a verified node.
pub(crate) async fn distrust_reason(
    tx: &mut Tx,
    source: Option<&NodeId>,
) -> Result<Option<String>> {
    let Some(id) = source else { return Ok(None) };
    let node = store::nodes::get(tx, id).await.optional()?;
    Ok(node.filter(|node| !node.is_verified()).map(|node| match node.damage() {
        Some(damage) => format!("it was read from {}, on which {damage}", node.name),
        None => format!("it was read from {} before its rewind was verified", node.name),
    }))
}
