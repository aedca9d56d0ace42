//! Implements `Engine` for etcd: its description, its capabilities, and delegation to the other
//! modules.

use super::{Etcd, NAME, api, config, members, restore, users};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, Chunking, ConfigureOutcome, Engine, EngineInfo, InstalledEngine,
        ManagedServer, Node, ServiceSpec, SettingsManager, WireProtocol,
    },
    files::{self, unblocked},
    install::{Distribution, DistroPackages, VendorArchive},
    runtime::{Runtime, ToolCommand},
};
use mainstay_engine_support::{
    data_lost, host_files, newest_first, os_user, package_roots, start_parameters, version_key,
};
use mainstay_model::{
    Time,
    cluster::ClusterMode,
    engine::Parameter,
    node::{NodeObservation, PositionUnit},
    route::ClientTls,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The first version that can bump the revision when it restores a snapshot.
const MIN_VERSION: [u32; 3] = [3, 5, 10];

#[async_trait]
impl Engine for Etcd {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "etcd",
            migration: crate::migration_profiles::etcd,
            purpose: "A consistent key-value store for configuration, locks and service discovery.",
            default_port: 2379,
            modes: &[ClusterMode::Single, ClusterMode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            install_hint: "download the Linux .tar.gz of etcd 3.5.10 or later from etcd.io",
            packages: DistroPackages {
                names: "etcd-server etcd-client",
                distributions: &[Distribution::Debian13],
            },
            archive: Some(VendorArchive {
                folder: "etcd-v",
                home: "usr/bin",
                check: &["usr/bin/etcd", "--version"],
                ..VendorArchive::DEFAULT
            }),
            // The database file's pages never move, so chunks of a fixed size deduplicate well.
            chunking: Chunking::Fixed(256 * 1024),
            tls_url: "https://{}",
            download_extension: "db",
            login_note: Some(
                "etcdctl ignores the user in a URL: use --endpoints=http://HOST:PORT --user=USER:PASSWORD",
            ),
            has_revisions: true,
            series_numbers: 2,
            wire: WireProtocol {
                client_tls: || ClientTls {
                    protocols: vec!["http/1.1".into(), "h2".into()],
                    ..ClientTls::default()
                },
                ..WireProtocol::HTTP
            },
            client_family: NAME,
            download_description: "one .db file, which etcdutl restores",
            position_unit: PositionUnit::Changes,
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let mut installed = vec![];
        for root in package_roots(extra) {
            for bin_dir in ["usr/bin", "usr/local/bin"].map(|dir| root.join(dir)) {
                let Some(version) = installed_version(runtime, &bin_dir)
                    .await
                    .filter(|v| version_key(v) >= MIN_VERSION.to_vec())
                else {
                    continue;
                };
                installed.push(InstalledEngine {
                    version,
                    bin_dir,
                    user: os_user(NAME).or_else(|| os_user("nobody")),
                    env: BTreeMap::new(),
                });
            }
        }
        newest_first(installed)
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        api::probe(node, now).await
    }

    /// Deletes the member list that only a joining node needs, frees space in a full database, and
    /// admits clients.
    async fn after_start(&self, node: &Node) -> Result<()> {
        mainstay_engine_support::remove_file(&node.paths.data.join(config::INITIAL_CLUSTER))
            .await?;
        api::reclaim_space(node).await?;
        users::set_clients_admitted(node, users::ADMITTED).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            users: Some(self),
            health: Some(self),
            assertion_queries: Some(self),
            multi_primary: Some(self),
            minor_upgrades: Some(self),
            migration: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for Etcd {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn own_unit(&self, name: &str) -> Option<u64> {
        const HOUR_MS: u64 = 3_600_000;
        (name == config::RETENTION).then_some(HOUR_MS)
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        start_parameters::configure(&config::parameters(), node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for Etcd {
    async fn check_data(&self, node: &Node) -> Result<()> {
        self.prepare_start(node).await.map(drop)
    }

    /// Passes a joining node's member list on as a setting. A node with neither that list nor a
    /// member directory has lost its data.
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let mut node = node.clone();
        let member_dir = node.paths.data.join(config::MEMBER_DIR);
        match unblocked::read_to_string(node.paths.data.join(config::INITIAL_CLUSTER)).await {
            Ok(members) => drop(node.plan.settings.insert(config::INITIAL_CLUSTER.into(), members)),
            Err(_) if files::is_dir(&member_dir) => {}
            Err(_) => return Err(data_lost(&node, &member_dir)),
        }
        Ok(node)
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node, "existing")
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        members::bootstrap(node).await
    }
}

/// Returns the version of the etcd in `bin_dir`, unless the restore tool is missing there.
async fn installed_version(runtime: &dyn Runtime, bin_dir: &Path) -> Option<String> {
    let program = Some(bin_dir.join(NAME)).filter(|server| {
        host_files::is_file(server) && host_files::is_file(bin_dir.join(restore::RESTORE_TOOL))
    })?;
    let command = ToolCommand::new(program, ["--version"]);
    let output = runtime.exec(command).await.ok()?;
    Some(
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .next()?
            .strip_prefix("etcd Version: ")?
            .trim()
            .into(),
    )
}
