//! A node: one running engine instance of a cluster.

use crate::{
    ClusterId, HostId, NodeId, Time,
    cluster::SocketAddress,
    engine::{RefusedTuning, WaitingSetting},
    health::Health,
    kernel::KernelReport,
    node_limit::{LimitEffect, NodeLimit},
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

/// Status of a node: `creating`; `seeding` (data is being copied, or the server is starting); `running`; `lagging` (a
/// replica that is behind or disconnected); `ahead` (a replica with writes that its primary lacks); `stopped`; `fenced` (a
/// former primary that must be rebuilt with a resync); `failed`; `unknown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    Creating,
    Seeding,
    Running,
    Lagging,
    Ahead,
    Stopped,
    Fenced,
    Failed,
    Unknown,
}

/// The stored node. Its role is that of the cluster's `primary` field, its status is observed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    pub cluster: ClusterId,
    /// `<cluster>-<number>`.
    pub name: String,
    pub number: i64,
    /// `None` is the first host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    pub address: SocketAddress,
    /// Set by an operation while the node is not yet, or no longer, a serving one.
    pub phase: Option<NodeStatus>,
    pub created_at: Time,
}

impl Node {
    /// Another node took over its role, and it may have writes that no other node has. It does not run again until its
    /// data was replaced.
    pub fn is_fenced(&self) -> bool {
        self.phase == Some(NodeStatus::Fenced)
    }
}

/// A place in an engine's history. `history` tells histories apart (system identifier and
/// timeline, replication id); positions of different histories do not compare.
#[derive(Debug, Clone, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Position {
    pub history: String,
    /// As the engine writes it: an LSN, an offset.
    pub text: String,
    /// The same as a number, so that lag can be computed. A transaction counts as 1024.
    pub bytes: u64,
    /// What the engine counts. Absent for bytes.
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

/// What a transaction adds to [`Position::bytes`], so that limits in bytes apply to every engine.
pub const TRANSACTION_BYTES: u64 = 1024;

impl PositionUnit {
    pub fn is_bytes(&self) -> bool {
        *self == PositionUnit::Bytes
    }

    /// A difference of two positions in this unit.
    pub fn count(self, bytes: u64) -> u64 {
        if self == PositionUnit::Transactions { bytes.div_ceil(TRANSACTION_BYTES) } else { bytes }
    }

    /// The same for people: `64 transactions`.
    pub fn amount(self, bytes: u64) -> String {
        match self {
            PositionUnit::Bytes => format!("{bytes} bytes"),
            PositionUnit::Transactions => crate::text::count(self.count(bytes), "transaction"),
            PositionUnit::Changes => crate::text::count(bytes, "change"),
        }
    }
}

/// Positions that earlier versions stored have no unit.
impl PartialEq for Position {
    fn eq(&self, other: &Position) -> bool {
        (&self.history, &self.text, self.bytes) == (&other.history, &other.text, other.bytes)
    }
}

impl Position {
    pub fn in_bytes(history: impl Into<String>, text: impl Into<String>, bytes: u64) -> Position {
        Position { history: history.into(), text: text.into(), bytes, unit: PositionUnit::Bytes }
    }

    pub fn in_transactions(history: String, text: String, count: u64) -> Position {
        Position { history, text, bytes: count * TRANSACTION_BYTES, unit: PositionUnit::Transactions }
    }

    /// Bytes that `self` is behind `other`, or `None` where the histories differ.
    pub fn behind(&self, other: &Position) -> Option<u64> {
        (self.history == other.history).then(|| other.bytes.saturating_sub(self.bytes))
    }
}

/// That an engine ended without having been asked to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    pub at: Time,
    /// How it ended.
    pub detail: String,
    /// Whether it ended while Mainstay was not running. `at` is then only when that was noticed.
    #[serde(default)]
    pub is_noticed_late: bool,
}

/// What a probe saw. Everything that could not be read is `None`, never a good-looking default.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Observed {
    pub at: Time,
    pub state: EngineState,
    pub role: Option<NodeRole>,
    pub position: Option<Position>,
    /// A replica's link to its upstream.
    pub link_up: Option<bool>,
    /// Why a replica has stopped applying the changes that it receives. Its data may differ from the primary's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apply_error: Option<String>,
    pub lag_bytes: Option<u64>,
    pub lag_seconds: Option<f64>,
    pub connections: Option<u64>,
    /// Replicas the primary sees connected, or the other primaries, by node name.
    pub replicas: Vec<String>,
    /// Whether the primary acknowledges a write only when a replica has it. `None` for engines that cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for_replica: Option<bool>,
    /// Its host does not know the node: its data was lost, or is still to be restored.
    #[serde(default)]
    pub missing: bool,
    /// Its host knows the node, but has never had its complete data, as after a first restore that failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_blank: bool,
    /// It had its complete data, but that is gone now, or a part without which it must not start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_data_lost: bool,
    /// It answers, but too late for a probe. Its state is unknown then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub slow: bool,
    /// One sentence where something is not as it should be.
    pub detail: Option<String>,
    /// Why it answers but refuses writes, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    #[serde(default, skip_serializing_if = "Health::is_empty")]
    pub health: Health,
    /// What is wrong although the node runs, and what the steps after a start may mend. The cluster is degraded meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Collations that sort by other rules on its host than its indexes were built with. `None` if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_collations: Option<Vec<String>>,
    /// Settings that take effect at its next start.
    #[serde(default)]
    pub waiting: Vec<WaitingSetting>,
    /// Settings that it did not start with.
    #[serde(default)]
    pub refused: Option<RefusedTuning>,
    /// How often its process has ended by itself so far.
    #[serde(default)]
    pub crashes: Option<u32>,
    /// The last one, whatever came after it.
    #[serde(default)]
    pub crash: Option<Crash>,
    /// The last time that failover killed it, since its agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kill: Option<Crash>,
    /// `None` until its agent has checked, and from an agent of an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel: Option<Box<KernelReport>>,
    /// Of a primary that is not started because replicas have more than its files: those with the most.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held_back_for: Vec<NodeId>,
    /// Whether this replica has writes that its primary lacks. The control plane finds that out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ahead: bool,
    /// Of a node of a sharded cluster that is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<Box<ShardState>>,
}

impl Observed {
    pub fn lag_unit(&self) -> PositionUnit {
        self.position.as_ref().map(|position| position.unit).unwrap_or_default()
    }

    /// Whether it serves clients, if only slowly.
    pub fn serves(&self) -> bool {
        self.state == EngineState::Ready || self.slow
    }

    /// Whether its host has confirmed that it has no data of the node.
    pub fn has_no_data(&self) -> bool {
        self.missing || self.is_blank
    }

    /// Whether it cannot start before it gets data, although its directory may have remains.
    pub fn lacks_data(&self) -> bool {
        self.has_no_data() || self.is_data_lost
    }

    pub fn is_held_back(&self) -> bool {
        !self.held_back_for.is_empty()
    }

    /// Why it refuses all writes, and what to do.
    pub fn write_refusal(&self) -> Option<String> {
        let reached = self.health.all_limits().find(|limit| limit.refuses() && limit.effect == LimitEffect::RefusesWrites);
        self.blocked.clone().or_else(|| reached.map(NodeLimit::reason))
    }

    pub fn unknown(at: Time, why: impl Into<String>) -> Self {
        Observed {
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
            slow: false,
            detail: Some(why.into()),
            blocked: None,
            health: Health::default(),
            trouble: None,
            changed_collations: None,
            waiting: vec![],
            refused: None,
            crashes: None,
            crash: None,
            kill: None,
            kernel: None,
            held_back_for: vec![],
            is_ahead: false,
            shard: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineState {
    /// Answers and does its work.
    Ready,
    /// Runs, but does not serve yet: recovering, loading, seeding.
    Starting,
    /// No process.
    Stopped,
    /// The process ended by itself and was not brought back.
    Crashed,
    /// Not known. Never shown as good.
    Unknown,
}
