//! Implements `Engine` for Dragonfly: its description, its capabilities, and delegation to the
//! other modules.

use super::{
    Dragonfly, NAME, config, memory, probe,
    server::{info, save},
    snapshot_files, startup,
};
use crate::{
    RedisFamily, WIRE,
    connect::{admin_session, admin_session_if_running},
    names::DEFAULT_USER,
    sizing,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        AccountManager, Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine, EngineInfo,
        Exposure, InstalledEngine, ManagedServer, Node, Replicas, ResourceNeed, ResourceShare,
        ServiceSpec, SettingsManager,
    },
    files,
    progress::Progress,
    runtime::Runtime,
    workload::WorkloadInspector,
};
use mainstay_engine_support::{
    data_lost, discover_programs, observe_without_server, remove_file, start_parameters,
    version_key,
};
use mainstay_model::{
    ClusterName, ErrorCode, Secret, Time,
    cluster::ClusterMode,
    credentials::Credentials,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::{NodeObservation, NodeRole, PositionUnit},
};
use redis::cmd;
use std::{collections::BTreeMap, path::PathBuf};

#[async_trait]
impl Engine for Dragonfly {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            delays_writes: true,
            name: NAME,
            title: "Dragonfly",
            category: EngineCategory::Caches,
            migration: crate::migration::profile,
            purpose: "Data in memory for clients of Redis, served by all processors of a machine.",
            default_port: 6379,
            modes: &[ClusterMode::Single, ClusterMode::PrimaryReplica],
            install_hint: "install Dragonfly 1.37 or later from dragonflydb.io",
            chunking: Chunking::Fixed(1024 * 1024),
            url_scheme: "redis",
            tls_url: "rediss://{}",
            experimental: Some(
                "Its real server is not part of the automatic tests. They use a stub of its commands, written after its source.",
            ),
            wire: WIRE,
            client_family: "redis",
            download_description: "one .tar.zst file with the snapshot files",
            position_unit: PositionUnit::Changes,
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        discover_programs(runtime, extra, (NAME, &["--version"]), parse_version).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        let observing = probe::observe(node, now);
        match tokio::time::timeout(mainstay_drivers::engine::PROBE_TIMEOUT, observing).await {
            Ok(Ok(observation)) => observation,
            Ok(Err(e)) if e.code == ErrorCode::EngineUnreachable => {
                observe_without_server(node, now).await
            }
            Ok(Err(e)) => NodeObservation::unknown(now, e.message),
            Err(_) => NodeObservation::unknown(now, "the server does not answer"),
        }
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        startup::apply_pending_flags(node).await?;
        // A new primary gets its first snapshot here, as `prepare_start` requires one from now on.
        if files::exists(node.paths.data.join(config::NEW_MARKER)) {
            save(node, config::SNAPSHOT_PREFIX).await?;
        }
        remove_file(&node.paths.data.join(config::NEW_MARKER)).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            backups: Some(self),
            accounts: Some(self),
            // Keys are copied in the same way as to Redis.
            migration: Some(&RedisFamily::REDIS),
            workload: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for Dragonfly {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        config::parameters()
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        sizing::resource_needs(settings)
    }

    fn recommended(&self, _version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        memory::recommended(share)
    }

    fn validate(&self, settings: &BTreeMap<String, String>) -> Result<()> {
        memory::validate(settings)
    }

    async fn resident_bytes(&self, node: &Node) -> Result<Option<u64>> {
        self.data_bytes(node).await.map(Some)
    }

    async fn settings_warning(&self, node: &Node) -> Result<Option<String>> {
        let settings = &node.plan.settings;
        let in_force = start_parameters::in_force(node).await?;
        let Some(limit) = memory::lowered_limit(&in_force, settings) else { return Ok(None) };
        let info = info(&mut admin_session(node).await?).await?;
        if let Err(refusal) = memory::require_data_fits(&info, limit) {
            return Ok(Some(refusal.message));
        }
        let warning = sizing::lowered_limit_warning(&info, settings, memory::evicts_keys(settings));
        Ok(warning.map(|warning| format!("after the next restart: {warning}")))
    }

    /// Only a lower limit needs the server, so a higher one can be set while the server is down.
    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        let in_force = start_parameters::in_force(node).await?;
        if let Some(limit) = memory::lowered_limit(&in_force, &node.plan.settings)
            && let Some(mut session) = admin_session_if_running(node).await?
        {
            memory::require_data_fits(&info(&mut session).await?, limit)?;
        }
        start_parameters::configure(&config::parameters(), node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for Dragonfly {
    /// Refuses to start a primary without its snapshot, because the server would start empty
    /// without an error.
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let data = &node.paths.data;
        let summary = config::summary_path(node, config::SNAPSHOT_PREFIX);
        let role = files::read_to_string(data.join(config::ROLE_FILE))
            .map_err(|_| data_lost(node, &data.join(config::ROLE_FILE)))?;
        // An isolated instance, which no client can reach, starts without the repair and the flags.
        let is_served = node.exposure == Exposure::Served;
        if is_served {
            snapshot_files::repair(node).await?;
        }
        let role = if role.contains("--replicaof") { NodeRole::Replica } else { NodeRole::Primary };
        if role == NodeRole::Primary
            && !files::exists(data.join(config::NEW_MARKER))
            && !files::is_file(&summary)
        {
            return Err(data_lost(node, &summary));
        }
        Ok(if is_served { startup::with_startup_flags(node, role) } else { node.clone() })
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    /// Revision 1 takes its threads and its memory from the cluster's plan.
    fn service_revision(&self) -> u32 {
        1
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        if files::is_file(node.paths.data.join(config::ROLE_FILE)) {
            Ok(())
        } else {
            config::init_empty_primary(node).await
        }
    }
}

#[async_trait]
impl Replicas for Dragonfly {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, _progress: &Progress) -> Result<()> {
        config::write_role(node, Some(upstream)).await
    }
}

#[async_trait]
impl AccountManager for Dragonfly {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: DEFAULT_USER.into(), password, database: None }
    }

    /// Writes the file first, so that a restart in between cannot bring an old password back. `ACL
    /// LOAD` is not used, as it would end all sessions.
    async fn ensure(&self, node: &Node) -> Result<()> {
        node.put_files(vec![config::access_file(node)]).await?;
        let password = format!(">{}", node.plan.accounts.user.password.reveal());
        set_user(
            node,
            ["ON", "resetpass", &password]
                .into_iter()
                .chain(config::USER_RULES.split(' '))
                .collect(),
        )
        .await
    }

    /// Also takes all commands away from open sessions.
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        set_user(node, vec!["OFF", "-@ALL"]).await
    }
}

async fn set_user(node: &Node, rules: Vec<&str>) -> Result<()> {
    admin_session(node)
        .await?
        .query("setting up its accounts", cmd("ACL").arg("SETUSER").arg(DEFAULT_USER).arg(rules))
        .await
}

/// Reads the version from `dragonfly v1.37.1-ab12`, which may contain colour codes. Versions before
/// 1.37 are ignored: their replicas forget their position when they lose the primary, and could not
/// be promoted.
fn parse_version(output: &str) -> Option<String> {
    let digits = output.split('v').map(|rest| {
        rest.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect::<String>()
    });
    digits
        .into_iter()
        .find(|version| version.contains('.'))
        .filter(|version| version_key(version) >= vec![1, 37])
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_version_is_found_between_colours() {
        let outputs = [
            "dragonfly \x1b[0;32mv1.37.1-ab12\x1b[m\nbuild time: 1",
            "dragonfly v1.36.0-ab",
            "dragonfly dev",
        ];
        assert_eq!(outputs.map(super::parse_version), [Some("1.37.1".into()), None, None]);
    }
}
