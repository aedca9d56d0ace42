//! What applications expect of a server, and the cluster's user cannot set up: named time zones, and `MD5()` in MySQL.
//!
//! Each node gets them by itself, outside of the binary log, so replicas have no transaction of their own.

use crate::{
    MariaDb,
    connect::admin,
    dialect::{Vendor, dialect},
    mysql::discover::plugins,
    time_zones,
    tools::base_dir,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, upkeep::Upkeep};
use mainstay_engine_support::host_files;

/// Has `MD5()` and `SHA1()`. Versions that have the functions built in have no such file.
const HASHING: &str = "component_classic_hashing";

#[async_trait]
impl Upkeep for MariaDb {
    async fn repair(&self, node: &Node) -> Result<()> {
        ensure(node).await
    }
}

/// The server is of use without them, so a failure here stops no start and no restore.
pub(super) async fn try_to_ensure(node: &Node) {
    if let Err(e) = ensure(node).await {
        tracing::warn!(node = node.plan.name, "time zones or hash functions are missing: {e}");
    }
}

/// Writes only what is missing, and may run at any moment.
async fn ensure(node: &Node) -> Result<()> {
    const DOING: &str = "installing its hash functions";
    let mut session = admin(node).await?;
    session.run("leaving its binary log", "SET SESSION sql_log_bin = 0 /*M! , wsrep_on = OFF */").await?;
    time_zones::load(&mut session).await?;
    let is_offered = dialect(node).vendor == Vendor::MySql
        && plugins(&base_dir(node)).is_some_and(|dir| host_files::is_file(dir.join(HASHING).with_extension("so")));
    let installed = format!("SELECT COUNT(*) FROM mysql.component WHERE component_urn = 'file://{HASHING}'");
    if is_offered && session.one(DOING, &installed).await? == "0" {
        session.run(DOING, &format!("INSTALL COMPONENT 'file://{HASHING}'")).await?;
    }
    Ok(())
}
