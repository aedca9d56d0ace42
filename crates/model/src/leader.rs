//! Leader election for clusters with nodes on several hosts: the leader record in etcd, and the
//! configuration that the control plane sends to the agents.

use crate::{ClusterId, HostId, NodeId, Secret, node::WalPosition};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

/// Why failover cannot rely on this version of etcd, if it cannot. The version may be that of a
/// package, such as `3.3.25+dfsg-7`.
pub fn etcd_version_problem(version: &str) -> Option<String> {
    let numbers: Vec<u32> =
        version.split(['.', '-', '+', '~']).map_while(|number| number.parse().ok()).collect();
    match numbers[..] {
        [3, 5, 0..=2, ..] => {
            Some(format!("etcd {version} can corrupt its data; upgrade it to 3.5.20 or later"))
        }
        _ if numbers[..] < [3, 4, 23][..] => {
            Some(format!("etcd {version} is too old; upgrade it to 3.4.23 or later"))
        }
        _ => None,
    }
}

/// When a write is acknowledged: `async` (when the primary has it); `sync` (when a replica on
/// another host has it too; without such a replica the primary continues alone after 3 seconds);
/// `strict` (the same, but writes wait for a replica).
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
#[schema(as = Replication)]
pub enum ReplicationMode {
    /// A write is acknowledged when the primary has it.
    #[default]
    Async,
    /// A write is acknowledged when a replica on another host has it too. Without such a replica,
    /// the primary continues alone.
    Sync,
    /// Like `Sync`, but writes wait for a replica.
    Strict,
}

/// The state of a cluster's primary role, as recorded in etcd. A failover goes through `Electing`,
/// `Elected` (unless the node chose itself), `Held` and `Open`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderPhase {
    /// `LeaderRecord::node` holds the primary role, and its engine may be promoted. Clients are not
    /// routed to it yet.
    Held,
    /// `LeaderRecord::node` accepts writes, and the endpoints route to it.
    Open,
    /// `LeaderRecord::node` has given up the primary role, and no client reaches it.
    Vacant,
    /// `LeaderRecord::node` runs the election: it asks the other nodes for their positions, to find
    /// the one with the most data.
    #[serde(rename = "choosing")]
    Electing,
    /// `LeaderRecord::node` has won the election, and has yet to take the primary role.
    #[serde(rename = "given")]
    Elected,
}

/// The record in etcd that says which node of a cluster is the primary. It is only replaced by
/// compare-and-swap on its revision, so all changes have one order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LeaderRecord {
    /// The election term: it increases with each attempt to change the primary.
    pub epoch: u64,
    /// The state of the primary role: open to clients, vacant, or in a step of a failover.
    pub phase: LeaderPhase,
    /// The ID of the primary. During a failover, that of the node that runs or has won the
    /// election.
    pub node: NodeId,
    /// The node that last took the primary role, and so has every acknowledged write.
    #[serde(rename = "by")]
    pub last_primary: NodeId,
    /// The failover candidates: replicas that may take over without the control plane.
    #[serde(rename = "heirs")]
    pub candidates: BTreeSet<NodeId>,
    /// Whether every acknowledged write is on at least one of the replicas in `candidates`.
    #[serde(rename = "confirmed")]
    pub candidate_has_all_writes: bool,
    /// Where the primary and its candidates run. An election needs that, and the control plane may
    /// be lost before it has told every host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<NodeId, MemberNode>,
    /// The cluster's replication mode: asynchronous, synchronous or strict.
    pub replication: ReplicationMode,
    /// Automatic failover is paused: the control plane decides the roles, and no agent takes over.
    pub paused: bool,
    /// The primary's log position when it last renewed its lease.
    pub position: Option<WalPosition>,
    /// Primaries that automatic failovers replaced since the control plane last set the nodes'
    /// roles, oldest first.
    pub replaced: Vec<ReplacedPrimary>,
    /// The step durations of the failover that is under way, or that chose the current primary. For
    /// display only.
    #[serde(default)]
    #[serde(rename = "timeline")]
    pub timings: Option<FailoverTimings>,
}

/// The durations of the steps of a failover. A step that has not ended is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FailoverTimings {
    /// The time from the old primary's last lease renewal to the start of the election.
    pub noticed_ms: u64,
    /// The duration of the election of a new primary, in milliseconds. `None` until it has ended.
    pub chosen_ms: Option<u64>,
    /// The time from taking the primary role to accepting writes.
    pub promoted_ms: Option<u64>,
}

impl FailoverTimings {
    /// The timings of a failover whose election has just begun.
    pub fn new(noticed_ms: u64) -> FailoverTimings {
        FailoverTimings { noticed_ms, chosen_ms: None, promoted_ms: None }
    }

    /// The total duration of the steps that have ended.
    pub fn total_ms(self) -> u64 {
        self.noticed_ms + self.chosen_ms.unwrap_or(0) + self.promoted_ms.unwrap_or(0)
    }
}

/// A former primary that a failover replaced.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ReplacedPrimary {
    /// The ID of the node that was the primary before the failover.
    pub node: NodeId,
    /// How far the old primary's log was ahead of the new one's at its last lease renewal. `None`
    /// if no acknowledged write can be missing.
    pub lost_bytes: Option<u64>,
}

impl LeaderRecord {
    /// A new leader record in which `node` is the primary and open to clients, with no failover
    /// candidates yet.
    pub fn with_primary(node: &NodeId, epoch: u64, replication: ReplicationMode) -> LeaderRecord {
        let (node, last_primary, candidates) = (node.clone(), node.clone(), BTreeSet::new());
        LeaderRecord {
            epoch,
            phase: LeaderPhase::Open,
            node,
            last_primary,
            candidates,
            candidate_has_all_writes: false,
            members: BTreeMap::new(),
            replication,
            paused: false,
            position: None,
            replaced: vec![],
            timings: None,
        }
    }

    /// Whether a node holds the primary role now, and automatic failover is not paused.
    pub fn has_leader(&self) -> bool {
        !self.paused && matches!(self.phase, LeaderPhase::Held | LeaderPhase::Open)
    }

    /// Whether a node has taken the primary role, but may not be promoted yet, or has no replica
    /// that follows it yet.
    pub fn is_takeover_unfinished(&self) -> bool {
        let is_alone = !self.replaced.is_empty() && self.candidates.is_empty();
        self.has_leader() && (self.phase == LeaderPhase::Held || is_alone)
    }

    /// Whether a replica may take over from a primary that does not answer: there is a candidate,
    /// and either replication is asynchronous or the candidates have every acknowledged write.
    pub fn allows_takeover(&self) -> bool {
        !self.candidates.is_empty()
            && (self.candidate_has_all_writes || self.replication == ReplicationMode::Async)
    }
}

/// A leader record with its revision in etcd.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VersionedRecord {
    /// The etcd revision of the record, for compare-and-swap. A higher one is newer.
    pub revision: i64,
    /// The leader record (which node is the primary) as etcd had it at `revision`.
    #[serde(rename = "key")]
    pub record: LeaderRecord,
}

/// The nodes of a cluster that have data, as the agents need them for failover. Contains no
/// secrets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClusterMembers {
    /// The ID of the cluster whose nodes are listed.
    pub cluster: ClusterId,
    /// The cluster's nodes that have data, each with its host and address.
    pub nodes: BTreeMap<NodeId, MemberNode>,
    /// The replication mode that the primary uses while the leader record is missing or paused.
    #[serde(default)]
    pub replication: ReplicationMode,
    /// Nodes whose host is shutting down. The primary stops waiting for them, and they do not take
    /// over.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leaving: BTreeSet<NodeId>,
    /// Former primaries that wait for their rebuild. The control plane may fence one before its
    /// successor is promoted, and the successor must still keep the WAL for its rewind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fenced: BTreeMap<NodeId, MemberNode>,
    /// Nodes whose data is not verified after a rewind. They confirm writes, but take over only if
    /// no other candidate has as much.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unverified: BTreeSet<NodeId>,
    /// Whether the agents start the nodes even without a leader record. This is for the cluster
    /// with Mainstay's own database, whose nodes the control plane cannot start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starts_alone: bool,
}

impl ClusterMembers {
    /// Returns a cluster without nodes, in the default mode.
    pub fn new(cluster: ClusterId) -> ClusterMembers {
        ClusterMembers {
            cluster,
            nodes: BTreeMap::new(),
            replication: ReplicationMode::default(),
            leaving: BTreeSet::new(),
            fenced: BTreeMap::new(),
            unverified: BTreeSet::new(),
            starts_alone: false,
        }
    }
}

/// A node of a cluster, as the agents need to know it for failover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberNode {
    /// The node's name: `<cluster>-<number>`.
    pub name: String,
    /// The ID of the host that runs the node.
    pub host: HostId,
    /// The region of the node's host, if one is set.
    pub region: Option<String>,
    /// The address at which the node's engine is reached.
    pub address: SocketAddr,
}

/// The configuration of failover between hosts: the hosts of the installation, and its etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoordinationConfig {
    /// A counter that increases each time etcd is set up again without its data. Failover state
    /// from a lower value is ignored.
    #[serde(rename = "life")]
    pub incarnation: i64,
    /// The hosts that run Mainstay's own etcd: three, or none.
    pub etcd: Vec<HostId>,
    /// The members of the user's own etcd, each a host and a port. They are used instead of `etcd`.
    #[serde(default)]
    pub external: Vec<String>,
    /// The IP address of each host.
    pub hosts: BTreeMap<HostId, IpAddr>,
    /// The address to listen on for the host that gets this configuration, if that is not its
    /// address in `hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<IpAddr>,
    /// The address of the host that runs the control plane. It changes when a standby takes over.
    #[serde(default)]
    pub first: Option<IpAddr>,
    /// How long clients reach a primary after its last lease renewal, if not [`DEFAULT_LEASE_MS`].
    /// It changes only together with `incarnation`: a host that assumed a shorter lease than the
    /// primary's would take over too early.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// The public keys of hosts that were removed. etcd refuses their certificates.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
}

/// The default lease of a primary: how long clients reach it after its last confirmed renewal.
pub const DEFAULT_LEASE_MS: u64 = 4500;
/// The longest lease of a primary that can be configured.
pub const MAX_LEASE_MS: u64 = 60_000;

impl CoordinationConfig {
    /// The lease of primaries that is in force: the configured one, or the default.
    pub fn lease_ms(&self) -> u64 {
        self.lease_ms.unwrap_or(DEFAULT_LEASE_MS)
    }

    /// The members of etcd: the IDs of their hosts, or the addresses of external members.
    pub fn etcd_members(&self) -> Vec<String> {
        self.etcd.iter().map(ToString::to_string).chain(self.external.iter().cloned()).collect()
    }

    /// Whether an etcd is configured, either Mainstay's own or the user's.
    pub fn has_etcd(&self) -> bool {
        !self.etcd.is_empty() || !self.external.is_empty()
    }
}

/// The TLS credentials for the user's own etcd, in PEM format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EtcdLogin {
    /// The CA certificate with which etcd's servers are verified.
    pub ca: String,
    /// The client certificate and its private key, if etcd requires one.
    pub client: Option<(String, Secret)>,
}

/// The port on which Mainstay's own etcd accepts clients.
pub const ETCD_PORT: u16 = 8422;
/// The port on which the members of Mainstay's own etcd call each other.
pub const ETCD_PEER_PORT: u16 = 8423;

/// A node's reply in the election of a new primary, sent after it has cut itself off from the old
/// one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ElectionReply {
    /// The node is the old primary itself, and no client reaches it.
    Primary,
    /// The node is the old primary, and its data was deleted.
    PrimaryWithoutData,
    /// The node is a replica, and has the data up to this position.
    Replica(WalPosition),
    /// The node is a replica with the data up to this position. A restart may have discarded later
    /// writes that it had acknowledged.
    RestartedReplica(WalPosition),
}

/// A primary's lease as the gateway (the proxy for clients) enforces it: connections to the node at
/// `address` pass only until `until`, in milliseconds since boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGate {
    /// The address of the node whose connections the lease guards.
    pub address: SocketAddr,
    /// When the lease expires and the gate closes, in milliseconds since the host's boot.
    pub until: u64,
    /// Whether the node runs on this host, and its processes are frozen while its lease is expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub freezes: bool,
}
