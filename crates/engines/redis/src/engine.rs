//! Implements `Engine` for Redis, Valkey and KeyDB: description, capabilities, and delegation to
//! the other modules.

use crate::{
    RedisFamily, WIRE, cluster, config, connect::admin_session, discover, flavour::VALKEY, keydb,
    keydb_members, parameters, probe, replicate, sizing, zero_tail,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine, EngineInfo, InstalledEngine,
        ManagedServer, Node, Replicas, ResourceNeed, ResourceShare, ServiceSpec, SettingsManager,
    },
    progress::Progress,
    runtime::Runtime,
    workload::WorkloadInspector,
};
use mainstay_model::{
    Time,
    build::SHARDS_FEATURE,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::NodeObservation,
};
use std::{collections::BTreeMap, path::PathBuf};

/// The end of security support, from valkey.io/topics/releases.
const VALKEY_END_OF_LIFE: &[(&str, &str)] =
    &[("7.2", "2029-04-16"), ("8.0", "2027-09-15"), ("8.1", "2030-03-31"), ("9.0", "2028-10-21")];

#[async_trait]
impl Engine for RedisFamily {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            delays_writes: true,
            name: self.flavour.name,
            title: self.flavour.title,
            category: EngineCategory::Caches,
            migration: crate::migration::profile,
            purpose: self.flavour.purpose,
            default_port: 6379,
            modes: if self.is_keydb() {
                &ClusterMode::SELECTABLE
            } else {
                &[ClusterMode::Single, ClusterMode::PrimaryReplica]
            },
            install_hint: self.flavour.install_hint,
            packages: self.flavour.packages,
            // A snapshot is written in the order of a hash table, so little of it stays in place
            // between backups. Small chunks would enlarge the index without finding duplicates.
            chunking: Chunking::Fixed(1024 * 1024),
            url_scheme: "redis",
            tls_url: "rediss://{}",
            download_extension: "rdb",
            experimental: self.is_keydb().then_some(keydb::EXPERIMENTAL_NOTE),
            reads_backups_of: if self.flavour.name == VALKEY.name { &[keydb::NAME] } else { &[] },
            // Each version reads the files of all earlier versions.
            series_numbers: 0,
            patch_numbers: (!self.is_keydb()).then_some(2),
            end_of_life: if self.flavour.name == VALKEY.name { VALKEY_END_OF_LIFE } else { &[] },
            wire: WIRE,
            peer_ports: (!self.is_keydb()).then_some(cluster::PEER_PORTS),
            client_family: "redis",
            download_description: "one .rdb file",
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        discover::discover(self.flavour, runtime, extra).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        let mut observation = probe::probe(node, now).await;
        // Sharding is reported like an extension, so that the advisories about shards are shown
        // only for clusters that have them.
        let shards = node.plan.shard.iter().map(|_| SHARDS_FEATURE.to_string());
        observation.health.extensions = Some(shards.collect());
        observation
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        keydb_members::save_first_snapshot(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            backups: Some(self),
            wal_archive: (!self.is_keydb()).then_some(self),
            accounts: Some(self),
            write_barrier: Some(self),
            assertion_queries: Some(self),
            console: Some(self),
            extract: (!self.is_keydb()).then_some(self),
            migration: (!self.is_keydb()).then_some(self),
            sessions: (!self.is_keydb()).then_some(self),
            multi_primary: self.is_keydb().then_some(self),
            sharding: (!self.is_keydb()).then_some(self),
            users: (!self.is_keydb()).then_some(self),
            browse: (!self.is_keydb()).then_some(self),
            workload: Some(self),
            log_format: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for RedisFamily {
    fn parameters(&self, version: &str) -> Vec<Parameter> {
        let all = parameters::all_parameters(self.flavour.lazyfree_default(version)).into_iter();
        all.filter(|parameter| !self.is_keydb() || keydb::has_setting(&parameter.name)).collect()
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        sizing::resource_needs(settings)
    }

    fn recommended(&self, _version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        sizing::recommended(share)
    }

    async fn resident_bytes(&self, node: &Node) -> Result<Option<u64>> {
        self.data_bytes(node).await.map(Some)
    }

    async fn settings_warning(&self, node: &Node) -> Result<Option<String>> {
        let info = admin_session(node).await?.info().await?;
        let evicts =
            node.plan.settings.get("maxmemory-policy").is_some_and(|policy| policy != "noeviction");
        Ok(sizing::lowered_limit_warning(&info, &node.plan.settings, evicts))
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        config::configure(self.flavour, node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        config::current_settings(self.flavour, node).await
    }
}

#[async_trait]
impl ManagedServer for RedisFamily {
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        if cluster::is_member(node) {
            cluster::membership::require_aof_if_slots_owned(node).await?;
        }
        zero_tail::repair(node).await?;
        keydb_members::remove_partial_copy(node).await.map(|()| node.clone())
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(self.flavour, node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        replicate::bootstrap(node).await
    }
}

#[async_trait]
impl Replicas for RedisFamily {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, _progress: &Progress) -> Result<()> {
        replicate::join(node, upstream).await
    }
}
