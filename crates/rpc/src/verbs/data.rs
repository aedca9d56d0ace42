//! Plain data in the arguments and replies of verbs.

use mainstay_drivers::{
    engine::{Chunking, NodePlan},
    notifier::NotifierSpec,
    runtime::{HostResources, ResourceUsage},
    storage::{RepositoryRef, StoredSnapshot},
};
use mainstay_model::{
    BackupId, HostId, NodeId, ProjectId, Time,
    assertion::Assertion,
    backup::{BackupMetadata, Check},
    engine::EngineEntry,
    node::{NodeObservation, PositionUnit, WalPosition},
    restore::DeltaBytes,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

/// An earlier good backup to use as the base of an incremental one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementalBase {
    pub backup: BackupId,
    /// The backup's snapshot in each of the target repositories, in their order.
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

/// The replication lag at which a backup from a replica pauses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LagLimits {
    /// The replica's primary.
    pub primary: NodePlan,
    /// The largest allowed lag. Reading resumes at half of it.
    pub lag_bytes: u64,
    pub lag_seconds: f64,
    /// The longest time that one pause may last.
    pub wait_seconds: u64,
}

/// The barrier that gives several captures one common point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBarrier {
    pub id: String,
    /// How many captures there are.
    pub members: usize,
    /// How long the first capture waits at most for the last one to begin.
    pub gather_ms: u64,
    /// How long writes may be held at most.
    pub hold_ms: u64,
}

/// The options of a restore test: what is checked in addition to the checks of every restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RestoreTestOptions {
    pub assertions: Vec<Assertion>,
}

/// The WAL to replay in a point-in-time restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WalReplay {
    /// The recovery target time.
    pub until: Time,
    /// Whether the target is the end of the archive, for which `until` is only a stand-in.
    #[serde(default)]
    pub is_end: bool,
    /// The repository of the WAL archive, which may differ from that of the backup.
    pub repository: RepositoryRef,
    /// The snapshots of the archive's parts, oldest first.
    pub parts: Vec<String>,
    pub bytes: u64,
}

/// The state of a cluster's WAL spool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpoolStatus {
    /// All WAL up to this position is in the spool.
    pub position: WalPosition,
    /// Every write acknowledged up to this time is before `position`. `None` if the spool lags
    /// behind.
    pub at: Option<Time>,
    /// Why the WAL can never continue from where the spool ended.
    pub broken: Option<String>,
    pub spool_bytes: u64,
}

/// A stored part of a WAL archive. The fields are those of `DiscoveredWalPart`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredWalPart {
    pub stored: StoredSnapshot,
    pub from: u64,
    pub to: WalPosition,
    pub until: Time,
    pub first: String,
    pub last: String,
    #[serde(rename = "pieces")]
    pub segments: u64,
    /// The result of deleting the superseded parts. `None` if that failed and is still to be done.
    #[serde(default)]
    pub garbage: Option<DeleteOutcome>,
}

/// The result of a deletion that did not fail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOutcome {
    /// Why the storage refused the deletion; `None` if it succeeded.
    #[serde(default)]
    #[serde(rename = "stays")]
    pub refusal: Option<String>,
}

/// A stored backup of the control plane.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredControlPlane {
    pub stored: StoredSnapshot,
    /// Why the storage refused to delete the expired backups.
    #[serde(default)]
    #[serde(rename = "stays")]
    pub refusal: Option<String>,
}

/// The empty reply of verbs that return only success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {}

/// The reply of `Describe`: an agent's version, host and engines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AgentDescription {
    pub version: String,
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    /// The process ID of a gateway that an older version has started.
    #[serde(default)]
    pub old_gateway: Option<i32>,
    pub host_name: String,
    pub host: HostResources,
    pub engines: Vec<EngineEntry>,
    /// `127.A.B.0`: the address block from which nodes and endpoints get their addresses.
    pub block: IpAddr,
    pub runtime: String,
    pub storage_kinds: Vec<String>,
    /// By engine name, for every engine in the list, available or not.
    pub facts: BTreeMap<String, EngineProperties>,
}

/// The protocol version of hosts that report none.
pub(super) fn first_protocol() -> u32 {
    1
}

/// What a host needs to send the alert that the first host is unreachable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FirstHostWatch {
    /// The name of the first host. `own` is that of this host.
    pub first: String,
    pub own: String,
    /// The other host that watches the first host, and whether it sends the alert before this host
    /// does.
    pub partner: Option<(HostId, bool)>,
    pub channels: Vec<WatchChannel>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WatchChannel {
    pub project: ProjectId,
    pub spec: NotifierSpec,
    /// Whether the channel is also notified when the alert is resolved.
    pub wants_resolved: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostReport {
    /// The time since the control plane last called, or since the agent started if that is shorter.
    pub first_host_silent_seconds: u32,
    /// `None` without an etcd.
    pub etcd_answers: Option<bool>,
    pub nodes: Vec<ReportedNode>,
    pub primaries: Vec<ReportedPrimary>,
    /// The host's configured address, if this machine does not currently have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_address: Option<IpAddr>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedNode {
    pub name: String,
    pub cluster: String,
    pub is_fenced: bool,
    pub seen: NodeObservation,
}

/// The primary of a cluster with automatic failover, as etcd last named it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedPrimary {
    pub name: String,
    /// The address of the primary's host.
    pub address: Option<IpAddr>,
    /// Whether the primary accepts writes; `false` during a failover.
    pub is_open: bool,
    /// The former primaries that this one replaced, and that the control plane has not dealt with
    /// yet.
    pub replaced: Vec<String>,
}

/// The properties of an engine that the control plane needs and users do not see.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EngineProperties {
    pub chunking: Chunking,
    pub url_scheme: String,
    /// As in `Info`; empty if the agent is too old to report it.
    #[serde(default)]
    pub tls_url: String,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub unverified_tls_url: String,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub needs_tls: bool,
    /// Whether the engine's nodes terminate TLS themselves, and so need certificates.
    #[serde(default)]
    pub has_node_certificates: bool,
    #[serde(default)]
    pub login_note: Option<String>,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub public_url_setting: Option<String>,
    /// The suffix of a URL with several hosts, if the engine's clients accept such a URL.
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
    /// Settings that must have the same value on all nodes.
    #[serde(default)]
    pub shared_settings: Vec<String>,
    /// Whether the engine has a write barrier, so that it can be backed up at one point with the
    /// other members of a group.
    #[serde(rename = "consistent")]
    pub has_write_barrier: bool,
    /// Whether the engine needs a quorum: no node of a cluster serves before a majority runs.
    #[serde(default)]
    #[serde(rename = "votes")]
    pub needs_quorum: bool,
    /// Whether the engine declares its ports between nodes, so that nodes can be on different hosts
    /// in every mode.
    #[serde(default)]
    pub has_peer_ports: bool,
    /// As in [`mainstay_drivers::engine::Info`].
    #[serde(default)]
    pub partitions_data: bool,
    /// Describes the syntax of assertion queries for users. `None` if the engine has none.
    #[serde(default)]
    #[serde(rename = "questions")]
    pub assertion_syntax: Option<String>,
    #[serde(default)]
    pub clients: mainstay_drivers::engine::ClientRouting,
    /// Whether a backup can be restored only with exactly the version that made it.
    #[serde(default)]
    #[serde(rename = "pinned")]
    pub needs_exact_version: bool,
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
    /// Other engines whose backups this engine can restore.
    #[serde(default)]
    pub reads_backups_of: Vec<String>,
    /// For an attached engine: how many completed and how many failed backups a new cluster keeps.
    #[serde(default)]
    #[serde(rename = "keeps")]
    pub retention_count: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountNames {
    pub user: String,
    pub database: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundPort {
    pub port: u16,
    /// The name and pid of the process that uses the requested port, if that port is taken.
    pub holder: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentRecords {
    /// The highest generation that the agent has seen for a node or a backup.
    pub generation: i64,
    /// The names of the host's nodes, by ID.
    pub nodes: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeUsageReply {
    pub usage: ResourceUsage,
    pub data_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// The mount point.
    pub path: PathBuf,
    pub total_bytes: u64,
    /// What users other than root can still write.
    pub free_bytes: u64,
    /// The nodes whose data is on this disk.
    pub nodes: Vec<NodeId>,
    /// Those of the requested directories that are on this disk.
    pub places: Vec<PathBuf>,
    /// The size of the agent's reserve file on this disk, which does not count as free.
    pub reserve_bytes: u64,
}

/// How much of the disk reserve was released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedBytes {
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HostMeasurement {
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    pub nodes: BTreeMap<String, NodeMeasurement>,
    /// The host's resources. The disk figures are for the file system of the agent's data
    /// directory.
    #[serde(default)]
    pub host: Option<HostResources>,
    /// The traffic through this host's gateway, by node address.
    #[serde(default)]
    pub traffic: BTreeMap<String, mainstay_model::route::NodeTraffic>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FoundQueries {
    pub queries: Vec<mainstay_model::workload::QueryStats>,
    /// The first and last moment that the figures cover. `None` if nothing was recorded in the
    /// period.
    pub covers: Option<(Time, Time)>,
    /// The `NAME=VALUE` that turns recording on, if it is off.
    pub needs_setting: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeMeasurement {
    pub usage: ResourceUsage,
    /// The resources of the node's host. The disk figures are for the file system of the node's
    /// data.
    pub host: HostResources,
    #[serde(default)]
    pub rates: mainstay_model::workload::ActivityRates,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotLock {
    /// When the lock ends; `None` if the storage cannot lock.
    pub until: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotVerification {
    pub bytes: u64,
}

/// The result of a restore or upgrade into a staging directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StagedData {
    pub checks: Vec<Check>,
    pub facts: BackupMetadata,
    pub bytes: u64,
    pub seconds: f64,
    /// From the start of the isolated engine until it answered.
    pub start_seconds: f64,
    /// The additional checks of a restore test, failed ones included: the engine's own tools, its
    /// server log and the user's assertions.
    #[serde(default)]
    #[serde(rename = "proof")]
    pub test_checks: Vec<Check>,
    /// For the restore test of a shard: its results for the assertions that name no key, by
    /// assertion name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<String, String>,
    /// `None` unless the restore began with existing files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<DeltaBytes>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EtcdHealth {
    /// Whether etcd is installed on this host.
    pub is_installed: bool,
    /// Whether each member answers this host, and is part of a majority.
    pub members: BTreeMap<String, bool>,
    /// The error of the first member that does not answer.
    #[serde(rename = "silence")]
    pub first_error: Option<String>,
    /// Whether a member has gone back to older data.
    #[serde(default)]
    pub is_set_back: bool,
    /// Why etcd cannot be relied on although it answers.
    pub doubt: Option<String>,
    /// The incarnation of etcd that this host knows, which grows each time etcd is rebuilt. Older
    /// hosts do not report it.
    #[serde(default)]
    #[serde(rename = "life")]
    pub incarnation: Option<i64>,
}
