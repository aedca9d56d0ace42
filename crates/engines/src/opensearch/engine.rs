//! Implements `Engine` for OpenSearch: its description, its capabilities, and delegation to the
//! other modules.

use super::{NAME, OpenSearch, accounts, capture, config, members::MemberPhase, probe};
use crate::java;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, ConfigureOutcome, Engine, EngineInfo, InstalledEngine, ManagedServer, Node,
        ResourceNeed, ResourceShare, ServiceSpec, SettingsManager, WireProtocol,
    },
    install::VendorArchive,
    runtime::Runtime,
};
use mainstay_engine_support::{
    arg, host_files, newest_first, os_user, package_roots, start_parameters, version_key,
};
use mainstay_model::{
    Time,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::NodeObservation,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The last minor version of OpenSearch 2.
const MIN_VERSION: [u32; 2] = [2, 19];

#[async_trait]
impl Engine for OpenSearch {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "OpenSearch",
            category: EngineCategory::Analytics,
            migration: crate::migration_profiles::opensearch,
            purpose: "Full-text search and analysis of logs and documents, over HTTP.",
            default_port: 9200,
            modes: &[ClusterMode::Single, ClusterMode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            partitions_data: true,
            install_hint: "download the Linux .tar.gz of OpenSearch 2.19 or later from opensearch.org",
            archive: Some(VendorArchive {
                folder: "opensearch-",
                home: "usr/share/opensearch",
                ..VendorArchive::DEFAULT
            }),
            tls_url: "https://{}",
            other_parameters: Some("settings of an index are set with PUT /INDEX/_settings"),
            series_numbers: 2,
            wire: WireProtocol::HTTP,
            client_family: NAME,
            download_description: "one .tar.zst file with a snapshot repository",
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        newest_first(
            package_roots(extra)
                .filter_map(|root| installations_in(root, extra))
                .flatten()
                .collect(),
        )
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        probe::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        MemberPhase::Member.write(node).await?;
        capture::remove_leftovers(node).await?;
        accounts::admit_clients(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            objects: Some(self),
            users: Some(self),
            health: Some(self),
            assertion_queries: Some(self),
            multi_primary: Some(self),
            migration: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for OpenSearch {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        config::resource_needs(settings)
    }

    fn recommended(&self, _version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        config::recommended(share)
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        start_parameters::configure(&config::parameters(), node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for OpenSearch {
    async fn check_data(&self, node: &Node) -> Result<()> {
        MemberPhase::read(node).await.map(drop)
    }

    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let mut node = node.clone();
        if MemberPhase::read(&node).await? == MemberPhase::Begins {
            node.plan.settings.insert(config::BOOTSTRAP_SETTING.into(), String::new());
        }
        config::make_directories(&node).await.map(|()| node)
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    /// Revision 1 allows a migration's relay, and changes of the settings of all indices.
    fn service_revision(&self) -> u32 {
        1
    }

    /// Writes only the node's phase. The server creates its own files at its first start.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if MemberPhase::read(node).await.is_ok() {
            Ok(())
        } else {
            MemberPhase::Begins.write(node).await
        }
    }
}

/// Finds the OpenSearch below `root`, once for each usable Java: the bundled one, or else the
/// system's. `bin_dir` is Java's directory. The security plugin is required, because without it
/// anybody could read all data.
fn installations_in(root: &Path, extra: &[PathBuf]) -> Option<Vec<InstalledEngine>> {
    let home = Some(root.join("usr/share/opensearch"))
        .filter(|home| host_files::is_dir(home.join("plugins/opensearch-security")))?;
    let version = host_files::read_dir(home.join("lib")).ok()?.flatten().find_map(|jar| {
        let version = jar
            .file_name()
            .to_str()?
            .strip_prefix("opensearch-")?
            .strip_suffix(".jar")?
            .split('-')
            .next()?
            .to_string();
        (version_key(&version) >= MIN_VERSION.to_vec()).then_some(version)
    })?;
    let bundled_java =
        Some(home.join("jdk/bin")).filter(|dir| host_files::is_file(dir.join("java")));
    let user = os_user(NAME).or_else(|| os_user("nobody"));
    let env = BTreeMap::from([(config::HOME.into(), arg(&home))]);
    let with_java = |bin_dir| InstalledEngine {
        version: version.clone(),
        bin_dir,
        user: user.clone(),
        env: env.clone(),
    };
    let java_dirs = bundled_java.map_or_else(|| java::bin_dirs(extra), |dir| vec![dir]);
    Some(java_dirs.into_iter().map(with_java).collect())
}
