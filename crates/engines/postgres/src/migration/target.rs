//! Connects to the cluster's database, to which the data moves, and lists its extensions.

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

/// Lists the extensions that this host has, each with whether the database's owner creates it. That
/// is false for those that Mainstay creates.
pub(crate) async fn installed_extensions(node: &Node) -> Result<BTreeMap<String, bool>> {
    let rows = connect_target(node)
        .await?
        .query(AVAILABLE, &[])
        .await
        .map_err(sql("reading the available extensions"))?;
    let is_managed = |name: &str| {
        is_offered(name) || edition::ALL.iter().any(|edition| edition.extension == name)
    };
    rows.iter()
        .map(|row| Ok((row.cell(0)?, row.cell::<bool>(1)? && !is_managed(row.cell(0)?))))
        .collect()
}

pub(crate) async fn connect_target(node: &Node) -> Result<Session> {
    let database = login::database(node);
    let missing = || {
        Error::conflict(
            ErrorCode::NoDatabase,
            format!("{} has no database {database}", node.plan.cluster_name),
        )
    };
    connect_admin_to(node, &Name::new(database.as_bytes())).await?.ok_or_else(missing)
}
