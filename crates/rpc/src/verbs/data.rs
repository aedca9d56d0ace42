//! Plain data in the arguments and replies of verbs.

use mainstay_drivers::{
    engine::{Chunking, NodePlan},
    notifier::NotifierSpec,
    runtime::{HostFacts, Usage},
    storage::{RepositoryRef, Stored},
};
use mainstay_model::{
    BackupId, HostId, NodeId, ProjectId, Time,
    assertion::Assertion,
    backup::{Check, Facts},
    engine::EngineEntry,
    node::{Observed, Position, PositionUnit},
    restore::DeltaBytes,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

/// An earlier good backup that a new one may be built on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildOn {
    pub backup: BackupId,
    /// Its snapshot in each of the repositories that are written to, in their order.
    pub snapshots: Vec<Option<String>>,
}

/// The primary of a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardSource {
    pub number: u32,
    pub plan: NodePlan,
    /// `None` is the first host.
    pub host: Option<HostId>,
}

/// When a replica that is read from is left alone for a while.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LagLimits {
    /// What it follows.
    pub primary: NodePlan,
    /// How far it may be behind. It is read from again at half of that.
    pub lag_bytes: u64,
    pub lag_seconds: f64,
    /// How long a pause lasts at most.
    pub wait_seconds: u64,
}

/// Captures that have one point together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBarrier {
    pub id: String,
    /// How many captures there are.
    pub members: usize,
    /// How long the first waits at most for the last to begin.
    pub gather_ms: u64,
    /// How long writes may be held at most.
    pub hold_ms: u64,
}

/// What is asked of a throw-away instance beside what every restore is checked for.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Drill {
    pub assertions: Vec<Assertion>,
}

/// The log a restore replays.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Replay {
    pub until: Time,
    /// Whether `until` only stands for the end of the archive.
    #[serde(default)]
    pub is_end: bool,
    /// Where the parts lie; it need not be where the backup does.
    pub repository: RepositoryRef,
    /// Their snapshots, oldest first.
    pub parts: Vec<String>,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeptLog {
    pub position: Position,
    /// Up to when `position` is everything; `None` where the spool is behind.
    pub at: Option<Time>,
    pub broken: Option<String>,
    pub spool_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredLog {
    pub stored: Stored,
    pub from: u64,
    pub to: Position,
    pub until: Time,
    pub first: String,
    pub last: String,
    pub pieces: u64,
    /// `None` where the garbage is still to be removed.
    #[serde(default)]
    pub garbage: Option<Deleted>,
}

/// What became of a deletion that did not fail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// Why the storage refused the deletion.
    #[serde(default)]
    pub stays: Option<String>,
}

/// A copy of the control plane.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredCopy {
    pub stored: Stored,
    /// Why older ones than are kept stay.
    #[serde(default)]
    pub stays: Option<String>,
}

/// The reply of verbs whose success says it all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Description {
    pub version: String,
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    /// The process ID of a gateway that an older version has started.
    #[serde(default)]
    pub old_gateway: Option<i32>,
    pub host_name: String,
    pub host: HostFacts,
    pub engines: Vec<EngineEntry>,
    /// `127.A.B.0`: the block node and endpoint addresses are drawn from.
    pub block: IpAddr,
    pub runtime: String,
    pub storage_kinds: Vec<String>,
    /// By engine name, for every engine in the list, available or not.
    pub facts: BTreeMap<String, EngineFacts>,
}

/// Of hosts that do not name theirs.
pub(super) fn first_protocol() -> u32 {
    1
}

/// What a host needs to send the alert that the first host is silent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    /// The names of the first host and of this one.
    pub first: String,
    pub own: String,
    /// The other host that watches, and whether that one sends first.
    pub partner: Option<(HostId, bool)>,
    pub channels: Vec<WatchChannel>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WatchChannel {
    pub project: ProjectId,
    pub spec: NotifierSpec,
    pub wants_resolved: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostReport {
    /// For how long the control plane has not called, at most since the agent started.
    pub first_host_silent_seconds: u32,
    /// `None` without an etcd.
    pub etcd_answers: Option<bool>,
    pub nodes: Vec<ReportedNode>,
    pub primaries: Vec<ReportedPrimary>,
    /// The host's address, while this machine lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_address: Option<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedNode {
    pub name: String,
    pub cluster: String,
    pub is_fenced: bool,
    pub seen: Observed,
}

/// The primary of a cluster with automatic failover, as etcd last named it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedPrimary {
    pub name: String,
    /// Of its host.
    pub address: Option<IpAddr>,
    /// False during a failover.
    pub is_open: bool,
    /// The primaries that it has replaced, as far as the control plane has not dealt with them.
    pub replaced: Vec<String>,
}

/// What the control plane needs to know of an engine and users do not see.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EngineFacts {
    pub chunking: Chunking,
    pub url_scheme: String,
    /// As the engine has it; empty where an older agent does not say.
    #[serde(default)]
    pub tls_url: String,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub unverified_tls_url: String,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub needs_tls: bool,
    /// Whether its nodes speak TLS with clients themselves, and so need certificates.
    #[serde(default)]
    pub has_node_certificates: bool,
    #[serde(default)]
    pub login_note: Option<String>,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub public_url_setting: Option<String>,
    /// What follows a URL with several hosts, if the engine's clients accept one.
    #[serde(default)]
    pub multi_host_options: Option<String>,
    #[serde(default)]
    pub position_unit: PositionUnit,
    pub download_extension: String,
    /// Whether database users are stored with the data, so that a restore brings them back.
    #[serde(default)]
    pub users_in_data: bool,
    /// The settings that a replication user needs.
    #[serde(default)]
    pub replication_settings: BTreeMap<String, String>,
    /// Settings that all nodes must have alike.
    #[serde(default)]
    pub shared_settings: Vec<String>,
    /// Whether its point can be decided together with others'.
    pub consistent: bool,
    /// Whether no node of a cluster serves before a majority runs.
    #[serde(default)]
    pub votes: bool,
    /// Whether it has declared its ports between nodes, so that they can be on different hosts in every mode.
    #[serde(default)]
    pub has_peer_ports: bool,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub partitions_data: bool,
    /// What a user's question about the data is, for people; nothing where none can be asked.
    #[serde(default)]
    pub questions: Option<String>,
    #[serde(default)]
    pub clients: mainstay_drivers::engine::Clients,
    /// Whether a backup is restored only with the very version that made it.
    #[serde(default)]
    pub pinned: bool,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub oldest_version: Option<String>,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub volatile_tables: Option<String>,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub logs_whole_seconds: bool,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub series_numbers: usize,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub patch_numbers: Option<usize>,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub end_of_life: BTreeMap<String, String>,
    /// Other engines whose backups it restores too.
    #[serde(default)]
    pub reads_backups_of: Vec<String>,
    /// Of an attached engine: how many completed and how many failed backups a new cluster keeps.
    #[serde(default)]
    pub keeps: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountNames {
    pub user: String,
    pub database: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundPort {
    pub port: u16,
    pub holder: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ActedLast {
    /// The highest generation that acted on a node.
    pub generation: i64,
    /// The nodes there are: their names by their ids.
    pub nodes: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeUsageReply {
    pub usage: Usage,
    pub data_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Disk {
    /// Where it is mounted.
    pub path: PathBuf,
    pub total_bytes: u64,
    /// What users other than root can still write.
    pub free_bytes: u64,
    /// Whose data lie on it.
    pub nodes: Vec<NodeId>,
    /// Of the directories that were asked for.
    pub places: Vec<PathBuf>,
    /// Kept aside on it, and not counted as free.
    pub reserve_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Given {
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    pub nodes: BTreeMap<String, NodeMeasured>,
    /// The machine, with the file system of the agent's own data.
    #[serde(default)]
    pub host: Option<HostFacts>,
    /// Through this host's gateway, by the address of the node.
    #[serde(default)]
    pub traffic: BTreeMap<String, mainstay_model::route::Traffic>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FoundQueries {
    pub queries: Vec<mainstay_model::workload::QueryStats>,
    /// The first and last moment that the figures cover. `None` if nothing was recorded in the period.
    pub covers: Option<(Time, Time)>,
    /// The `NAME=VALUE` that turns recording on, if it is off.
    pub needs_setting: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeMeasured {
    pub usage: Usage,
    /// Of the machine it runs on and of the file system that its data lie on.
    pub host: HostFacts,
    #[serde(default)]
    pub rates: mainstay_model::workload::Rates,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Locked {
    pub until: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verified {
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RestoredBeside {
    pub checks: Vec<Check>,
    pub facts: Facts,
    pub bytes: u64,
    pub seconds: f64,
    /// From the start of the isolated engine until it answered.
    pub start_seconds: f64,
    /// Of a drill: what the engine's own tools, its log and the user's assertions say. Those that failed
    /// are among them.
    #[serde(default)]
    pub proof: Vec<Check>,
    /// Of the drill of a shard: its answers to the assertions that name no key, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<String, String>,
    /// `None` unless the restore began with existing files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<DeltaBytes>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EtcdHealth {
    /// On this host.
    pub is_installed: bool,
    /// Whether each member answers this host, and is part of a majority.
    pub members: BTreeMap<String, bool>,
    /// Why the first one that does not answer does not.
    pub silence: Option<String>,
    /// Whether a member has older data than it had.
    #[serde(default)]
    pub is_set_back: bool,
    /// Why it cannot be relied on though it answers.
    pub doubt: Option<String>,
    /// The life of etcd that this host is in. An older host does not say.
    #[serde(default)]
    pub life: Option<i64>,
}
