//! Implements `Engine` for MariaDB: its description, its capabilities, and delegation to the other
//! modules.

use crate::{
    MariaDb, binlog, collations, config, defaults,
    dialect::{TLS_URL, UNVERIFIED_TLS_URL, Vendor, WIRE},
    discover, event_owners, galera, login_file,
    parameters::{self, catalogue},
    probe, replicate, role, sizing, text_settings,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine, EngineInfo, InstalledEngine,
        ManagedServer, Node, Replicas, ResourceNeed, ResourceShare, ServiceSpec, SettingsManager,
    },
    install::{Distribution, DistroPackages, VendorArchive},
    progress::Progress,
    runtime::Runtime,
};
use mainstay_model::{
    Time,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::{NodeObservation, PositionUnit},
};
use std::{collections::BTreeMap, path::PathBuf};

#[async_trait]
impl Engine for MariaDb {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: "mariadb",
            title: "MariaDB",
            category: EngineCategory::Databases,
            purpose: "Relational database for web applications, compatible with most software for MySQL.",
            default_port: 3306,
            modes: &ClusterMode::SELECTABLE,
            peer_ports: Some(crate::galera_config::PEER_PORTS),
            install_hint: "download the Linux .tar.gz of MariaDB 10.11.8 or later from mariadb.org",
            packages: DistroPackages {
                names: "mariadb-server mariadb-backup",
                distributions: Distribution::ALL,
            },
            archive: Some(VendorArchive {
                folder: "mariadb-",
                home: "usr",
                unused: &["mariadb-test", "mysql-test", "sql-bench"],
                check: &["usr/bin/mariadbd", "--no-defaults", "--version"],
                ..VendorArchive::DEFAULT
            }),
            // The backup is one stream, in which the offsets of tables shift as they grow.
            chunking: Chunking::ContentDefined,
            url_scheme: "mysql",
            tls_url: TLS_URL,
            unverified_tls_url: UNVERIFIED_TLS_URL,
            download_extension: "xb",
            series_numbers: 2,
            patch_numbers: Some(2),
            // The dates are from mariadb.org/about/#maintenance-policy.
            end_of_life: &[("10.11", "2028-02-16"), ("11.4", "2029-05-29")],
            wire: WIRE,
            client_family: "mysql",
            download_description: "one .xb file, which mbstream unpacks",
            position_unit: PositionUnit::Transactions,
            volatile_tables: Some("MEMORY tables"),
            has_jobs: true,
            logs_whole_seconds: true,
            migration: crate::migration::profile,
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        discover::discover(&discover::MARIADB, runtime, extra).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        probe::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        event_owners::after_start(node).await?;
        galera::after_start(node).await?;
        defaults::apply_or_warn(node).await;
        collations::after_start(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            synchronous: Some(self),
            rewind: Some(self),
            backups: Some(self),
            accounts: Some(self),
            certificates: Some(self),
            write_barrier: Some(self),
            assertion_queries: Some(self),
            wal_archive: Some(self),
            disk_limits: Some(self),
            console: Some(self),
            extract: Some(self),
            upgrades: Some(self),
            maintenance: Some(self),
            scripts: Some(self),
            migration: Some(self),
            multi_primary: Some(self),
            users: Some(self),
            databases: Some(self),
            volatile: Some(self),
            workload: Some(self),
            query_plans: Some(self),
            health: Some(self),
            browse: Some(self),
            log_format: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for MariaDb {
    fn parameters(&self, version: &str) -> Vec<Parameter> {
        catalogue::all(Vendor::MariaDb, version)
    }

    fn refusal(&self, name: &str) -> Option<&'static str> {
        catalogue::refusal(Vendor::MariaDb, name)
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        sizing::resource_needs(
            &sizing::MARIADB,
            &parameters::describe(parameters::parameter_table()),
            settings,
        )
    }

    fn recommended(&self, _version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        sizing::recommended(
            &sizing::MARIADB,
            &parameters::describe(parameters::parameter_table()),
            share,
        )
    }

    fn validate(&self, settings: &BTreeMap<String, String>) -> Result<()> {
        text_settings::validate(text_settings::MARIADB_MODES, settings)?;
        catalogue::validate(Vendor::MariaDb, settings)
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        config::configure(node, config::files(node)).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        config::current_settings(node).await
    }
}

#[async_trait]
impl ManagedServer for MariaDb {
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        config::ensure_certificate(node).await?;
        login_file::remove_leftovers(node).await?;
        role::add_start_script(node).await?;
        galera::prepare_start(node).await?;
        Ok(binlog::node_for_start(node))
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        replicate::bootstrap(node).await
    }
}

#[async_trait]
impl Replicas for MariaDb {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
        replicate::join(node, upstream, progress).await
    }
}
