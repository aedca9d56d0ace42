//! Implements `Engine` for RabbitMQ: its description, its capabilities, and delegation to the other
//! modules.

use super::{NAME, RabbitMq, api, config, defaults, member::Member, members};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Abilities, Configured, Engine, Info, Installed, Node, Server, Service, Settings, Share,
    },
    install::{Distribution, Packages},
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
            peer_ports: Some(config::PEER_PORTS),
            partitions_data: true,
            install_hint: "install RabbitMQ 4.0 or later from the repositories of rabbitmq.com",
            packages: Packages { names: "rabbitmq-server", on: &[Distribution::Debian13] },
            url_scheme: "amqp",
            tls_url: "amqps://{}",
            other_parameters: Some(
                "limits of queues are policies, which the user admin sets in RabbitMQ's management page",
            ),
            series_numbers: 2,
            client_family: NAME,
            download: "one .tar.zst file with the definitions, or with the data directory",
            ..Info::DEFAULT
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let mut found: Vec<_> = roots(extra).flat_map(installed_in).collect();
        found.retain(|installed| version_key(&installed.version) >= vec![4]);
        newest_first(found)
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        api::probe(node, now).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        members::announce_first(node).await?;
        defaults::apply(node).await
    }

    fn abilities(&self) -> Abilities<'_> {
        Abilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            assertion_queries: Some(self),
            upkeep: Some(self),
            multi_primary: Some(self),
            ..Abilities::default()
        }
    }
}

#[async_trait]
impl Settings for RabbitMq {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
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
impl Server for RabbitMq {
    async fn check_data(&self, node: &Node) -> Result<()> {
        self.startable(node).await.map(drop)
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

    async fn stopping(&self, node: &Node) -> Result<()> {
        members::drain(node).await
    }
}

/// `bin_dir` is Erlang's: the package's scripts want to be root, and start `epmd`.
fn installed_in(root: &Path) -> Vec<Installed> {
    let erlangs =
        ["usr/lib", "usr/lib64", "usr/local/lib"].map(|place| root.join(place).join("erlang/bin"));
    let Some(bin_dir) = erlangs.iter().find(|dir| host_files::is_file(dir.join("erl"))) else {
        return vec![];
    };
    let one = |home: PathBuf| {
        let plugins = host_files::read_dir(home.join("plugins"))
            .ok()
            .filter(|_| host_files::is_file(home.join("escript/rabbitmqctl")))?;
        let version = plugins.flatten().find_map(|plugin| {
            Some(plugin.file_name().to_str()?.strip_prefix("rabbit-")?.to_string())
        })?;
        let env = [
            (config::HOME, arg(&home)),
            ("ERL_LIBS", arg(&home.join("plugins"))),
            ("RABBITMQ_PLUGINS_DIR", arg(&home.join("plugins"))),
            ("PATH", format!("{}:/usr/bin:/bin", arg(bin_dir))),
        ];
        let env = env.map(|(name, value)| (name.to_string(), value)).into();
        let user = os_user(NAME).or_else(|| os_user("nobody"));
        Some(Installed { version, bin_dir: bin_dir.clone(), user, env })
    };
    // Packages have a folder for each version, and a build is one version.
    let packaged = host_files::read_dir(root.join("usr/lib/rabbitmq/lib"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    packaged.chain([root.join("usr/lib/rabbitmq")]).filter_map(one).collect()
}
