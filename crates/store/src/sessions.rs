//! Sign-in sessions, looked up by the hash of the browser's token.

use crate::{error::error, query::Query};
use mainstay_model::{Error, Result, SessionId, Time, UserId, user::UserSession};
use sqlx::{AnyConnection, Row, any::AnyRow};

/// Parses a row. Each query in this file must select its columns in this order.
fn read(row: &AnyRow) -> Result<UserSession> {
    let text = |i: usize| row.try_get::<String, _>(i).map_err(error);
    let time = |i: usize| row.try_get::<i64, _>(i).map(Time::from_micros).map_err(error);
    let damaged = || Error::integrity("a session in Mainstay's database is not readable");
    Ok(UserSession {
        id: SessionId::parse(&text(0)?).ok_or_else(damaged)?,
        user: UserId::parse(&text(1)?).ok_or_else(damaged)?,
        created_at: time(2)?,
        last_seen_at: time(3)?,
        expires_at: time(4)?,
        from: text(5)?,
        user_agent: text(6)?,
    })
}

pub async fn insert(conn: &mut AnyConnection, session: &UserSession, hash: &str) -> Result<()> {
    let sql = "INSERT INTO sessions (id, hash, user_id, created_at, last_seen_at, \
        expires_at, from_address, agent) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8)";
    Query::new(sql)
        .bind(session.id.as_str())
        .bind(hash)
        .bind(session.user.as_str())
        .bind(session.created_at.micros())
        .bind(session.last_seen_at.micros())
        .bind(session.expires_at.micros())
        .bind(session.from.as_str())
        .bind(session.user_agent.as_str())
        .execute(conn)
        .await
}

/// Returns the session with this token hash. The caller checks whether it is still valid.
pub async fn by_hash(conn: &mut AnyConnection, hash: &str) -> Result<Option<UserSession>> {
    let sql = "SELECT id, user_id, created_at, last_seen_at, expires_at, from_address, agent \
        FROM sessions \
        WHERE hash = $1";
    Query::new(sql).bind(hash).fetch_optional(conn).await?.as_ref().map(read).transpose()
}

pub async fn get(conn: &mut AnyConnection, id: &SessionId) -> Result<Option<UserSession>> {
    let sql = "SELECT id, user_id, created_at, last_seen_at, expires_at, from_address, agent \
        FROM sessions \
        WHERE id = $1";
    Query::new(sql).bind(id.as_str()).fetch_optional(conn).await?.as_ref().map(read).transpose()
}

/// Returns the user's sessions, newest first.
pub async fn of_user(conn: &mut AnyConnection, user: &UserId) -> Result<Vec<UserSession>> {
    let sql = "SELECT id, user_id, created_at, last_seen_at, expires_at, from_address, agent \
        FROM sessions \
        WHERE user_id = $1 ORDER BY created_at DESC, id DESC";
    Query::new(sql).bind(user.as_str()).fetch_all(conn).await?.iter().map(read).collect()
}

/// Records that the session was used at `now`.
pub async fn touch(conn: &mut AnyConnection, id: &SessionId, now: Time) -> Result<()> {
    let sql = "UPDATE sessions SET last_seen_at = $2 WHERE id = $1";
    Query::new(sql).bind(id.as_str()).bind(now.micros()).execute(conn).await
}

pub async fn end(conn: &mut AnyConnection, id: &SessionId) -> Result<()> {
    Query::new("DELETE FROM sessions WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Ends all sessions of the user other than `except`, and returns their number.
pub async fn end_of_user(
    conn: &mut AnyConnection,
    user: &UserId,
    except: Option<&SessionId>,
) -> Result<u64> {
    let sql = "DELETE FROM sessions WHERE user_id = $1 AND id <> $2";
    let delete = Query::new(sql).bind(user.as_str()).bind(except.map_or("", SessionId::as_str));
    delete.execute_counted(conn).await
}

/// Deletes the sessions that have expired or were last seen before `idle_since`, and returns their
/// number.
pub async fn forget_ended(conn: &mut AnyConnection, now: Time, idle_since: Time) -> Result<u64> {
    let delete = Query::new("DELETE FROM sessions WHERE expires_at <= $1 OR last_seen_at <= $2")
        .bind(now.micros())
        .bind(idle_since.micros());
    delete.execute_counted(conn).await
}
