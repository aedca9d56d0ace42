//! A key-value table for single values, such as the installation's ID and its address block.

use crate::query::Query;
use mainstay_model::{Error, Result};
use serde::{Serialize, de::DeserializeOwned};
use sqlx::AnyConnection;

pub async fn get(conn: &mut AnyConnection, key: &str) -> Result<Option<String>> {
    Query::new("SELECT value FROM kv WHERE name = $1").bind(key).fetch_optional_text(conn).await
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, key: &str) -> Result<()> {
    Query::new("DELETE FROM kv WHERE name = $1").bind(key).execute(conn).await
}

/// Sets the key's value, replacing any previous one.
pub async fn put(conn: &mut AnyConnection, key: &str, value: &str) -> Result<()> {
    let sql = "INSERT INTO kv (name, value) VALUES ($1, $2) \
        ON CONFLICT (name) DO UPDATE SET value = excluded.value";
    Query::new(sql).bind(key).bind(value).execute(conn).await
}

/// The keys that start with `prefix`.
pub async fn keys(conn: &mut AnyConnection, prefix: &str) -> Result<Vec<String>> {
    let sql = "SELECT name FROM kv WHERE substr(name, 1, length($1)) = $1 ORDER BY name";
    Query::new(sql).bind(prefix).fetch_texts(conn).await
}

pub async fn get_json<T: DeserializeOwned>(
    conn: &mut AnyConnection,
    key: &str,
) -> Result<Option<T>> {
    let text = get(conn, key).await?;
    text.map(|text| serde_json::from_str(&text).map_err(Error::internal)).transpose()
}

pub async fn put_json<T: Serialize>(conn: &mut AnyConnection, key: &str, value: &T) -> Result<()> {
    let text = serde_json::to_string(value).map_err(Error::internal)?;
    put(conn, key, &text).await
}
