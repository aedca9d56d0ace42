//! The rows of hosts: the machines that run an agent.

use crate::{doc, query::Query};
use mainstay_model::{Error, HostId, Result, fleet::Host};
use sqlx::AnyConnection;

/// Inserts the row, or replaces the row with the same ID.
pub async fn put(conn: &mut AnyConnection, host: &Host) -> Result<()> {
    let sql = "INSERT INTO hosts (id, doc) VALUES ($1, $2) \
        ON CONFLICT (id) DO UPDATE SET doc = excluded.doc";
    Query::new(sql).bind(host.id.as_str()).bind(doc::write(host)?).execute(conn).await
}

pub async fn get(conn: &mut AnyConnection, id: &HostId) -> Result<Host> {
    let row = Query::new("SELECT doc FROM hosts WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("host", id.as_str()))?)
}

/// Returns all rows, oldest first.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<Host>> {
    doc::read_all(&Query::new("SELECT doc FROM hosts ORDER BY id").fetch_all(conn).await?)
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &HostId) -> Result<()> {
    Query::new("DELETE FROM hosts WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Returns whether the installation has more than one host, or has ever had a cluster.
pub async fn is_installation_used(conn: &mut AnyConnection) -> Result<bool> {
    let clusters: i64 = Query::new("SELECT count(*) FROM clusters").fetch_number(conn).await?;
    Ok(clusters > 0 || all(conn).await?.len() > 1)
}

impl doc::Document for Host {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
