//! The features of a cluster on which it depends whether users see a step, as in
//! `.shown_with(features::REPLICAS)`. Plans and operations ask the same function, so they list the
//! same steps.

use crate::{App, services::backups::cold};
use mainstay_model::{ClusterId, OptionalExtension, Result};
use mainstay_operations::{Step, Tx};
use mainstay_store as store;

/// The cluster has nodes besides its primary, or besides the primaries of its shards.
pub(crate) const REPLICAS: &str = "replicas";
pub(crate) const READ_ONLY_ENDPOINT: &str = "read_only_endpoint";
/// The engine's data can be read completely only while its nodes are stopped.
pub(crate) const COLD_BACKUPS: &str = "cold_backups";
/// The data from before an upgrade is still kept.
pub(crate) const PREVIOUS_VERSION: &str = "previous_version";

/// Whether the cluster with this lock key has the feature. Where that is unknown, the answer is
/// yes, so that the step is shown.
pub(crate) async fn has(app: &App, conn: &mut Tx, lock_key: &str, feature: &str) -> Result<bool> {
    let Some(id) = ClusterId::parse(lock_key) else { return Ok(true) };
    let Some(cluster) = store::clusters::get(conn, &id).await.optional()? else { return Ok(true) };
    Ok(match (feature, &cluster.bin) {
        // A cluster in the recycle bin gets as many nodes as it had.
        (REPLICAS, Some(entry)) => entry.nodes > entry.shards.unwrap_or(1),
        (REPLICAS, None) => {
            let nodes = store::nodes::of_cluster(conn, &id).await?;
            nodes.len() > cluster.setup.shards.len().max(1)
        }
        (READ_ONLY_ENDPOINT, _) => cluster.read_only.is_some(),
        (COLD_BACKUPS, _) => cold::is_supported(app, &cluster).await.unwrap_or(true),
        (PREVIOUS_VERSION, _) => cluster.setup.previous_version.is_some(),
        _ => true,
    })
}

/// The names of the steps that are about a feature which the cluster with this lock key lacks.
pub async fn hidden_steps(app: &App, lock_key: &str, steps: &[Step]) -> Result<Vec<&'static str>> {
    let mut conn = app.store.read().await?;
    let mut hidden = vec![];
    for step in steps {
        if let Some(feature) = step.shown_with
            && !has(app, &mut conn, lock_key, feature).await?
        {
            hidden.push(step.name);
        }
    }
    Ok(hidden)
}
