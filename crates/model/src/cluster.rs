//! A cluster: one service a user deploys. What is wanted is stored here; what was observed is
//! computed from the nodes and never written over the wish.

use crate::{
    AllowEntry, ClusterId, ClusterName, NodeId, ProjectId, StorageId, Time,
    engine::RefusedTuning,
    maintenance::{MaintenanceLog, MaintenanceWindow, RollingUpdate},
    node::NodeRole,
    shard::Shard,
    size_plan::SizePlan,
    timing::{Timing, Window},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Layout of a cluster: `single` (one node), `primary-replica` (a primary with one or more replicas), `multi-primary`
/// (all nodes accept writes) or `sharded` (the keys are divided among shards, each with a primary and its replicas).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    Single,
    PrimaryReplica,
    #[serde(alias = "cluster")]
    MultiPrimary,
    Sharded,
}

impl Mode {
    /// Those that are chosen by name. A cluster is sharded by its number of shards.
    pub const ALL: [Mode; 3] = [Mode::Single, Mode::PrimaryReplica, Mode::MultiPrimary];
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Single => "single",
            Mode::PrimaryReplica => "primary-replica",
            Mode::MultiPrimary => "multi-primary",
            Mode::Sharded => "sharded",
        }
    }
    pub fn parse(s: &str) -> Option<Mode> {
        let is_named = |m: &Mode| m.as_str() == s || m.label(true) == s;
        Mode::ALL.into_iter().chain([Mode::Sharded]).find(is_named)
    }

    /// What people call it. Engines whose nodes vote have no primaries.
    pub fn label(self, votes: bool) -> &'static str {
        if votes && self == Mode::MultiPrimary { "cluster" } else { self.as_str() }
    }
}

/// Status of a cluster: `creating`; `running`; `degraded` (serves clients, but something is wrong); `updating`;
/// `restoring`; `failing_over`; `unreachable` (the primary cannot be checked); `stopped`; `deleting`; `deleted`;
/// `failed` (does not serve clients).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClusterStatus {
    Creating,
    Running,
    Degraded,
    Updating,
    Restoring,
    FailingOver,
    Unreachable,
    Stopped,
    Deleting,
    Deleted,
    Failed,
}

/// What the owner wants of the cluster, apart from what is seen of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    Running,
    Stopped,
    Deleted,
}

/// The stored cluster. `primary` is the node that routes lead to; it changes in the same
/// transaction that records a promotion. Where all nodes are primaries, it is the one that clients are sent to.
/// In a sharded cluster it is the primary of the first shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub project: ProjectId,
    pub name: ClusterName,
    pub engine: String,
    pub version: String,
    pub mode: Mode,
    pub wanted: Wanted,
    /// Set when an operation gave the cluster a state of its own (creating, restoring, deleting,
    /// failed); `None` leaves the status to observation.
    pub phase: Option<ClusterStatus>,
    /// The sentence that belongs to `phase`.
    pub phase_reason: Option<String>,
    pub primary: Option<NodeId>,
    pub protected: bool,
    pub auto_failover: bool,
    pub settings: BTreeMap<String, String>,
    pub allow_list: Vec<AllowEntry>,
    /// Endpoint addresses, drawn once and kept for the cluster's life.
    pub read_write: SocketAddress,
    pub read_only: Option<SocketAddress>,
    /// The number the next node gets; a number is never reused.
    pub next_node: i64,
    /// Bumped by every operation that acts on the cluster; agents refuse lower ones.
    pub generation: i64,
    pub created_at: Time,
    pub deleted_at: Option<Time>,
    /// What it needs to be brought back, once it is deleted and its backups were kept.
    #[serde(default)]
    pub bin: Option<Bin>,
    /// Where its log is kept, so that it can be restored to any moment.
    #[serde(default)]
    pub log: Option<crate::log::Keeping>,
    #[serde(default)]
    pub setup: Setup,
    #[serde(default)]
    pub failover: Option<Failover>,
}

impl Cluster {
    /// Only a copy can expire.
    pub fn expires_at(&self) -> Option<Time> {
        self.setup.copy.as_ref()?.expires_at
    }

    /// Whether a user chose the value of this setting, and not Mainstay.
    pub fn is_chosen(&self, setting: &str) -> bool {
        self.settings.contains_key(setting) && !self.setup.reasons.contains_key(setting)
    }

    pub fn settings_of(&self, node: &NodeId) -> BTreeMap<String, String> {
        let mut settings = self.settings.clone();
        let own = self.setup.node_sizes.get(node).into_iter().flat_map(|size| &size.settings);
        for (name, value) in own.filter(|(name, _)| !self.is_chosen(name)) {
            settings.remove(name);
            settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        settings
    }

    /// Whether all of its nodes accept writes.
    pub fn is_multi_primary(&self) -> bool {
        self.mode == Mode::MultiPrimary
    }

    pub fn is_sharded(&self) -> bool {
        self.mode == Mode::Sharded
    }

    /// Whether the engine itself decides which nodes serve when one fails.
    pub fn has_own_failover(&self) -> bool {
        self.is_multi_primary() || self.is_sharded()
    }

    pub fn shard_of(&self, node: &NodeId) -> Option<&Shard> {
        self.setup.shards.iter().find(|shard| shard.nodes.contains(node))
    }

    /// The primary that the node follows, or is.
    pub fn primary_of(&self, node: &NodeId) -> Option<&NodeId> {
        self.shard_of(node).map(|shard| &shard.primary).or(self.primary.as_ref())
    }

    /// Whether the node is the only primary of its data.
    pub fn depends_on(&self, node: &NodeId) -> bool {
        !self.is_multi_primary() && self.primary_of(node) == Some(node)
    }

    /// Keeps `primary` in line with them.
    pub fn set_shards(&mut self, shards: Vec<Shard>) {
        self.primary = shards.first().map(|shard| shard.primary.clone()).or(self.primary.take());
        self.setup.shards = shards;
    }

    /// A shard goes with its last node.
    pub fn leave_shard(&mut self, node: &NodeId) {
        let mut shards = std::mem::take(&mut self.setup.shards);
        shards.iter_mut().for_each(|shard| shard.nodes.retain(|other| other != node));
        shards.retain(|shard| !shard.nodes.is_empty());
        shards.iter_mut().filter(|shard| shard.primary == *node).for_each(|shard| shard.primary = shard.nodes[0].clone());
        self.set_shards(shards);
    }

    /// Whether anybody who reaches the machine can try to log in.
    pub fn is_open_to_all(&self) -> bool {
        self.allow_list.is_empty() && !self.read_write.is_local() && !self.setup.attached
    }

    pub fn role_of(&self, node: &NodeId) -> NodeRole {
        if self.is_multi_primary() || self.primary_of(node) == Some(node) { NodeRole::Primary } else { NodeRole::Replica }
    }
}

/// The last time that a replica took over by itself, or was to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Failover {
    pub at: Time,
    /// The primary that was lost.
    pub from: NodeId,
    /// What came of it, when it has taken over.
    pub outcome: Option<String>,
}

/// How its engine is set up, beside what was chosen.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Setup {
    /// Whether settings that were not chosen use the server's own defaults. Clusters of earlier versions keep
    /// Mainstay's values until a user changes them.
    #[serde(default)]
    pub server_defaults: bool,
    /// Settings that it did not start with and that were taken back, until others are set.
    #[serde(default)]
    pub refused: Option<RefusedTuning>,
    /// Why a setting has its value, where Mainstay chose it.
    #[serde(default)]
    pub reasons: BTreeMap<String, String>,
    /// How its first databases sort, where that was said when it was created.
    #[serde(default)]
    pub locale: Option<String>,
    /// The plan that was chosen for its nodes, as it was then. Without one they share the machine with all others.
    #[serde(default)]
    pub plan: Option<SizePlan>,
    /// What an upgrade replaced, as long as it can be undone.
    #[serde(default)]
    pub previous_version: Option<PreviousVersion>,
    /// An upgrade that was rehearsed and waits for its window.
    #[serde(default)]
    pub planned_upgrade: Option<PlannedUpgrade>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<Box<MaintenanceWindow>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_log: Option<Box<MaintenanceLog>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolling_update: Option<Box<RollingUpdate>>,
    /// Nodes that were added with another size than `plan`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_sizes: BTreeMap<NodeId, NodeSize>,
    /// While this is set, the resize sets the limits of the nodes itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_resizing: bool,
    /// Where nodes are on several hosts. `None`: the safest that the engine has without waiting for a lost replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<crate::leader::Replication>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooling: Option<crate::pooling::Pooling>,
    /// Whether its endpoints refuse clients that use plain text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_tls: bool,
    /// Set for a copy of another cluster, such as one for tests.
    #[serde(default)]
    pub copy: Option<CopyOf>,
    /// It runs without Mainstay, at `read_write`, and is only backed up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub attached: bool,
    /// By the name of the node, where clients connect to every node themselves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_endpoints: BTreeMap<String, SocketAddress>,
    /// Empty unless the cluster is sharded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<Shard>,
    /// When it became sharded, if it was created without shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted_at: Option<Time>,
    /// The storages of backups and of the WAL archive that name no others. Empty for clusters of earlier versions, which use `local`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<StorageId>,
    /// The cluster of another installation that this one was recovered from. Its backups are listed with this cluster's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_from: Option<ClusterId>,
    /// The kind of an operation that was abandoned while the roles or the data of the nodes differed from the records. The endpoints
    /// stay closed until a forced promotion or a restore has decided which data counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interrupted_by: Option<String>,
    /// An operation that may have paused or refused clients was not completed or rolled back. The next start lets them in again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_start_due: bool,
}

impl Setup {
    /// For a cluster that gets new nodes and new addresses: without what belongs to the old ones, or was planned for them.
    pub fn for_new_nodes(self) -> Setup {
        let Setup { server_defaults, reasons, locale, plan, replication, require_tls, attached, maintenance_window, storages, .. } = self;
        Setup {
            server_defaults,
            reasons,
            locale,
            plan,
            replication,
            require_tls,
            attached,
            maintenance_window,
            storages,
            ..Setup::default()
        }
    }

    /// `None` if the node shares the machine.
    pub fn size_of(&self, node: &NodeId) -> Option<&SizePlan> {
        self.node_sizes.get(node).map(|size| &size.plan).or(self.plan.as_ref()).filter(|plan| !plan.shared)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeSize {
    pub plan: SizePlan,
    /// What differs from the cluster's settings, unless a user chose those. `None` is the default.
    pub settings: BTreeMap<String, Option<String>>,
}

/// A restart or resize that waits for its window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Maintenance {
    pub window: Window,
    /// `None` is a restart.
    pub size: Option<SizePlan>,
    pub requested_by: String,
    /// Why it did not start in the last window.
    pub problem: Option<String>,
}

/// What a cluster gets its data from, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyOf {
    pub source: ClusterId,
    /// Whether the copy and its refreshes get the present data of the source, and not that of its newest backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub latest: bool,
    /// Changes the restored data before anybody can connect.
    pub script: Option<String>,
    /// Databases that stay beside the cluster's own, although there is a script.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_databases: Vec<String>,
    /// When the copy gets the newest data; `None`: only when somebody asks for it.
    pub refresh: Option<Timing>,
    pub next_at: Option<Time>,
    /// Why the last refresh that was due did not start.
    #[serde(default)]
    pub problem: Option<String>,
    /// When Mainstay deletes the copy. A cluster that is restored from its backups has no `CopyOf`, and so never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The name of the limited token that created the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl CopyOf {
    /// Whether its expiry or a limited token can delete the copy, which both do without a final backup.
    pub fn is_disposable(&self) -> bool {
        self.expires_at.is_some() || self.token.is_some()
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedUpgrade {
    pub version: String,
    pub window: Window,
    pub requested_by: String,
    /// How long clients will wait, as it was measured.
    pub pause_seconds: Option<f64>,
}

/// A version of the engine, with the settings that it knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub version: String,
    pub settings: BTreeMap<String, String>,
}

/// The version that a cluster had before an upgrade, with the data of that moment. After an undo: the newer one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousVersion {
    pub release: Release,
    /// The node whose data it is, and the name of their directory.
    pub node: NodeId,
    pub label: String,
    /// When it was replaced. What was written since then is not in it.
    pub since: Time,
    /// When the previous version's data is deleted.
    pub until: Time,
}

/// A deleted cluster's place in the recycle bin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bin {
    /// When it goes for good with its backups; `None` keeps both until they are deleted.
    pub until: Option<Time>,
    /// How many nodes it had.
    pub nodes: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SocketAddress {
    pub host: String,
    pub port: u16,
}

impl SocketAddress {
    /// Whether only programs on the same machine can connect to it.
    pub fn is_local(&self) -> bool {
        self.host == "localhost" || self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl std::fmt::Display for SocketAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') { write!(f, "[{}]:{}", self.host, self.port) } else { write!(f, "{}:{}", self.host, self.port) }
    }
}
