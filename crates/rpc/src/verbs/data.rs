//! Plain data in the arguments and replies of verbs.

use mainstay_drivers::{
    engine::{Chunking, NodePlan},
    notifier::NotifierSpec,
    runtime::{HostResources, ResourceUsage},
    storage::{RepositoryRef, StoredSnapshot},
    volatile::VolatileKind,
};
use mainstay_model::{
    BackupId, HostId, NodeId, ProjectId, Time,
    assertion::Assertion,
    backup::{BackupMetadata, Check},
    engine::EngineEntry,
    extra_endpoint::ExtraEndpointProperties,
    node::{NodeObservation, PositionUnit, WalPosition},
    restore::DeltaBytes,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

/// An earlier good backup to use as the base of an incremental one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncrementalBase {
    /// The ID of the backup that serves as the base.
    pub backup: BackupId,
    /// The base backup's snapshot ID in each of the target repositories, in their order. `None` for
    /// a repository without it.
    pub snapshots: Vec<Option<String>>,
}

/// The primary of one shard, as a source of a sharded cluster's backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardSource {
    /// The shard's number.
    pub number: u32,
    /// The desired state of the shard's primary node, which the backup reads from.
    pub plan: NodePlan,
    /// The host of the shard's primary. `None` is the first (control-plane) host.
    pub host: Option<HostId>,
}

/// All nodes of a cluster, as the sources of a cold backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ColdSources {
    /// The nodes, each with the number of its directory in the backup.
    pub nodes: Vec<ShardSource>,
    /// The data has every write that was acknowledged before this time.
    pub as_of: Time,
    /// Whether the copies of `CopyStoppedData` are read. Otherwise the nodes must stay stopped.
    pub is_copied: bool,
}

/// The replication lag at which a backup from a replica pauses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LagLimits {
    /// The replica's primary.
    pub primary: NodePlan,
    /// The replication lag in bytes above which the backup pauses. It resumes at half of it.
    pub lag_bytes: u64,
    /// The replication lag in seconds above which the backup pauses. It resumes at half of it.
    pub lag_seconds: f64,
    /// The longest time that one pause may last before the backup fails.
    pub wait_seconds: u64,
}

/// The barrier at which several running backups wait for each other, so that they get one common
/// point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupBarrier {
    /// Identifies the barrier: all backups that share one point in time use the same ID.
    pub id: String,
    /// The number of backups that must arrive at the barrier.
    pub members: usize,
    /// The longest time that the first backup waits at the barrier for the last one to start.
    pub gather_ms: u64,
    /// The longest time that clients' writes may be blocked while the backups fix their common
    /// point in time.
    pub hold_ms: u64,
}

/// The options of a restore test: what is checked in addition to the checks of every restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RestoreTestOptions {
    /// The user's queries with their expected results, to run on the restored data.
    pub assertions: Vec<Assertion>,
}

/// The WAL to replay in a point-in-time restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WalReplay {
    /// The recovery target time.
    pub until: Time,
    /// Whether to replay to the end of the WAL archive. `until` is then just some time after that
    /// end.
    #[serde(default)]
    pub is_end: bool,
    /// The repository of the WAL archive, which may differ from that of the backup.
    pub repository: RepositoryRef,
    /// The snapshot IDs of the WAL archive's parts to replay, oldest first. A part holds
    /// consecutive WAL segments.
    pub parts: Vec<String>,
    /// The total size of the WAL archive parts to fetch.
    pub bytes: u64,
    /// The change at which the replay stops. `until` is then just before or after its time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<mainstay_drivers::changes::ReplayStop>,
    /// The shard that has that change. The others are replayed up to `until`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_shard: Option<u32>,
}

impl WalReplay {
    pub fn target(&self) -> mainstay_drivers::wal_archive::ReplayTarget {
        let WalReplay { until, is_end, stop, .. } = self.clone();
        mainstay_drivers::wal_archive::ReplayTarget { until, is_end, stop }
    }
}

/// The state of a cluster's WAL spool, the local directory that buffers WAL until it is archived.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpoolStatus {
    /// All WAL up to this position is in the spool.
    pub position: WalPosition,
    /// The time up to which every acknowledged write is in the spooled WAL. `None` if the spool
    /// lags behind the primary.
    pub at: Option<Time>,
    /// Why the primary's WAL can never continue from where the spool ends; `None` if it can. If
    /// `at` is set too, the spooled WAL is to be archived first.
    pub broken: Option<String>,
    /// Whether the archive is `broken` by a change that has given each replica its own values.
    #[serde(default)]
    pub replicas_differ: bool,
    /// The current size of the spool, the local buffer of WAL for the archive.
    pub spool_bytes: u64,
}

/// A part of a WAL archive that was just stored: one snapshot of consecutive WAL segments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredWalPart {
    /// The snapshot that holds the part.
    pub stored: StoredSnapshot,
    /// The WAL position at which the part starts, as `WalPosition::bytes`.
    pub from: u64,
    /// The WAL position at which the part ends.
    pub to: WalPosition,
    /// Every write acknowledged up to this time is in this part or an earlier one.
    pub until: Time,
    /// The name of the part's first WAL segment.
    pub first: String,
    /// The name of the part's last WAL segment.
    pub last: String,
    /// The number of WAL segments in the part.
    #[serde(rename = "pieces")]
    pub segments: u64,
    /// The result of deleting the older parts whose WAL a newer part also holds. `None` if that
    /// failed and is still to be done.
    #[serde(default, rename = "garbage")]
    pub superseded_deletion: Option<DeleteOutcome>,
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
    /// The snapshot that holds the backup of the control plane's database.
    pub stored: StoredSnapshot,
    /// Why the storage refused to delete the expired backups.
    #[serde(default)]
    #[serde(rename = "stays")]
    pub refusal: Option<String>,
}

/// The empty reply of verbs that return only success.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {}

/// The reply of `DescribeAgent`: an agent's version, host and engines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AgentDescription {
    /// The agent's version of Mainstay.
    pub version: String,
    /// The agent's RPC protocol version.
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    /// The machine's host name, as `uname` reports it.
    pub host_name: String,
    /// The host's CPUs and memory, and the disk space of the agent's data directory.
    pub host: HostResources,
    /// The engines that the agent supports, as users see them listed.
    pub engines: Vec<EngineEntry>,
    /// The range of loopback addresses, given as `127.A.B.0`, from which this host's nodes and
    /// endpoints get their addresses.
    pub block: IpAddr,
    /// The name of the runtime that runs the engines, such as `process`.
    pub runtime: String,
    /// The kinds of backup storage that the agent supports, such as `local` and `s3`.
    pub storage_kinds: Vec<String>,
    /// The internal properties of every engine in `engines`, available or not, by engine name.
    #[serde(rename = "facts")]
    pub engine_properties: BTreeMap<String, EngineProperties>,
}

/// The protocol version of hosts that report none.
pub(super) fn first_protocol() -> u32 {
    1
}

/// What a host needs to send the alert that the first host is unreachable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FirstHostWatch {
    /// The name of the first (control-plane) host, which is watched.
    pub first: String,
    /// The name of this host, which does the watching.
    pub own: String,
    /// The other host that watches the first (control-plane) host, if any, and whether that host
    /// has priority in sending the alert. The two ask each other, to avoid a duplicate alert.
    pub partner: Option<(HostId, bool)>,
    /// The notification channels that get the alert that the control plane's host is unreachable.
    pub channels: Vec<WatchChannel>,
}

/// A notification channel that is alerted when the first (control-plane) host is unreachable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WatchChannel {
    /// The project that the notification channel belongs to.
    pub project: ProjectId,
    /// The channel's destination and secret.
    pub spec: NotifierSpec,
    /// Whether the channel is also notified when the alert is resolved.
    pub wants_resolved: bool,
}

/// A host's status as its own agent sees it, without the control plane.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostReport {
    /// The time since the control plane last called, or since the agent started if that is shorter.
    pub first_host_silent_seconds: u32,
    /// Whether etcd answers this host. `None` without an etcd.
    pub etcd_answers: Option<bool>,
    /// The nodes on this host.
    pub nodes: Vec<ReportedNode>,
    /// The primary of each cluster with automatic failover that this host knows.
    pub primaries: Vec<ReportedPrimary>,
    /// The host's configured address, if this machine does not currently have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_address: Option<IpAddr>,
}

/// One node in its host's local status report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedNode {
    /// The node's name.
    pub name: String,
    /// The name of the node's cluster.
    pub cluster: String,
    /// Whether the node is fenced: it may not start again until it is rebuilt.
    pub is_fenced: bool,
    /// The result of probing the node for this report, such as its state and role.
    pub seen: NodeObservation,
}

/// The primary of a cluster with automatic failover, as etcd last named it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportedPrimary {
    /// The primary's node name.
    pub name: String,
    /// The address of the primary's host.
    pub address: Option<IpAddr>,
    /// Whether the primary accepts writes; `false` during a failover.
    pub is_open: bool,
    /// The names of the former primaries that this one replaced in failovers, and that the control
    /// plane has not dealt with yet.
    pub replaced: Vec<String>,
}

/// The properties of an engine that the control plane needs and users do not see.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EngineProperties {
    /// How storages should split this engine's data into chunks for deduplication.
    pub chunking: Chunking,
    /// The scheme of the engine's connection URLs, such as `postgresql`.
    pub url_scheme: String,
    /// The connection URL template for a client that verifies the server's certificate; `{}` stands
    /// for everything after the scheme. Empty if the agent is too old to report it.
    #[serde(default)]
    pub tls_url: String,
    /// The connection URL template that encrypts without verifying the server; empty if there is
    /// none.
    #[serde(default)]
    pub unverified_tls_url: String,
    /// Whether the engine's nodes terminate TLS themselves, and so need certificates.
    #[serde(default)]
    pub has_node_certificates: bool,
    /// A note for users on what clients need besides the URL.
    #[serde(default)]
    pub login_note: Option<String>,
    /// The name of the setting that holds the engine's public URL, if it has one.
    #[serde(default)]
    pub public_url_setting: Option<String>,
    /// The suffix of a connection URL that lists several hosts, such as `?connect_timeout=3`.
    /// `None` if the engine's clients accept no such URL.
    #[serde(default)]
    pub multi_host_options: Option<String>,
    /// The unit of the engine's replication positions: bytes, transactions or changes.
    #[serde(default)]
    pub position_unit: PositionUnit,
    /// The file extension of a downloaded backup, such as `tar.zst`.
    pub download_extension: String,
    /// Whether database users are stored with the data, so that a restore brings them back.
    #[serde(default)]
    pub users_in_data: bool,
    /// The server settings that a cluster gets when one of its database users becomes a replication
    /// user.
    #[serde(default)]
    pub replication_settings: BTreeMap<String, String>,
    /// Settings that must have the same value on all nodes.
    #[serde(default)]
    pub shared_settings: Vec<String>,
    /// Whether the engine can block writes briefly, so that several clusters can be backed up at
    /// one common point in time.
    #[serde(rename = "consistent")]
    pub has_write_barrier: bool,
    /// Whether the engine needs a quorum: no node of a cluster serves before a majority runs.
    #[serde(default)]
    #[serde(rename = "votes")]
    pub needs_quorum: bool,
    /// Whether the engine declares the ports that its nodes use among themselves. Only then can
    /// they be tunnelled, so that a cluster of any mode can span hosts.
    #[serde(default)]
    pub has_peer_ports: bool,
    /// The engine's second protocol, if a cluster can get an extra endpoint for it.
    #[serde(default)]
    pub extra_endpoint: Option<ExtraEndpointProperties>,
    /// Whether each piece of data is on only some nodes, so that two nodes may hold all its copies.
    #[serde(default)]
    pub partitions_data: bool,
    /// Describes for users the syntax of assertions, the queries with which restore tests check the
    /// data. `None` if the engine has none.
    #[serde(default)]
    #[serde(rename = "questions")]
    pub assertion_syntax: Option<String>,
    /// Which nodes clients connect to: by role, only the primary, or every node.
    #[serde(default)]
    pub clients: mainstay_drivers::engine::ClientRouting,
    /// Whether a backup can be restored only with exactly the version that made it.
    #[serde(default)]
    #[serde(rename = "pinned")]
    pub needs_exact_version: bool,
    /// The oldest supported engine version, if people are likely to ask for an older one.
    #[serde(default)]
    pub oldest_version: Option<String>,
    /// The engine's term for tables whose rows are in no backup, such as `unlogged tables`.
    #[serde(default)]
    pub volatile_tables: Option<String>,
    /// The rows or messages that planned operations can lose, if the engine has such.
    #[serde(default)]
    pub volatile_data: Option<VolatileKind>,
    /// Whether the timestamps in the engine's WAL have a resolution of one second.
    #[serde(default)]
    pub logs_whole_seconds: bool,
    /// Whether the server can acknowledge a write that is not in its files yet.
    #[serde(default)]
    pub delays_writes: bool,
    /// Whether clients follow changes by a revision number, which must therefore never go back.
    #[serde(default)]
    pub has_revisions: bool,
    /// Whether versions before 0.4.0 had only `async` replication for the engine. Their clusters
    /// have no stored mode, and keep that one.
    #[serde(default)]
    pub was_async_only: bool,
    /// How many leading version numbers must match for a newer version to run on an older one's
    /// data: 1 for PostgreSQL's `15.18`.
    #[serde(default)]
    pub series_numbers: usize,
    /// How many leading version numbers must match for an update to be a pure bug-fix release.
    /// `None` if no update is safe to apply automatically.
    #[serde(default)]
    pub patch_numbers: Option<usize>,
    /// The vendor's end-of-life dates, by version prefix.
    #[serde(default)]
    pub end_of_life: BTreeMap<String, String>,
    /// Other engines whose backups this engine can restore.
    #[serde(default)]
    pub reads_backups_of: Vec<String>,
    /// For clusters that run without Mainstay, which only backs them up: how many completed and how
    /// many failed backups a new one keeps. `None` if the engine sets no such limit.
    #[serde(default)]
    #[serde(rename = "keeps")]
    pub retention_count: Option<u32>,
}

/// The names of a cluster's own database user and database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountNames {
    /// The name of the cluster's database user.
    pub user: String,
    /// The name of the cluster's database; `None` if the engine has no named databases.
    pub database: Option<String>,
}

/// The result of searching for a free port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundPort {
    /// The first free port, from the requested one upward.
    pub port: u16,
    /// The name and pid of the process that uses the requested port, if that port is taken.
    pub holder: Option<String>,
}

/// A summary of the agent's own records: its nodes, and its highest fencing generation.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentRecords {
    /// The highest fencing token of an operation that the agent has seen for a node or a backup.
    pub generation: i64,
    /// The names of the host's nodes, by ID.
    pub nodes: BTreeMap<String, String>,
}

/// One node's resource usage, the size of its data, and the space on its disk.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeUsageReply {
    /// The CPU time, memory and I/O of the node's processes.
    pub usage: ResourceUsage,
    /// The size of the node's data directory.
    pub data_bytes: u64,
    /// The free space of the file system that holds the node.
    pub disk_free_bytes: u64,
    /// The size of the file system that holds the node.
    pub disk_total_bytes: u64,
}

/// The space of one file system on a host, and the nodes and directories on it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DiskStatus {
    /// The mount point.
    pub path: PathBuf,
    pub total_bytes: u64,
    /// What users other than root can still write.
    pub free_bytes: u64,
    /// The nodes whose data is on this disk.
    pub nodes: Vec<NodeId>,
    /// The directories that the caller asked about in `ListDisks`, and that are on this disk.
    pub places: Vec<PathBuf>,
    /// The size of the file with which the agent reserves space, to release it when this disk is
    /// full. It does not count as free.
    pub reserve_bytes: u64,
}

/// The reply of `ReleaseReserve`: how much of the space reserved for a full disk was freed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedBytes {
    /// The disk space that was freed by shrinking the agent's reserve file.
    pub bytes: u64,
}

/// One sample of the resource usage of a host and its nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HostMeasurement {
    /// The agent's RPC protocol version.
    #[serde(default = "first_protocol")]
    pub protocol: u32,
    /// The measurement of each node that could be measured, by node ID.
    pub nodes: BTreeMap<String, NodeMeasurement>,
    /// The host's resources. The disk figures are for the file system of the agent's data
    /// directory.
    #[serde(default)]
    pub host: Option<HostResources>,
    /// The traffic through this host's gateway, by node address.
    #[serde(default)]
    pub traffic: BTreeMap<String, mainstay_model::route::NodeTraffic>,
}

/// A node's top queries in a period: the reply of `ListTopQueries`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct FoundQueries {
    /// The statistics of the queries that took the most time in the period.
    pub queries: Vec<mainstay_model::workload::QueryStats>,
    /// The first and last moment that the figures cover. `None` if nothing was recorded in the
    /// period.
    pub covers: Option<(Time, Time)>,
    /// The `NAME=VALUE` setting that turns query statistics on, if they are off.
    pub needs_setting: Option<String>,
}

/// One sample of a node's resource usage and activity.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeMeasurement {
    /// The CPU time, memory and I/O of the node's processes.
    pub usage: ResourceUsage,
    /// The resources of the node's host. The disk figures are for the file system of the node's
    /// data.
    pub host: HostResources,
    /// The server's recent activity, such as operations per second and cache hit ratio.
    #[serde(default)]
    pub rates: mainstay_model::workload::ActivityRates,
}

/// The result of locking a snapshot against deletion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotLock {
    /// When the lock ends; `None` if the storage cannot lock.
    pub until: Option<Time>,
}

/// The result of an integrity check that found a snapshot intact.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SnapshotVerification {
    /// The bytes that were read and found intact.
    pub bytes: u64,
}

/// The result of a restore or upgrade into a staging directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StagedData {
    /// The results of the checks that every restore or upgrade runs on the staged data.
    pub checks: Vec<Check>,
    /// The metadata of the restored backup; empty for an upgrade.
    pub facts: BackupMetadata,
    /// The size of the restored files, or for an upgrade that of the old data.
    pub bytes: u64,
    /// How long the staging took, from its start until the data was checked and ready.
    pub seconds: f64,
    /// The time from the start of the isolated engine until it answered.
    pub start_seconds: f64,
    /// The additional checks of a restore test, failed ones included: the engine's own tools, its
    /// server log and the user's assertions.
    #[serde(default)]
    #[serde(rename = "proof")]
    pub test_checks: Vec<Check>,
    /// For the restore test of one shard: the results of the user's check queries (assertions) that
    /// name no key, by assertion name. They are judged after those of all shards were combined.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<String, String>,
    /// How many bytes a delta restore reused and fetched. `None` unless the restore began with
    /// existing files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<DeltaBytes>,
}

/// The health of the installation's etcd cluster, as one host sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct EtcdHealth {
    /// Whether etcd is installed on this host.
    pub is_installed: bool,
    /// For each etcd member, by name: whether it answers this host and is part of a majority.
    pub members: BTreeMap<String, bool>,
    /// The error of the first member that does not answer.
    #[serde(rename = "silence")]
    pub first_error: Option<String>,
    /// Whether a member has gone back to older data.
    #[serde(default, rename = "is_set_back")]
    pub has_rolled_back: bool,
    /// Why etcd cannot be relied on although it answers.
    #[serde(rename = "doubt")]
    pub warning: Option<String>,
    /// The incarnation of etcd that this host knows, which grows each time etcd is rebuilt. Older
    /// hosts do not report it.
    #[serde(default)]
    #[serde(rename = "life")]
    pub incarnation: Option<i64>,
    /// Whether this host's member runs files that a package has replaced.
    #[serde(default)]
    pub is_outdated: bool,
}
