//! Verbs for promotions and failover.

use super::{Done, EtcdHealth, GroupBarrier, Verb};
use mainstay_drivers::{
    engine::{LogTaken, NodePlan, Upstream, WritesStopped},
    stored::ReplicaData,
};
use mainstay_model::{
    ClusterId, HostId, NodeId, Secret,
    leader::{Coordination, EtcdLogin, Members, Replication, Sealed, Versioned},
    node::Position,
    output::Rebuild,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

verbs! {
    /// Does ahead of `StopWrites` what clients would otherwise wait for.
    PrepareStop { plan: NodePlan } -> Done where on plan.id;
    StopWrites { plan: NodePlan } -> WritesStopped where on plan.id;
    /// Undoes `StopWrites`, starting the node again where that stopped it.
    ResumeWrites { plan: NodePlan } -> Done where on plan.id;
    WaitFor { plan: NodePlan, position: Position, timeout_ms: u64 } -> Done where on plan.id;
    /// The replica gets what the log of `lost`, a fenced primary, still has beyond it. `None` where there is no such
    /// log: not for this engine, not of this history, or not on this host.
    TakeLog { plan: NodePlan, lost: NodeId } -> Option<LogTaken> where on plan.id;
    Promote { plan: NodePlan, replicas: Vec<Upstream> } -> Done where on plan.id;
    /// Follows `upstream` and runs; starts a node that was stopped for the hand-over.
    Follow { plan: NodePlan, upstream: Upstream } -> Done where on plan.id;
    /// The primary lets other nodes read what a rewind needs, or ends that. An error if the engine has no rewind.
    AllowRewind { plan: NodePlan, is_allowed: bool } -> Done where on plan.id;
    /// Makes the data of a replica from the former primary's in `aside`, by way of the directory `work`. If the reply's method is
    /// `copy`, the node has no data and needs `JoinNode`.
    RewindNode { plan: NodePlan, upstream: Upstream, aside: String, work: String } -> Rebuild where on plan.id;
    /// After `RewindNode`, and with the same reply: starts the node, waits until it has caught up, and checks its data.
    StartRewound { plan: NodePlan, aside: String } -> Rebuild where on plan.id;

    /// With a new life of etcd, nodes that led and are not among `primaries` are fenced.
    SetCoordination { own: HostId, coordination: Coordination, primaries: Vec<NodeId>, login: Option<EtcdLogin> } -> Done;
    CheckEtcd {} -> EtcdHealth;
    /// From the machine's packages, unless it has an etcd.
    InstallEtcd {} -> Done;
    /// The nodes of this host among them take part in failover, and its endpoint goes by the cluster's key. With `primary`, the
    /// reply waits until that node, if it runs, keeps their mode of replication.
    SetMembers { members: Members, primary: Option<NodeId> } -> Done;
    /// The agents decide who the primary is from now on, beginning with this node. The reply is the key as it is then.
    BeginLead { node: NodeId, replication: Replication } -> Option<Versioned> where on node;
    /// The control plane decides again, unless another node than this one has taken over. With `is_lost` the node is shut out as soon
    /// as its lease ends. The reply is the key as it is then.
    PauseLead { cluster: ClusterId, node: NodeId, is_lost: bool } -> Option<Versioned> where on node;
    /// The keys, as last seen.
    Leaders {} -> BTreeMap<ClusterId, Versioned>;
    /// A value of the key that this host may not have seen.
    NoteKey { cluster: ClusterId, value: Versioned } -> Done;
    /// From the primary's agent, while etcd does not answer it: whether this heir takes part in no takeover for one more lease.
    Promise { node: NodeId, epoch: u64 } -> bool;
    /// From the agent that chooses a successor: the node is cut off from `primary`, and then says what it has.
    Seal { node: NodeId, epoch: u64, primary: NodeId } -> Option<Sealed>;
    /// From the host of a primary that is about to start: what the cluster's replicas on this host have.
    /// Stopped ones count if `with_stopped` is set, or if the generation `stopped_by` stopped them.
    ReplicasData { cluster: ClusterId, primary: NodeId, with_stopped: bool, stopped_by: Option<i64> } -> Vec<ReplicaData>;
    /// A capture for a new replica, as frames of the agent's `relay`. `password` is that of the cluster's replicas.
    /// With a barrier, it is the capture of a shard. With `lent`, the engine's files of that name are sent in its place.
    /// Older hosts ignore `compress`.
    CopyNode { node: NodeId, password: Secret, #[serde(default)] barrier: Option<GroupBarrier>, #[serde(default)] lent: Option<String>, #[serde(default)] compress: bool } -> Done;
}
