//! ClickHouse as one node, through its HTTP interface. Accounts are in a file, so they are in no backup.

mod api;
mod backups;
mod config;

use crate::{
    at_start,
    common::{data_lost, private_file, programs, version_key},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Engine, Info, Installed, Node, Service},
    runtime::Runtime,
    upgrade::same_series,
};
use mainstay_model::{
    ClusterName, Secret, Time,
    cluster::Mode,
    credentials::Credentials,
    engine::{EngineCategory, Parameter},
    node::Observed,
    route::ClientTls,
};
use std::{collections::BTreeMap, path::PathBuf};

const NAME: &str = "clickhouse";

pub(crate) struct ClickHouse;

#[async_trait]
impl Engine for ClickHouse {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "ClickHouse",
            category: EngineCategory::Analytics,
            purpose: "Columnar SQL database for fast analysis of events and logs, over HTTP.",
            default_port: 8123,
            modes: &[Mode::Single],
            install_hint: "install the package clickhouse-server, 24.8 or later, from packages.clickhouse.com; Debian's own is too old",
            install_command: "sudo apt install clickhouse-server",
            chunking: Chunking::ContentDefined,
            url_scheme: "http",
            tls_url: "https://{}",
            download_extension: "tar.zst",
        }
    }

    fn experimental(&self) -> Option<&'static str> {
        Some(
            "Its real server was never run. Backups and restores were tested with ClickHouse's in-process engine (chdb) behind a stub of \
             its HTTP interface, as were the rights of its user; the server's configuration was not.",
        )
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let read = |said: &str| {
            let version = said.strip_prefix("ClickHouse server version ")?.split_whitespace().next()?.trim_end_matches('.');
            (version_key(version) >= vec![24, 8]).then(|| version.to_string())
        };
        programs(runtime, extra, (NAME, &["server", "--version"]), read).await
    }

    /// Each reads the files of all that came before it.
    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        same_series(from, to, 0)
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn other_parameters(&self) -> Option<&'static str> {
        Some("settings of a query or a table are set with its SETTINGS clause")
    }

    fn client_tls(&self) -> ClientTls {
        ClientTls { requests: vec![], protocols: vec!["http/1.1".into()] }
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let users = config::users_path(node);
        if users.is_file() { Ok(node.clone()) } else { Err(data_lost(node, &users)) }
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    /// The server makes its files itself.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        node.runtime.put_dir(node.installed.user.as_deref(), &node.paths.data, 0o700).await?;
        write_users(node, true).await
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        api::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        at_start::configure(&config::parameters(), node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }

    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        Some(self)
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        Some(self)
    }
}

#[async_trait]
impl AccountKeeper for ClickHouse {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: config::USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        write_users(node, true).await?;
        api::rows(node, "setting up its accounts", "SYSTEM RELOAD USERS").await.map(drop)
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        const DOING: &str = "refusing clients";
        write_users(node, false).await?;
        api::rows(node, DOING, "SYSTEM RELOAD USERS").await?;
        let killed = api::rows(node, DOING, &format!("KILL QUERY WHERE user = '{}' SYNC", config::USER)).await;
        killed.map(drop).or_else(|e| if e.message.contains("NOTHING_TO_KILL") { Ok(()) } else { Err(e) })
    }
}

async fn write_users(node: &Node, with_clients: bool) -> Result<()> {
    let file = private_file(config::users_path(node), config::users(node, with_clients));
    node.runtime.put_files(node.installed.user.as_deref(), vec![file]).await
}
