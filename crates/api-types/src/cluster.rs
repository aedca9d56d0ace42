//! Clusters.

use crate::{ExtraLogin, Node};
use mainstay_model::{
    Action, AllowEntry, Message, Time,
    alert::AlertKind,
    cluster::{ClusterMode, ClusterStatus},
    maintenance::PendingUpdate,
    open_enum::OpenEnum,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A database cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Cluster {
    /// ID of the cluster.
    pub id: String,
    /// Name of the cluster, unique in the project.
    pub name: String,
    /// Name of the project.
    pub project: String,
    /// Database engine, as listed by `GET /engines`.
    pub engine: String,
    /// Version of the database engine.
    pub version: String,
    /// ID of the build that the cluster runs on. If it needs several, such as Kafka and Java, their
    /// IDs are joined by `+`. `null` if it runs on packages of the machine.
    #[serde(default)]
    pub build: Option<String>,
    /// `single` (one node), `primary-replica`, `multi-primary` (all nodes accept writes) or
    /// `sharded`.
    #[schema(value_type = ClusterMode)]
    pub mode: OpenEnum<ClusterMode>,
    /// What people call the mode: `cluster` in place of `multi-primary` for engines with the
    /// capability `quorum`.
    #[serde(default)]
    pub mode_label: String,
    /// Shards of the cluster. Absent if it is not sharded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<crate::Shard>,
    /// Whether the cluster, as it runs now, continues by itself if any one host is lost.
    /// `host_failover` says why.
    #[serde(default)]
    pub survives_host_loss: bool,
    /// Name of the plan that sets the size of the nodes, or `custom`. `null` if nodes share the
    /// whole machine.
    #[serde(default)]
    pub plan: Option<String>,
    /// Size of the nodes. Absent if nodes share the whole machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<crate::SizePlan>,
    /// Planned restart or resize. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<crate::Maintenance>,
    /// Window in which Mainstay applies updates and restarts by itself. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<crate::MaintenanceWindow>,
    /// What happened in the last maintenance window. Absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_maintenance: Option<crate::LastMaintenance>,
    /// Updates that are known to wait. New builds are known only after a search, so an empty list
    /// does not mean that there are none.
    #[serde(default)]
    pub pending_updates: Vec<PendingUpdate>,
    /// Day after which the makers of the engine publish no fixes for this version, such as
    /// `2029-11-08`. `null` if unknown.
    #[serde(default)]
    pub end_of_life: Option<String>,
    /// ID of the cluster that this one is a staging copy of. Absent if it is no copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
    /// Masking, refresh schedule and expiry of a copy. Absent if the cluster is no copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<crate::ClusterCopy>,
    /// Current status of the cluster, such as `running`.
    #[schema(value_type = ClusterStatus)]
    pub status: OpenEnum<ClusterStatus>,
    /// Why the cluster has this status and what to do about it. `null` if the status needs no
    /// explanation.
    pub status_reason: Option<String>,
    /// What `status_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `status_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_times: Vec<String>,
    /// Kinds of alerts that repeat `status_reason`: if the cluster has an active alert of each,
    /// they say all that it says. Absent if no alerts do.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<AlertKind>)]
    pub status_alert_kinds: Vec<OpenEnum<AlertKind>>,
    /// Whether the cluster runs without Mainstay, which only backs it up. It has no nodes, and
    /// `endpoints` has its own address.
    #[serde(default)]
    pub attached: bool,
    /// Nodes of the cluster.
    pub nodes: Vec<Node>,
    /// Whether termination protection is on. A protected cluster cannot be deleted or stopped.
    pub protected: bool,
    /// Whether a replica becomes the primary automatically if the primary fails.
    pub auto_failover: bool,
    /// What happens if the primary fails now.
    #[serde(default)]
    pub failover: PrimaryFailover,
    /// What happens if the host of the primary is lost. Left out if Mainstay has only one host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_failover: Option<crate::HostFailover>,
    /// Connection pooling of the cluster. Absent if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooling: Option<crate::Pooling>,
    /// Addresses that clients connect to.
    pub endpoints: Endpoints,
    /// IP addresses and networks that can connect. Empty if every address can connect.
    pub allow_list: Vec<AllowEntry>,
    /// Who can connect: `allow_list` (only the listed addresses), `local` (only programs on the
    /// same machine) or `open` (any IP address).
    #[serde(default)]
    pub access: String,
    /// Whether the cluster is set to refuse clients without TLS. `GET /clusters/{id}/tls` says
    /// whether every host does.
    #[serde(default)]
    pub require_tls: bool,
    /// When the cluster was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// When the cluster was deleted. `null` if it is not deleted.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub deleted_at: Option<Time>,
    /// When a deleted cluster is removed from the recycle bin and can no longer be restored. `null`
    /// if the cluster is not deleted, stays in the recycle bin without a time limit, or has no
    /// backups left.
    #[schema(value_type = Option<String>, format = DateTime)]
    #[serde(default)]
    pub deleted_until: Option<Time>,
    /// Whether the cluster is in the recycle bin: deleted, but not permanently.
    #[serde(default)]
    pub in_recycle_bin: bool,
    /// How far back and how reliably the cluster can be restored.
    pub recoverability: Recoverability,
    /// The restore point that survives the loss of this machine.
    #[serde(default)]
    pub offsite: crate::OffsiteRestorePoint,
    /// Names of the storages that backups and the WAL archive use unless they name others.
    #[serde(default)]
    pub storages: Vec<String>,
    /// Point-in-time recovery (PITR) of the cluster. `null` if PITR is off and no recovery window
    /// remains.
    #[serde(default)]
    pub point_in_time: Option<crate::PointInTime>,
    /// Version before the last upgrade. `undo-upgrade` returns to this version. `null` if there is
    /// no previous version.
    #[serde(default)]
    pub previous_version: Option<PreviousVersion>,
    /// An upgrade to another minor version that is not final. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_upgrade: Option<PendingUpgrade>,
    /// Warnings about the cluster, one sentence each.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The texts of `warnings` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warning_messages: Vec<Message>,
    /// `warnings` without those about schedules, shared hosts and the allow-list, which
    /// `GET /doctor` reports.
    #[serde(default)]
    pub notes: Vec<String>,
    /// The texts of `notes` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub note_messages: Vec<Message>,
    /// Open alerts of the cluster, newest first.
    #[serde(default)]
    pub alerts: Vec<crate::Alert>,
    /// Next steps, with those that lose nothing first. Absent in lists, and if the cluster is
    /// healthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<crate::Remedy>,
}

/// What happens to a cluster if its primary fails now.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct PrimaryFailover {
    /// Whether `auto_failover` has an effect. It has none without a replica, or if the engine fails
    /// over by itself.
    pub configurable: bool,
    /// What would happen, or why no replica would take over.
    pub sentence: String,
}

/// An upgrade to another minor version that has not reached all nodes, or is not finalized.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PendingUpgrade {
    /// Version before the upgrade, whose feature level the cluster still has.
    pub from: String,
    /// Whether all nodes run the new version, so that `finalize-upgrade` is possible. If not,
    /// `upgrade` continues an upgrade that has failed.
    pub can_finalize: bool,
    /// Whether `undo-upgrade` can return to the old version. No data is lost by that.
    pub can_undo: bool,
}

/// The version before an upgrade, with the data from the time of the upgrade.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PreviousVersion {
    /// Version of the database engine.
    pub version: String,
    /// When the version was replaced. Data written after this time is not included.
    #[schema(value_type = String, format = DateTime)]
    pub data_as_of: Time,
    /// When the previous version's data is deleted.
    #[schema(value_type = String, format = DateTime)]
    pub kept_until: Time,
}

/// Addresses that clients connect to. They stay the same when another node becomes the primary.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Endpoints {
    /// Endpoint for reads and writes. Connections go to the primary. In the mode `multi-primary`,
    /// they go to one node, and to another node if that node stops responding.
    pub read_write: Endpoint,
    /// Endpoint for reads. Connections go to the replicas. In the mode `multi-primary`, they go to
    /// the other nodes, which also accept writes. `null` if there are no such nodes.
    pub read_only: Option<Endpoint>,
    /// One endpoint for each node, for engines whose clients connect to every node. Clients learn
    /// them through `read_write` and must be able to reach them. Absent for other engines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Endpoint>,
    /// Endpoint for a second protocol of the engine. Absent if the engine has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<ExtraEndpoint>,
}

/// A further port of a cluster, for RabbitMQ's management page or ClickHouse's native protocol. It
/// has the same allow-list, TLS setting and nodes as the read-write endpoint.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ExtraEndpoint {
    /// What the endpoint serves: `management page` or `native protocol`.
    pub title: String,
    /// Where clients connect. `null` while the endpoint is off.
    pub endpoint: Option<Endpoint>,
}

/// An address that clients connect to.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Endpoint {
    /// Host name or IP address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Whether only programs on the same machine can reach this address.
    #[serde(default)]
    pub local: bool,
    /// Connection URL without user and password. It asks for TLS if the cluster requires that.
    pub url: String,
}

/// How far back and how reliably a cluster can be restored.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Recoverability {
    /// How far the restore point can be relied on. `good` means that all copies are verified, new
    /// backups succeed, and a restore test has passed in the last 8 days. Any other value names the
    /// most serious reservation.
    #[serde(default)]
    pub state: String,
    /// Latest point in time that the cluster can be restored to. `null` if there is no good backup.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub to: Option<Time>,
    /// ID of the latest good backup. One whose data was replaced counts only if there is no other.
    /// Absent if there is no good backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// Number of verified copies of the latest good backup.
    pub copies_verified: u32,
    /// Number of copies of the latest good backup.
    pub copies: u32,
    /// When the last successful restore test ran. `null` if none succeeded.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_drill_at: Option<Time>,
    /// Duration of the last successful restore test in seconds. `null` if none succeeded.
    pub last_drill_seconds: Option<f64>,
    /// What the latest good backup contains, for engines whose backups differ in that. Otherwise
    /// `null`.
    #[serde(default)]
    pub contents: Option<String>,
    /// Summary in one sentence.
    pub sentence: String,
    /// Whether the backups follow the 3-2-1 rule (three copies, two kinds of storage, one off-site)
    /// and what is missing.
    #[serde(default)]
    pub three_two_one: String,
}

/// A new cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateCluster {
    /// Name of the cluster, unique in the project. It cannot be changed later.
    pub name: String,
    /// Database engine, as listed by `GET /engines`, optionally followed by `@` and a version.
    pub engine: String,
    /// Version of the engine. Default: the newest installed version. Extensions or the ID of a
    /// build may follow, as in `18+postgis`.
    #[serde(default)]
    pub version: Option<String>,
    /// Whether to install a build of the engine if no installed version matches. Without it, the
    /// request fails and `install` of the error names the build.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub install: bool,
    /// IDs of the known vulnerabilities that the cluster's build may have. Needed only if no fixed
    /// build can be had; the refusal `known_vulnerabilities` lists them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_vulnerabilities: Vec<String>,
    /// `single` (one node), `primary-replica` or `multi-primary` (all nodes accept writes; see
    /// `multi_primary_notes` of the engine). Default: `primary-replica` if `replicas` is greater
    /// than 0, otherwise `single`.
    #[serde(default)]
    pub mode: Option<ClusterMode>,
    /// Number of nodes in addition to the first node, 0 to 7. Default: 1 in the mode
    /// `primary-replica`, 2 in the mode `multi-primary`, otherwise 0.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// Number of shards, 1 to 32, for engines with the capability `shards`. `replicas` is then the
    /// number for each shard (default: 1), and `hosts` are those that the nodes are spread over.
    /// Default: no shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Promote a replica automatically if the primary fails. Default: `true`.
    #[serde(default)]
    pub auto_failover: Option<bool>,
    /// Plan that sets the size of each node, as listed by `GET /plans`. The node's memory and
    /// connection limits are set to match the plan. Default: nodes share the whole machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Sort order of text: a language such as `de` or `en-US`, `und` for a language-independent
    /// order, or `C` for byte order. Only for engines with the capability `locale`.
    #[serde(default)]
    pub locale: Option<String>,
    /// Names of the hosts for the nodes: one for all nodes, or one for each, the primary first.
    /// Default: the nodes are spread over hosts and regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Machines to rent, one for each node, in place of `hosts` and `plan`. Default: the nodes run
    /// on existing hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machines: Option<crate::MachineOrder>,
    /// Engine parameters by name, such as `{"max_connections": "200"}`. `GET /engines/{name}` lists
    /// the parameters. Default: values that suit the machine.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// IP addresses and networks that can connect. Default: every address can connect.
    #[serde(default)]
    pub allow_list: Vec<AllowListEntry>,
    /// Refuse clients that do not use TLS. Default: `true` if the endpoint is at a network address,
    /// and `false` on loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_tls: Option<bool>,
    /// Maintenance window of the cluster, and what happens in it. Default: `sun 03:00-05:00`, with
    /// patches if the engine has the capability `auto_upgrade`. The window `off` sets none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<crate::SetMaintenanceWindow>,
    /// First backup schedule of the cluster. Default: every day at 03:00, backups kept for 7 days,
    /// in the storage `local`. The storages do not have to be reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<crate::SetSchedule>,
    /// Point-in-time recovery (PITR) of the cluster. Default: on, if the engine has the capability
    /// `point_in_time` and the mode is not `multi-primary`. If `storages` is empty, the WAL archive
    /// goes to the storages of `schedule`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point_in_time: Option<crate::SetPointInTime>,
    /// Whether the creation ends with a backup, so that every later write is in the recovery
    /// window. If that backup fails, the cluster is still created, and Mainstay tries again.
    /// Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_backup: Option<bool>,
    /// Storages that backups and the WAL archive use unless they name others. Default: `local` and
    /// the project's off-site storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storages: Option<Vec<String>>,
}

/// How to delete a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteCluster {
    /// Do not make a final backup. Existing backups are kept as long as the cluster is in the
    /// recycle bin.
    #[serde(default)]
    pub skip_final_backup: bool,
    /// Also delete the existing backups. The final backup is kept.
    #[serde(default)]
    pub delete_backups: bool,
    /// Keep the existing backups without a time limit. Requires `skip_final_backup`.
    #[serde(default)]
    pub keep_backups: bool,
    /// Afterwards, destroy the cluster's rented machines that hold nothing else. Only for
    /// administrators. Default: they stay, and are paid for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub destroy: bool,
    /// Permanently delete a cluster that is in the recycle bin, with all its backups.
    #[serde(default)]
    pub now: bool,
    /// Name of the cluster, as confirmation. Required unless `dry_run` is set.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// How to restore a deleted cluster from the recycle bin.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UndeleteCluster {
    /// New name of the cluster. Default: its previous name. Required if another cluster has that
    /// name now.
    #[serde(default)]
    pub r#as: Option<String>,
}

/// Cluster options to change. Options that are not given keep their value.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchCluster {
    /// Turn termination protection on or off. A protected cluster cannot be deleted or stopped.
    #[serde(default)]
    pub protected: Option<bool>,
    /// Promote a replica automatically if the primary fails.
    #[serde(default)]
    pub auto_failover: Option<bool>,
    /// When writes are acknowledged if replicas are on other hosts. `sync` and `strict` need an
    /// engine with the capability `synchronous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<mainstay_model::leader::ReplicationMode>,
    /// For a cluster copy: when its data is refreshed from the newest backup: `hourly`, `daily`,
    /// `weekly`, days and times, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refresh: Option<String>,
    /// For a cluster copy: the time from now after which it is deleted, such as `2d`, or `never`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// Storages that backups and the WAL archive use by default. Schedules and a WAL archive that
    /// had the same storages follow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storages: Option<Vec<String>>,
}

/// An IP address or network that can connect to a cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AllowListEntry {
    /// IPv4 or IPv6 address, or a network in CIDR notation, such as `10.0.0.0/8`. A list of them
    /// becomes several entries.
    pub cidr: String,
    /// Note about this entry, at most 200 characters.
    #[serde(default)]
    pub note: String,
}

/// The new allow list of a cluster. It replaces the existing one.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetAllowList {
    /// IP addresses and networks that can connect, at most 1000. An empty list lets every address
    /// connect.
    pub allow_list: Vec<AllowListEntry>,
    /// Confirms that an empty list replaces one with entries. If the endpoint is at a network
    /// address, that is refused otherwise. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub clear: bool,
}

/// IP addresses and networks that can connect to a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AllowList {
    /// Entries of the list. Empty if every address can connect.
    pub allow_list: Vec<AllowEntry>,
    /// Whether every IPv4 address can connect.
    pub open: bool,
    /// IP address from which the caller would connect to this cluster. `null` if it is unknown.
    #[serde(default)]
    pub your_address: Option<String>,
}

/// Engine parameters to change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PatchSettings {
    /// New values by parameter name, such as `{"max_connections": "200"}`. `null` resets a
    /// parameter to its default.
    #[serde(default)]
    pub settings: BTreeMap<String, Option<String>>,
    /// Also apply the values recommended for this machine, except for parameters in `settings`.
    #[serde(default)]
    pub recommended: bool,
}

/// An extension to create in a database of the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateExtension {
    /// Name of the extension, as listed by `GET /clusters/{id}/extensions`. `pgvector` is read as
    /// `vector`.
    pub name: String,
    /// Name of the database. Default: the cluster's database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// Schema for the extension's objects. An extension that exists in another schema is moved.
    /// Default: usually `public`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
}

/// Engine parameters of a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Settings {
    /// Values that were set, by parameter name.
    pub settings: BTreeMap<String, String>,
    /// Parameters that can be set.
    pub parameters: Vec<mainstay_model::engine::Parameter>,
    /// Whether an application can have parameters of its own, such as `app.tenant`. They are among
    /// `parameters` once they are set.
    #[serde(default)]
    pub accepts_custom: bool,
    /// Values that the primary uses now, by parameter name. Empty if the primary does not respond.
    #[serde(default)]
    pub in_force: BTreeMap<String, String>,
    /// Changes that take effect after the next restart.
    #[serde(default)]
    pub waiting: Vec<mainstay_model::engine::PendingSetting>,
    /// Values recommended for this machine that differ from the current values.
    #[serde(default)]
    pub recommended: Vec<mainstay_model::engine::RecommendedSetting>,
    /// Why Mainstay chose a value, by parameter name.
    #[serde(default)]
    pub reasons: BTreeMap<String, String>,
    /// Warnings about the settings, one sentence each.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The texts of `warnings` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warning_messages: Vec<Message>,
}

/// The names with which clients connect to a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ClusterLogin {
    /// Database user.
    pub user: String,
    /// Name of the database. `null` if the engine has no named databases.
    pub database: Option<String>,
}

/// Credentials and address for connecting to a cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Credentials {
    /// Database user.
    pub user: String,
    /// Password of the database user.
    pub password: String,
    /// Name of the database. `null` if the engine has no named databases.
    pub database: Option<String>,
    /// Host name or IP address of the read-write endpoint.
    pub host: String,
    /// TCP port of the read-write endpoint.
    pub port: u16,
    /// Connection URL with user and password. If the cluster requires TLS, every URL here has the
    /// form of `tls_url`.
    pub url: String,
    /// Connection URL through the connection pooler. Absent if pooling is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooled_url: Option<String>,
    /// URLs of the extra endpoint. Absent if it is off, or if this user cannot log in there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra: Option<ExtraLogin>,
    /// Connection URL with TLS. The client needs the CA certificate (`GET /ca-certificate`) in the
    /// file `ca.pem`; for MySQL and MariaDB, the URL also contains it, as mysql2 and Knex read it.
    /// Absent if the endpoint does not offer TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_url: Option<String>,
    /// The endpoint on each host, as `address:port`. Left out if Mainstay has one host, or the
    /// endpoint is a loopback address, which is the same on all hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Connection URL that names all `addresses`, for libpq and clients that read URLs as it does.
    /// Absent for engines whose clients accept only one host in a URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_hosts_url: Option<String>,
    /// What clients of this engine need besides the URL. Absent if the URL is enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// What `note` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub note_actions: Vec<Action>,
}

/// Which replicas to rebuild from the primary.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Resync {
    /// Names or IDs of the replicas. An empty list means all replicas.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Whether a fenced former primary copies only what differs, where that is possible. An empty
    /// `nodes` then means the fenced nodes, if there are any.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rewind: bool,
    /// Name of the cluster, as confirmation. Required unless `dry_run` is set.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// Which version to upgrade a cluster to.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpgradeCluster {
    /// Version of the engine, in full or only the major version, such as `17`. Default: the newest
    /// installed minor version.
    #[serde(default)]
    pub to: Option<String>,
    /// Only test the upgrade with the newest backup. The cluster is not changed.
    #[serde(default)]
    pub rehearse_only: bool,
    /// Maintenance window in which clients may be interrupted, such as `sun 03:00-05:00`. The
    /// upgrade is tested now and starts in the next window. Default: the upgrade starts immediately
    /// after the test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Time zone of `window`, such as `Europe/Berlin`. Default: the server's time zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Name of the cluster, as confirmation. Required to upgrade to another major version, unless
    /// `dry_run` is set.
    #[serde(default)]
    pub confirm: Option<String>,
}

/// A project. Every cluster, backup storage and member belongs to one project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Project {
    /// ID of the project.
    pub id: String,
    /// Name of the project.
    pub name: String,
    /// When the project was created.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Whether the recovery key was exported. Without the key, backups cannot be read if Mainstay
    /// is lost.
    pub recovery_key_exported: bool,
}

/// A restic password that opens every backup repository of a project.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKey {
    /// Name of the project.
    pub project: String,
    /// The recovery key.
    pub key: String,
}
