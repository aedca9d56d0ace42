//! OpenSearch with its security plugin. Its nodes vote; a backup is its own snapshot.
//!
//! **Mainstay has no password here.** It signs tokens with the key that it gives the server. The customer's user may do everything
//! with indices, and nothing with the cluster. Accounts are in no backup: restored data gets those of its new cluster.

mod accounts;
mod api;
mod assertion_queries;
mod capture;
mod config;
mod members;
mod restore;
mod shards;

use crate::{
    at_start,
    common::{arg, os_user, version_key},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Engine, Info, Installed, Need, Node, Service, Share},
    multi_primary::MultiPrimary,
    runtime::Runtime,
    upgrade::same_series,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
    route::ClientTls,
};
use members::Standing;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const NAME: &str = "opensearch";
/// The last series of 2.
const OLDEST: [u32; 2] = [2, 19];

pub(crate) struct OpenSearch;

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
            install_hint: "install the package opensearch, 2.19 or later with its security plugin, from the repository of opensearch.org",
            install_command: "sudo apt install opensearch",
            chunking: Chunking::ContentDefined,
            url_scheme: "http",
            tls_url: "https://{}",
            download_extension: "tar.zst",
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let mut found: Vec<_> =
            std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path)).filter_map(installed_in).collect();
        found.sort_by_key(|installed| std::cmp::Reverse(version_key(&installed.version)));
        found.dedup_by(|a, b| a.version == b.version);
        found
    }

    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        same_series(from, to, 2)
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn other_parameters(&self) -> Option<&'static str> {
        Some("settings of an index are set with PUT /INDEX/_settings")
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        config::needs(settings)
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        config::recommended(share)
    }

    fn client_tls(&self) -> ClientTls {
        ClientTls { requests: vec![], protocols: vec!["http/1.1".into()] }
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

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        api::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        at_start::configure(&config::parameters(), node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        Standing::Member.write(node).await?;
        capture::remove_leftovers(node).await?;
        accounts::let_clients_in(node).await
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
    fn multi_primary(&self) -> Option<&dyn MultiPrimary> {
        Some(self)
    }
}

/// `bin_dir` is that of Java: the package's own, or the machine's. Without the security plugin anybody could read all data.
fn installed_in(root: &Path) -> Option<Installed> {
    let home = Some(root.join("usr/share/opensearch")).filter(|home| home.join("plugins/opensearch-security").is_dir())?;
    let version = std::fs::read_dir(home.join("lib")).ok()?.flatten().find_map(|jar| {
        let version = jar.file_name().to_str()?.strip_prefix("opensearch-")?.strip_suffix(".jar")?.split('-').next()?.to_string();
        (version_key(&version) >= OLDEST.to_vec()).then_some(version)
    })?;
    let bin_dir = [home.join("jdk/bin"), "/usr/bin".into()].into_iter().find(|dir| dir.join("java").is_file())?;
    Some(Installed { version, bin_dir, user: os_user(NAME).or_else(|| os_user("nobody")), env: [(config::HOME.into(), arg(&home))].into() })
}
