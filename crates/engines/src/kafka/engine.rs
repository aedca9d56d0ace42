//! Implements `Engine` for Kafka: its description, its capabilities, and delegation to the other
//! modules.

use super::{Kafka, NAME, accounts, balance, cluster, config, members};
use crate::java;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        AssertionQueries, Capabilities, Chunking, ClientRouting, ConfigureOutcome, Engine,
        EngineInfo, InstalledEngine, ManagedServer, NOT_THERE, Node, Resource, ResourceNeed,
        ServiceSpec, SettingsManager,
    },
    files,
    install::VendorArchive,
    runtime::Runtime,
};
use mainstay_engine_support::{
    arg, data_lost, host_files, jar_version, newest_first, os_user, package_roots,
    start_parameters, verb_and_name, version_key,
};
use mainstay_model::{
    Error, Time,
    amount::parse_size,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter},
    error::sanitize,
    node::NodeObservation,
};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

#[async_trait]
impl Engine for Kafka {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "Kafka",
            category: EngineCategory::Messaging,
            migration: crate::migration_profiles::kafka,
            purpose: "A durable log of events that many consumers read at their own pace.",
            default_port: 9092,
            modes: &[ClusterMode::Single, ClusterMode::MultiPrimary],
            peer_ports: Some(config::PEER_PORTS),
            partitions_data: true,
            install_hint: "download the binary .tgz of Kafka 4.1 or later from kafka.apache.org",
            archive: Some(VendorArchive {
                folder: "kafka_2.13-",
                home: "opt/kafka",
                missing_builds: java::missing_builds,
                ..VendorArchive::DEFAULT
            }),
            // Retention deletes from the start of a partition, which shifts all later bytes.
            chunking: Chunking::ContentDefined,
            url_scheme: "kafka",
            tls_url: "kafka+ssl://{}",
            login_note: Some(
                "clients use security.protocol=SASL_PLAINTEXT (with TLS: SASL_SSL) and sasl.mechanism=SCRAM-SHA-512",
            ),
            other_parameters: Some(
                "`mainstay engine show kafka` lists those that can; Kafka's own clients change those of one topic",
            ),
            clients: ClientRouting::EveryNode,
            client_family: NAME,
            download_description: "one .tar.zst file with the segments and topics.json",
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, _runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let homes = package_roots(extra).flat_map(|root| {
            host_files::read_dir(root.join("opt")).into_iter().flatten().flatten()
        });
        let mut installed = vec![];
        for home in homes
            .filter(|home| home.file_name().to_string_lossy().starts_with(NAME))
            .map(|home| home.path())
        {
            let Some(version) = jar_version(&home.join("libs"), "kafka-server-")
                .filter(|version| version_key(version) >= vec![4, 1])
            else {
                continue;
            };
            let user = os_user(NAME).or_else(|| os_user("nobody"));
            let env = BTreeMap::from([(config::HOME_VARIABLE.into(), arg(&home))]);
            let with_java = |bin_dir| InstalledEngine {
                version: version.clone(),
                bin_dir,
                user: user.clone(),
                env: env.clone(),
            };
            installed.extend(java::bin_dirs(extra).into_iter().map(with_java));
        }
        newest_first(installed)
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        members::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        accounts::admit_clients(node).await?;
        members::ensure_replicas(node).await?;
        balance::rebalance_onto_node(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            backups: Some(self),
            migration: Some(self),
            accounts: Some(self),
            objects: Some(self),
            users: Some(self),
            assertion_queries: Some(self),
            multi_primary: Some(self),
            minor_upgrades: Some(self),
            health: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for Kafka {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        let heap = settings.get(config::HEAP_SETTING).and_then(|heap| parse_size(heap));
        Vec::from_iter(heap.map(|bytes| ResourceNeed {
            bytes,
            resource: Resource::Memory,
            settings: vec![config::HEAP_SETTING],
        }))
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        start_parameters::configure(&config::parameters(), node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for Kafka {
    async fn check_data(&self, node: &Node) -> Result<()> {
        self.prepare_start(node).await.map(drop)
    }

    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let identity = config::log_dir(node).join(config::META_PROPERTIES);
        if files::is_file(&identity) { Ok(node.clone()) } else { Err(data_lost(node, &identity)) }
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if files::is_dir(config::log_dir(node)) {
            Ok(())
        } else {
            config::format_storage(node, None).await
        }
    }

    async fn before_stop(&self, node: &Node) -> Result<()> {
        members::kill_if_no_majority(node).await
    }
}

#[async_trait]
impl AssertionQueries for Kafka {
    fn syntax(&self) -> &'static str {
        "topics, or offsets TOPIC (how many offsets its partitions span; without transactions and compaction, its messages)"
    }

    async fn run_query(&self, node: &Node, query: &str, _timeout: Duration) -> Result<String> {
        let (verb, topic) = verb_and_name(query);
        let cluster = cluster::Cluster::read(node).await?;
        match &*verb {
            // Each topic has exactly one partition 0.
            "topics" if topic.is_empty() => Ok(cluster
                .user_partitions()
                .filter(|partition| partition.index == 0)
                .count()
                .to_string()),
            "offsets" if !topic.is_empty() => {
                let partitions: Vec<_> = cluster
                    .user_partitions()
                    .filter(|partition| partition.topic == topic)
                    .collect();
                let ranges = cluster.offset_ranges(node, partitions).await?;
                let missing =
                    || Error::failed(NOT_THERE, format!("there is no topic {}", sanitize(topic)));
                Ok(ranges
                    .values()
                    .map(|range| range.end - range.start)
                    .reduce(|a, b| a + b)
                    .ok_or_else(missing)?
                    .to_string())
            }
            _ => Err(Error::invalid("query", format!("must be {}", self.syntax()))),
        }
    }
}
