//! The engine contract: how one kind of database is set up, monitored, failed over, backed up and
//! restored. An engine runs inside the agent, on the host of the server processes.
//!
//! An engine makes no decisions about a cluster: the control plane chooses the calls and their
//! order.

use crate::{
    Result,
    attached::AttachedBackups,
    browse::DataBrowser,
    console::Console,
    disk_limits::DiskLimits,
    extract::Extractor,
    health::HealthChecks,
    maintenance::ServerMaintenance,
    migration::Migrator,
    multi_primary::MultiPrimary,
    pooler::Pooler,
    rewind::Rewinder,
    runtime::Runtime,
    script::ScriptRunner,
    server_log::LogFormat,
    sessions::SessionHandover,
    sharding::Sharding,
    synchronous::SyncReplication,
    upgrade::Upgrades,
    users::{DatabaseManager, SlotManager, UserManager},
    wal_archive::WalArchiver,
    workload::WorkloadInspector,
};
pub use crate::{
    backups::{Backups, ColdBackups, ReplicaSeeding, RestoreHooks},
    capabilities::{
        AccountManager, AssertionQueries, Extensions, IncrementalBackups, MAX_RESULT_BYTES,
        NOT_THERE, NodeCertificates, WriteBarrier, WriteHold,
    },
    failover::{FailoverControl, SalvagedWal, WritesStopped},
    info::{Chunking, ClientRouting, EngineInfo, WireProtocol},
    node::{
        ClusterPeer, Exposure, InstalledEngine, Isolation, Node, NodePaths, NodePlan,
        PROBE_TIMEOUT, ServiceSpec, ShardPlan, TargetCluster,
    },
    server::{ManagedServer, Replicas},
    settings::{ConfigureOutcome, Resource, ResourceNeed, ResourceShare, SettingsManager},
};
use async_trait::async_trait;
use mainstay_model::{Error, ErrorCode, Time, node::NodeObservation};
use std::path::PathBuf;

#[async_trait]
pub trait Engine: SettingsManager {
    fn info(&self) -> EngineInfo;

    /// Finds the versions installed on this machine, newest first. Searches well-known paths and
    /// the directories in `extra` (unpacked packages). An empty list is not an error.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine>;

    /// Observes the running instance. Never fails: what cannot be determined is reported as
    /// unknown. Ends within [`PROBE_TIMEOUT`].
    async fn probe(&self, node: &Node, now: Time) -> NodeObservation;

    /// Applies state that exists only at run time, such as a Redis replica's `masterauth`. Called
    /// as soon as a started primary or replica is ready, and again while a probe reports `trouble`.
    async fn after_start(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    fn capabilities(&self) -> Capabilities<'_>;
}

/// The optional capabilities of an engine; `None` means unsupported. The capabilities in the API
/// are derived from it.
#[derive(Default)]
pub struct Capabilities<'a> {
    /// `None` for a cluster that is [`attached`](Self::attached).
    pub server: Option<&'a dyn ManagedServer>,
    pub replicas: Option<&'a dyn Replicas>,
    pub failover: Option<&'a dyn FailoverControl>,
    pub rewind: Option<&'a dyn Rewinder>,
    pub backups: Option<&'a dyn Backups>,
    pub accounts: Option<&'a dyn AccountManager>,
    pub certificates: Option<&'a dyn NodeCertificates>,
    pub incremental: Option<&'a dyn IncrementalBackups>,
    pub write_barrier: Option<&'a dyn WriteBarrier>,
    pub assertion_queries: Option<&'a dyn AssertionQueries>,
    pub wal_archive: Option<&'a dyn WalArchiver>,
    pub disk_limits: Option<&'a dyn DiskLimits>,
    pub console: Option<&'a dyn Console>,
    pub extensions: Option<&'a dyn Extensions>,
    pub extract: Option<&'a dyn Extractor>,
    pub upgrades: Option<&'a dyn Upgrades>,
    pub maintenance: Option<&'a dyn ServerMaintenance>,
    pub scripts: Option<&'a dyn ScriptRunner>,
    pub migration: Option<&'a dyn Migrator>,
    pub synchronous: Option<&'a dyn SyncReplication>,
    pub pooler: Option<&'a dyn Pooler>,
    pub sessions: Option<&'a dyn SessionHandover>,
    pub attached: Option<&'a dyn AttachedBackups>,
    pub multi_primary: Option<&'a dyn MultiPrimary>,
    pub sharding: Option<&'a dyn Sharding>,
    pub users: Option<&'a dyn UserManager>,
    pub databases: Option<&'a dyn DatabaseManager>,
    pub slots: Option<&'a dyn SlotManager>,
    pub workload: Option<&'a dyn WorkloadInspector>,
    pub health: Option<&'a dyn HealthChecks>,
    pub browse: Option<&'a dyn DataBrowser>,
    pub log_format: Option<&'a dyn LogFormat>,
}

impl dyn Engine + '_ {
    pub fn server(&self) -> Result<&dyn ManagedServer> {
        let sentence = || {
            format!(
                "Mainstay does not run {}; `mainstay restore steps` leads through a restore",
                self.info().title
            )
        };
        self.capabilities().server.ok_or_else(|| Error::conflict(ErrorCode::Attached, sentence()))
    }

    pub fn replicas(&self) -> Result<&dyn Replicas> {
        self.capabilities().replicas.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoReplicas,
                format!("{} has no replicas in Mainstay", self.info().title),
            )
        })
    }

    /// Returns the files and the process with which the node can start now.
    pub async fn service_for(&self, node: &Node) -> Result<ServiceSpec> {
        let server = self.server()?;
        Ok(server.service(&server.prepare_start(node).await?))
    }
}
