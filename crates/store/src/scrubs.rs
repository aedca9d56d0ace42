//! When stored backup data was last read and verified, such as by a scrub: one row per cluster and
//! storage.

use crate::{doc, query::Query};
use mainstay_model::{ClusterId, Result, StorageId, scrub::ScrubRecord};
use sqlx::AnyConnection;

/// In place of the last one.
pub async fn put(conn: &mut AnyConnection, reading: &ScrubRecord) -> Result<()> {
    let sql = "INSERT INTO readings (cluster, storage, doc) VALUES ($1, $2, $3) \
        ON CONFLICT (cluster, storage) DO UPDATE SET doc = excluded.doc";
    let query = Query::new(sql).bind(reading.cluster.as_str()).bind(reading.storage.as_str());
    query.bind(doc::write(reading)?).execute(conn).await
}

pub async fn get(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    storage: &StorageId,
) -> Result<Option<ScrubRecord>> {
    let sql = "SELECT doc FROM readings WHERE cluster = $1 AND storage = $2";
    let row =
        Query::new(sql).bind(cluster.as_str()).bind(storage.as_str()).fetch_optional(conn).await?;
    row.as_ref().map(doc::read).transpose()
}

/// Cluster by cluster.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<ScrubRecord>> {
    doc::read_all(
        &Query::new("SELECT doc FROM readings ORDER BY cluster, storage").fetch_all(conn).await?,
    )
}

/// Done as well when there is none.
pub async fn remove(conn: &mut AnyConnection, reading: &ScrubRecord) -> Result<()> {
    let query = Query::new("DELETE FROM readings WHERE cluster = $1 AND storage = $2")
        .bind(reading.cluster.as_str());
    query.bind(reading.storage.as_str()).execute(conn).await
}

impl doc::Document for ScrubRecord {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
