//! Undeletable objects: backup data that is no longer wanted, but is still in a storage.
//!
//! Their table is `left_behind`. An object is one snapshot, or a cluster's whole repository. For a
//! whole repository, the key column `snapshot` is the empty string.

use crate::{doc, query::Query};
use mainstay_model::{ClusterId, Result, StorageId, Time, undeletable::UndeletableObject};
use sqlx::AnyConnection;

/// How many deletions are retried at a time.
const RETRY_BATCH: i64 = 1000;

/// Stores the object, replacing any previous record of it.
pub async fn put(conn: &mut AnyConnection, object: &UndeletableObject) -> Result<()> {
    let sql = "INSERT INTO left_behind (storage, cluster, snapshot, tried_at, doc) \
        VALUES ($1, $2, $3, $4, $5) \
        ON CONFLICT (storage, cluster, snapshot) DO UPDATE SET tried_at = excluded.tried_at, \
        doc = excluded.doc";
    Query::new(sql)
        .bind(object.storage.as_str())
        .bind(object.cluster.as_str())
        .bind(object.snapshot.as_deref().unwrap_or_default())
        .bind(object.tried_at.micros())
        .bind(doc::write(object)?)
        .execute(conn)
        .await
}

/// Deletes the object's record, if there is one.
pub async fn remove(conn: &mut AnyConnection, object: &UndeletableObject) -> Result<()> {
    let sql = "DELETE FROM left_behind WHERE storage = $1 AND cluster = $2 AND snapshot = $3";
    let query = Query::new(sql).bind(object.storage.as_str()).bind(object.cluster.as_str());
    query.bind(object.snapshot.as_deref().unwrap_or_default()).execute(conn).await
}

/// Removes all entries of a storage that is being removed.
pub async fn remove_of_storage(conn: &mut AnyConnection, storage: &StorageId) -> Result<()> {
    Query::new("DELETE FROM left_behind WHERE storage = $1")
        .bind(storage.as_str())
        .execute(conn)
        .await
}

/// Returns the storage's objects, ordered by cluster and then by their last attempt.
pub async fn of_storage(
    conn: &mut AnyConnection,
    storage: &StorageId,
) -> Result<Vec<UndeletableObject>> {
    let sql = "SELECT doc FROM left_behind WHERE storage = $1 ORDER BY cluster, tried_at, snapshot";
    doc::read_all(&Query::new(sql).bind(storage.as_str()).fetch_all(conn).await?)
}

pub async fn of_cluster(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Vec<UndeletableObject>> {
    let sql = "SELECT doc FROM left_behind WHERE cluster = $1 ORDER BY storage, tried_at, snapshot";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).fetch_all(conn).await?)
}

/// Returns a batch of objects whose deletion was last tried at or before `time`, the longest
/// waiting first.
pub async fn tried_before(conn: &mut AnyConnection, time: Time) -> Result<Vec<UndeletableObject>> {
    let sql = "SELECT doc FROM left_behind WHERE tried_at <= $1 \
        ORDER BY tried_at, storage, cluster, snapshot LIMIT $2";
    doc::read_all(&Query::new(sql).bind(time.micros()).bind(RETRY_BATCH).fetch_all(conn).await?)
}

impl doc::Document for UndeletableObject {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
