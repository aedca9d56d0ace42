//! RabbitMQ 4. Its nodes vote, on definitions and on each quorum queue.
//!
//! **A running broker has no consistent copy of its messages**, so its backup is its definitions; a stopped one's is its files.
//! **Those files only work under the node name that wrote them**, so the first node of every cluster has the same name, which
//! each cluster resolves to an address of its own. The others are named by their addresses. There is no `epmd`, which would be
//! one process for all clusters.

mod accounts;
mod api;
mod assertion_queries;
mod backups;
mod config;
mod defaults;
mod definitions;
mod member;
mod members;

use crate::{
    at_start,
    common::{arg, os_user, version_key},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Engine, Info, Installed, Node, Service, Share, Target},
    multi_primary::MultiPrimary,
    runtime::Runtime,
    upgrade::same_series,
};
use mainstay_model::{
    Time,
    backup::Facts,
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
};
use member::Member;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const NAME: &str = "rabbitmq";

pub(crate) struct RabbitMq;

#[async_trait]
impl Engine for RabbitMq {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "RabbitMQ",
            category: EngineCategory::Messaging,
            purpose: "A message broker: work queues, routing and publish/subscribe over AMQP.",
            default_port: 5672,
            modes: &[Mode::Single, Mode::MultiPrimary],
            install_hint: "install the package rabbitmq-server, 4.0 or later (Debian 13, or the repositories of rabbitmq.com)",
            install_command: "sudo apt install rabbitmq-server",
            chunking: Chunking::ContentDefined,
            url_scheme: "amqp",
            tls_url: "amqps://{}",
            download_extension: "tar.zst",
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let mut found: Vec<_> = std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path)).flat_map(installed_in).collect();
        found.retain(|installed| version_key(&installed.version) >= vec![4]);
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
        Some("limits of queues are policies, which the user admin sets in RabbitMQ's management page")
    }

    fn recommended(&self, _version: &str, share: &Share) -> Vec<RecommendedSetting> {
        config::recommended(share)
    }

    fn suits(&self, facts: &Facts, _target: &Target<'_>) -> Result<Vec<String>> {
        Ok(Vec::from_iter((!backups::has_messages(facts)).then(|| "this backup has no messages: all queues are empty afterwards".into())))
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let mut node = node.clone();
        if let Some(first) = Member::read(&node).await?.first {
            node.plan.settings.insert(config::FIRST_AT.into(), first.to_string());
        }
        Ok(node)
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    /// The server makes its files itself.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if Member::read(node).await.is_ok() { Ok(()) } else { Member::default().write(node).await }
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
        members::announce_first(node).await?;
        defaults::apply(node).await
    }

    async fn stopping(&self, node: &Node) -> Result<()> {
        members::drain(node).await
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
    fn upkeep(&self) -> Option<&dyn mainstay_drivers::upkeep::Upkeep> {
        Some(self)
    }
    fn multi_primary(&self) -> Option<&dyn MultiPrimary> {
        Some(self)
    }
}

/// `bin_dir` is Erlang's: the package's scripts want to be root, and start `epmd`.
fn installed_in(root: &Path) -> Vec<Installed> {
    let erlangs = ["usr/lib", "usr/lib64", "usr/local/lib"].map(|place| root.join(place).join("erlang/bin"));
    let Some(bin_dir) = erlangs.iter().find(|dir| dir.join("erl").is_file()) else { return vec![] };
    let one = |entry: std::fs::DirEntry| {
        let version = entry.file_name().to_str()?.strip_prefix("rabbitmq_server-")?.to_string();
        let home = Some(entry.path()).filter(|home| home.join("escript/rabbitmqctl").is_file())?;
        let env = [
            (config::HOME, arg(&home)),
            ("ERL_LIBS", arg(&home.join("plugins"))),
            ("RABBITMQ_PLUGINS_DIR", arg(&home.join("plugins"))),
            ("PATH", format!("{}:/usr/bin:/bin", arg(bin_dir))),
        ];
        let (env, user) = (env.map(|(name, value)| (name.to_string(), value)).into(), os_user(NAME).or_else(|| os_user("nobody")));
        Some(Installed { version, bin_dir: bin_dir.clone(), user, env })
    };
    std::fs::read_dir(root.join("usr/lib/rabbitmq/lib")).into_iter().flatten().flatten().filter_map(one).collect()
}
