//! Implements `Engine` for RabbitMQ: its description, its capabilities, and delegation to the other
//! modules.

use super::{NAME, RabbitMq, api, config, defaults, member::Member, members};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, ConfigureOutcome, Engine, EngineInfo, ExtraEndpoint, InstalledEngine,
        ManagedServer, Node, ResourceShare, ServiceSpec, SettingsManager, WireProtocol,
    },
    install::{Distribution, DistroPackages},
    runtime::Runtime,
};
use mainstay_engine_support::{
    arg, host_files, is_self_contained, newest_first, os_user, package_environment, package_roots,
    start_parameters, version_key,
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

#[async_trait]
impl Engine for RabbitMq {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "RabbitMQ",
            category: EngineCategory::Messaging,
            migration: crate::migration_profiles::rabbitmq,
            purpose: "A message broker: work queues, routing and publish/subscribe over AMQP.",
            default_port: 5672,
            modes: &[ClusterMode::Single, ClusterMode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            partitions_data: true,
            install_hint: "install RabbitMQ 4.0 or later from the repositories of rabbitmq.com",
            packages: DistroPackages {
                names: "rabbitmq-server",
                distributions: &[Distribution::Debian13],
            },
            url_scheme: "amqp",
            tls_url: "amqps://{}",
            extra_endpoint: Some(ExtraEndpoint {
                title: "management page",
                default_port: 15672,
                url_scheme: "http",
                tls_url: "https://{}",
                admits_db_users: false,
                wire: WireProtocol::HTTP,
            }),
            other_parameters: Some(
                "limits of queues are policies, which the user admin sets in RabbitMQ's management page",
            ),
            series_numbers: 2,
            client_family: NAME,
            download_description: "one .tar.zst file with the definitions, or with the data directory",
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let mut installations: Vec<_> = package_roots(extra).flat_map(installations_in).collect();
        installations.retain(|installed| version_key(&installed.version) >= vec![4]);
        newest_first(installations)
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        api::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        members::record_first_node(node).await?;
        defaults::apply(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            backups: Some(self),
            accounts: Some(self),
            objects: Some(self),
            assertion_queries: Some(self),
            maintenance: Some(self),
            migration: Some(self),
            multi_primary: Some(self),
            minor_upgrades: Some(self),
            users: Some(self),
            databases: Some(self),
            health: Some(self),
            volatile: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for RabbitMq {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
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
impl ManagedServer for RabbitMq {
    async fn check_data(&self, node: &Node) -> Result<()> {
        self.prepare_start(node).await.map(drop)
    }

    /// Passes the address of the cluster's first node on as a setting, unless this is that node.
    /// Fails if `member.json` is missing, which means that the data is lost.
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let mut node = node.clone();
        if let Some(first) = Member::read(&node).await?.first {
            node.plan.settings.insert(config::FIRST_ADDRESS_SETTING.into(), first.to_string());
        }
        Ok(node)
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    /// Writes only `member.json`. The server creates its own files at its first start.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if Member::read(node).await.is_ok() { Ok(()) } else { Member::default().write(node).await }
    }

    async fn before_stop(&self, node: &Node) -> Result<()> {
        members::drain(node).await
    }
}

/// Finds the RabbitMQ versions below `root`. `bin_dir` is Erlang's directory, because the package's
/// scripts require root and start `epmd`.
fn installations_in(root: &Path) -> Vec<InstalledEngine> {
    let erlang_dirs = ["usr/lib", "usr/lib64", "usr/local/lib"]
        .map(|lib_dir| root.join(lib_dir).join("erlang/bin"));
    let Some(bin_dir) = erlang_dirs.iter().find(|dir| host_files::is_file(dir.join("erl"))) else {
        return vec![];
    };
    let installation = |home: PathBuf| {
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
        let mut env = BTreeMap::from(env.map(|(name, value)| (name.to_string(), value)));
        if is_self_contained(root) {
            env.extend(package_environment(root));
        }
        let user = os_user(NAME).or_else(|| os_user("nobody"));
        Some(InstalledEngine { version, bin_dir: bin_dir.clone(), user, env })
    };
    // Debian's packages have a folder for each version, while conda-forge's have none.
    let packaged = host_files::read_dir(root.join("usr/lib/rabbitmq/lib"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    packaged.chain([root.join("usr/lib/rabbitmq")]).filter_map(installation).collect()
}
