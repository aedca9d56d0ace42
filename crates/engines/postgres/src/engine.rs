//! Implements `Engine` for PostgreSQL and its editions: description, capabilities, and delegation
//! to the other modules.
//!
//! An *edition* is PostgreSQL with an extension in every database, such as TimescaleDB.

use crate::{
    Postgres, bootstrap, config, configure, connect, discover,
    edition::{self, TIMESCALE_WORKERS},
    login_reader, parameters, probe, replicate, sizing, slots, standby_limits,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine, EngineInfo, InstalledEngine,
        ManagedServer, Node, Replicas, ResourceNeed, ResourceShare, ServiceSpec, SettingsManager,
        WireProtocol,
    },
    install::{Distribution, DistroPackages},
    progress::Progress,
    runtime::Runtime,
};
use mainstay_model::{
    Time,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::NodeObservation,
    route::{ClientTls, EncryptionRequest},
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

/// The codes that a client's first message can have in place of a protocol version.
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const SSL_REQUEST_CODE: u32 = 80_877_103;
const GSSENC_REQUEST_CODE: u32 = 80_877_104;

/// Returns plain PostgreSQL, followed by its editions.
pub fn all() -> impl Iterator<Item = Arc<dyn Engine>> {
    std::iter::once(Postgres::PLAIN)
        .chain(edition::ALL.iter().map(|edition| Postgres(Some(edition))))
        .map(|engine| Arc::new(engine) as _)
}

const WIRE: WireProtocol = WireProtocol {
    cancel_request_code: Some(CANCEL_REQUEST_CODE),
    refusal: refusal_message,
    plain_text_refusal: refusal_message,
    client_tls,
    read_login: Some(login_reader::read),
};

/// Builds an `ErrorResponse` with the SQLSTATE `invalid_authorization_specification`, as the server
/// sends when `pg_hba.conf` rejects a client.
fn refusal_message(reason: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C28000\0M{reason}\0\0").into_bytes();
    [b"E", &(fields.len() as u32 + 4).to_be_bytes()[..], &fields].concat()
}

/// Returns how to answer a client's requests for encryption. An `SSLRequest` is accepted. A
/// `GSSENCRequest` is refused: the client then asks for TLS or goes on without.
fn client_tls() -> ClientTls {
    let request = |code: u32, answer: &[u8], accepted| EncryptionRequest {
        // A request has 8 bytes: its length and its code.
        message: [8, code].map(u32::to_be_bytes).concat(),
        answer: answer.into(),
        accepted,
    };
    ClientTls {
        requests: vec![
            request(SSL_REQUEST_CODE, b"S", true),
            request(GSSENC_REQUEST_CODE, b"N", false),
        ],
        protocols: vec!["postgresql".into()],
        flag: None,
    }
}

/// The end of life of each major version, from postgresql.org/support/versioning.
const END_OF_LIFE: &[(&str, &str)] =
    &[("15", "2027-11-11"), ("16", "2028-11-09"), ("17", "2029-11-08"), ("18", "2030-11-14")];

#[async_trait]
impl Engine for Postgres {
    fn info(&self) -> EngineInfo {
        let plain = EngineInfo {
            name: "postgres",
            title: "PostgreSQL",
            category: EngineCategory::Databases,
            migration: crate::migration::profile,
            purpose: "Relational database for applications of every kind, with SQL, JSON and extensions.",
            default_port: 5432,
            modes: &[ClusterMode::Single, ClusterMode::PrimaryReplica],
            install_hint: "install PostgreSQL 15 or later from apt.postgresql.org",
            packages: DistroPackages { names: "postgresql", distributions: Distribution::ALL },
            // Pages of 8 KiB change in place, so most fixed-size chunks stay equal between backups.
            chunking: Chunking::Fixed(64 * 1024),
            url_scheme: "postgresql",
            tls_url: "postgresql://{}?sslmode=verify-full&sslrootcert=ca.pem",
            unverified_tls_url: "postgresql://{}?sslmode=require",
            experimental: self.0.and_then(|edition| edition.experimental),
            // libpq would wait for minutes for a host that is switched off.
            multi_host_options: Some("?connect_timeout=3"),
            sorts_by_locale: true,
            has_jobs: true,
            // The extension of an edition has versions of its own, which need ALTER EXTENSION.
            patch_numbers: self.0.is_none().then_some(1),
            end_of_life: END_OF_LIFE,
            shared_settings: &["max_connections", "max_worker_processes"],
            wire: WIRE,
            client_family: "postgres",
            volatile_tables: Some("unlogged tables"),
            ..EngineInfo::DEFAULT
        };
        match self.0 {
            Some(edition) => edition.info(plain),
            None => plain,
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        discover::discover(runtime, extra, self.0.map(|edition| edition.extension)).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        probe::probe(node, now).await
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        configure::after_start(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            rewind: Some(self),
            backups: Some(self),
            accounts: Some(self),
            incremental: Some(self),
            write_barrier: Some(self),
            assertion_queries: Some(self),
            wal_archive: Some(self),
            disk_limits: Some(self),
            console: Some(self),
            extensions: Some(self),
            extract: Some(self),
            upgrades: Some(self),
            maintenance: Some(self),
            scripts: Some(self),
            volatile: Some(self),
            // Hydra's columnar tables would arrive as plain ones.
            migration: self
                .0
                .is_none_or(|edition| edition.extension == "timescaledb")
                .then_some(self),
            synchronous: Some(self),
            pooler: Some(self),
            sessions: Some(self),
            users: Some(self),
            databases: Some(self),
            slots: Some(self),
            workload: Some(self),
            query_plans: Some(self),
            health: Some(self),
            browse: Some(self),
            log_format: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for Postgres {
    fn parameters(&self, version: &str) -> Vec<Parameter> {
        let mut offered = parameters::all(version);
        if self.0.is_none_or(|edition| edition.extension != "timescaledb") {
            offered.retain(|parameter| parameter.name != TIMESCALE_WORKERS);
        }
        offered
    }

    fn custom_parameter(&self, name: &str) -> Option<Parameter> {
        parameters::custom::parameter(name)
    }

    fn refusal(&self, name: &str) -> Option<&'static str> {
        parameters::refusal(name)
    }

    fn own_unit(&self, name: &str) -> Option<u64> {
        parameters::own_unit(name)
    }

    fn validate(&self, settings: &BTreeMap<String, String>) -> Result<()> {
        parameters::validate(settings)
    }

    async fn settings_warning(&self, node: &Node) -> Result<Option<String>> {
        parameters::custom::override_warning(node).await
    }

    fn resource_needs(
        &self,
        version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        sizing::needs(version, settings)
    }

    fn recommended(&self, version: &str, share: &ResourceShare) -> Vec<RecommendedSetting> {
        sizing::recommended(version, share)
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        configure::configure(node).await
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        configure::read_settings(node).await
    }
}

#[async_trait]
impl ManagedServer for Postgres {
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        slots::prepare_start(node).await?;
        standby_limits::with_required_limits(node).await
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        bootstrap::bootstrap(node).await
    }

    /// Writes a checkpoint while clients still work, as that takes most of a shutdown's time.
    async fn before_stop(&self, node: &Node) -> Result<()> {
        connect::connect_admin(node)
            .await?
            .batch_execute("CHECKPOINT")
            .await
            .map_err(connect::sql("writing a checkpoint"))
    }
}

#[async_trait]
impl Replicas for Postgres {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
        replicate::join(node, upstream, progress).await
    }

    async fn remove_replica(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        replicate::drop_replica_slot(node, leaving).await
    }
}
