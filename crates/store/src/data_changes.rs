//! The changes of clusters' data that are notable, or that a search has found.

use crate::{doc, query::Query};
use mainstay_model::{ClusterId, Result, Time, change::StoredChange};
use sqlx::AnyConnection;
use std::ops::RangeInclusive;

/// Stores the change, unless it is known.
pub async fn add(conn: &mut AnyConnection, stored: &StoredChange) -> Result<()> {
    let sql = "INSERT INTO data_changes (id, cluster, at, notable, doc) VALUES ($1, $2, $3, $4, $5)
               ON CONFLICT (id) DO NOTHING";
    let query = Query::new(sql)
        .bind(stored.id.as_str())
        .bind(stored.cluster.as_str())
        .bind(stored.change.at.micros())
        .bind(i64::from(stored.change.is_notable()));
    query.bind(doc::write(stored)?).execute(conn).await
}

pub async fn update(conn: &mut AnyConnection, stored: &StoredChange) -> Result<()> {
    let query = Query::new("UPDATE data_changes SET doc = $1 WHERE id = $2");
    query.bind(doc::write(stored)?).bind(stored.id.as_str()).execute(conn).await
}

pub async fn find(conn: &mut AnyConnection, id: &str) -> Result<Option<StoredChange>> {
    let query = Query::new("SELECT doc FROM data_changes WHERE id = $1").bind(id);
    query.fetch_optional(conn).await?.as_ref().map(doc::read).transpose()
}

/// Returns the changes of all clusters that were committed in this microsecond.
pub async fn committed_at(conn: &mut AnyConnection, at: Time) -> Result<Vec<StoredChange>> {
    let query = Query::new("SELECT doc FROM data_changes WHERE at = $1").bind(at.micros());
    doc::read_all(&query.fetch_all(conn).await?)
}

/// Returns the cluster's newest notable changes of a period, newest first.
pub async fn notable(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    period: RangeInclusive<Time>,
    limit: usize,
) -> Result<Vec<StoredChange>> {
    let sql = "SELECT doc FROM data_changes
               WHERE cluster = $1 AND notable = 1 AND at >= $2 AND at <= $3
               ORDER BY at DESC LIMIT $4";
    let query = Query::new(sql)
        .bind(cluster.as_str())
        .bind(period.start().micros())
        .bind(period.end().micros())
        .bind(limit as i64);
    doc::read_all(&query.fetch_all(conn).await?)
}

pub async fn delete_before(conn: &mut AnyConnection, cluster: &ClusterId, at: Time) -> Result<()> {
    let query = Query::new("DELETE FROM data_changes WHERE cluster = $1 AND at < $2");
    query.bind(cluster.as_str()).bind(at.micros()).execute(conn).await
}

impl doc::Document for StoredChange {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
