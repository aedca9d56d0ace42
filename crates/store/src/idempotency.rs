//! Idempotency keys. A request with such a key runs once, and a repetition gets the stored
//! response.

use crate::{error::error, query::Query};
use mainstay_model::{Error, Result, Time};
use sqlx::{AnyConnection, Row};

/// How long a response is stored.
pub const KEPT_DAYS: i64 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdempotencyStatus {
    /// The key is new, and is now marked as in progress. Call [`finish`] or [`abandon`] next.
    New,
    /// The request has already run, with this response.
    Replay { status: i64, body: String },
    /// The first request with this key has no response yet.
    InProgress,
    /// The key was used for another request.
    Mismatch,
}

/// Marks the request as in progress, unless its key is already known. Each actor has its own keys.
pub async fn begin(
    conn: &mut AnyConnection,
    key: &str,
    actor: &str,
    request_hash: &str,
    now: Time,
) -> Result<IdempotencyStatus> {
    delete_if_expired(conn, key, actor, now).await?;
    let row = Query::new(
        "SELECT request_hash, status, body FROM idempotency WHERE actor = $1 AND name = $2",
    )
    .bind(actor)
    .bind(key)
    .fetch_optional(conn)
    .await?;
    let Some(row) = row else {
        insert(conn, key, actor, request_hash, now).await?;
        return Ok(IdempotencyStatus::New);
    };
    if row.try_get::<&str, _>(0).map_err(error)? != request_hash {
        return Ok(IdempotencyStatus::Mismatch);
    }
    let status: Option<i64> = row.try_get(1).map_err(error)?;
    let body: Option<String> = row.try_get(2).map_err(error)?;
    Ok(status.map_or(IdempotencyStatus::InProgress, |status| IdempotencyStatus::Replay {
        status,
        body: body.unwrap_or_default(),
    }))
}

/// Deletes this key if it has expired. [`forget_old`] deletes all other expired keys.
async fn delete_if_expired(
    conn: &mut AnyConnection,
    key: &str,
    actor: &str,
    now: Time,
) -> Result<()> {
    let sql = "DELETE FROM idempotency WHERE actor = $1 AND name = $2 AND created_at < $3";
    let delete = Query::new(sql).bind(actor).bind(key).bind(now.plus_days(-KEPT_DAYS).micros());
    delete.execute(conn).await
}

async fn insert(
    conn: &mut AnyConnection,
    key: &str,
    actor: &str,
    request_hash: &str,
    now: Time,
) -> Result<()> {
    Query::new(
        "INSERT INTO idempotency (actor, name, request_hash, created_at) VALUES ($1, $2, $3, $4)",
    )
    .bind(actor)
    .bind(key)
    .bind(request_hash)
    .bind(now.micros())
    .execute(conn)
    .await
}

/// Saves the response for a repeated request.
pub async fn finish(
    conn: &mut AnyConnection,
    key: &str,
    actor: &str,
    status: i64,
    body: &str,
) -> Result<()> {
    let sql = "UPDATE idempotency SET status = $3, body = $4 WHERE actor = $1 AND name = $2";
    let affected_rows =
        Query::new(sql).bind(actor).bind(key).bind(status).bind(body).execute_counted(conn).await?;
    if affected_rows == 0 {
        Err(Error::internal("an idempotency key was finished that was not begun"))
    } else {
        Ok(())
    }
}

/// Frees the key of a request that had no effect, so that the request may be sent again.
pub async fn abandon(conn: &mut AnyConnection, key: &str, actor: &str) -> Result<()> {
    let sql = "DELETE FROM idempotency WHERE actor = $1 AND name = $2 AND status IS NULL";
    Query::new(sql).bind(actor).bind(key).execute(conn).await
}

/// Deletes the responses that are older than a day, and returns their number.
pub async fn forget_old(conn: &mut AnyConnection, now: Time) -> Result<u64> {
    let delete = Query::new("DELETE FROM idempotency WHERE created_at < $1")
        .bind(now.plus_days(-KEPT_DAYS).micros());
    delete.execute_counted(conn).await
}

/// Frees all keys that are in progress. Call it at startup: the previous process will never answer
/// those requests, and their keys would stay blocked for a day.
pub async fn abandon_all(conn: &mut AnyConnection) -> Result<u64> {
    let delete = Query::new("DELETE FROM idempotency WHERE status IS NULL");
    delete.execute_counted(conn).await
}
