//! Implements `Engine` for MySQL: its description, its capabilities, and delegation to the other
//! modules.
//!
//! Where MySQL needs no code of its own, it uses the trait implementations of `MariaDb`, which
//! handle both vendors.

use super::{
    MySql, NAME,
    accounts::ensure_all,
    capture, config, discover, group, login_cache, parameters, replicate, role, shutdown,
    status::{replica_status, source_address},
};
use crate::{
    MariaDb, config as shared,
    connect::admin_session,
    defaults,
    dialect::{TLS_URL, UNVERIFIED_TLS_URL, Vendor, WIRE},
    event_owners,
    parameters::{catalogue, describe, session_admin},
    role::{add_start_script, has_password},
    sizing, text_settings,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        AccountManager, Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine, EngineInfo,
        Exposure, InstalledEngine, ManagedServer, Node, Replicas, ResourceNeed, ResourceShare,
        ServiceSpec, SettingsManager, WriteBarrier, WriteHold,
    },
    gate::CaptureGate,
    progress::Progress,
    runtime::Runtime,
    storage::SnapshotSource,
};
use mainstay_model::{
    ClusterName, Secret, Time,
    cluster::ClusterMode,
    credentials::Credentials,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::{NodeObservation, PositionUnit},
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

#[async_trait]
impl Engine for MySql {
    fn info(&self) -> EngineInfo {
        EngineInfo {
            name: NAME,
            title: "MySQL",
            category: EngineCategory::Databases,
            purpose: "Relational database that most web applications and shops support.",
            install_hint: "install MySQL 8.4 or later from the repositories of mysql.com",
            // The backup is files of pages, which are updated in place.
            chunking: Chunking::Fixed(64 * 1024),
            default_port: 3306,
            modes: &ClusterMode::SELECTABLE,
            peer_ports: Some(group::PEER_PORTS),
            url_scheme: "mysql",
            tls_url: TLS_URL,
            unverified_tls_url: UNVERIFIED_TLS_URL,
            series_numbers: 2,
            patch_numbers: Some(2),
            // The dates are from Oracle's lifetime support policy. An innovation release ends with
            // the next one.
            end_of_life: &[
                ("8.4", "2032-04-30"),
                ("9.0", "2024-10-15"),
                ("9.1", "2025-01-21"),
                ("9.2", "2025-04-15"),
                ("9.3", "2025-07-22"),
                ("9.4", "2025-10-21"),
                ("9.5", "2026-01-20"),
            ],
            wire: WIRE,
            client_family: "mysql",
            position_unit: PositionUnit::Transactions,
            oldest_version: Some("8.4"),
            volatile_tables: Some("MEMORY tables"),
            has_jobs: true,
            migration: crate::migration::profile,
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        crate::discover::discover(&discover::MYSQL, runtime, extra).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        crate::probe::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        shutdown::cancel(node).await?;
        event_owners::after_start(node).await?;
        role::after_start(node).await?;
        group::after_start(node).await?;
        defaults::apply_or_warn(node).await;
        Ok(())
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            synchronous: Some(&MariaDb),
            rewind: Some(self),
            backups: Some(self),
            accounts: Some(self),
            certificates: Some(&MariaDb),
            write_barrier: Some(self),
            assertion_queries: Some(&MariaDb),
            wal_archive: Some(self),
            disk_limits: Some(&MariaDb),
            console: Some(&MariaDb),
            extract: Some(&MariaDb),
            upgrades: Some(self),
            maintenance: Some(&MariaDb),
            scripts: Some(&MariaDb),
            migration: Some(&MariaDb),
            multi_primary: Some(self),
            users: Some(&MariaDb),
            databases: Some(&MariaDb),
            volatile: Some(&MariaDb),
            workload: Some(&MariaDb),
            query_plans: Some(&MariaDb),
            health: Some(&MariaDb),
            browse: Some(&MariaDb),
            log_format: Some(&MariaDb),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for MySql {
    fn parameters(&self, version: &str) -> Vec<Parameter> {
        catalogue::all(Vendor::MySql, version)
    }

    fn refusal(&self, name: &str) -> Option<&'static str> {
        catalogue::refusal(Vendor::MySql, name)
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        sizing::resource_needs(
            &parameters::REDO_LOG,
            &describe(parameters::parameter_table()),
            settings,
        )
    }

    fn recommended(&self, _version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        sizing::recommended(&parameters::REDO_LOG, &describe(parameters::parameter_table()), share)
    }

    fn validate(&self, settings: &BTreeMap<String, String>) -> Result<()> {
        text_settings::validate(text_settings::MYSQL_MODES, settings)?;
        catalogue::validate(Vendor::MySql, settings)
    }

    async fn settings_warning(&self, node: &Node) -> Result<Option<String>> {
        session_admin::warning(node).await
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        let outcome = shared::configure(node, config::files(node)).await?;
        session_admin::apply(node).await?;
        Ok(outcome)
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        let mut current = shared::current_settings(node).await?;
        let is_granted = session_admin::is_granted(node).await? == Some(true);
        current.insert(session_admin::NAME.into(), if is_granted { "on" } else { "off" }.into());
        Ok(current)
    }
}

#[async_trait]
impl ManagedServer for MySql {
    /// An isolated instance needs a certificate too, because nobody can log in without TLS.
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        shared::ensure_certificate(&Node { exposure: Exposure::Served, ..node.clone() }).await?;
        add_start_script(node).await?;
        group::prepare_start(node).await?;
        Ok(node.clone())
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        replicate::bootstrap(node).await
    }

    async fn before_stop(&self, node: &Node) -> Result<()> {
        shutdown::prepare(node).await
    }
}

#[async_trait]
impl Replicas for MySql {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
        replicate::join(node, upstream, progress).await
    }
}

#[async_trait]
impl WriteBarrier for MySql {
    fn waits_for_transactions(&self) -> bool {
        MariaDb.waits_for_transactions()
    }

    async fn hold_writes(&self, node: &Node, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        MariaDb.hold_writes(node, at_most).await
    }

    async fn capture_at_gate(
        &self,
        node: &Node,
        gate: Arc<dyn CaptureGate>,
        progress: &Progress,
    ) -> Result<Box<dyn SnapshotSource>> {
        capture::capture(node, Some(gate), progress).await
    }
}

#[async_trait]
impl AccountManager for MySql {
    fn credentials_for(&self, cluster: &ClusterName, password: Secret) -> Credentials {
        MariaDb.credentials_for(cluster, password)
    }

    /// Sets up all accounts. A replica only updates its replication password, because its accounts
    /// come with the binary log.
    async fn ensure(&self, node: &Node) -> Result<()> {
        let mut session = admin_session(node).await?;
        if node.exposure == Exposure::Served
            && node.plan.peers.is_none()
            && let Some(status) = replica_status(&mut session).await?
        {
            let password = &node.plan.accounts.replication;
            let Some((address, port)) = source_address(&status) else { return Ok(()) };
            if has_password(&node.paths.data, password) {
                return Ok(());
            }
            return role::update_replication_password(node, &mut session, address, port).await;
        }
        crate::semi_sync::switches::require_acknowledger(node, &mut session).await?;
        ensure_all(node, &mut session).await?;
        login_cache::fill(node).await;
        Ok(())
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        MariaDb.refuse_clients(node).await
    }
}
