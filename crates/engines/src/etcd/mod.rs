//! etcd as a database of customers. Its nodes vote; a backup is its own snapshot.
//!
//! **Mainstay has no password here.** It signs tokens of `root` with the key that it gives the server, so it also gets into
//! restored data, whose passwords it does not know. The customer's user may use all keys, and manages nothing.

mod accounts;
mod api;
mod assertion_queries;
mod capture;
mod config;
mod members;
mod restore;

use crate::{
    at_start,
    common::{data_lost, os_user, version_key},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Engine, Info, Installed, Node, Service},
    multi_primary::MultiPrimary,
    runtime::{Exec, Runtime},
    upgrade::same_series,
};
use mainstay_model::{
    Time,
    cluster::Mode,
    engine::{EngineCategory, Parameter},
    node::Observed,
    route::ClientTls,
};
pub(crate) use restore::is_whole_snapshot;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

const NAME: &str = "etcd";
/// The first that can raise the revision of a snapshot.
const OLDEST: [u32; 3] = [3, 5, 10];

pub(crate) struct Etcd;

#[async_trait]
impl Engine for Etcd {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "etcd",
            category: EngineCategory::Infrastructure,
            purpose: "A consistent key-value store for configuration, locks and service discovery.",
            default_port: 2379,
            modes: &[Mode::Single, Mode::MultiPrimary],
            install_hint: "install etcd 3.5.10 or later with etcdutl: the packages etcd-server and etcd-client (Debian 13), or the programs \
                           of etcd's own release in /usr/local/bin",
            install_command: "sudo apt install etcd-server etcd-client",
            // Pages stay where they are.
            chunking: Chunking::Fixed(256 * 1024),
            url_scheme: "http",
            tls_url: "https://{}",
            download_extension: "db",
        }
    }

    fn login_note(&self) -> Option<&'static str> {
        Some("etcdctl ignores the user in a URL: use --endpoints=http://HOST:PORT --user=USER:PASSWORD")
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let mut found = vec![];
        for root in std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path)) {
            for bin_dir in ["usr/bin", "usr/local/bin"].map(|place| root.join(place)) {
                let Some(version) = version_in(runtime, &bin_dir).await.filter(|v| version_key(v) >= OLDEST.to_vec()) else { continue };
                found.push(Installed { version, bin_dir, user: os_user(NAME).or_else(|| os_user("nobody")), env: BTreeMap::new() });
            }
        }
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

    fn client_tls(&self) -> ClientTls {
        ClientTls { requests: vec![], protocols: vec!["http/1.1".into(), "h2".into()] }
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let (mut node, member) = (node.clone(), node.paths.data.join(config::MEMBER_DIR));
        match tokio::fs::read_to_string(node.paths.data.join(config::JOINS)).await {
            Ok(members) => drop(node.plan.settings.insert(config::JOINS.into(), members)),
            Err(_) if member.is_dir() => {}
            Err(_) => return Err(data_lost(&node, &member)),
        }
        Ok(node)
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node, "existing")
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        members::bootstrap(node).await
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
        crate::common::remove_file(&node.paths.data.join(config::JOINS)).await?;
        api::reclaim_space(node).await?;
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

/// Only with the tool that restores.
async fn version_in(runtime: &dyn Runtime, bin_dir: &Path) -> Option<String> {
    let program = Some(bin_dir.join(NAME)).filter(|server| server.is_file() && bin_dir.join(restore::TOOL).is_file())?;
    let exec = Exec {
        program,
        args: vec!["--version".into()],
        env: BTreeMap::new(),
        working_dir: "/".into(),
        user: None,
        stdin: vec![],
        timeout: Duration::from_secs(10),
        background: false,
    };
    let out = runtime.exec(exec).await.ok()?;
    Some(String::from_utf8_lossy(&out.stdout).lines().next()?.strip_prefix("etcd Version: ")?.trim().into())
}
