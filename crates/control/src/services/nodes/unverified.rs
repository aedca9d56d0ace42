//! Marks the data of a rewound node as unverified, and what is copied from it. The task
//! `verify_rewound` keeps the mark in a node's row in step with the one in its data directory.

use crate::App;
use mainstay_model::{NodeId, OptionalExtension, Result, node::UnverifiedData};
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
