//! Clusters. Deleted ones stay as rows, for their backups and the recycle bin; their names are
//! free again.

use crate::{Page, Paging, doc, error::map_unique_violation, query::Query, select::Select};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, ProjectId, Result, Time, cluster::Cluster,
    cluster_copy::VerificationState,
};
use sqlx::AnyConnection;

const LIST: &str = "clusters";

fn name_taken(e: sqlx::Error, cluster: &Cluster) -> Error {
    map_unique_violation(e, ErrorCode::NameTaken, || {
        format!("this project already has a cluster \"{}\"; choose another name", cluster.name)
    })
}

pub async fn insert(conn: &mut AnyConnection, cluster: &Cluster) -> Result<()> {
    let sql = "INSERT INTO clusters (id, project, name, created_at, deleted_at, doc) \
        VALUES ($1, $2, $3, $4, $5, $6)";
    Query::new(sql)
        .bind(cluster.id.as_str())
        .bind(cluster.project.as_str())
        .bind(cluster.name.as_str())
        .bind(cluster.created_at.micros())
        .bind(cluster.deleted_at.map(|t| t.micros()))
        .bind(doc::write(cluster)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| name_taken(e, cluster))
}

/// Returns the cluster, even if it is deleted.
pub async fn get(conn: &mut AnyConnection, id: &ClusterId) -> Result<Cluster> {
    let row = Query::new("SELECT doc FROM clusters WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("cluster", id.as_str()))?)
}

/// Finds a cluster by name among those that are not deleted.
pub async fn by_name(conn: &mut AnyConnection, project: &ProjectId, name: &str) -> Result<Cluster> {
    let row = Query::new(
        "SELECT doc FROM clusters WHERE project = $1 AND name = $2 AND deleted_at IS NULL",
    )
    .bind(project.as_str())
    .bind(name)
    .fetch_optional(conn)
    .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("cluster", name))?)
}

/// Writes the whole row. This fails if a deleted cluster is restored and its name is in use again.
pub async fn update(conn: &mut AnyConnection, cluster: &Cluster) -> Result<()> {
    let sql = "UPDATE clusters \
        SET project = $2, name = $3, created_at = $4, deleted_at = $5, doc = $6 \
        WHERE id = $1";
    let affected_rows = Query::new(sql)
        .bind(cluster.id.as_str())
        .bind(cluster.project.as_str())
        .bind(cluster.name.as_str())
        .bind(cluster.created_at.micros())
        .bind(cluster.deleted_at.map(|t| t.micros()))
        .bind(doc::write(cluster)?)
        .execute_raw(conn)
        .await
        .map_err(|e| name_taken(e, cluster))?;
    if affected_rows == 0 { Err(Error::not_found("cluster", cluster.id.as_str())) } else { Ok(()) }
}

/// Returns a page of the project's clusters, oldest first.
pub async fn list(
    conn: &mut AnyConnection,
    project: &ProjectId,
    include_deleted: bool,
    paging: &Paging,
) -> Result<Page<Cluster>> {
    let mut select =
        Select::new("SELECT doc FROM clusters").and_if("project = ?", Some(project.to_string()))?;
    if !include_deleted {
        select = select.and("deleted_at IS NULL");
    }
    let select = select.after("(created_at, id) > (?, ?)", paging.after(LIST)?)?;
    let items = select.docs(conn, " ORDER BY created_at, id", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |c: &Cluster| {
        (c.created_at.micros(), c.id.to_string())
    }))
}

/// Returns the clusters of all projects that are not deleted, oldest first.
pub async fn all_alive(conn: &mut AnyConnection) -> Result<Vec<Cluster>> {
    let sql = "SELECT doc FROM clusters WHERE deleted_at IS NULL ORDER BY created_at, id";
    doc::read_all(&Query::new(sql).fetch_all(conn).await?)
}

/// Returns the backups that retention must keep, because a cluster that was copied from one has yet
/// to be compared with it. A copy that was found damaged keeps no backup.
pub async fn backups_for_verification(conn: &mut AnyConnection) -> Result<Vec<BackupId>> {
    // Retention calls this for every cluster, so `LIKE` avoids parsing rows that cannot match.
    let sql =
        r#"SELECT doc FROM clusters WHERE deleted_at IS NULL AND doc LIKE '%"verification"%'"#;
    let copies: Vec<Cluster> = doc::read_all(&Query::new(sql).fetch_all(conn).await?)?;
    Ok(copies
        .iter()
        .filter_map(Cluster::pending_verification)
        .filter(|verification| !matches!(verification.state, VerificationState::Damaged { .. }))
        .map(|verification| verification.backup.clone())
        .collect())
}

/// Returns the IDs of all clusters, including deleted ones.
pub async fn ids(conn: &mut AnyConnection) -> Result<Vec<ClusterId>> {
    let rows: Vec<String> =
        Query::new("SELECT id FROM clusters ORDER BY id").fetch_texts(conn).await?;
    rows.into_iter().map(ClusterId::try_from).collect()
}

/// Returns the clusters in the recycle bins of all projects: deleted ones whose backups were kept.
pub async fn in_bin(conn: &mut AnyConnection) -> Result<Vec<Cluster>> {
    let sql = "SELECT doc FROM clusters WHERE deleted_at IS NOT NULL ORDER BY deleted_at, id";
    let deleted: Vec<Cluster> = doc::read_all(&Query::new(sql).fetch_all(conn).await?)?;
    Ok(deleted.into_iter().filter(|c| c.bin.is_some()).collect())
}

/// Returns the deleted clusters that had this name, most recently deleted first.
pub async fn deleted_by_name(
    conn: &mut AnyConnection,
    project: &ProjectId,
    name: &str,
) -> Result<Vec<Cluster>> {
    let sql = "SELECT doc FROM clusters \
        WHERE project = $1 AND name = $2 AND deleted_at IS NOT NULL \
        ORDER BY deleted_at DESC, id DESC";
    doc::read_all(&Query::new(sql).bind(project.as_str()).bind(name).fetch_all(conn).await?)
}

/// Deletes the rows of a cluster and its nodes, for example after a failed creation. Succeeds even
/// if they do not exist.
pub async fn remove_with_nodes(conn: &mut AnyConnection, id: &ClusterId) -> Result<()> {
    for sql in ["DELETE FROM nodes WHERE cluster = $1", "DELETE FROM clusters WHERE id = $1"] {
        Query::new(sql).bind(id.as_str()).execute(conn).await?;
    }
    Ok(())
}

/// Returns the clusters that were deleted before that time, and of which nothing is left in any
/// storage: no backup, no archived WAL (`log_parts`) and no undeletable object (`left_behind`).
pub async fn deleted_without_data(conn: &mut AnyConnection, before: Time) -> Result<Vec<Cluster>> {
    let sql = "SELECT doc FROM clusters WHERE deleted_at < $1
        AND NOT EXISTS (SELECT 1 FROM backups b WHERE b.cluster = clusters.id)
        AND NOT EXISTS (SELECT 1 FROM log_parts p WHERE p.cluster = clusters.id)
        AND NOT EXISTS (SELECT 1 FROM left_behind l WHERE l.cluster = clusters.id)";
    doc::read_all(&Query::new(sql).bind(before.micros()).fetch_all(conn).await?)
}

/// Removes the row of a deleted cluster, its scrub records (`readings`), and the notes that are
/// stored under its ID.
pub async fn remove_deleted(conn: &mut AnyConnection, id: &ClusterId) -> Result<()> {
    for sql in [
        "DELETE FROM readings WHERE cluster = $1",
        "DELETE FROM kv WHERE name LIKE '%' || $1 || '%'",
    ] {
        Query::new(sql).bind(id.as_str()).execute(conn).await?;
    }
    remove_with_nodes(conn, id).await
}

impl doc::Document for Cluster {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
