//! When stored backup data was last read and verified, such as by a scrub: one row per cluster and
//! storage.
//!
//! The table is called `readings`, after the former name of scrubs.

use crate::{doc, query::Query};
use mainstay_model::{ClusterId, Result, StorageId, scrub::ScrubRecord};
use sqlx::AnyConnection;

/// Stores the record, replacing the previous one of its cluster and storage.
pub async fn put(conn: &mut AnyConnection, scrub: &ScrubRecord) -> Result<()> {
    let sql = "INSERT INTO readings (cluster, storage, doc) VALUES ($1, $2, $3) \
        ON CONFLICT (cluster, storage) DO UPDATE SET doc = excluded.doc";
    let query = Query::new(sql).bind(scrub.cluster.as_str()).bind(scrub.storage.as_str());
    query.bind(doc::write(scrub)?).execute(conn).await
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

/// Returns all records, ordered by cluster and storage.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<ScrubRecord>> {
    doc::read_all(
        &Query::new("SELECT doc FROM readings ORDER BY cluster, storage").fetch_all(conn).await?,
    )
}

/// Succeeds even if the row does not exist.
pub async fn remove(conn: &mut AnyConnection, scrub: &ScrubRecord) -> Result<()> {
    let query = Query::new("DELETE FROM readings WHERE cluster = $1 AND storage = $2")
        .bind(scrub.cluster.as_str());
    query.bind(scrub.storage.as_str()).execute(conn).await
}

impl doc::Document for ScrubRecord {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
