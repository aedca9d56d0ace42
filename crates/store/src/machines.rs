//! Machines that are rented from providers.

use crate::{doc, error::error, secrets};
use mainstay_model::{Error, MachineId, Result, provider::Machine};
use sqlx::AnyConnection;

/// In place of the one with that ID.
pub async fn put(conn: &mut AnyConnection, machine: &Machine) -> Result<()> {
    let sql = "INSERT INTO machines (id, provider, doc) VALUES ($1, $2, $3) ON CONFLICT (id) DO UPDATE SET doc = excluded.doc";
    let insert = sqlx::query(sql)
        .bind(machine.id.as_str())
        .bind(machine.provider.as_str())
        .bind(doc::write(machine)?);
    insert.execute(conn).await.map(drop).map_err(error)
}

pub async fn get(conn: &mut AnyConnection, id: &MachineId) -> Result<Machine> {
    let row = sqlx::query("SELECT doc FROM machines WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await
        .map_err(error)?;
    doc::read(&row.ok_or_else(|| Error::not_found("machine", id.as_str()))?)
}

/// Oldest first.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<Machine>> {
    doc::read_all(
        &sqlx::query("SELECT doc FROM machines ORDER BY id")
            .fetch_all(conn)
            .await
            .map_err(error)?,
    )
}

/// With its secrets. Done as well when there is none.
pub async fn delete(conn: &mut AnyConnection, id: &MachineId) -> Result<()> {
    secrets::delete_owner(conn, id.as_str()).await?;
    sqlx::query("DELETE FROM machines WHERE id = $1")
        .bind(id.as_str())
        .execute(conn)
        .await
        .map(drop)
        .map_err(error)
}
