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
    objects::ObjectLister,
    pooler::Pooler,
    rewind::Rewinder,
    runtime::Runtime,
    script::ScriptRunner,
    server_log::LogFormat,
    sessions::SessionHandover,
    sharding::Sharding,
    synchronous::SyncReplication,
    upgrade::{MinorUpgrades, Upgrades},
    users::{DatabaseManager, SlotManager, UserManager},
    volatile::VolatileData,
    wal_archive::WalArchiver,
    workload::{QueryAnalyzer, WorkloadInspector},
};
pub use crate::{
    backups::{Backups, ColdBackups, ReplicaSeeding, RestoreHooks},
    capabilities::{
        AccountManager, AssertionQueries, Extensions, IncrementalBackups, MAX_RESULT_BYTES,
        NOT_THERE, NodeCertificates, WriteBarrier, WriteHold,
    },
    failover::{FailoverControl, SalvagedWal, WritesStopped},
    info::{
        Chunking, ClientRouting, EngineInfo, ExtraEndpoint, LoginProgress, LoginReader,
        WireProtocol,
    },
    node::{
        ClusterPeer, Exposure, ExtensionFaults, InstalledEngine, Isolation, Node, NodePaths,
        NodePlan, PROBE_TIMEOUT, ServiceSpec, ShardPlan, TargetCluster,
    },
    server::{ManagedServer, Replicas},
    settings::{ConfigureOutcome, Resource, ResourceNeed, ResourceShare, SettingsManager},
};
use async_trait::async_trait;
use mainstay_model::{ActionKind, Error, ErrorCode, Time, node::NodeObservation};
use std::path::PathBuf;

/// The driver for one kind of database, such as PostgreSQL. It runs inside the agent.
#[async_trait]
pub trait Engine: SettingsManager {
    /// The engine's static properties, such as its name and default port.
    fn info(&self) -> EngineInfo;

    /// Finds the versions installed on this machine, newest first. Searches well-known paths and
    /// the directories in `extra` (unpacked packages). An empty list is not an error.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine>;

    /// Observes the running instance. Never fails: what cannot be determined is reported as
    /// unknown. Ends within [`PROBE_TIMEOUT`].
    async fn probe(&self, node: &Node, now: Time) -> NodeObservation;

    /// Applies state that exists only at run time, such as a Redis replica's `masterauth`. Called
    /// as soon as a started primary or replica is ready, and again while the health probe reports
    /// that this state is wrong (`post_start_problem`).
    async fn after_start(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    /// The optional features that this engine implements.
    fn capabilities(&self) -> Capabilities<'_>;
}

/// The optional capabilities of an engine; `None` means unsupported. The capabilities in the API
/// are derived from it.
#[derive(Default)]
pub struct Capabilities<'a> {
    /// Initializes and runs the engine's server. `None` for a cluster that is
    /// [`attached`](Self::attached).
    pub server: Option<&'a dyn ManagedServer>,
    /// Adds and removes replicas.
    pub replicas: Option<&'a dyn Replicas>,
    /// Moves the primary role to a replica, in a switchover or failover.
    pub failover: Option<&'a dyn FailoverControl>,
    /// Turns a former primary into a replica without a full copy, like `pg_rewind`.
    pub rewind: Option<&'a dyn Rewinder>,
    /// Reads a node's data for a backup, and restores it.
    pub backups: Option<&'a dyn Backups>,
    /// Creates the cluster's database accounts and sets their passwords.
    pub accounts: Option<&'a dyn AccountManager>,
    /// Installs TLS certificates on nodes that terminate TLS themselves.
    pub certificates: Option<&'a dyn NodeCertificates>,
    /// Makes backups that read only what changed since a base backup.
    pub incremental: Option<&'a dyn IncrementalBackups>,
    /// Briefly blocks writes, so that several clusters are backed up at one consistent point.
    pub write_barrier: Option<&'a dyn WriteBarrier>,
    /// Runs a user's read-only queries that check the data (assertions), as in restore tests.
    pub assertion_queries: Option<&'a dyn AssertionQueries>,
    /// Archives and replays WAL for point-in-time recovery.
    pub wal_archive: Option<&'a dyn WalArchiver>,
    /// Limits the disk space of WAL and temporary files.
    pub disk_limits: Option<&'a dyn DiskLimits>,
    /// Runs a user's statements interactively.
    pub console: Option<&'a dyn Console>,
    /// Lists, creates and drops database extensions.
    pub extensions: Option<&'a dyn Extensions>,
    /// Copies one table, database or set of keys from a backup into a running cluster.
    pub extract: Option<&'a dyn Extractor>,
    /// Converts the data for a newer version of the engine.
    pub upgrades: Option<&'a dyn Upgrades>,
    /// Goes to another minor version node by node, and raises the feature level afterwards.
    pub minor_upgrades: Option<&'a dyn MinorUpgrades>,
    /// Does routine repairs on a running server, and reindexes after collation changes.
    pub maintenance: Option<&'a dyn ServerMaintenance>,
    /// Runs a user's script, such as for masking, on restored data before clients can connect.
    pub scripts: Option<&'a dyn ScriptRunner>,
    /// Imports data from an external database or a dump.
    pub migration: Option<&'a dyn Migrator>,
    /// Configures and monitors synchronous replication.
    pub synchronous: Option<&'a dyn SyncReplication>,
    /// Configures the engine's connection pooler, such as PgBouncer.
    pub pooler: Option<&'a dyn Pooler>,
    /// Moves open client sessions to the new primary in a switchover.
    pub sessions: Option<&'a dyn SessionHandover>,
    /// The extra methods for attached clusters, which Mainstay does not run, but only backs up.
    pub attached: Option<&'a dyn AttachedBackups>,
    /// Manages the members of clusters in which every node accepts writes.
    pub multi_primary: Option<&'a dyn MultiPrimary>,
    /// Forms sharded clusters, and moves hash slots between their shards.
    pub sharding: Option<&'a dyn Sharding>,
    /// Manages additional database users.
    pub users: Option<&'a dyn UserManager>,
    /// Lists, creates and drops databases.
    pub databases: Option<&'a dyn DatabaseManager>,
    /// Manages the replication slots of change data capture consumers.
    pub slots: Option<&'a dyn SlotManager>,
    /// Reports a running server's sessions, query statistics and sizes.
    pub workload: Option<&'a dyn WorkloadInspector>,
    /// Plans queries, and advises on indexes.
    pub query_plans: Option<&'a dyn QueryAnalyzer>,
    /// Lists topics, queues or indices with their figures.
    pub objects: Option<&'a dyn ObjectLister>,
    /// Runs the health checks that cost too much for each probe.
    pub health: Option<&'a dyn HealthChecks>,
    /// Reads tables and keys page by page for the data browser.
    pub browse: Option<&'a dyn DataBrowser>,
    /// Finds the rows or messages that a stop, a promotion or a backup would not keep.
    pub volatile: Option<&'a dyn VolatileData>,
    /// Parses and redacts the server's log.
    pub log_format: Option<&'a dyn LogFormat>,
}

impl dyn Engine + '_ {
    /// The interface that initializes and runs this engine's servers, or an error if Mainstay only
    /// backs them up.
    pub fn server(&self) -> Result<&dyn ManagedServer> {
        self.capabilities().server.ok_or_else(|| {
            let steps = ActionKind::ShowRestoreSteps.action();
            let title = self.info().title;
            let message = format!("Mainstay does not run {title}; {steps} leads through a restore");
            Error::conflict(ErrorCode::Attached, message).with_action(steps)
        })
    }

    /// The interface that adds and removes replicas, or an error if the engine has no replicas.
    pub fn replicas(&self) -> Result<&dyn Replicas> {
        self.capabilities().replicas.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoReplicas,
                format!("{} has no replicas in Mainstay", self.info().title),
            )
        })
    }

    /// Prepares the node's start, which may update its configuration files, and returns the files
    /// to write and the server process to run.
    pub async fn service_for(&self, node: &Node) -> Result<ServiceSpec> {
        let server = self.server()?;
        Ok(server.service(&server.prepare_start(node).await?))
    }
}
