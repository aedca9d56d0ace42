//! The resource usage of nodes: one row for each time interval, covering all nodes.

use crate::{doc, query::Query};
use mainstay_model::{Result, metrics::MetricsBucket};
use sqlx::AnyConnection;

/// Stores the bucket, replacing one with the same start and length.
pub async fn put(conn: &mut AnyConnection, bucket: &MetricsBucket) -> Result<()> {
    let sql = "INSERT INTO metrics (seconds, started_at, doc) VALUES ($1, $2, $3) \
        ON CONFLICT (seconds, started_at) DO UPDATE SET doc = excluded.doc";
    let query = Query::new(sql).bind(bucket.seconds).bind(bucket.at);
    query.bind(doc::write(bucket)?).execute(conn).await
}

/// Returns the buckets that start at this time or later, oldest first.
pub async fn since(conn: &mut AnyConnection, unix_seconds: i64) -> Result<Vec<MetricsBucket>> {
    let sql = "SELECT doc FROM metrics WHERE started_at >= $1 ORDER BY started_at, seconds";
    doc::read_all(&Query::new(sql).bind(unix_seconds).fetch_all(conn).await?)
}

/// Deletes the buckets of the length `seconds` that start before this time, and returns them,
/// oldest first.
pub async fn take_before(
    conn: &mut AnyConnection,
    seconds: i64,
    unix_seconds: i64,
) -> Result<Vec<MetricsBucket>> {
    let sql = "SELECT doc FROM metrics WHERE seconds = $1 AND started_at < $2 ORDER BY started_at";
    let taken =
        doc::read_all(&Query::new(sql).bind(seconds).bind(unix_seconds).fetch_all(conn).await?)?;
    if !taken.is_empty() {
        let sql = "DELETE FROM metrics WHERE seconds = $1 AND started_at < $2";
        Query::new(sql).bind(seconds).bind(unix_seconds).execute(conn).await?;
    }
    Ok(taken)
}

impl doc::Document for MetricsBucket {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
