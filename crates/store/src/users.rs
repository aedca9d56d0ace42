//! Users. The password hash has its own column, and is never part of the user's document.

use crate::{
    doc,
    error::{error, map_unique_violation},
    query::Query,
};
use mainstay_model::{
    Error, ErrorCode, Result, UserId,
    user::{User, lookup_key},
};
use sqlx::{AnyConnection, Row};

/// Inserts the user. Here and in [`set_password`], `password` is the hash, never the plain text.
pub async fn insert(conn: &mut AnyConnection, user: &User, password: &str) -> Result<()> {
    let sql = "INSERT INTO users (id, name_key, email_key, created_at, password, doc) \
        VALUES ($1, $2, $3, $4, $5, $6)";
    Query::new(sql)
        .bind(user.id.as_str())
        .bind(lookup_key(&user.name))
        .bind(lookup_key(&user.email))
        .bind(user.created_at.micros())
        .bind(password)
        .bind(doc::write(user)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::UserTaken, || {
                "this user name or e-mail address is already in use".into()
            })
        })
}

/// Updates everything except the password.
pub async fn update(conn: &mut AnyConnection, user: &User) -> Result<()> {
    let sql = "UPDATE users SET name_key = $2, email_key = $3, doc = $4 WHERE id = $1";
    let update = Query::new(sql)
        .bind(user.id.as_str())
        .bind(lookup_key(&user.name))
        .bind(lookup_key(&user.email))
        .bind(doc::write(user)?);
    let affected_rows = update.execute_raw(conn).await.map_err(|e| {
        map_unique_violation(e, ErrorCode::UserTaken, || {
            "this user name or e-mail address is already in use".into()
        })
    })?;
    require_one_row(affected_rows, &user.id)
}

/// Sets the password, and deletes the links with which another one could be set.
pub async fn set_password(conn: &mut AnyConnection, id: &UserId, password: &str) -> Result<()> {
    Query::new("DELETE FROM links WHERE user_id = $1").bind(id.as_str()).execute(conn).await?;
    let update =
        Query::new("UPDATE users SET password = $2 WHERE id = $1").bind(id.as_str()).bind(password);
    require_one_row(update.execute_counted(conn).await?, id)
}

/// Deletes the user, with the user's memberships, sessions and links.
pub async fn delete(conn: &mut AnyConnection, id: &UserId) -> Result<()> {
    let affected_rows = Query::new("DELETE FROM users WHERE id = $1")
        .bind(id.as_str())
        .execute_counted(conn)
        .await?;
    require_one_row(affected_rows, id)
}

fn require_one_row(rows: u64, id: &UserId) -> Result<()> {
    if rows == 1 { Ok(()) } else { Err(user_not_found(id.as_str())) }
}

fn user_not_found(id: &str) -> Error {
    Error::not_found("user", id)
}

pub async fn get(conn: &mut AnyConnection, id: &UserId) -> Result<User> {
    let row = Query::new("SELECT doc FROM users WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| user_not_found(id.as_str()))?)
}

/// Finds a user by name or e-mail address, and returns the user with the password's hash.
pub async fn named(conn: &mut AnyConnection, name: &str) -> Result<Option<(User, String)>> {
    let sql = "SELECT doc, password FROM users WHERE name_key = $1 OR email_key = $1";
    let row = Query::new(sql).bind(lookup_key(name)).fetch_optional(conn).await?;
    row.map(|row| Ok((doc::read(&row)?, row.try_get(1).map_err(error)?))).transpose()
}

/// Returns the hash of the user's password.
pub async fn password(conn: &mut AnyConnection, id: &UserId) -> Result<String> {
    let hash = Query::new("SELECT password FROM users WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional_text(conn)
        .await?;
    hash.ok_or_else(|| user_not_found(id.as_str()))
}

/// Returns all rows, oldest first.
pub async fn list(conn: &mut AnyConnection) -> Result<Vec<User>> {
    doc::read_all(
        &Query::new("SELECT doc FROM users ORDER BY created_at, id").fetch_all(conn).await?,
    )
}

pub async fn count(conn: &mut AnyConnection) -> Result<i64> {
    Query::new("SELECT count(*) FROM users").fetch_number(conn).await
}

impl doc::Document for User {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
