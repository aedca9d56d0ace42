//! Machines that are rented from providers.

use crate::{doc, query::Query, secrets};
use mainstay_model::{Error, MachineId, Result, provider::Machine};
use sqlx::AnyConnection;

/// Inserts the row, or replaces the row with the same ID.
pub async fn put(conn: &mut AnyConnection, machine: &Machine) -> Result<()> {
    let sql = "INSERT INTO machines (id, provider, doc) VALUES ($1, $2, $3) \
        ON CONFLICT (id) DO UPDATE SET doc = excluded.doc";
    let insert = Query::new(sql)
        .bind(machine.id.as_str())
        .bind(machine.provider.as_str())
        .bind(doc::write(machine)?);
    insert.execute(conn).await
}

pub async fn get(conn: &mut AnyConnection, id: &MachineId) -> Result<Machine> {
    let row = Query::new("SELECT doc FROM machines WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("machine", id.as_str()))?)
}

/// Returns all rows, oldest first.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<Machine>> {
    doc::read_all(&Query::new("SELECT doc FROM machines ORDER BY id").fetch_all(conn).await?)
}

/// Deletes the machine and its secrets. Succeeds even if it does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &MachineId) -> Result<()> {
    secrets::delete_owner(conn, id.as_str()).await?;
    Query::new("DELETE FROM machines WHERE id = $1").bind(id.as_str()).execute(conn).await
}

impl doc::Document for Machine {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
