//! Accounts at providers.

use crate::{
    Sealer, doc,
    error::{error, taken},
    secrets,
};
use mainstay_model::{Error, ErrorCode, ProviderId, Result, Secret, provider::ProviderAccount};
use sqlx::AnyConnection;

const SECRET: &str = "provider";

/// In place of the one with that ID.
pub async fn put(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    account: &ProviderAccount,
    secret: &Secret,
) -> Result<()> {
    let sql = "INSERT INTO providers (id, name, doc) VALUES ($1, $2, $3) ON CONFLICT (id) DO UPDATE SET doc = excluded.doc";
    let insert =
        sqlx::query(sql).bind(account.id.as_str()).bind(&account.name).bind(doc::write(account)?);
    let name_taken = |e| {
        taken(e, ErrorCode::NameTaken, || {
            format!("a provider named {} already exists", account.name)
        })
    };
    insert.execute(&mut *conn).await.map_err(name_taken)?;
    secrets::put(conn, sealer, account.id.as_str(), SECRET, secret).await
}

pub async fn get(conn: &mut AnyConnection, id: &ProviderId) -> Result<ProviderAccount> {
    let row = sqlx::query("SELECT doc FROM providers WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await
        .map_err(error)?;
    doc::read(&row.ok_or_else(|| Error::not_found("provider", id.as_str()))?)
}

pub async fn secret(conn: &mut AnyConnection, sealer: &Sealer, id: &ProviderId) -> Result<Secret> {
    secrets::get(conn, sealer, id.as_str(), SECRET)
        .await?
        .ok_or_else(|| Error::not_found("provider", id.as_str()))
}

/// Oldest first.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<ProviderAccount>> {
    doc::read_all(
        &sqlx::query("SELECT doc FROM providers ORDER BY id")
            .fetch_all(conn)
            .await
            .map_err(error)?,
    )
}

/// It must have no machines.
pub async fn delete(conn: &mut AnyConnection, id: &ProviderId) -> Result<()> {
    secrets::delete_owner(conn, id.as_str()).await?;
    sqlx::query("DELETE FROM providers WHERE id = $1")
        .bind(id.as_str())
        .execute(conn)
        .await
        .map(drop)
        .map_err(error)
}
