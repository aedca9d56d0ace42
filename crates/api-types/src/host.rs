//! Hosts.

use crate::Operation;
use mainstay_model::{
    Action, Message, Time, fleet::HostStatus, gateway::GatewayState, open_enum::OpenEnum,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A machine that runs nodes. Hosts are shared by all projects.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Host {
    /// ID of the host.
    pub id: String,
    /// Name of the host.
    pub name: String,
    /// Status of the host.
    #[schema(value_type = HostStatus)]
    pub status: OpenEnum<HostStatus>,
    /// What is wrong with the host and what to do. `null` if nothing is.
    pub status_reason: Option<String>,
    /// What `status_reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_actions: Vec<Action>,
    /// The RFC 3339 times in `status_reason`, exactly as written there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub status_reason_times: Vec<String>,
    /// Whether this is the first host, which runs the API, the endpoints and the backup storages.
    pub first: bool,
    /// Whether the host becomes the first host if that one fails.
    pub standby: bool,
    /// Whether the host gets no new nodes.
    pub drained: bool,
    /// IP address at which other hosts reach it. `null` if Mainstay was never started with
    /// `--host-address`.
    pub address: Option<String>,
    /// IP address on which the host listens. `null` if that is `address`.
    #[serde(default)]
    pub listen_address: Option<String>,
    /// Whether other machines can reach the endpoints that new clusters get on this host.
    /// `mainstay up --endpoint-address` decides that.
    #[serde(default)]
    pub has_network_endpoints: bool,
    /// SSH login with which Mainstay upgrades the host, such as `root@192.0.2.7`. `null` if it has
    /// none.
    #[serde(default)]
    pub ssh: Option<String>,
    /// The machine that Mainstay rents for the host. `null` for a machine of yours.
    #[serde(default)]
    pub machine: Option<crate::HostMachine>,
    /// Region of the host. Nodes of a cluster are spread over regions. `null` if none is set.
    pub region: Option<String>,
    /// Labels of the host, for your own use.
    pub labels: BTreeMap<String, String>,
    /// Size and usage of the host. `null` if it does not answer.
    pub capacity: Option<HostCapacity>,
    /// Installed versions by engine. Empty if the host has not answered yet.
    pub engines: BTreeMap<String, Vec<String>>,
    /// Version of Mainstay on the host. `null` if the host has not answered yet.
    pub version: Option<String>,
    /// Version of the protocol between hosts that the host speaks. `null` if the host has not
    /// answered yet.
    #[serde(default)]
    pub protocol: Option<u32>,
    /// Whether gateways of other versions still run on the host. `null` if that is unknown.
    #[serde(default)]
    pub gateway: Option<GatewayState>,
    /// Number of nodes on the host, in all projects.
    pub node_count: u64,
    /// Nodes on the host, in the projects that you can see.
    pub nodes: Vec<HostNode>,
    /// Time when the host last answered. `null` if it has not answered since Mainstay was started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub answered_at: Option<Time>,
    /// Time when the certificate of the host expires; it is renewed 60 days before. `null` for the
    /// first host.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub certificate_until: Option<Time>,
    /// Time when the host was added.
    #[schema(value_type = String, format = DateTime)]
    pub joined_at: Time,
}

/// Size and usage of a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostCapacity {
    /// Number of CPUs.
    pub cpus: u32,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Memory in bytes that all processes on the host use. `null` if it is unknown.
    pub memory_used_bytes: Option<u64>,
    /// Sum of the memory in the plans of the nodes on the host, in bytes.
    pub memory_planned_bytes: u64,
    /// Size in bytes of the disk that holds the data directory.
    pub disk_total_bytes: u64,
    /// Free space in bytes on that disk.
    pub disk_free_bytes: u64,
}

/// A node on a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostNode {
    /// Name of the node.
    pub name: String,
    /// ID of the cluster of the node.
    pub cluster: String,
    /// ID of the project of the cluster.
    pub project: String,
    /// Role of the node.
    #[schema(value_type = mainstay_model::node::NodeRole)]
    pub role: OpenEnum<mainstay_model::node::NodeRole>,
}

/// What the host that joins with a new token starts with.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateHostToken {
    /// Region of the host, such as `eu-west`. Default: none.
    #[serde(default)]
    pub region: Option<String>,
    /// Labels of the host. Default: none.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// A token that lets one machine join as a host. It is shown only once.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostToken {
    /// The token.
    pub token: String,
    /// Address of the first host, for `mainstay agent join --server`.
    pub server: String,
    /// Command to run as root on the new machine.
    pub command: String,
    /// Time when the token expires.
    #[schema(value_type = String, format = DateTime)]
    pub expires_at: Time,
}

/// Changes to a host. Fields that are left out do not change.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeHost {
    /// New name of the host.
    #[serde(default)]
    pub name: Option<String>,
    /// New region of the host. An empty string removes the region.
    #[serde(default)]
    pub region: Option<String>,
    /// All labels of the host, in place of the current ones.
    #[serde(default)]
    pub labels: Option<BTreeMap<String, String>>,
    /// Whether the host gets no new nodes. Its current nodes stay.
    #[serde(default)]
    pub drained: Option<bool>,
    /// Whether the host becomes the first host if that one fails. It then has the keys to all
    /// secrets and backups.
    #[serde(default)]
    pub standby: Option<bool>,
    /// SSH login for upgrades, or its new host key. It is tried before it is saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh: Option<crate::SshAccess>,
}

/// Result of starting to drain a host. The host is empty when all operations have succeeded and
/// `refused` is empty.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostDrain {
    /// What was started, one entry for each cluster.
    pub moves: Vec<HostMove>,
    /// Why the nodes of a cluster stay on the host, one sentence for each such cluster.
    pub refused: Vec<String>,
    /// The texts of `refused` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_messages: Vec<Message>,
}

/// The move of one cluster's nodes off a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostMove {
    /// ID of the project of the cluster.
    pub project: String,
    /// Operation that moves the nodes.
    pub operation: Operation,
}

/// How to replace a host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceHost {
    /// Name or ID of the host that gets the nodes.
    pub with: String,
    /// Name of the host that is replaced, as confirmation.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Whether to give up the data of primaries on a host that does not answer. Default: `false`.
    #[serde(default)]
    pub gone: bool,
}

/// Result of starting to replace a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostReplacement {
    /// What was started, one entry for each cluster.
    pub moves: Vec<HostMove>,
    /// What is left to do, one sentence for each cluster or node.
    pub refused: Vec<String>,
    /// The texts of `refused` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_messages: Vec<Message>,
    /// Whether the old host was removed. A host that answers is only drained; remove it when the
    /// operations have succeeded.
    pub removed: bool,
    /// Why the machine may still accept Mainstay's SSH key, and how to remove the key by hand.
    /// Absent if there is nothing to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh_key_left: Option<String>,
}

/// How to remove a host.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveHost {
    /// Name of the host, as confirmation.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Whether the machine is gone for good. Required if the host has nodes; their data is given
    /// up. Default: `false`.
    #[serde(default)]
    pub gone: bool,
    /// Whether the machine that Mainstay rents for the host is destroyed. Default: `false`; it is
    /// then still paid for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub destroy: bool,
}

/// Result of removing a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostRemoved {
    /// What to do about each node that was on the host, one sentence each.
    pub lost: Vec<String>,
    /// The texts of `lost` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_messages: Vec<Message>,
    /// Why the machine may still accept Mainstay's SSH key, and how to remove the key by hand.
    /// Absent if there is nothing to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ssh_key_left: Option<String>,
    /// Operation that destroys the machine. `null` without `destroy`.
    #[serde(default)]
    pub operation: Option<Operation>,
}

/// Where to put a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlaceNode {
    /// Name of the host. Default: a host that has no node of the cluster, in another region if
    /// possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// State of the etcd that automatic failover between hosts needs.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Coordination {
    /// Whether etcd answers, so that a primary can be replaced.
    pub available: bool,
    /// The state in words, with what to do if something is wrong.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// Members of etcd: three, none, or those of an external etcd.
    pub members: Vec<EtcdMember>,
    /// How long the host of a primary may be silent before the primary stops serving and a replica
    /// takes over, in seconds.
    #[serde(default)]
    pub lease_seconds: f64,
}

/// Changes to failover between hosts. All hosts must answer. Databases keep running; for a few
/// seconds there is no automatic failover.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeCoordination {
    /// New lease in seconds, from 4.5 (the default) to 60. A longer lease tolerates longer stalls,
    /// and makes every failover slower.
    pub lease_seconds: f64,
}

/// Whether the control plane survives the loss of a host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HighAvailability {
    /// Whether high availability is on, off, or being changed.
    #[schema(value_type = mainstay_model::fleet::HighAvailabilityState)]
    pub state: OpenEnum<mainstay_model::fleet::HighAvailabilityState>,
    /// Whether the API, backups and alerts would continue if any one host were lost now. It is
    /// `false` in the state `external`, as Mainstay does not know that server.
    pub ready: bool,
    /// The state in words, with what to do if something is wrong.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// Why the last change of the state has failed. `null` if it has not.
    pub failure: Option<String>,
    /// Name of the host that takes the control plane back while it is being turned off. `null` if
    /// the control plane stays where it is.
    pub moves_to: Option<String>,
    /// The hosts that have a copy of Mainstay's own database.
    pub hosts: Vec<HighAvailabilityHost>,
    /// Version of PostgreSQL that has Mainstay's own database. `null` unless the state is `on`.
    pub version: Option<String>,
    /// When that PostgreSQL and etcd are patched. `null` if they have no window.
    pub maintenance_window: Option<crate::MaintenanceWindow>,
    /// What happened in the last window. `null` before the first.
    pub last_maintenance: Option<crate::LastMaintenance>,
}

/// A host that has a copy of Mainstay's own database.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HighAvailabilityHost {
    /// Name of the host.
    pub host: String,
    /// Whether the control plane runs on this host.
    pub leads: bool,
    /// Role of the host's copy of the database.
    #[schema(value_type = mainstay_model::node::NodeRole)]
    pub role: OpenEnum<mainstay_model::node::NodeRole>,
    /// Why the host could not take over now. `null` if it could.
    pub problem: Option<String>,
}

/// Turns the control plane's high availability on or off. The change continues in the background.
/// Databases keep running, and the API pauses for some seconds.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeHighAvailability {
    /// `true` moves Mainstay's own database to a cluster on three of its hosts, and `false` back to
    /// a file.
    pub enabled: bool,
    /// Days and time in which Mainstay patches its own PostgreSQL and etcd, such as
    /// `sun 03:00-05:00`, which is the default. Only with `enabled`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// Time zone of the window. Default: the time zone of the Mainstay server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// A member of etcd.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EtcdMember {
    /// Name of the host of the member, or the address of a member of an external etcd.
    pub host: String,
    /// Whether the member answers and is part of a majority. `null` if it was not checked yet.
    pub answers: Option<bool>,
}

/// What happens to a cluster if the host of its primary is lost now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct HostFailover {
    /// Whether a replica would take over automatically, or in the mode `multi-primary` a majority
    /// would continue.
    pub ready: bool,
    /// When writes are to be acknowledged. Without meaning in the mode `multi-primary`, where the
    /// engine decides that.
    #[schema(value_type = mainstay_model::leader::ReplicationMode)]
    pub replication: OpenEnum<mainstay_model::leader::ReplicationMode>,
    /// When they are acknowledged now: `async` while the primary waits for no replica. `null` if
    /// that is unknown.
    #[serde(default)]
    #[schema(value_type = Option<mainstay_model::leader::ReplicationMode>)]
    pub replication_in_force: Option<OpenEnum<mainstay_model::leader::ReplicationMode>>,
    /// What would happen, or why no replica would take over.
    pub sentence: String,
    /// What `sentence` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// All nodes except the primary. Empty in the modes `multi-primary` and `sharded`.
    pub nodes: Vec<FailoverCandidate>,
    /// The failover that is in progress, or else the last one. `null` if there was none.
    pub timeline: Option<FailoverTimeline>,
}

/// The course of a failover between hosts.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FailoverTimeline {
    /// Whether the failover is in progress.
    pub under_way: bool,
    /// When Mainstay recorded the failover. `null` while it is in progress.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Time>,
    /// Name of the old primary.
    pub from: String,
    /// Name of the new primary. `null` until it is chosen.
    pub to: Option<String>,
    /// The parts of the failover, in order, from the last sign of life of the old primary.
    pub steps: Vec<FailoverStep>,
    /// Which writes were lost, in words. `null` while the failover is in progress.
    pub lost: Option<String>,
}

/// A part of a failover between hosts.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FailoverStep {
    /// What happens in this part.
    pub title: String,
    /// Duration of the part. `null` if it has not ended, or if the duration is unknown.
    pub seconds: Option<f64>,
}

/// Whether a node could take over from the primary.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FailoverCandidate {
    /// Name of the node.
    pub name: String,
    /// Whether the node could take over now.
    pub can_take_over: bool,
    /// Why it could, or why not.
    pub reason: String,
    /// What `reason` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reason_actions: Vec<Action>,
}
