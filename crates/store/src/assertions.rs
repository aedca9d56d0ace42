//! The assertions that restore tests check on a cluster's data, with one row for each cluster's
//! whole list.

use crate::{doc, query::Query};
use mainstay_model::{ClusterId, Result, assertion::Assertion};
use sqlx::AnyConnection;

/// Returns the cluster's assertions in the order in which they were set.
pub async fn of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Vec<Assertion>> {
    let row = Query::new("SELECT doc FROM assertions WHERE cluster = $1")
        .bind(cluster.as_str())
        .fetch_optional(conn)
        .await?;
    Ok(row.as_ref().map(doc::read).transpose()?.unwrap_or_default())
}

pub async fn put(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    assertions: &[Assertion],
) -> Result<()> {
    let sql = "INSERT INTO assertions (cluster, doc) VALUES ($1, $2) \
        ON CONFLICT (cluster) DO UPDATE SET doc = excluded.doc";
    Query::new(sql).bind(cluster.as_str()).bind(doc::write(&assertions)?).execute(conn).await
}

/// Deletes the cluster's rows, if it has any. Call it when the cluster is deleted.
pub async fn delete_of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    Query::new("DELETE FROM assertions WHERE cluster = $1")
        .bind(cluster.as_str())
        .execute(conn)
        .await
}

impl doc::Document for Vec<Assertion> {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
