//! The engine contract: how one kind of database is set up, monitored, failed over, backed up and
//! restored. An engine runs inside the agent, on the host of the server processes.
//!
//! An engine makes no decisions about a cluster: the control plane chooses the calls and their
//! order.

use crate::{
    Result,
    attached::Attached,
    browse::Browse,
    console::Console,
    disk_limits::DiskLimits,
    extract::Extract,
    health::HealthChecks,
    migration::Migration,
    multi_primary::MultiPrimary,
    pooler::Pooler,
    rewind::Rewind,
    runtime::Runtime,
    script::Scripts,
    server_log::LogFormat,
    sessions::Sessions,
    sharding::Sharding,
    synchronous::Synchronous,
    upgrade::Upgrades,
    upkeep::Upkeep,
    users::{Databases, Slots, Users},
    wal_archive::WalArchive,
    workload::Workload,
};
pub use crate::{
    abilities::{
        ANSWER_BYTES, AccountKeeper, AssertionQueries, Certificates, Consistency, Extensions, Held,
        Incremental, NOT_THERE,
    },
    backups::{Backups, Restore, Seeds, StoppedBackups},
    failover::{Failover, LogTaken, WritesStopped},
    info::{Chunking, Clients, Info, WireProtocol},
    node::{
        Exposure, Installed, Isolation, Node, NodePlan, PROBE_TIMEOUT, Paths, Service, ShardPlan,
        Target, Upstream,
    },
    server::{Replicas, Server},
    settings::{Configured, Need, Resource, Settings, Share},
};
use async_trait::async_trait;
use mainstay_model::{Error, ErrorCode, Time, node::Observed};
use std::path::PathBuf;

#[async_trait]
pub trait Engine: Settings {
    fn info(&self) -> Info;

    /// Finds the versions installed on this machine, newest first. Searches well-known paths and
    /// the directories in `extra` (unpacked packages). An empty list is not an error.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed>;

    /// Observes the running instance. Never fails: what cannot be determined is reported as
    /// unknown. Ends within [`PROBE_TIMEOUT`].
    async fn probe(&self, node: &Node, now: Time) -> Observed;

    /// Applies state that exists only at run time, such as a Redis replica's `masterauth`. Called
    /// as soon as a started primary or replica is ready, and again while a probe reports `trouble`.
    async fn started(&self, _node: &Node) -> Result<()> {
        Ok(())
    }

    fn abilities(&self) -> Abilities<'_>;
}

/// The optional capabilities of an engine; `None` means unsupported. The capabilities in the API
/// are derived from it.
#[derive(Default)]
pub struct Abilities<'a> {
    /// `None` for a cluster that is [`attached`](Self::attached).
    pub server: Option<&'a dyn Server>,
    pub replicas: Option<&'a dyn Replicas>,
    pub failover: Option<&'a dyn Failover>,
    pub rewind: Option<&'a dyn Rewind>,
    pub backups: Option<&'a dyn Backups>,
    pub accounts: Option<&'a dyn AccountKeeper>,
    pub certificates: Option<&'a dyn Certificates>,
    pub incremental: Option<&'a dyn Incremental>,
    pub consistency: Option<&'a dyn Consistency>,
    pub assertion_queries: Option<&'a dyn AssertionQueries>,
    pub wal_archive: Option<&'a dyn WalArchive>,
    pub disk_limits: Option<&'a dyn DiskLimits>,
    pub console: Option<&'a dyn Console>,
    pub extensions: Option<&'a dyn Extensions>,
    pub extract: Option<&'a dyn Extract>,
    pub upgrades: Option<&'a dyn Upgrades>,
    pub upkeep: Option<&'a dyn Upkeep>,
    pub scripts: Option<&'a dyn Scripts>,
    pub migration: Option<&'a dyn Migration>,
    pub synchronous: Option<&'a dyn Synchronous>,
    pub pooler: Option<&'a dyn Pooler>,
    pub sessions: Option<&'a dyn Sessions>,
    pub attached: Option<&'a dyn Attached>,
    pub multi_primary: Option<&'a dyn MultiPrimary>,
    pub sharding: Option<&'a dyn Sharding>,
    pub users: Option<&'a dyn Users>,
    pub databases: Option<&'a dyn Databases>,
    pub slots: Option<&'a dyn Slots>,
    pub workload: Option<&'a dyn Workload>,
    pub health: Option<&'a dyn HealthChecks>,
    pub browse: Option<&'a dyn Browse>,
    pub log_format: Option<&'a dyn LogFormat>,
}

impl dyn Engine + '_ {
    pub fn server(&self) -> Result<&dyn Server> {
        let sentence = || {
            format!(
                "Mainstay does not run {}; `mainstay restore steps` leads through a restore",
                self.info().title
            )
        };
        self.abilities().server.ok_or_else(|| Error::conflict(ErrorCode::Attached, sentence()))
    }

    pub fn replicas(&self) -> Result<&dyn Replicas> {
        self.abilities().replicas.ok_or_else(|| {
            Error::conflict(
                ErrorCode::NoReplicas,
                format!("{} has no replicas in Mainstay", self.info().title),
            )
        })
    }

    /// Returns the files and the process with which the node can start now.
    pub async fn service_for(&self, node: &Node) -> Result<Service> {
        let server = self.server()?;
        Ok(server.service(&server.startable(node).await?))
    }
}
