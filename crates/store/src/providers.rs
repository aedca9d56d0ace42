//! Accounts at cloud providers. Their credentials are stored with the secrets.

use crate::{Sealer, doc, error::map_unique_violation, query::Query, secrets};
use mainstay_model::{Error, ErrorCode, ProviderId, Result, Secret, provider::ProviderAccount};
use sqlx::AnyConnection;

const SECRET_KIND: &str = "provider";

/// Inserts the row, or replaces the row with the same ID.
pub async fn put(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    account: &ProviderAccount,
    secret: &Secret,
) -> Result<()> {
    let sql = "INSERT INTO providers (id, name, doc) VALUES ($1, $2, $3) \
        ON CONFLICT (id) DO UPDATE SET doc = excluded.doc";
    let insert =
        Query::new(sql).bind(account.id.as_str()).bind(&account.name).bind(doc::write(account)?);
    let name_taken = |e| {
        map_unique_violation(e, ErrorCode::NameTaken, || {
            format!("a provider named {} already exists", account.name)
        })
    };
    insert.execute_raw(conn).await.map_err(name_taken)?;
    secrets::put(conn, sealer, account.id.as_str(), SECRET_KIND, secret).await
}

pub async fn get(conn: &mut AnyConnection, id: &ProviderId) -> Result<ProviderAccount> {
    let row = Query::new("SELECT doc FROM providers WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("provider", id.as_str()))?)
}

pub async fn secret(conn: &mut AnyConnection, sealer: &Sealer, id: &ProviderId) -> Result<Secret> {
    secrets::get(conn, sealer, id.as_str(), SECRET_KIND)
        .await?
        .ok_or_else(|| Error::not_found("provider", id.as_str()))
}

/// Returns all rows, oldest first.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<ProviderAccount>> {
    doc::read_all(&Query::new("SELECT doc FROM providers ORDER BY id").fetch_all(conn).await?)
}

/// Deletes the account and its secret. The account must have no machines.
pub async fn delete(conn: &mut AnyConnection, id: &ProviderId) -> Result<()> {
    secrets::delete_owner(conn, id.as_str()).await?;
    Query::new("DELETE FROM providers WHERE id = $1").bind(id.as_str()).execute(conn).await
}

impl doc::Document for ProviderAccount {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
