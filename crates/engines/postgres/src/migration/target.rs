//! The cluster's database, to which the data moves.

use super::login;
use crate::{
    cells::Cells,
    connect::{Session, connect_admin_to, sql},
    edition,
    extensions::is_offered,
    names::Name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode};
use std::collections::BTreeMap;

const AVAILABLE: &str = "SELECT name::text, bool_or(trusted OR NOT superuser) FROM pg_available_extension_versions GROUP BY name";

/// Extensions that this host has, and whether they are left to the owner of the database: not those
/// that Mainstay creates.
pub(crate) async fn creatable(node: &Node) -> Result<BTreeMap<String, bool>> {
    let rows = target(node)
        .await?
        .query(AVAILABLE, &[])
        .await
        .map_err(sql("reading the available extensions"))?;
    let is_ours = |name: &str| {
        is_offered(name) || edition::ALL.iter().any(|edition| edition.extension == name)
    };
    rows.iter()
        .map(|row| Ok((row.cell(0)?, row.cell::<bool>(1)? && !is_ours(row.cell(0)?))))
        .collect()
}

pub(crate) async fn target(node: &Node) -> Result<Session> {
    let database = login::database(node);
    let gone = || {
        Error::conflict(
            ErrorCode::NoDatabase,
            format!("{} has no database {database}", node.plan.cluster_name),
        )
    };
    connect_admin_to(node, &Name::new(database.as_bytes())).await?.ok_or_else(gone)
}
