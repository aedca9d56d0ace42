//! MySQL, every version from 8.4 on that is installed. What it shares with MariaDB is beside this folder.
//!
//! Backups and replicas begin with a clone: the server writes a copy of its InnoDB data into a directory on this host. A
//! backup is that directory, read into the storage and removed. Other tables are not in a clone, so a server that has any
//! is refused with the statement that converts them.
//!
//! Replicas follow by sets of transactions. MySQL sends a replica whatever that lacks and does not mind what it has
//! beside that, so histories are compared here before a replica begins to follow: see [`role`].

mod accounts;
mod binary_log;
mod capture;
mod clone;
mod config;
mod discover;
mod events;
mod failover;
mod group;
mod group_log;
mod gtid;
pub(super) mod parameters;
mod password;
mod point_in_time;
pub(super) mod probe;
mod replicate;
mod restore;
mod role;
mod shutdown;
mod sums;

pub(super) use discover::plugins;
pub(super) use failover::ASLEEP;

use super::{MariaDb, config as shared, defaults, discover::discover, parameters::all, sizing};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::Console,
    engine::{
        AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Consistency, Engine, Exposure, Failover, Held, Info, Installed,
        Need, Node, Service, Share, Upstream,
    },
    extract::Extract,
    gate::Gate,
    migration::Migration,
    multi_primary::MultiPrimary,
    progress::Progress,
    runtime::Runtime,
    storage::Source,
    upgrade::{Upgrades, same_series},
    wal_archive::WalArchive,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

const NAME: &str = "mysql";

pub(crate) struct MySql;

/// Whether a node of the family is one of MySQL.
pub(super) fn is_mysql(node: &Node) -> bool {
    node.plan.engine == NAME
}

#[async_trait]
impl Engine for MySql {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "MySQL",
            category: EngineCategory::Databases,
            purpose: "Relational database that most web applications and shops support.",
            install_command: "sudo apt install mysql-server",
            install_hint: "install the package mysql-server (8.4 or later) from your distribution or from mysql.com",
            // Files of pages that are written in place.
            chunking: Chunking::Fixed(64 * 1024),
            download_extension: "tar.zst",
            default_port: 3306,
            modes: &Mode::ALL,
            url_scheme: "mysql",
            tls_url: "",
        }
    }

    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        same_series(from, to, 2)
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        discover(&discover::MYSQL, runtime, extra).await
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        all(parameters::rows())
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        sizing::needs(&parameters::LOG, &all(parameters::rows()), settings)
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        sizing::recommended(&parameters::LOG, &all(parameters::rows()), share)
    }

    fn other_parameters(&self) -> Option<&'static str> {
        MariaDb.other_parameters()
    }

    fn refusal(&self, why: &str) -> Vec<u8> {
        MariaDb.refusal(why)
    }

    /// Without a certificate nobody could log in, in a throw-away instance neither.
    async fn startable(&self, node: &Node) -> Result<Node> {
        shared::ensure_certificate(&Node { exposure: Exposure::Served, ..node.clone() }).await?;
        group::prepare_start(node).await?;
        Ok(node.clone())
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        replicate::bootstrap(node).await
    }

    async fn join(&self, node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()> {
        replicate::join(node, upstream, progress).await
    }

    /// A replica that is gone leaves nothing behind: the primary forgets it with its connection.
    async fn leave(&self, _node: &Node, _leaving: &Upstream) -> Result<()> {
        Ok(())
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        super::probe::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        shared::configure(node, config::files(node)).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        shared::settings(node).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        shutdown::call_off(node).await?;
        role::started(node).await?;
        group::started(node).await?;
        defaults::try_to_ensure(node).await;
        Ok(())
    }

    async fn stopping(&self, node: &Node) -> Result<()> {
        shutdown::prepare(node).await
    }

    fn failover(&self) -> Option<&dyn Failover> {
        Some(self)
    }
    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        Some(self)
    }
    fn consistency(&self) -> Option<&dyn Consistency> {
        Some(self)
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        Some(&MariaDb)
    }
    fn wal_archive(&self) -> Option<&dyn WalArchive> {
        Some(self)
    }
    fn console(&self) -> Option<&dyn Console> {
        Some(&MariaDb)
    }
    fn migration(&self) -> Option<&dyn Migration> {
        Some(&MariaDb)
    }
    fn extract(&self) -> Option<&dyn Extract> {
        Some(&MariaDb)
    }
    fn scripts(&self) -> Option<&dyn mainstay_drivers::script::Scripts> {
        Some(&MariaDb)
    }
    fn upkeep(&self) -> Option<&dyn mainstay_drivers::upkeep::Upkeep> {
        Some(&MariaDb)
    }
    fn upgrades(&self) -> Option<&dyn Upgrades> {
        Some(self)
    }
    fn multi_primary(&self) -> Option<&dyn MultiPrimary> {
        Some(self)
    }
}

#[async_trait]
impl Consistency for MySql {
    fn waits_for_transactions(&self) -> bool {
        MariaDb.waits_for_transactions()
    }

    async fn hold(&self, node: &Node, at_most: Duration) -> Result<Box<dyn Held>> {
        MariaDb.hold(node, at_most).await
    }

    async fn capture_at(&self, node: &Node, gate: Arc<dyn Gate>, progress: &Progress) -> Result<Box<dyn Source>> {
        capture::capture(node, Some(gate), progress).await
    }
}
