//! The state of each cluster's WAL archiving, and the parts of its WAL archive in the storages.
//!
//! The table `log_archives` has the states, and `log_parts` has the parts. A part is a range of WAL
//! that is stored as one snapshot, and its ID has the form of a backup's ID.

use crate::{doc, error::error, query::Query};
use mainstay_model::{
    BackupId, ClusterId, Error, Result, StorageId,
    wal::{WalArchiveState, WalPart},
};
use sqlx::{AnyConnection, Row, any::AnyRow};

/// Returns the state of the cluster's WAL archiving. It is `None` if archiving was never turned on,
/// or was turned off and has completely ended.
pub async fn archive_state(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Option<WalArchiveState>> {
    let row = Query::new("SELECT doc FROM log_archives WHERE cluster = $1")
        .bind(cluster.as_str())
        .fetch_optional(conn)
        .await?;
    row.as_ref().map(doc::read).transpose()
}

pub async fn put_archive_state(
    conn: &mut AnyConnection,
    cluster: &ClusterId,
    archive: &WalArchiveState,
) -> Result<()> {
    let sql = "INSERT INTO log_archives (cluster, doc) VALUES ($1, $2) \
        ON CONFLICT (cluster) DO UPDATE SET doc = excluded.doc";
    Query::new(sql).bind(cluster.as_str()).bind(doc::write(archive)?).execute(conn).await
}

pub async fn remove_archive_state(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    Query::new("DELETE FROM log_archives WHERE cluster = $1")
        .bind(cluster.as_str())
        .execute(conn)
        .await
}

/// Returns the clusters whose WAL is archived, or whose archiving still has to be ended.
pub async fn archiving_clusters(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let rows =
        Query::new("SELECT cluster FROM log_archives ORDER BY cluster").fetch_all(conn).await?;
    rows.iter().map(read_cluster_id).collect()
}

/// Returns the clusters that have archived WAL in any storage.
pub async fn clusters_with_parts(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let rows = Query::new("SELECT DISTINCT cluster FROM log_parts ORDER BY cluster")
        .fetch_all(conn)
        .await?;
    rows.iter().map(read_cluster_id).collect()
}

/// Returns the clusters that have archived WAL in this storage.
pub async fn clusters_in(conn: &mut AnyConnection, storage: &StorageId) -> Result<Vec<ClusterId>> {
    let sql = "SELECT DISTINCT cluster FROM log_parts WHERE storage = $1 ORDER BY cluster";
    let rows = Query::new(sql).bind(storage.as_str()).fetch_all(conn).await?;
    rows.iter().map(read_cluster_id).collect()
}

/// Parses the first column. An unreadable ID is an error: if it were skipped, a storage that holds
/// WAL could seem empty.
fn read_cluster_id(row: &AnyRow) -> Result<ClusterId> {
    let text: &str = row.try_get(0).map_err(error)?;
    ClusterId::parse(text).ok_or_else(|| {
        Error::integrity("the cluster ID of a WAL archive in Mainstay's database is not readable")
    })
}

/// Returns the parts of the cluster's WAL archive, ordered by storage and then oldest first.
pub async fn parts(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Vec<WalPart>> {
    let sql = "SELECT doc FROM log_parts WHERE cluster = $1 ORDER BY storage, until, id";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).fetch_all(conn).await?)
}

pub async fn put_part(conn: &mut AnyConnection, part: &WalPart) -> Result<()> {
    let sql = "INSERT INTO log_parts (id, cluster, storage, until, doc) VALUES ($1, $2, $3, $4, $5)
               ON CONFLICT (id) DO UPDATE SET until = excluded.until, doc = excluded.doc";
    let query = Query::new(sql)
        .bind(part.id.as_str())
        .bind(part.cluster.as_str())
        .bind(part.storage.as_str());
    query.bind(part.until.micros()).bind(doc::write(part)?).execute(conn).await
}

pub async fn remove_part(conn: &mut AnyConnection, id: &BackupId) -> Result<()> {
    Query::new("DELETE FROM log_parts WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Deletes the cluster's rows, if it has any. Call it when the cluster is deleted.
pub async fn delete_of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<()> {
    for sql in [
        "DELETE FROM log_archives WHERE cluster = $1",
        "DELETE FROM log_parts WHERE cluster = $1",
        "DELETE FROM data_changes WHERE cluster = $1",
    ] {
        Query::new(sql).bind(cluster.as_str()).execute(conn).await?;
    }
    Ok(())
}

impl doc::Document for WalArchiveState {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

impl doc::Document for WalPart {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sealer, Store, sqlite_url};
    use mainstay_model::ErrorKind;

    #[tokio::test]
    async fn an_unreadable_cluster_id_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let url = sqlite_url(&dir.path().join("store.db")).unwrap();
        let store = Store::open(&url, Sealer::from_key([1; 32])).await.unwrap();
        let storage = StorageId::new();
        let mut tx = store.begin_write().await.unwrap();
        let archive = "INSERT INTO log_archives (cluster, doc) VALUES ('damaged', '{}')";
        sqlx::query(archive).execute(&mut *tx).await.unwrap();
        let part = "INSERT INTO log_parts (id, cluster, storage, until, doc) \
            VALUES ('part', 'damaged', $1, 0, '{}')";
        sqlx::query(part).bind(storage.as_str()).execute(&mut *tx).await.unwrap();

        for result in [
            archiving_clusters(&mut tx).await,
            clusters_with_parts(&mut tx).await,
            clusters_in(&mut tx, &storage).await,
        ] {
            assert_eq!(result.unwrap_err().kind, ErrorKind::Integrity);
        }
    }
}
