//! A cluster: one database service that a user deploys. The desired state is stored here. The
//! observed state is computed from the nodes, and never overwrites the desired state.

mod client_access;

pub use client_access::ClientAccess;

use crate::{
    AllowEntry, ClusterId, ClusterName, NodeId, ProjectId, StorageId, Time,
    cluster_copy::CopyVerification,
    engine::RefusedSettings,
    maintenance::{MaintenanceLog, MaintenanceWindow, RollingUpdate},
    node::{Node, NodeRole},
    shard::Shard,
    size_plan::SizePlan,
    timing::{RecurringWindow, Timing},
    write_loss::{FailoverLoss, WriteLoss},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Layout of a cluster: `single` (one node), `primary-replica` (a primary with one or more
/// replicas), `multi-primary` (all nodes accept writes) or `sharded` (the keys are divided among
/// shards, each with a primary and its replicas).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Mode)]
pub enum ClusterMode {
    Single,
    PrimaryReplica,
    #[serde(alias = "cluster")]
    MultiPrimary,
    Sharded,
}

impl ClusterMode {
    /// The modes that a user can choose by name. A cluster becomes sharded by setting its number of
    /// shards.
    pub const SELECTABLE: [ClusterMode; 3] =
        [ClusterMode::Single, ClusterMode::PrimaryReplica, ClusterMode::MultiPrimary];
    pub fn as_str(self) -> &'static str {
        match self {
            ClusterMode::Single => "single",
            ClusterMode::PrimaryReplica => "primary-replica",
            ClusterMode::MultiPrimary => "multi-primary",
            ClusterMode::Sharded => "sharded",
        }
    }
    /// Parses a mode's name. `cluster` is accepted for `multi-primary`.
    pub fn parse(s: &str) -> Option<ClusterMode> {
        let is_named = |m: &ClusterMode| m.as_str() == s || m.label(true) == s;
        ClusterMode::SELECTABLE.into_iter().chain([ClusterMode::Sharded]).find(is_named)
    }

    /// The name shown to users. If the engine's nodes elect a leader (`votes`), `multi-primary` is
    /// shown as `cluster`.
    pub fn label(self, votes: bool) -> &'static str {
        if votes && self == ClusterMode::MultiPrimary { "cluster" } else { self.as_str() }
    }
}

/// Status of a cluster: `creating`; `running`; `degraded` (serves clients, but something is wrong);
/// `updating`; `restoring`; `failing_over`; `unreachable` (the primary cannot be checked);
/// `stopped`; `deleting`; `deleted`; `failed` (does not serve clients).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClusterStatus {
    Creating,
    Running,
    /// Serves clients, but something is wrong.
    Degraded,
    Updating,
    Restoring,
    FailingOver,
    /// The primary cannot be checked.
    Unreachable,
    Stopped,
    Deleting,
    Deleted,
    /// Does not serve clients.
    Failed,
}

/// The desired state of a cluster, as opposed to its observed status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DesiredState {
    Running,
    Stopped,
    Deleted,
}

/// The stored cluster. `primary` is the node that the endpoints route to; it changes in the same
/// transaction that records a promotion. In a multi-primary cluster it is the node that clients are
/// sent to, and in a sharded cluster the primary of the first shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub project: ProjectId,
    pub name: ClusterName,
    /// The name of the database engine, such as `postgres`.
    pub engine: String,
    /// The engine's version, with the IDs of its builds if Mainstay installed it:
    /// `18.6+3fa9c1d2e4b5`.
    pub version: String,
    /// The layout of the nodes: single, primary with replicas, multi-primary or sharded.
    pub mode: ClusterMode,
    /// Whether the cluster should be running, stopped or deleted.
    #[serde(rename = "wanted")]
    pub desired_state: DesiredState,
    /// A status that an operation has set (creating, restoring, deleting, failed), and that
    /// overrides the one derived from the observed nodes.
    pub phase: Option<ClusterStatus>,
    /// The message that explains `phase`.
    pub phase_reason: Option<String>,
    /// The node that the read-write endpoint routes to, if there is one. With shards, the primary
    /// of the first shard.
    pub primary: Option<NodeId>,
    /// Termination protection: the cluster cannot be deleted or stopped.
    pub protected: bool,
    /// Whether a replica becomes the primary automatically if the primary fails.
    pub auto_failover: bool,
    /// The engine parameters that are set, by name, whether a user or Mainstay chose them.
    pub settings: BTreeMap<String, String>,
    /// The addresses and networks that may connect to the endpoints. Empty allows all.
    pub allow_list: Vec<AllowEntry>,
    /// The address of the read-write endpoint. Endpoint addresses are allocated once and kept for
    /// the cluster's life.
    pub read_write: SocketAddress,
    /// The address of the read-only endpoint, if the cluster has one.
    pub read_only: Option<SocketAddress>,
    /// The number the next node gets; a number is never reused.
    pub next_node: i64,
    /// The fencing token. Every operation that changes the cluster increases it, and agents refuse
    /// lower ones.
    pub generation: i64,
    pub created_at: Time,
    /// When the cluster was deleted. `None` while it exists.
    pub deleted_at: Option<Time>,
    /// The cluster's entry in the recycle bin, if it was deleted and its backups were kept.
    #[serde(default)]
    pub bin: Option<RecycleBinEntry>,
    /// The configuration of point-in-time recovery. `None` if it is off.
    #[serde(default)]
    #[serde(rename = "log")]
    pub pitr: Option<crate::wal::PitrConfig>,
    /// The further configuration and state: size plan, maintenance, pooling, shards and more.
    #[serde(default)]
    pub setup: ClusterSetup,
    /// The last automatic failover. `None` if there was none.
    #[serde(default)]
    pub failover: Option<LastFailover>,
}

impl Cluster {
    /// Whether the cluster is a copy of another one with a script, for example to anonymize data,
    /// that must run before clients can connect.
    pub fn is_masked(&self) -> bool {
        self.setup.copy.as_ref().is_some_and(|copy| copy.script.is_some())
    }

    /// The verification that the data of a copy has not passed, yet or at all. `None` for verified
    /// data, and for a cluster that is no copy.
    pub fn pending_verification(&self) -> Option<&CopyVerification> {
        self.setup.copy.as_ref()?.verification.as_ref()
    }

    /// When the cluster is deleted automatically. Only a copy of another cluster can expire.
    pub fn expires_at(&self) -> Option<Time> {
        self.setup.copy.as_ref()?.expires_at
    }

    /// Whether a user chose the value of this setting, and not Mainstay.
    pub fn is_set_by_user(&self, setting: &str) -> bool {
        self.settings.contains_key(setting) && !self.setup.reasons.contains_key(setting)
    }

    /// The engine settings for one node: the cluster's, with overrides if the node has its own
    /// size. A value that a user chose is never overridden.
    pub fn settings_of(&self, node: &NodeId) -> BTreeMap<String, String> {
        let mut settings = self.settings.clone();
        let overrides = self.setup.node_sizes.get(node).into_iter().flat_map(|size| &size.settings);
        for (name, value) in overrides.filter(|(name, _)| !self.is_set_by_user(name)) {
            // An override of `None` only removes the setting, so that its default applies.
            settings.remove(name);
            settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        settings
    }

    /// The address of the endpoint for the engine's second protocol. `None` if it is off.
    pub fn extra_endpoint(&self) -> Option<SocketAddress> {
        let port = self.setup.extra_port?;
        Some(SocketAddress { host: self.read_write.host.clone(), port })
    }

    /// Every address at which the gateway accepts clients of this cluster.
    pub fn endpoints(&self) -> Vec<SocketAddress> {
        let pooled = self.setup.pooling.iter().map(|pooling| &pooling.route.listen);
        let stored = [&self.read_write]
            .into_iter()
            .chain(&self.read_only)
            .chain(pooled)
            .chain(self.setup.node_endpoints.values());
        stored.cloned().chain(self.extra_endpoint()).collect()
    }

    /// The upgrade to another minor version that is not final. `None` also while the cluster
    /// returns to the version from before that upgrade.
    pub fn pending_upgrade(&self) -> Option<&PendingUpgrade> {
        self.setup.pending_upgrade.as_deref().filter(|pending| pending.from != self.version)
    }

    /// Whether Mainstay has made this cluster for its own database.
    pub fn is_system(&self) -> bool {
        self.project == ProjectId::SYSTEM
    }

    /// Whether all of its nodes accept writes.
    pub fn is_multi_primary(&self) -> bool {
        self.mode == ClusterMode::MultiPrimary
    }

    pub fn is_sharded(&self) -> bool {
        self.mode == ClusterMode::Sharded
    }

    /// Whether the engine itself, and not Mainstay, decides which nodes serve when one fails.
    pub fn has_own_failover(&self) -> bool {
        self.is_multi_primary() || self.is_sharded()
    }

    /// The shard that the node belongs to. `None` if it is in none, as in a cluster without shards.
    pub fn shard_of(&self, node: &NodeId) -> Option<&Shard> {
        self.setup.shards.iter().find(|shard| shard.nodes.contains(node))
    }

    /// The primary of the node's shard or cluster, which may be the node itself.
    pub fn primary_of(&self, node: &NodeId) -> Option<&NodeId> {
        self.shard_of(node).map(|shard| &shard.primary).or(self.primary.as_ref())
    }

    /// Whether the node is the only primary of its data.
    pub fn is_sole_primary(&self, node: &NodeId) -> bool {
        !self.is_multi_primary() && self.primary_of(node) == Some(node)
    }

    /// Replaces the shards, and sets `primary` to the primary of the first one.
    pub fn set_shards(&mut self, shards: Vec<Shard>) {
        self.primary = shards.first().map(|shard| shard.primary.clone()).or(self.primary.take());
        self.setup.shards = shards;
    }

    /// Removes the node from its shard, and the shard if it is then empty. If the node was the
    /// primary, the shard's first node is recorded as such.
    pub fn remove_from_shard(&mut self, node: &NodeId) {
        let mut shards = std::mem::take(&mut self.setup.shards);
        shards.iter_mut().for_each(|shard| shard.nodes.retain(|other| other != node));
        shards.retain(|shard| !shard.nodes.is_empty());
        shards
            .iter_mut()
            .filter(|shard| shard.primary == *node)
            .for_each(|shard| shard.primary = shard.nodes[0].clone());
        self.set_shards(shards);
    }

    /// Whether anybody who reaches the machine can try to log in: the allow-list admits all, and
    /// the endpoint is not on loopback. Always false for a cluster that Mainstay only backs up.
    pub fn is_open_to_all(&self) -> bool {
        crate::allow_list::is_open_at(&self.allow_list, &self.read_write.host)
            && !self.read_write.is_local()
            && !self.setup.attached
    }

    /// The node's role according to the stored cluster, not to a probe. In a multi-primary cluster,
    /// every node is a primary.
    pub fn role_of(&self, node: &NodeId) -> NodeRole {
        if self.is_multi_primary() || self.primary_of(node) == Some(node) {
            NodeRole::Primary
        } else {
            NodeRole::Replica
        }
    }
}

/// The last automatic failover, completed or only started.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LastFailover {
    /// When the failover was recorded.
    pub at: Time,
    /// The primary that was lost.
    pub from: NodeId,
    /// The result, as a sentence. `None` until a replica has taken over.
    pub outcome: Option<String>,
}

/// A cluster's further configuration and state, besides the engine settings in `Cluster::settings`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterSetup {
    /// Whether engine parameters that are not set use the database server's own defaults. Clusters
    /// of earlier Mainstay versions keep Mainstay's values until a user changes them.
    #[serde(default)]
    pub server_defaults: bool,
    /// Settings that the engine failed to start with and that were rolled back. Kept until other
    /// settings are set.
    #[serde(default)]
    pub refused: Option<RefusedSettings>,
    /// For each setting that Mainstay chose, the reason for its value.
    #[serde(default)]
    pub reasons: BTreeMap<String, String>,
    /// The collation locale of the initial databases, if one was given when the cluster was
    /// created.
    #[serde(default)]
    pub locale: Option<String>,
    /// The size plan of the nodes, as it was when it was chosen. Without one, the nodes share the
    /// machine with all other nodes.
    #[serde(default)]
    pub plan: Option<SizePlan>,
    /// The version from before the last upgrade, as long as the upgrade can be undone.
    #[serde(default)]
    pub previous_version: Option<PreviousVersion>,
    /// An engine upgrade that was tried on a backup, and waits for its scheduled time window.
    #[serde(default)]
    pub planned_upgrade: Option<PlannedUpgrade>,
    /// A restart or resize that a user has scheduled, and that waits for its time window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<PlannedMaintenance>,
    /// The recurring window in which Mainstay may restart and update the nodes by itself. `None` if
    /// it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<Box<MaintenanceWindow>>,
    /// The update or restart that runs in the maintenance window now, and the last one's result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_log: Option<Box<MaintenanceLog>>,
    /// The rolling update to another version that is under way, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolling_update: Option<Box<RollingUpdate>>,
    /// An upgrade to another minor version that is not final. Read it with
    /// [`Cluster::pending_upgrade`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_upgrade: Option<Box<PendingUpgrade>>,
    /// Nodes that were added with another size than `plan`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_sizes: BTreeMap<NodeId, NodeSize>,
    /// Whether a resize is under way. The resize then sets the nodes' CPU and memory limits, and
    /// the background task that usually does so skips the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_resizing: bool,
    /// The replication mode if the nodes are on several hosts. `None` for a cluster of an
    /// earlier version that has its default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<crate::leader::ReplicationMode>,
    /// The configuration of connection pooling. `None` if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooling: Option<crate::pooling::Pooling>,
    /// The port of the extra endpoint, which is at the address of the read-write endpoint. `None`
    /// if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_port: Option<u16>,
    /// Whether its endpoints refuse clients that use plain text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_tls: bool,
    /// Whether TLS is required by Mainstay's default, and not by a user's choice. The user has then
    /// not saved the CA certificate, so the usual URL is one that needs no such file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tls_by_default: bool,
    /// The source and options if this cluster is a copy of another one, such as one for tests.
    #[serde(default)]
    pub copy: Option<CopyConfig>,
    /// Whether the cluster is attached: it runs without Mainstay, at the address `read_write`, and
    /// Mainstay only backs it up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub attached: bool,
    /// The endpoint of each node by node name, for engines whose clients connect to every node
    /// themselves.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_endpoints: BTreeMap<String, SocketAddress>,
    /// The shards with their nodes. Empty unless the cluster is sharded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<Shard>,
    /// When the cluster was converted to a sharded one, if it was created without shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted_at: Option<Time>,
    /// The default storages for backups and the WAL archive. Empty for clusters of earlier
    /// versions, which use `local`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storages: Vec<StorageId>,
    /// The cluster of another installation that this one was recovered from. Its backups are listed
    /// with this cluster's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_from: Option<ClusterId>,
    /// The kind of an operation that was abandoned halfway, so that the nodes' roles or data differ
    /// from what Mainstay has recorded. The endpoints stay closed until a forced promotion or a
    /// restore has decided which data counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interrupted_by: Option<String>,
    /// Whether Mainstay must run the start operation to admit clients again, because an operation
    /// that may have paused or refused them was neither completed nor rolled back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_start_due: bool,
    /// The nodes that did not answer when the start after an abandoned operation applied the stored
    /// users and passwords. The start is repeated as soon as one of them serves again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed_accounts: Vec<NodeId>,
    /// What the last failover or forced promotion has lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_loss: Option<Box<FailoverLoss>>,
    /// The backup that was made when the cluster was created, before it had any data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub empty_backup: Option<crate::BackupId>,
}

impl ClusterSetup {
    /// Returns the setup for a cluster that gets new nodes and addresses. Drops everything that
    /// belongs to the old nodes and addresses, or was planned for them.
    pub fn for_new_nodes(self) -> ClusterSetup {
        let ClusterSetup {
            server_defaults,
            reasons,
            locale,
            plan,
            replication,
            require_tls,
            is_tls_by_default,
            attached,
            maintenance_window,
            storages,
            ..
        } = self;
        ClusterSetup {
            server_defaults,
            reasons,
            locale,
            plan,
            replication,
            require_tls,
            is_tls_by_default,
            attached,
            maintenance_window,
            storages,
            ..ClusterSetup::default()
        }
    }

    /// Requires TLS although no user has asked for it.
    pub fn require_tls_by_default(&mut self) {
        self.is_tls_by_default |= !self.require_tls;
        self.require_tls = true;
    }

    /// What was lost by the failover that has fenced this node, if one has.
    pub fn loss_of_fenced(&self, node: &Node) -> Option<&WriteLoss> {
        self.loss_of_replaced(&node.id).filter(|_| node.is_fenced())
    }

    /// What was lost by the last failover, if it has replaced this node. The node may be rebuilt.
    pub fn loss_of_replaced(&self, node: &NodeId) -> Option<&WriteLoss> {
        let record = self.failover_loss.as_ref()?;
        record.fenced.contains(node).then_some(&record.loss)
    }

    /// The node's size plan. `None` if the node shares the machine.
    pub fn plan_for_node(&self, node: &NodeId) -> Option<&SizePlan> {
        self.node_sizes
            .get(node)
            .map(|size| &size.plan)
            .or(self.plan.as_ref())
            .filter(|plan| !plan.shared)
    }
}

/// The size of a node that differs from its cluster's plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeSize {
    /// The node's own CPUs, memory and disk space.
    pub plan: SizePlan,
    /// Overrides of the cluster's settings, except those that a user chose. `None` resets a setting
    /// to its default.
    pub settings: BTreeMap<String, Option<String>>,
}

/// A restart or resize that waits for its window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedMaintenance {
    /// The recurring time window in which the work may start.
    pub window: RecurringWindow,
    /// The size to change to. `None` means a restart.
    pub size: Option<SizePlan>,
    /// The user or token that scheduled the work.
    pub requested_by: String,
    /// Why the work did not start in the last window.
    pub problem: Option<String>,
}

/// The source and the options of a cluster that is a copy of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyConfig {
    /// The cluster that this one is a copy of.
    pub source: ClusterId,
    /// Whether the copy and its refreshes get the present data of the source, and not that of its
    /// newest backup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub latest: bool,
    /// A script that changes the restored data, for example to mask it, before any client can
    /// connect.
    pub script: Option<String>,
    /// The databases to keep besides the cluster's own. With a `script`, all others are left out,
    /// as they may have data that it does not mask.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep_databases: Vec<String>,
    /// Whether a masking script that changes no row is accepted. Otherwise it counts as failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_no_changes: bool,
    /// The schedule on which the copy is refreshed from its source. `None`: only on request.
    pub refresh: Option<Timing>,
    /// When the next refresh is due.
    pub next_at: Option<Time>,
    /// Why the last refresh that was due did not start.
    #[serde(default)]
    pub problem: Option<String>,
    /// When Mainstay deletes the copy. A cluster that is restored from its backups has no
    /// `CopyConfig`, and so never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// The name of the API token that created the copy, if that token is limited to making copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// `None` if the copy's data is verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<CopyVerification>,
    /// The [`CopyConfig::MASKING_REVISION`] with which the copy last got its source's data.
    #[serde(default)]
    pub masking_revision: u32,
}

impl CopyConfig {
    /// The version of Mainstay's masking procedure. Increase it when a release removes original
    /// values that earlier releases left in masked copies.
    pub const MASKING_REVISION: u32 = 1;

    /// A copy that has no script, is not refreshed, and is deleted at this time.
    pub fn expiring(source: ClusterId, at: Time) -> Self {
        CopyConfig {
            source,
            latest: false,
            script: None,
            keep_databases: vec![],
            allow_no_changes: false,
            refresh: None,
            next_at: None,
            problem: None,
            expires_at: Some(at),
            token: None,
            verification: None,
            masking_revision: Self::MASKING_REVISION,
        }
    }

    /// Whether the copy can be deleted without a final backup: by its expiry, or by the copy-only
    /// API token that created it.
    pub fn is_disposable(&self) -> bool {
        self.expires_at.is_some() || self.token.is_some()
    }
}

/// An upgrade of a cluster's engine that was rehearsed and waits for its window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlannedUpgrade {
    /// The version to upgrade to.
    pub version: String,
    /// The recurring time window in which the upgrade may start.
    pub window: RecurringWindow,
    /// The user or token that scheduled the upgrade.
    pub requested_by: String,
    /// How long clients will be paused, as measured by the upgrade's rehearsal.
    pub pause_seconds: Option<f64>,
}

/// An upgrade to another minor version that has not reached all nodes, or that waits for a user to
/// finalize it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingUpgrade {
    /// The version whose feature level the cluster still has, in the form of `Cluster::version`.
    pub from: String,
    /// The engine's name for what finalizing raises, such as `metadata.version`. `None` if the
    /// engine raises its level by itself.
    pub level: Option<String>,
    /// Whether the nodes can return to `from` with their present data.
    pub can_return: bool,
    /// Whether all nodes were restarted with the new version.
    pub is_rolled_out: bool,
}

impl PendingUpgrade {
    /// Whether some node may still run the version `from`, or may return to it.
    pub fn needs_old(&self) -> bool {
        self.can_return || !self.is_rolled_out
    }
}

/// A version of the engine, with the cluster's settings for that version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionConfig {
    /// The engine version, in the form of `Cluster::version`: `18.6+3fa9c1d2e4b5`.
    pub version: String,
    /// The engine parameters for this version, by name.
    pub settings: BTreeMap<String, String>,
}

/// The engine version and data from before an upgrade, kept so that it can be undone. After an
/// undo, the newer version and its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousVersion {
    /// The engine version and settings with which the data that was kept at the upgrade can run.
    pub release: VersionConfig,
    /// The node that holds this version's data.
    pub node: NodeId,
    /// The name of the directory in which `node` keeps the replaced version's data.
    pub label: String,
    /// When the version was replaced. Its data lacks all later writes.
    pub since: Time,
    /// When the previous version's data is deleted.
    pub until: Time,
}

/// A deleted cluster's entry in the recycle bin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecycleBinEntry {
    /// When the cluster and its backups are deleted permanently. `None` keeps both until a user
    /// deletes them.
    pub until: Option<Time>,
    /// The number of nodes that the cluster had.
    pub nodes: u32,
    /// The number of shards that the cluster had. `None` if it was not sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
}

/// A host name or IP address with a TCP port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SocketAddress {
    /// A host name or an IP address.
    pub host: String,
    pub port: u16,
}

impl SocketAddress {
    /// Whether only programs on the same machine can connect to it.
    pub fn is_local(&self) -> bool {
        self.host == "localhost"
            || self.host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }
}

impl std::fmt::Display for SocketAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
