//! A node: one running engine instance of a cluster.
//!
//! A *rewind* makes a former primary a replica by reusing its files. Its data counts as
//! *unverified* until a later check has read it.

use crate::{
    Action, ClusterId, HostId, Message, NodeId, Time,
    cluster::SocketAddress,
    engine::{PendingSetting, RefusedSettings},
    health::HealthFindings,
    kernel::KernelReport,
    node_limit::{LimitEffect, NodeLimit},
    open_enum::OpenEnum,
    shard::ShardState,
};
use serde::{Deserialize, Serialize};

/// Role of a node: `primary` (accepts writes) or `replica` (follows the primary).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    Primary,
    Replica,
}

/// The status of a node. The API has an enum of its own, which keeps the released values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    Creating,
    /// Data is being copied to the node, or its server is starting.
    Seeding,
    Running,
    /// The node runs, and its data is being verified after a rewind.
    Verifying,
    /// A replica that is behind or disconnected.
    Lagging,
    /// A replica with writes that its primary lacks.
    Ahead,
    Stopped,
    /// A former primary that must be rebuilt before it runs again.
    Fenced,
    Failed,
    Unknown,
}

/// The stored node. Its role follows from the cluster's `primary` field, and its status comes from
/// probes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    /// The ID of the cluster that the node is a database instance of.
    pub cluster: ClusterId,
    /// The node's name: `<cluster>-<number>`.
    pub name: String,
    /// The node's number in its cluster. A number is never reused.
    pub number: i64,
    /// The host that runs the node. `None` is the first (control-plane) host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    /// The address on which the node's engine listens. Clients use the cluster's endpoints instead.
    pub address: SocketAddress,
    /// A status that an operation has set, such as creating or fenced, while the node does not
    /// serve yet or no longer does. With `None`, the status comes from probes.
    pub phase: Option<NodeStatus>,
    /// Set from a rewind until a verification has found the data intact, or the data is replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified: Option<Box<UnverifiedData>>,
    pub created_at: Time,
}

/// What is known about data that a rewind has reused without reading it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UnverifiedData {
    /// When the node got this data. It tells the data of one rewind from that of the next.
    pub since: Time,
    /// The damage that the verification has found.
    pub damage: Option<String>,
    /// Why the last attempt at the verification could not run.
    pub error: Option<String>,
    /// Whether all checksums are right, but no verified node is left to compare the pages with.
    #[serde(default)]
    pub lacks_reference: bool,
    /// Whether the `damage` comes from replication instead of a rewind: the replica has run a
    /// statement of its primary, and has got other values.
    #[serde(default)]
    pub has_own_values: bool,
}

impl UnverifiedData {
    /// Data of which nothing was read yet.
    pub fn new(since: Time) -> UnverifiedData {
        UnverifiedData {
            since,
            damage: None,
            error: None,
            lacks_reference: false,
            has_own_values: false,
        }
    }
}

/// How far the data of a node can be trusted. The greatest value is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataTrust {
    Damaged,
    Unverified,
    Verified,
}

impl Node {
    /// Whether the node is fenced: another node took over its role, and it may have writes that no
    /// other node has. It does not run again until its data is replaced.
    pub fn is_fenced(&self) -> bool {
        self.phase == Some(NodeStatus::Fenced)
    }

    /// False from a rewind until its verification has passed.
    pub fn is_verified(&self) -> bool {
        self.unverified.is_none()
    }

    /// The damage that the verification after a rewind has found.
    pub fn damage(&self) -> Option<&str> {
        self.unverified.as_ref()?.damage.as_deref()
    }

    /// Ranks the node among those that have the same writes.
    pub fn trust(&self) -> DataTrust {
        match self.damage() {
            Some(_) => DataTrust::Damaged,
            None if self.is_verified() => DataTrust::Verified,
            None => DataTrust::Unverified,
        }
    }
}

/// A position in an engine's replication log. `history` identifies the log (system identifier and
/// timeline, or replication ID). Positions of different histories cannot be compared.
#[derive(Debug, Clone, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Position)]
pub struct WalPosition {
    /// Identifies the log: a system identifier and timeline, or a replication ID. Only positions
    /// with the same history can be compared.
    pub history: String,
    /// The position in the engine's notation, such as an LSN or an offset.
    pub text: String,
    /// The position as a number, so that lag can be computed. If the engine counts transactions,
    /// each counts as 1024.
    pub bytes: u64,
    /// The unit in which the engine counts. Absent for bytes.
    #[serde(default, skip_serializing_if = "PositionUnit::is_bytes")]
    pub unit: PositionUnit,
}

/// What the positions of an engine count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PositionUnit {
    #[default]
    Bytes,
    Transactions,
    Changes,
}

/// The amount that one transaction adds to [`WalPosition::bytes`], so that limits in bytes apply to
/// every engine.
pub const TRANSACTION_BYTES: u64 = 1024;

impl PositionUnit {
    pub fn is_bytes(&self) -> bool {
        *self == PositionUnit::Bytes
    }

    /// Converts a difference of two `WalPosition::bytes` values to this unit.
    pub fn convert_bytes(self, bytes: u64) -> u64 {
        if self == PositionUnit::Transactions { bytes.div_ceil(TRANSACTION_BYTES) } else { bytes }
    }

    /// Formats a difference of two `WalPosition::bytes` values in this unit: `64 transactions`.
    pub fn format_amount(self, bytes: u64) -> String {
        match self {
            PositionUnit::Bytes => format!("{bytes} bytes"),
            PositionUnit::Transactions => {
                crate::text::pluralize(self.convert_bytes(bytes), "transaction")
            }
            PositionUnit::Changes => crate::text::pluralize(bytes, "change"),
        }
    }
}

impl OpenEnum<PositionUnit> {
    pub fn is_bytes(&self) -> bool {
        *self == PositionUnit::Bytes
    }

    /// Works like [`PositionUnit::format_amount`]. Bytes cannot be converted to an unknown unit.
    pub fn format_amount(self, bytes: u64) -> String {
        match self {
            OpenEnum::Known(unit) => unit.format_amount(bytes),
            OpenEnum::Unknown(unit) => format!("an unknown number of {unit}"),
        }
    }
}

/// Ignores `unit`, because positions that earlier versions stored have none.
impl PartialEq for WalPosition {
    fn eq(&self, other: &WalPosition) -> bool {
        (&self.history, &self.text, self.bytes) == (&other.history, &other.text, other.bytes)
    }
}

impl WalPosition {
    /// A position of an engine that counts its log in bytes.
    pub fn from_bytes(
        history: impl Into<String>,
        text: impl Into<String>,
        bytes: u64,
    ) -> WalPosition {
        WalPosition { history: history.into(), text: text.into(), bytes, unit: PositionUnit::Bytes }
    }

    /// A position of an engine that counts transactions, after `count` of them.
    pub fn from_transactions(history: String, text: String, count: u64) -> WalPosition {
        WalPosition {
            history,
            text,
            bytes: count * TRANSACTION_BYTES,
            unit: PositionUnit::Transactions,
        }
    }

    /// Bytes that `self` is behind `other`, or `None` where the histories differ.
    pub fn bytes_behind(&self, other: &WalPosition) -> Option<u64> {
        (self.history == other.history).then(|| other.bytes.saturating_sub(self.bytes))
    }
}

/// An unrequested exit of an engine process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// When the engine's process ended, or with `is_noticed_late`, when that was noticed.
    pub at: Time,
    /// How the process ended.
    pub detail: String,
    /// Whether the process ended while Mainstay was not running. `at` is then only the time at
    /// which that was noticed.
    #[serde(default)]
    pub is_noticed_late: bool,
}

/// The result of probing a node. A value that could not be read is `None`, never a default that
/// looks healthy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeObservation {
    /// When the node was probed.
    pub at: Time,
    /// Whether the engine is ready, starting, stopped or crashed.
    pub state: EngineState,
    /// The role that the engine itself reports. `None` if it is unknown.
    pub role: Option<NodeRole>,
    /// The node's position in the replication log. `None` if it is unknown.
    pub position: Option<WalPosition>,
    /// Whether a replica is connected to its upstream.
    pub link_up: Option<bool>,
    /// Why a replica has stopped applying the changes that it receives. Its data may differ from
    /// the primary's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_error: Option<String>,
    /// How far a replica is behind its primary, as a difference of `WalPosition::bytes`. `None` if
    /// it is unknown.
    pub lag_bytes: Option<u64>,
    /// A replica's replication lag in seconds. `None` if it is unknown.
    pub lag_seconds: Option<f64>,
    /// The number of client connections. `None` if it is unknown.
    pub connections: Option<u64>,
    /// The names of the replicas that are connected to this primary, or of the other primaries in a
    /// multi-primary cluster.
    pub replicas: Vec<String>,
    /// Whether the primary acknowledges a write only when a replica has it. `None` for engines that
    /// cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for_replica: Option<bool>,
    /// Whether the host has no record of the node: its data was lost, or is still to be restored.
    #[serde(default)]
    pub missing: bool,
    /// The host knows the node, but has never had its complete data, as after a first restore that
    /// failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_blank: bool,
    /// The node once had complete data, but the data is gone now, or a part of it without which the
    /// node must not start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_data_lost: bool,
    /// The node's data was moved aside to be replaced, and the new data has not arrived. The node
    /// cannot start, but what was moved aside may have writes that no other node has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_data_set_aside: bool,
    /// The node's data directory has the mark of a rewind that is not verified yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// The node answers, but too late for a probe. `state` is then `Unknown`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slow: bool,
    /// One sentence that describes the problem, if there is one.
    pub detail: Option<String>,
    /// What `detail`, `blocked` and `post_start_problem` advise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// Why the node answers but refuses writes, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// Findings about how well the server serves: resource limits, long transactions, damage.
    #[serde(default, skip_serializing_if = "HealthFindings::is_empty")]
    pub health: HealthFindings,
    /// A problem of a running node that calling the engine's `after_start` again may fix, such as a
    /// lost run-time setting. The cluster is degraded meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "trouble")]
    pub post_start_problem: Option<String>,
    /// Collations whose rules on the host differ from those that the node's indexes were built
    /// with. `None` if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_collations: Option<Vec<String>>,
    /// Settings that take effect at the node's next start.
    #[serde(default)]
    #[serde(rename = "waiting")]
    pub pending_settings: Vec<PendingSetting>,
    /// Engine settings that the node failed to start with, and those that it runs with instead.
    #[serde(default)]
    pub refused: Option<RefusedSettings>,
    /// The number of crashes of the node's process so far.
    #[serde(default)]
    pub crashes: Option<u32>,
    /// The last crash, even if the node has been restarted since.
    #[serde(default)]
    pub crash: Option<Crash>,
    /// When and why the host's agent last killed the node's process because it lost the primary
    /// role or its lease. Only known since the agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kill: Option<Crash>,
    /// When and why the gateway last closed the node's connections for lack of a lease. Only known
    /// since the agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Box<Crash>>,
    /// The state of the node's firewall rules and resource limits. `None` until its agent has
    /// checked, and from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel: Option<Box<KernelReport>>,
    /// The replicas that are furthest ahead of this primary's data files, if it is not started for
    /// that reason. Otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "held_back_for")]
    pub replicas_ahead: Vec<NodeId>,
    /// Whether this replica has writes that its primary lacks. Set by the control plane.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ahead: bool,
    /// The node's shard state, if its cluster is sharded and the node is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<Box<ShardState>>,
}

impl NodeObservation {
    /// The unit in which the engine counts its position and lag. Bytes if the position is unknown.
    pub fn lag_unit(&self) -> PositionUnit {
        self.position.as_ref().map(|position| position.unit).unwrap_or_default()
    }

    /// Whether the node serves clients, even if slowly.
    pub fn is_serving(&self) -> bool {
        self.state == EngineState::Ready || self.slow
    }

    /// Whether the host has confirmed that it has no data of the node.
    pub fn has_no_data(&self) -> bool {
        self.missing || self.is_blank
    }

    /// Whether the node needs data before it can start. Its directory may still have remains of old
    /// data.
    pub fn needs_data(&self) -> bool {
        self.has_no_data() || self.is_data_lost
    }

    /// Whether the node has data that it can be started with.
    pub fn is_startable(&self) -> bool {
        !self.needs_data() && !self.is_data_set_aside
    }

    /// Whether this primary is kept from starting, because replicas have writes that its files
    /// lack.
    pub fn is_held_back(&self) -> bool {
        !self.replicas_ahead.is_empty()
    }

    /// Why the node refuses all writes, and what to do.
    pub fn write_refusal(&self) -> Option<String> {
        let reached = self
            .health
            .all_limits()
            .find(|limit| limit.refuses_clients() && limit.effect == LimitEffect::RefusesWrites);
        self.blocked.clone().or_else(|| reached.map(NodeLimit::reason))
    }

    /// What any text of this observation advises, also those of its limits and warnings.
    pub fn all_actions(&self) -> Vec<Action> {
        let of_limits = self.health.all_limits().flat_map(|limit| &limit.advice_actions);
        let of_warnings = self.health.warnings().iter().flat_map(|warning| &warning.actions);
        self.actions.iter().chain(of_limits).chain(of_warnings).cloned().collect()
    }

    /// A probe result for a node whose state could not be determined, with the reason.
    pub fn unknown(at: Time, why: impl Into<Message>) -> Self {
        let why = why.into();
        NodeObservation {
            at,
            state: EngineState::Unknown,
            role: None,
            position: None,
            link_up: None,
            apply_error: None,
            lag_bytes: None,
            lag_seconds: None,
            connections: None,
            replicas: vec![],
            waits_for_replica: None,
            missing: false,
            is_blank: false,
            is_data_lost: false,
            is_data_set_aside: false,
            is_unverified: false,
            slow: false,
            detail: Some(why.text),
            actions: why.actions,
            blocked: None,
            health: HealthFindings::default(),
            post_start_problem: None,
            changed_collations: None,
            pending_settings: vec![],
            refused: None,
            crashes: None,
            crash: None,
            kill: None,
            cut: None,
            kernel: None,
            replicas_ahead: vec![],
            is_ahead: false,
            shard: None,
        }
    }
}

/// The state of a node's database server, as a probe found it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineState {
    /// The engine answers and serves clients.
    Ready,
    /// Runs, but does not serve yet: recovering, loading, seeding.
    Starting,
    /// No process.
    Stopped,
    /// The process exited unexpectedly and was not restarted.
    Crashed,
    /// The state could not be determined. It is never shown as healthy.
    Unknown,
}
