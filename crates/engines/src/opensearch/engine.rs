//! Implements `Engine` for OpenSearch: its description, its capabilities, and delegation to the
//! other modules.

use super::{NAME, OpenSearch, accounts, capture, config, members::Standing, probe};
use crate::java;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Abilities, Configured, Engine, Info, Installed, Need, Node, Server, Service, Settings,
        Share, WireProtocol,
    },
    install::Archive,
    runtime::Runtime,
};
use mainstay_engine_support::{
    arg, at_start, host_files, newest_first, os_user, roots, version_key,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The last series of 2.
const OLDEST: [u32; 2] = [2, 19];

#[async_trait]
impl Engine for OpenSearch {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "OpenSearch",
            category: EngineCategory::Analytics,
            purpose: "Full-text search and analysis of logs and documents, over HTTP.",
            default_port: 9200,
            modes: &[Mode::Single, Mode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            partitions_data: true,
            install_hint: "download the Linux .tar.gz of OpenSearch 2.19 or later from opensearch.org",
            archive: Some(Archive {
                folder: "opensearch-",
                home: "usr/share/opensearch",
                ..Archive::DEFAULT
            }),
            tls_url: "https://{}",
            other_parameters: Some("settings of an index are set with PUT /INDEX/_settings"),
            series_numbers: 2,
            wire: WireProtocol::HTTP,
            client_family: NAME,
            download: "one .tar.zst file with a snapshot repository",
            ..Info::DEFAULT
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        newest_first(roots(extra).filter_map(|root| installed_in(root, extra)).flatten().collect())
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        probe::probe(node, now).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        Standing::Member.write(node).await?;
        capture::remove_leftovers(node).await?;
        accounts::let_clients_in(node).await
    }

    fn abilities(&self) -> Abilities<'_> {
        Abilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            assertion_queries: Some(self),
            multi_primary: Some(self),
            ..Abilities::default()
        }
    }
}

#[async_trait]
impl Settings for OpenSearch {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        config::needs(settings)
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        config::recommended(share)
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        at_start::configure(&config::parameters(), node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }
}

#[async_trait]
impl Server for OpenSearch {
    async fn check_data(&self, node: &Node) -> Result<()> {
        Standing::read(node).await.map(drop)
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let mut node = node.clone();
        if Standing::read(&node).await? == Standing::Begins {
            node.plan.settings.insert(config::BEGINS.into(), String::new());
        }
        config::make_directories(&node).await.map(|()| node)
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    /// The server makes its files itself.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if Standing::read(node).await.is_ok() { Ok(()) } else { Standing::Begins.write(node).await }
    }
}

/// `bin_dir` is that of Java: the package's own, or the machine's. Without the security plugin
/// anybody could read all data.
fn installed_in(root: &Path, extra: &[PathBuf]) -> Option<Vec<Installed>> {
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
        (version_key(&version) >= OLDEST.to_vec()).then_some(version)
    })?;
    let own = Some(home.join("jdk/bin")).filter(|dir| host_files::is_file(dir.join("java")));
    let user = os_user(NAME).or_else(|| os_user("nobody"));
    let env = BTreeMap::from([(config::HOME.into(), arg(&home))]);
    let with = |bin_dir| Installed {
        version: version.clone(),
        bin_dir,
        user: user.clone(),
        env: env.clone(),
    };
    Some(own.map_or_else(|| java::bin_dirs(extra), |own| vec![own]).into_iter().map(with).collect())
}
