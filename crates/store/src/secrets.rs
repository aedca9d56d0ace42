//! Encrypted secrets, each bound to the owner and kind that it is stored under.

use crate::{Sealer, error::error, query::Query};
use mainstay_model::{Error, Result, Secret};
use sqlx::{AnyConnection, Row};

/// Encrypts and stores the secret, replacing any previous one.
pub async fn put(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    owner: &str,
    kind: &str,
    secret: &Secret,
) -> Result<()> {
    let sealed = sealer.seal(owner, kind, secret.reveal().as_bytes())?;
    let sql = "INSERT INTO secrets (owner, kind, sealed) VALUES ($1, $2, $3) \
        ON CONFLICT (owner, kind) DO UPDATE SET sealed = excluded.sealed";
    Query::new(sql).bind(owner).bind(kind).bind(sealed).execute(conn).await
}

/// Returns the decrypted secret, if there is one. A secret that cannot be decrypted is an error.
pub async fn get(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    owner: &str,
    kind: &str,
) -> Result<Option<Secret>> {
    let select = Query::new("SELECT sealed FROM secrets WHERE owner = $1 AND kind = $2")
        .bind(owner)
        .bind(kind);
    let Some(row) = select.fetch_optional(conn).await? else { return Ok(None) };
    let plain = sealer.open(owner, kind, row.try_get(0).map_err(error)?)?;
    // The bytes stay out of the error: they are the secret.
    let text = String::from_utf8(plain)
        .map_err(|_| Error::integrity(format!("the {kind} of {owner} is not text")))?;
    Ok(Some(Secret::new(text)))
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, owner: &str, kind: &str) -> Result<()> {
    Query::new("DELETE FROM secrets WHERE owner = $1 AND kind = $2")
        .bind(owner)
        .bind(kind)
        .execute(conn)
        .await
}

/// Deletes all secrets of the owner, if it has any.
pub async fn delete_owner(conn: &mut AnyConnection, owner: &str) -> Result<()> {
    Query::new("DELETE FROM secrets WHERE owner = $1").bind(owner).execute(conn).await
}
