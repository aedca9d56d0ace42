//! The lineage of each cluster, which lists the replacements of its data. It is kept in the
//! key-value table.

use crate::kv;
use mainstay_model::{ClusterId, Result, history::Lineage};
use serde::{Deserialize, Serialize};
use sqlx::AnyConnection;

#[derive(Default, Serialize, Deserialize)]
pub struct StoredLineage {
    pub lineage: Lineage,
    /// Whether Mainstay's own database was recovered since the cluster's data was last replaced.
    /// The next restore then counts as a recovery from a lost machine, unless the cluster has
    /// readable data.
    pub may_be_lost: bool,
}

/// The query of `overviews` builds this key too.
fn key(cluster: &ClusterId) -> String {
    format!("lineage/{cluster}")
}

/// The lineage is empty if the cluster's data was never replaced.
pub async fn get(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<StoredLineage> {
    Ok(kv::get_json(conn, &key(cluster)).await?.unwrap_or_default())
}

pub async fn put(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    stored: &StoredLineage,
) -> Result<()> {
    kv::put_json(conn, &key(cluster), stored).await
}

pub async fn delete(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    kv::delete(conn, &key(cluster)).await
}
