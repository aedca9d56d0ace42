//! Links that can be used once: to join a project, to become the first administrator, or to set a
//! new password. Only the hash of a link's secret is stored.

use crate::{doc, query::Query};
use mainstay_model::{LinkId, ProjectId, Result, Time, UserId, user::OneTimeLink};
use sqlx::AnyConnection;

pub async fn insert(conn: &mut AnyConnection, link: &OneTimeLink, hash: &str) -> Result<()> {
    let sql = "INSERT INTO links (id, hash, project, user_id, expires_at, doc) \
        VALUES ($1, $2, $3, $4, $5, $6)";
    Query::new(sql)
        .bind(link.id.as_str())
        .bind(hash)
        .bind(link.project.as_ref().map(ProjectId::as_str))
        .bind(link.user.as_ref().map(UserId::as_str))
        .bind(link.expires_at.micros())
        .bind(doc::write(link)?)
        .execute(conn)
        .await
}

/// Returns the link with this hash, unless it has expired.
pub async fn by_hash(
    conn: &mut AnyConnection,
    hash: &str,
    now: Time,
) -> Result<Option<OneTimeLink>> {
    let sql = "SELECT doc FROM links WHERE hash = $1 AND expires_at > $2";
    let row = Query::new(sql).bind(hash).bind(now.micros()).fetch_optional(conn).await?;
    row.as_ref().map(doc::read).transpose()
}

/// Deletes the link and returns whether it existed. Call it before using a link, so that the link
/// works only once.
pub async fn remove(conn: &mut AnyConnection, id: &LinkId) -> Result<bool> {
    let affected_rows = Query::new("DELETE FROM links WHERE id = $1")
        .bind(id.as_str())
        .execute_counted(conn)
        .await?;
    Ok(affected_rows == 1)
}

/// Returns the project's links that have not expired, oldest first.
pub async fn of_project(
    conn: &mut AnyConnection,
    project: &ProjectId,
    now: Time,
) -> Result<Vec<OneTimeLink>> {
    let sql = "SELECT doc FROM links WHERE project = $1 AND expires_at > $2 ORDER BY id";
    doc::read_all(&Query::new(sql).bind(project.as_str()).bind(now.micros()).fetch_all(conn).await?)
}

/// Returns the links without a project: those for the first administrator and for new passwords.
pub async fn without_project(conn: &mut AnyConnection) -> Result<Vec<OneTimeLink>> {
    doc::read_all(
        &Query::new("SELECT doc FROM links WHERE project IS NULL ORDER BY id")
            .fetch_all(conn)
            .await?,
    )
}

/// Returns all links that have not expired, oldest first.
pub async fn list(conn: &mut AnyConnection, now: Time) -> Result<Vec<OneTimeLink>> {
    let sql = "SELECT doc FROM links WHERE expires_at > $1 ORDER BY id";
    doc::read_all(&Query::new(sql).bind(now.micros()).fetch_all(conn).await?)
}

/// Replaces the link's document. Its project, user and expiry must be unchanged.
pub async fn update(conn: &mut AnyConnection, link: &OneTimeLink) -> Result<()> {
    let sql = "UPDATE links SET doc = $2 WHERE id = $1";
    Query::new(sql).bind(link.id.as_str()).bind(doc::write(link)?).execute(conn).await
}

/// Deletes the expired links, and returns their number.
pub async fn forget_expired(conn: &mut AnyConnection, now: Time) -> Result<u64> {
    let delete = Query::new("DELETE FROM links WHERE expires_at <= $1").bind(now.micros());
    delete.execute_counted(conn).await
}

impl doc::Document for OneTimeLink {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
