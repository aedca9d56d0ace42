//! A fake engine whose database is two files. `log` has one written ID on each line. `db.json` has
//! the metadata (history, role, accounts, slots) and is written last, so a directory that has it is
//! complete.
//!
//! Replication is instant: a running replica has every row of its running upstream, unless the
//! switch `engine.replication_stopped` is on. A replica follows only an upstream whose log starts
//! with its own, and a promotion begins a new timeline. Two styles model how engines stop writes
//! for a promotion: one pauses writes ([`Style::Pausing`]), the other stops the server
//! ([`Style::Halting`]).

mod accounts;
pub mod attached;
mod capture;
mod changes;
pub mod cold;
mod console;
mod database;
mod extensions;
mod extract;
pub mod failures;
mod fake_settings;
mod handover;
pub mod health;
mod members;
pub mod migration;
mod replicas;
mod rewind;
mod script;
mod segments;
pub mod shards;
pub mod upgrade;
mod upkeep;
mod users;
pub mod voters;
mod wal_archive;
mod write_barrier;

use crate::{FakeRuntime, Faults, fake_runtime};
use async_trait::async_trait;
pub use database::Database;
use database::{append_to_log, log_length, position_of, write_db, write_log};
use fake_settings::settings_file;
use mainstay_drivers::{
    Result,
    engine::{
        AssertionQueries, Capabilities, Chunking, ClusterPeer, ConfigureOutcome, Engine,
        EngineInfo, Exposure, InstalledEngine, Node, ServiceSpec, SettingsManager,
    },
    peers::PeerPorts,
    runtime::{InstanceId, InstanceSpec, Runtime, Signal},
};
use mainstay_model::{
    Error, ErrorCode, NodeId, Time,
    cluster::ClusterMode,
    engine::{EngineCategory, Parameter},
    node::{EngineState, NodeObservation, NodeRole},
};
pub use members::GROUP;
pub use members::MEMBER;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use write_barrier::HELD;

pub use database::{read_db, read_log};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Style {
    /// Writes pause in the running process. Named `memo`, downloaded as one file.
    Pausing,
    /// Writes end with the process. Named `ledger`, downloaded as a tar.
    Halting,
}

#[derive(Clone)]
pub struct FakeEngine {
    style: Style,
    faults: Faults,
    runtime: Arc<FakeRuntime>,
    /// Serializes access to the files, which are read and written whole.
    files_lock: Arc<Mutex<()>>,
}

/// The installed versions. The older one is first, so that new clusters use it.
const VERSIONS: [&str; 2] = ["3.1.4", "4.0.1"];
const PROGRAM: &str = "/fake/bin";
/// The keys in a process's memory that block writes.
pub const PAUSES: [&str; 4] = ["paused", HELD, REFUSES, failures::HANGS];
/// The key in a process's memory while it refuses clients.
const REFUSES: &str = "refuses clients";
/// A marker file of an unfinished restore. While it exists, the server may only start isolated.
const RECOVERY: &str = "recovery";

/// Installs one engine of each style on the runtime.
pub fn create_engines(runtime: &Arc<FakeRuntime>, faults: &Faults) -> [Arc<FakeEngine>; 2] {
    let files_lock = Arc::new(Mutex::new(()));
    [Style::Pausing, Style::Halting].map(|style| {
        let engine = FakeEngine {
            style,
            faults: faults.clone(),
            runtime: Arc::clone(runtime),
            files_lock: Arc::clone(&files_lock),
        };
        let machine = Arc::downgrade(runtime);
        let program = move |spec: &InstanceSpec| match machine.upgrade() {
            Some(machine) => check_start(&machine, spec),
            None => Err("no machine".into()),
        };
        runtime.install(engine.program(), Arc::new(program));
        Arc::new(engine)
    })
}

/// Fails unless a server with this spec can start: its data must be complete and its address free.
fn check_start(machine: &FakeRuntime, spec: &InstanceSpec) -> Result<(), String> {
    let data = PathBuf::from(fake_runtime::argument(spec, "--data").unwrap_or_default());
    read_db(&data).map_err(|e| format!("no database in {}: {e}", data.display()))?;
    fake_settings::check_limits(spec)?;
    failures::refuse_broken(&data)?;
    let address = fake_runtime::argument(spec, "--listen");
    if address.is_some() && data.join(RECOVERY).exists() {
        return Err("recovery of this data was never ended".into());
    }
    let others: Vec<_> = machine.processes().into_values().filter(|p| p.runs()).collect();
    if others.iter().any(|p| address.is_some() && p.argument("--listen") == address) {
        return Err(format!("address {} is in use", address.unwrap_or_default()));
    }
    if others.iter().any(|p| p.argument("--data") == data.to_str()) {
        return Err(format!("{} is in use by another server", data.display()));
    }
    Ok(())
}

/// A running server of this engine.
struct Server {
    id: InstanceId,
    data: PathBuf,
    paused: bool,
    starting: bool,
    /// Whether the server has no network, so that it does not replicate even if it has an upstream.
    isolated: bool,
    /// Whether the server is a node of a multi-primary cluster.
    is_member: bool,
    /// The server's cluster, if that is sharded.
    shard_of: Option<String>,
}

impl FakeEngine {
    pub fn name(&self) -> &'static str {
        match self.style {
            Style::Pausing => "memo",
            Style::Halting => "ledger",
        }
    }

    fn program(&self) -> PathBuf {
        Path::new(PROGRAM).join(self.name())
    }

    /// Writes one row as a client of that node would.
    pub fn write(&self, node: &NodeId, row: &str) -> Result<()> {
        let _guard = self.files_lock.lock();
        let server = self.redirect(self.server_of(node)?, row)?;
        let db = read_db(&server.data)?;
        self.replicate()?;
        if db.upstream.is_some()
            || server.paused
            || server.is_member && !self.is_active_member(&server.id)
        {
            return Err(Error::conflict("read_only".into(), format!("{node} takes no writes")));
        }
        append_to_log(&server.data, row)?;
        self.replicate()
    }

    /// Returns the rows that a client of the node sees.
    pub fn read(&self, node: &NodeId) -> Result<Vec<String>> {
        let _guard = self.files_lock.lock();
        self.replicate()?;
        Ok(read_log(&self.server_of(node)?.data))
    }

    /// Returns whether the node accepts this login.
    pub fn log_in(&self, node: &NodeId, user: &str, password: &str) -> Result<bool> {
        let db = read_db(&self.server_of(node)?.data)?;
        Ok(db.accounts.get(user).is_some_and(|p| p == password))
    }

    fn server_of(&self, node: &NodeId) -> Result<Server> {
        let id = InstanceId(node.to_string());
        self.servers().into_iter().find(|s| s.id == id).ok_or_else(|| {
            Error::unavailable("connect".into(), format!("{node}: connection refused"))
        })
    }

    /// Returns the servers of this engine that run and respond.
    fn servers(&self) -> Vec<Server> {
        let program = self.program();
        let startup = self.faults.delay_of("engine.startup");
        let to_server = |(id, process): (InstanceId, fake_runtime::Process)| {
            let is_ours = failures::is_responsive(&process) && process.spec.program == program;
            let data = PathBuf::from(process.argument("--data")?);
            let isolated = process.argument("--listen").is_none();
            let paused = PAUSES.iter().any(|key| process.memory.contains_key(*key));
            let starting = process.since.elapsed() < startup;
            let is_member = process.argument(GROUP).is_some();
            let shard_of = process.argument(shards::SHARD_OF).map(String::from);
            is_ours.then_some(Server { id, data, paused, starting, isolated, is_member, shard_of })
        };
        self.runtime.processes().into_iter().filter_map(to_server).collect()
    }

    /// Returns the responsive server that runs on this data directory.
    fn server_on(&self, data: &Path) -> Option<Server> {
        self.servers().into_iter().find(|s| s.data == data)
    }

    /// Returns the responsive server that listens at the peer's address.
    fn server_at(&self, upstream: &ClusterPeer) -> Option<Server> {
        let address = listen_address(upstream.address, upstream.port);
        let found = self
            .runtime
            .processes()
            .into_iter()
            .find(|(_, p)| p.runs() && p.argument("--listen") == Some(&address));
        found.and_then(|(id, _)| self.servers().into_iter().find(|s| s.id == id))
    }

    /// Copies to each running replica the rows of its running upstream. It makes one pass for each
    /// server, so that rows also reach the replicas of replicas. The caller holds `files_lock`.
    fn replicate(&self) -> Result<()> {
        if self.faults.is_on("engine.replication_stopped") {
            return Ok(());
        }
        self.sync_members()?;
        let servers = self.servers();
        for _ in 0..servers.len() {
            for server in servers.iter().filter(|s| !s.isolated) {
                let mut db = read_db(&server.data)?;
                let Some(source) = db.upstream.as_ref().and_then(|u| self.server_at(u)) else {
                    continue;
                };
                let rows = read_log(&server.data);
                let upstream_rows = read_log(&source.data);
                // Rows leave a shard when their slot moves.
                if upstream_rows.starts_with(&rows) || server.shard_of.is_some() {
                    let upstream = read_db(&source.data)?;
                    if rows != upstream_rows {
                        write_log(&server.data, &upstream_rows)?;
                    }
                    db.history = upstream.history;
                    db.timeline = upstream.timeline;
                    db.name = upstream.name;
                    db.hash_slots = upstream.hash_slots;
                    if self.style == Style::Halting {
                        db.accounts = upstream.accounts;
                    }
                    write_db(&server.data, &db)?;
                }
            }
        }
        Ok(())
    }

    /// Returns how many rows a replica is behind, or `None` if its upstream is down or has another
    /// history.
    fn replica_lag(&self, data: &Path, upstream: &ClusterPeer) -> Option<u64> {
        let source = self.server_at(upstream)?;
        let rows = read_log(data);
        let upstream_rows = read_log(&source.data);
        upstream_rows.starts_with(&rows).then(|| (upstream_rows.len() - rows.len()) as u64)
    }

    fn observe(&self, node: &Node, now: Time) -> Result<NodeObservation> {
        let _guard = self.files_lock.lock();
        self.replicate()?;
        let Some(server) = self.server_on(&node.paths.data) else {
            return Ok(failures::observe_unresponsive(node, now));
        };
        let db = read_db(&server.data)?;
        // `None` on a primary, and `Some(None)` on a replica that cannot follow its upstream.
        let lag = db.upstream.as_ref().map(|u| self.replica_lag(&server.data, u));
        let mut observation = NodeObservation::unknown(now, "");
        observation.detail = (lag == Some(None))
            .then(|| "its upstream does not answer or has another history".into());
        observation.state =
            if server.starting { EngineState::Starting } else { EngineState::Ready };
        observation.role =
            Some(if db.upstream.is_some() { NodeRole::Replica } else { NodeRole::Primary });
        observation.position = Some(position_of(&db, log_length(&server.data)));
        observation.link_up = lag.map(|l| l.is_some());
        observation.lag_bytes = lag.flatten();
        observation.connections = Some(0);
        observation.replicas = self.followers(node);
        observation.shard = shards::state(&server, &db);
        observation.pending_settings = self.pending_settings(&server.id, node);
        Ok(observation)
    }

    /// Returns the node IDs of the running replicas of `node`.
    fn followers(&self, node: &Node) -> Vec<String> {
        let follows = |s: &Server| {
            read_db(&s.data)
                .ok()?
                .upstream
                .filter(|u| u.node == node.plan.id)
                .map(|_| s.id.0.clone())
        };
        self.servers().iter().filter_map(follows).collect()
    }

    /// Changes `db.json` of a node, whether it runs or not.
    fn change(&self, data: &Path, change: impl FnOnce(&mut Database)) -> Result<()> {
        let _guard = self.files_lock.lock();
        let mut db = read_db(data)?;
        change(&mut db);
        write_db(data, &db)?;
        self.replicate()
    }

    fn change_upstream(
        &self,
        upstream: &ClusterPeer,
        change: impl FnOnce(&mut Database),
    ) -> Result<()> {
        match self.server_at(upstream) {
            Some(source) => self.change(&source.data, change),
            None => Err(Error::unavailable(
                ErrorCode::Upstream,
                format!("{} does not answer", upstream.name),
            )),
        }
    }
}

fn listen_address(address: std::net::IpAddr, port: u16) -> String {
    std::net::SocketAddr::new(address, port).to_string()
}

/// Returns the password of each enabled account in the node's plan.
fn accounts_of(node: &Node) -> BTreeMap<String, String> {
    let accounts = &node.plan.accounts;
    let others = accounts
        .users
        .iter()
        .filter(|other| !other.user.disabled)
        .map(|other| (other.user.name.as_str(), &other.password));
    others
        .chain([(accounts.user.user.as_str(), &accounts.user.password), ("admin", &accounts.admin)])
        .map(|(user, password)| (user.into(), password.reveal().into()))
        .collect()
}

#[async_trait]
impl Engine for FakeEngine {
    fn info(&self) -> EngineInfo {
        let pausing = self.style == Style::Pausing;
        EngineInfo {
            name: self.name(),
            title: if pausing { "Memo" } else { "Ledger" },
            category: EngineCategory::Databases,
            purpose: "Lines of text, for tests.",
            default_port: if pausing { 7001 } else { 7002 },
            modes: if pausing {
                &ClusterMode::SELECTABLE
            } else {
                &[ClusterMode::Single, ClusterMode::PrimaryReplica]
            },
            install_hint: "it comes with the testkit",
            chunking: Chunking::Fixed(64 * 1024),
            url_scheme: self.name(),
            tls_url: "tls://{}",
            download_extension: if pausing { "log" } else { "tar.zst" },
            peer_ports: Some(PeerPorts::NONE),
            patch_numbers: pausing.then_some(1),
            migration: migration::profile,
            ..EngineInfo::DEFAULT
        }
    }

    async fn discover(&self, _: &dyn Runtime, _: &[PathBuf]) -> Vec<InstalledEngine> {
        if self.faults.before("engine.discover").await.is_err() {
            return vec![];
        }
        let installed = |version: &str| InstalledEngine {
            version: version.into(),
            bin_dir: PROGRAM.into(),
            user: None,
            env: BTreeMap::new(),
        };
        VERSIONS.map(installed).into()
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        if let Err(e) = self.faults.before("engine.probe").await {
            return NodeObservation::unknown(now, e.message);
        }
        self.observe(node, now).unwrap_or_else(|e| NodeObservation::unknown(now, e.message))
    }

    async fn after_start(&self, _: &Node) -> Result<()> {
        self.faults.before("engine.started").await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            rewind: Some(self),
            backups: Some(self),
            accounts: (!self.is_attached()).then_some(self),
            incremental: Some(self),
            write_barrier: Some(self),
            assertion_queries: Some(self),
            wal_archive: (self.style == Style::Halting || self.faults.is_on(shards::ARCHIVES))
                .then_some(self),
            console: Some(self),
            extensions: Some(self),
            extract: Some(self),
            upgrades: Some(self),
            minor_upgrades: self.faults.is_on(upgrade::HAS_LEVEL).then_some(self),
            maintenance: Some(self),
            health: self.faults.is_on(health::TOO_FEW_COPIES).then_some(self),
            users: Some(self),
            databases: Some(self),
            scripts: Some(self),
            migration: Some(self),
            attached: self.is_attached().then_some(self),
            multi_primary: (self.style == Style::Pausing).then_some(self),
            sharding: (self.style == Style::Pausing).then_some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for FakeEngine {
    fn parameters(&self, _: &str) -> Vec<Parameter> {
        if self.is_attached() { attached::parameters() } else { fake_settings::parameters() }
    }

    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        self.faults.before("engine.configure").await?;
        let wanted = settings_file(node);
        let old = std::fs::read_to_string(&wanted.path).unwrap_or_default();
        let new = String::from_utf8_lossy(&wanted.content).into_owned();
        if old == new {
            return Ok(ConfigureOutcome::Unchanged);
        }
        node.runtime.put_files(node.installed.user.as_deref(), vec![wanted]).await?;
        // `shelves` is the only setting that needs a restart.
        let shelves =
            |text: &str| text.lines().find(|l| l.starts_with("shelves")).map(String::from);
        if shelves(&old) != shelves(&new) {
            return Ok(ConfigureOutcome::RestartNeeded);
        }
        node.runtime.reload(&InstanceId(node.plan.id.to_string())).await?;
        self.faults.after("engine.configure")?;
        Ok(ConfigureOutcome::Reloaded)
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        Ok(self.in_force(node))
    }
}

#[async_trait]
impl mainstay_drivers::engine::ManagedServer for FakeEngine {
    fn service_revision(&self) -> u32 {
        1
    }

    fn service(&self, node: &Node) -> ServiceSpec {
        let mut args = vec!["--data".into(), node.paths.data.to_string_lossy().into_owned()];
        match node.exposure {
            Exposure::Served => {
                args.extend(["--listen".into(), listen_address(node.plan.address, node.plan.port)])
            }
            Exposure::Isolated => args.push("--isolated".into()),
        }
        if node.plan.peers.is_some() && node.exposure == Exposure::Served {
            args.extend([GROUP.into(), node.plan.cluster.to_string()]);
        }
        if node.plan.shard.is_some() && node.exposure == Exposure::Served {
            args.extend([shards::SHARD_OF.into(), node.plan.cluster.to_string()]);
        }
        args.extend(fake_settings::arguments(node));
        let spec = InstanceSpec {
            program: self.program(),
            args,
            env: BTreeMap::new(),
            working_dir: node.paths.root.clone(),
            user: node.installed.user.clone(),
            log_file: node.paths.log.join("fake.log"),
            stop_signal: Signal::Term,
            grace: Duration::from_secs(5),
            restarts: 3,
            offline: node.exposure == Exposure::Isolated,
            background: false,
            lock_files: vec![],
            slow_log_file: None,
            sandbox: None,
        };
        ServiceSpec { files: vec![settings_file(node)], spec, ready_within: Duration::ZERO }
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        self.faults.before("engine.bootstrap").await?;
        if node.paths.data.join("db.json").exists() {
            return Ok(());
        }
        write_log(&node.paths.data, &[])?;
        self.faults.before("engine.bootstrap.half").await?;
        let db = Database {
            history: node.plan.id.to_string(),
            timeline: 1,
            accounts: [("admin".to_string(), node.plan.accounts.admin.reveal().to_string())].into(),
            name: node.plan.accounts.user.database.clone(),
            ..Database::default()
        };
        write_db(&node.paths.data, &db)?;
        self.faults.after("engine.bootstrap")
    }
}

#[async_trait]
impl AssertionQueries for FakeEngine {
    fn syntax(&self) -> &'static str {
        "`count`, or the beginning of rows"
    }

    async fn run_query(&self, node: &Node, query: &str, _: Duration) -> Result<String> {
        self.faults.before("engine.ask").await?;
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        let rows = read_log(&server.data);
        match query {
            "count" => Ok(rows.len().to_string()),
            "?" => Err(Error::failed(ErrorCode::EngineRefused, "what is that?")),
            prefix => Ok(rows
                .into_iter()
                .filter(|r| r.starts_with(prefix))
                .collect::<Vec<_>>()
                .join("\n")),
        }
    }
}
