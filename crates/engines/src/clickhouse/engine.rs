//! Implements `Engine` for ClickHouse: its description, its capabilities, and delegation to the
//! other modules.

use super::{ClickHouse, NAME, api, config, native, users};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        AccountManager, Capabilities, ConfigureOutcome, Engine, EngineInfo, InstalledEngine,
        ManagedServer, Node, ServiceSpec, SettingsManager, WireProtocol,
    },
    files,
    runtime::Runtime,
};
use mainstay_engine_support::{data_lost, discover_programs, start_parameters, version_key};
use mainstay_model::{
    ClusterName, Secret, Time,
    credentials::Credentials,
    engine::{EngineCategory, Parameter},
    node::NodeObservation,
};
use std::{collections::BTreeMap, path::PathBuf};

/// The makers support each LTS release for a year.
const END_OF_LIFE: &[(&str, &str)] = &[
    ("25.3", "2026-03-20"),
    ("25.8", "2026-08-29"),
    ("26.3", "2027-03-26"),
    ("26.8", "2027-08-27"),
];

#[async_trait]
impl Engine for ClickHouse {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "ClickHouse",
            category: EngineCategory::Analytics,
            purpose: "Columnar SQL database for fast analysis of events and logs, over HTTP.",
            default_port: 8123,
            install_hint: "install ClickHouse 24.8 or later from packages.clickhouse.com, and turn its \
                           service off with systemctl disable --now clickhouse-server",
            tls_url: "https://{}",
            experimental: Some(
                "Its real server was never run. Backups and restores were tested with ClickHouse's in-process engine (chdb) behind a stub of \
             its HTTP interface, as were the rights of its users; the server's configuration and its native \
             protocol were not.",
            ),
            other_parameters: Some(
                "settings of a query or a table are set with its SETTINGS clause",
            ),
            // Each version reads the files of all earlier versions.
            series_numbers: 0,
            end_of_life: END_OF_LIFE,
            wire: WireProtocol::HTTP,
            extra_endpoint: Some(native::ENDPOINT),
            client_family: NAME,
            download_description: "one .tar.zst file with a BACKUP directory",
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let parse_version = |output: &str| {
            let version = output
                .strip_prefix("ClickHouse server version ")?
                .split_whitespace()
                .next()?
                .trim_end_matches('.');
            (version_key(version) >= vec![24, 8]).then(|| version.to_string())
        };
        discover_programs(runtime, extra, (NAME, &["server", "--version"]), parse_version).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        api::probe(node, now).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            users: Some(self),
            health: Some(self),
            assertion_queries: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for ClickHouse {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        start_parameters::configure(&config::parameters(), node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for ClickHouse {
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let path = config::users_path(node);
        if files::is_file(&path) { Ok(node.clone()) } else { Err(data_lost(node, &path)) }
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    /// Revision 1 has the native port and the rules for dictionaries.
    fn service_revision(&self) -> u32 {
        1
    }

    /// Writes only the accounts. The server creates its other files at its first start.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        node.put_dir(&node.paths.data).await?;
        users::write_accounts(node, config::WITH_CLIENTS).await
    }
}

#[async_trait]
impl AccountManager for ClickHouse {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: config::USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        users::load_accounts(node, config::WITH_CLIENTS).await
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        users::load_accounts(node, config::WITHOUT_CLIENTS).await?;
        let mut names = vec![config::USER];
        names.extend(node.plan.accounts.users.iter().map(|account| account.user.name.as_str()));
        users::kill_queries(node, &names).await
    }
}
