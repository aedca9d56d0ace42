//! The rows of nodes: the database servers of each cluster.

use crate::{doc, error::map_unique_violation, query::Query};
use mainstay_model::{ClusterId, Error, ErrorCode, NodeId, Result, node::Node};
use sqlx::AnyConnection;

fn number_taken(e: sqlx::Error, node: &Node) -> Error {
    map_unique_violation(e, ErrorCode::NumberTaken, || {
        format!("a node {} already exists; node numbers are never reused", node.name)
    })
}

pub async fn insert(conn: &mut AnyConnection, node: &Node) -> Result<()> {
    Query::new("INSERT INTO nodes (id, cluster, number, doc) VALUES ($1, $2, $3, $4)")
        .bind(node.id.as_str())
        .bind(node.cluster.as_str())
        .bind(node.number)
        .bind(doc::write(node)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| number_taken(e, node))
}

pub async fn get(conn: &mut AnyConnection, id: &NodeId) -> Result<Node> {
    let row = Query::new("SELECT doc FROM nodes WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("node", id.as_str()))?)
}

pub async fn update(conn: &mut AnyConnection, node: &Node) -> Result<()> {
    let affected_rows =
        Query::new("UPDATE nodes SET cluster = $2, number = $3, doc = $4 WHERE id = $1")
            .bind(node.id.as_str())
            .bind(node.cluster.as_str())
            .bind(node.number)
            .bind(doc::write(node)?)
            .execute_raw(conn)
            .await
            .map_err(|e| number_taken(e, node))?;
    if affected_rows == 0 { Err(Error::not_found("node", node.id.as_str())) } else { Ok(()) }
}

/// Succeeds even if the row does not exist.
pub async fn delete(conn: &mut AnyConnection, id: &NodeId) -> Result<()> {
    Query::new("DELETE FROM nodes WHERE id = $1").bind(id.as_str()).execute(conn).await
}

/// Returns the cluster's nodes, ordered by number.
pub async fn of_cluster(conn: &mut AnyConnection, cluster: &ClusterId) -> Result<Vec<Node>> {
    let sql = "SELECT doc FROM nodes WHERE cluster = $1 ORDER BY number";
    doc::read_all(&Query::new(sql).bind(cluster.as_str()).fetch_all(conn).await?)
}

/// Returns all nodes, ordered by cluster and number.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<Node>> {
    doc::read_all(
        &Query::new("SELECT doc FROM nodes ORDER BY cluster, number").fetch_all(conn).await?,
    )
}

impl doc::Document for Node {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
