//! PostgreSQL, every version from 15 on that is installed, alone or with an extension ([`edition`]).
//!
//! A primary streams its log to replicas through slots named after them. A hand-over is a clean
//! stop, a look that nothing is missing, and a promotion; a backup is the data directory itself,
//! read while it changes, with the log that makes it consistent; a restore is that directory
//! brought up out of everybody's reach, judged by PostgreSQL's own tools, and only then served.

mod accounts;
mod amcheck;
mod assertion_queries;
mod bootstrap;
mod capture;
mod collations;
mod config;
mod configure;
mod connect;
mod console;
mod discover;
mod edition;
mod extensions;
mod extract;
mod failover;
mod hold;
mod in_force;
mod mask;
mod migration;
mod names;
mod next_timeline;
mod own;
mod parameters;
mod pooler;
mod probe;
mod prove;
mod replicate;
mod restore;
mod roles;
mod script;
mod sessions;
mod short_segment;
mod sizing;
mod standby_limits;
mod survey;
mod synchronous;
mod take_log;
mod tools;
mod trouble;
mod unlogged;
mod upgrade;
mod upkeep;
mod views;
mod wal_archive;

use async_trait::async_trait;
pub(crate) use connect::{as_owner, sql};
use edition::Edition;
use mainstay_drivers::{
    Result,
    console::Console,
    engine::{
        AccountKeeper, AssertionQueries, Backups, Chunking, Configured, Consistency, Engine, Extensions, Failover, Incremental, Info,
        Installed, Need, Node, Service, Share, Target, Upstream,
    },
    extract::Extract,
    migration::Migration,
    progress::Progress,
    runtime::Runtime,
    script::Scripts,
    upgrade::Upgrades,
    wal_archive::WalArchive,
};
use mainstay_model::{
    Time,
    backup::{Facts, UnloggedTable},
    cluster::Mode,
    engine::{EngineCategory, Parameter, RecommendedSetting},
    node::Observed,
    route::{ClientTls, EncryptionRequest},
};
use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

pub(crate) struct Postgres(Option<&'static Edition>);

impl Postgres {
    pub(crate) const PLAIN: Postgres = Postgres(None);
}

/// PostgreSQL itself first.
pub(crate) fn all() -> impl Iterator<Item = Arc<dyn Engine>> {
    std::iter::once(Postgres::PLAIN).chain(edition::ALL.iter().map(|edition| Postgres(Some(edition)))).map(|engine| Arc::new(engine) as _)
}

#[async_trait]
impl Engine for Postgres {
    fn info(&self) -> Info {
        let plain = Info {
            name: "postgres",
            title: "PostgreSQL",
            category: EngineCategory::Databases,
            purpose: "Relational database for applications of every kind, with SQL, JSON and extensions.",
            default_port: 5432,
            modes: &[Mode::Single, Mode::PrimaryReplica],
            install_hint: "install the package postgresql (15 or later) from your distribution or from apt.postgresql.org",
            install_command: "sudo apt install postgresql",
            // Pages of 8 KiB change in place: whole chunks of them stay equal between backups.
            chunking: Chunking::Fixed(64 * 1024),
            url_scheme: "postgresql",
            tls_url: "postgresql://{}?sslmode=verify-full&sslrootcert=ca.pem",
            download_extension: "tar.zst",
        };
        match self.0 {
            Some(edition) => edition.info(plain),
            None => plain,
        }
    }

    fn experimental(&self) -> Option<&'static str> {
        self.0.and_then(|edition| edition.experimental)
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        discover::discover(runtime, extra, self.0.map(|edition| edition.extension)).await
    }

    fn parameters(&self, version: &str) -> Vec<Parameter> {
        parameters::all(version)
    }

    fn sorts_by_locale(&self) -> bool {
        true
    }

    fn needs(&self, version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        sizing::needs(version, settings)
    }

    fn recommended(&self, version: &str, share: &Share) -> Vec<RecommendedSetting> {
        sizing::recommended(version, share)
    }

    fn other_parameters(&self) -> Option<&'static str> {
        Some("parameters of a session, such as timezone, can be set with ALTER DATABASE … SET in `mainstay cluster connect`")
    }

    /// A `CancelRequest`: the process and its key are those of one server.
    /// libpq would wait for minutes for a host that is switched off.
    fn multi_host_options(&self) -> Option<&'static str> {
        Some("?connect_timeout=3")
    }

    fn told_to_all(&self) -> Option<u32> {
        Some(80_877_102)
    }

    /// An `ErrorResponse` with the state `invalid_authorization_specification`, as `pg_hba.conf` causes it.
    fn refusal(&self, why: &str) -> Vec<u8> {
        let fields = format!("SFATAL\0VFATAL\0C28000\0M{why}\0\0").into_bytes();
        [b"E", &(fields.len() as u32 + 4).to_be_bytes()[..], &fields].concat()
    }

    /// An `SSLRequest` is accepted. A `GSSENCRequest` is refused: the client then asks for TLS or goes on without.
    fn client_tls(&self) -> ClientTls {
        let request = |code: u32, answer: &[u8], accepted| EncryptionRequest {
            message: [8, code].map(u32::to_be_bytes).concat(),
            answer: answer.into(),
            accepted,
        };
        ClientTls {
            requests: vec![request(80_877_103, b"S", true), request(80_877_104, b"N", false)],
            protocols: vec!["postgresql".into()],
        }
    }

    fn suits(&self, facts: &Facts, target: &Target<'_>) -> Result<Vec<String>> {
        restore::can_be_called(facts, target).map(|()| vec![])
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        standby_limits::startable(node).await
    }

    fn service(&self, node: &Node) -> Service {
        config::service(node)
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        bootstrap::bootstrap(node).await
    }

    async fn join(&self, node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()> {
        replicate::join(node, upstream, progress).await
    }

    async fn leave(&self, node: &Node, leaving: &Upstream) -> Result<()> {
        replicate::leave(node, leaving).await
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        probe::probe(node, now).await
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        configure::configure(node).await
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        configure::settings(node).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        configure::started(node).await
    }

    /// Most of what a shutdown waits for is this, and it can be done while clients still work.
    async fn stopping(&self, node: &Node) -> Result<()> {
        connect::admin(node).await?.batch_execute("CHECKPOINT").await.map_err(connect::sql("writing a checkpoint"))
    }

    async fn unlogged(&self, node: &Node) -> Result<Vec<UnloggedTable>> {
        unlogged::all(node).await
    }

    fn synchronous(&self) -> Option<&dyn mainstay_drivers::synchronous::Synchronous> {
        Some(self)
    }
    fn pooler(&self) -> Option<&dyn mainstay_drivers::pooler::Pooler> {
        Some(self)
    }
    fn sessions(&self) -> Option<&dyn mainstay_drivers::sessions::Sessions> {
        Some(self)
    }
    fn failover(&self) -> Option<&dyn Failover> {
        Some(self)
    }
    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        Some(self)
    }
    fn incremental(&self) -> Option<&dyn Incremental> {
        Some(self)
    }
    fn consistency(&self) -> Option<&dyn Consistency> {
        Some(self)
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        Some(self)
    }
    fn wal_archive(&self) -> Option<&dyn WalArchive> {
        Some(self)
    }
    fn console(&self) -> Option<&dyn Console> {
        Some(self)
    }
    fn extensions(&self) -> Option<&dyn Extensions> {
        Some(self)
    }
    fn extract(&self) -> Option<&dyn Extract> {
        Some(self)
    }
    fn upgrades(&self) -> Option<&dyn Upgrades> {
        Some(self)
    }
    fn upkeep(&self) -> Option<&dyn mainstay_drivers::upkeep::Upkeep> {
        Some(self)
    }
    fn scripts(&self) -> Option<&dyn Scripts> {
        Some(self)
    }
    /// Hydra's columnar tables would arrive as plain ones.
    fn migration(&self) -> Option<&dyn Migration> {
        self.0.is_none_or(|edition| edition.extension == "timescaledb").then_some(self as &dyn Migration)
    }
}
