//! MariaDB, every version from 10.11.8 on that is installed.
//!
//! Replicas follow by GTID. **The role lies beside the data**, in a file of statements that the server runs before it
//! lets anybody in: without that file it does not start, and until the file says otherwise it takes no writes. A backup
//! is the stream of `mariadb-backup`, read while clients write. A restore is that stream unpacked, prepared and brought
//! up out of everybody's reach.
//!
//! User and database have the same names in every cluster: MariaDB cannot rename a database, and a backup has to fit
//! any cluster.

mod accounts;
mod assertion_queries;
mod binlog;
mod capture;
mod collations;
mod config;
mod connect;
mod console;
mod counts;
mod defaults;
mod discover;
mod events;
mod extract;
mod failover;
mod feed;
mod galera;
mod gtid;
mod hold;
mod login_file;
mod migration;
pub(crate) mod mysql;
mod parameters;
mod probe;
mod prove;
mod renamed;
mod replicate;
mod restore;
mod role;
mod script;
mod sizing;
mod stream_files;
mod time_zones;
mod tools;
mod upgrade;

use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    console::Console,
    engine::{
        AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Consistency, Engine, Failover, Info, Installed, Need, Node,
        Service, Share, Upstream,
    },
    extract::Extract,
    migration::Migration,
    multi_primary::MultiPrimary,
    progress::Progress,
    runtime::Runtime,
    upgrade::{Upgrades, same_series},
    wal_archive::WalArchive,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
};
use std::{collections::BTreeMap, path::PathBuf};

pub(crate) struct MariaDb;

#[async_trait]
impl Engine for MariaDb {
    fn info(&self) -> Info {
        Info {
            name: "mariadb",
            title: "MariaDB",
            category: EngineCategory::Databases,
            purpose: "Relational database for web applications, compatible with most software for MySQL.",
            default_port: 3306,
            modes: &Mode::ALL,
            install_hint: "install the packages mariadb-server and mariadb-backup (10.11.8 or later) from your distribution or from \
                           mariadb.org",
            install_command: "sudo apt install mariadb-server mariadb-backup",
            // A stream in which tables grow and move.
            chunking: Chunking::ContentDefined,
            url_scheme: "mysql",
            // The server greets first, so the endpoint cannot answer in its place: clients speak TLS with the server itself.
            tls_url: "",
            download_extension: "xb",
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        discover::discover(&discover::MARIADB, runtime, extra).await
    }

    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        same_series(from, to, 2)
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        parameters::all(parameters::rows())
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        sizing::needs(&sizing::MARIADB, &parameters::all(parameters::rows()), settings)
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        sizing::recommended(&sizing::MARIADB, &parameters::all(parameters::rows()), share)
    }

    fn other_parameters(&self) -> Option<&'static str> {
        Some("parameters of a session, such as sql_mode, can be set with SET SESSION in each connection")
    }

    /// The error `ER_HOST_NOT_PRIVILEGED` in the place of the server's greeting: its length in three bytes, the number of
    /// the packet, which is 0, and the packet.
    fn refusal(&self, why: &str) -> Vec<u8> {
        let packet = [&[0xff][..], &1130u16.to_le_bytes(), why.as_bytes()].concat();
        [&(packet.len() as u32).to_le_bytes()[..], &packet].concat()
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        config::ensure_certificate(node).await?;
        login_file::remove_left(node).await?;
        galera::prepare_start(node).await?;
        Ok(binlog::startable(node))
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
        probe::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        config::configure(node, config::files(node)).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        config::settings(node).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        galera::started(node).await?;
        defaults::try_to_ensure(node).await;
        collations::started(node).await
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
        Some(self)
    }
    fn wal_archive(&self) -> Option<&dyn WalArchive> {
        Some(self)
    }
    fn console(&self) -> Option<&dyn Console> {
        Some(self)
    }
    fn migration(&self) -> Option<&dyn Migration> {
        Some(self)
    }
    fn extract(&self) -> Option<&dyn Extract> {
        Some(self)
    }
    fn scripts(&self) -> Option<&dyn mainstay_drivers::script::Scripts> {
        Some(self)
    }
    fn upkeep(&self) -> Option<&dyn mainstay_drivers::upkeep::Upkeep> {
        Some(self)
    }
    fn upgrades(&self) -> Option<&dyn Upgrades> {
        Some(self)
    }
    fn multi_primary(&self) -> Option<&dyn MultiPrimary> {
        Some(self)
    }
}
