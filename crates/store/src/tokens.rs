//! API tokens, looked up by their hash.

use crate::{
    doc,
    error::{error, map_unique_violation},
    query::Query,
};
use mainstay_model::{
    Error, ErrorCode, ProjectId, Result, Time, TokenId, UserId, cluster_copy::CopyScope, role::Role,
};
use sqlx::{AnyConnection, Row, any::AnyRow};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRow {
    pub id: TokenId,
    pub name: String,
    /// The project that the token is limited to; `None` is all projects.
    pub project: Option<ProjectId>,
    pub role: Role,
    pub is_administrator: bool,
    pub hash: String,
    pub created_at: Time,
    pub expires_at: Option<Time>,
    pub last_used_at: Option<Time>,
    pub revoked_at: Option<Time>,
    /// The user who created the token, directly or through another token. The token works only
    /// while that user has the token's role.
    pub made_by: Option<UserId>,
    /// If set, the token may only create, read and delete masked copies of one cluster. `role` then
    /// grants nothing: it is the role that the token's creator must keep, or the token is revoked.
    pub copies: Option<CopyScope>,
}

impl TokenRow {
    /// Whether the token is valid at `now`.
    pub fn is_valid(&self, now: Time) -> bool {
        self.revoked_at.is_none() && self.expires_at.is_none_or(|t| now < t)
    }
}

/// `last_used_at` is exact to a minute: otherwise each request would be a write.
const TOUCH_SECONDS: i64 = 60;

/// Parses a row. The column numbers must match the queries of [`by_hash`] and [`list`].
fn read(row: &AnyRow) -> Result<TokenRow> {
    let text = |i: usize| row.try_get::<Option<String>, _>(i).map_err(error);
    let time = |i: usize| {
        row.try_get::<Option<i64>, _>(i).map(|t| t.map(Time::from_micros)).map_err(error)
    };
    let damaged = || Error::integrity("a token in Mainstay's database is not readable");
    Ok(TokenRow {
        id: text(0)?.and_then(|t| TokenId::parse(&t)).ok_or_else(damaged)?,
        name: text(1)?.ok_or_else(damaged)?,
        // An unreadable project is an error, as it must not give the token access to all projects.
        project: text(2)?.map(|t| ProjectId::parse(&t).ok_or_else(damaged)).transpose()?,
        role: text(3)?.and_then(|t| Role::parse(&t)).ok_or_else(damaged)?,
        is_administrator: row.try_get::<i64, _>(4).map_err(error)? == 1,
        hash: text(5)?.ok_or_else(damaged)?,
        created_at: time(6)?.ok_or_else(damaged)?,
        expires_at: time(7)?,
        last_used_at: time(8)?,
        revoked_at: time(9)?,
        made_by: text(10)?.map(|t| UserId::parse(&t).ok_or_else(damaged)).transpose()?,
        copies: text(11)?
            .map(|t| serde_json::from_str::<CopyScope>(&t).map_err(|_| damaged()))
            .transpose()?,
    })
}

pub async fn insert(conn: &mut AnyConnection, token: &TokenRow) -> Result<()> {
    let sql = "INSERT INTO tokens (id, name, project, role, is_administrator, hash, \
        created_at, expires_at, last_used_at, revoked_at, made_by, copies) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12)";
    Query::new(sql)
        .bind(token.id.as_str())
        .bind(token.name.as_str())
        .bind(token.project.as_ref().map(ProjectId::as_str))
        .bind(token.role.as_str())
        .bind(i64::from(token.is_administrator))
        .bind(token.hash.as_str())
        .bind(token.created_at.micros())
        .bind(token.expires_at.map(Time::micros))
        .bind(token.last_used_at.map(Time::micros))
        .bind(token.revoked_at.map(Time::micros))
        .bind(token.made_by.as_ref().map(UserId::as_str))
        .bind(token.copies.as_ref().map(doc::write).transpose()?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::AlreadyExists, || {
                format!("a token {} already exists", token.id)
            })
        })
}

/// Returns the token with this hash, even if it is expired or revoked; see [`TokenRow::is_valid`].
pub async fn by_hash(conn: &mut AnyConnection, hash: &str) -> Result<Option<TokenRow>> {
    let sql = "SELECT id, name, project, role, is_administrator, hash, created_at, \
        expires_at, last_used_at, revoked_at, made_by, copies \
        FROM tokens WHERE hash = $1";
    let row = Query::new(sql).bind(hash).fetch_optional(conn).await?;
    row.as_ref().map(read).transpose()
}

/// Returns all tokens, oldest first, including revoked ones.
pub async fn list(conn: &mut AnyConnection) -> Result<Vec<TokenRow>> {
    let sql = "SELECT id, name, project, role, is_administrator, hash, created_at, \
        expires_at, last_used_at, revoked_at, made_by, copies \
        FROM tokens ORDER BY created_at, id";
    Query::new(sql).fetch_all(conn).await?.iter().map(read).collect()
}

/// Revokes the token. A second call keeps the time of the first.
pub async fn revoke(conn: &mut AnyConnection, id: &TokenId, now: Time) -> Result<()> {
    let update =
        Query::new("UPDATE tokens SET revoked_at = coalesce(revoked_at, $2) WHERE id = $1")
            .bind(id.as_str())
            .bind(now.micros());
    let affected_rows = update.execute_counted(conn).await?;
    if affected_rows == 0 { Err(Error::not_found("token", id.as_str())) } else { Ok(()) }
}

pub async fn set_made_by(conn: &mut AnyConnection, id: &TokenId, made_by: &UserId) -> Result<()> {
    let sql = "UPDATE tokens SET made_by = $2 WHERE id = $1";
    Query::new(sql).bind(id.as_str()).bind(made_by.as_str()).execute(conn).await
}

pub async fn revoke_made_by(conn: &mut AnyConnection, made_by: &UserId, now: Time) -> Result<()> {
    let sql = "UPDATE tokens SET revoked_at = coalesce(revoked_at, $2) WHERE made_by = $1";
    Query::new(sql).bind(made_by.as_str()).bind(now.micros()).execute(conn).await
}

/// Returns whether [`touch`] would write anything, so that no transaction is begun in vain.
pub fn needs_touch(token: &TokenRow, now: Time) -> bool {
    token.last_used_at.is_none_or(|t| t.plus_seconds(TOUCH_SECONDS) <= now)
}

/// Notes that the token was used.
pub async fn touch(conn: &mut AnyConnection, id: &TokenId, now: Time) -> Result<()> {
    let sql = "UPDATE tokens SET last_used_at = $2 \
        WHERE id = $1 AND (last_used_at IS NULL OR last_used_at <= $3)";
    Query::new(sql)
        .bind(id.as_str())
        .bind(now.micros())
        .bind(now.plus_seconds(-TOUCH_SECONDS).micros())
        .execute(conn)
        .await
}
