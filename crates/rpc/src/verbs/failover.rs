//! Verbs for promotions and failover.
//!
//! A cluster's *leader key* is its record in etcd. It names the primary, and the *candidates*: the
//! replicas that may take over. A *rewind* turns a former primary into a replica by copying only
//! what differs. Its data is then marked as unverified until its pages have been checked.

use super::{Done, EtcdHealth, GroupBarrier, Verb};
use mainstay_drivers::{
    disk_state::ReplicaPositions,
    engine::{ClusterPeer, NodePlan, SalvagedWal, WritesStopped},
    rewind::{PageComparison, PageDoubts, PageScan, ScanPosition},
};
use mainstay_model::{
    ClusterId, HostId, NodeId, Secret,
    leader::{
        ClusterMembers, CoordinationConfig, ElectionReply, EtcdLogin, ReplicationMode,
        VersionedRecord,
    },
    node::WalPosition,
    output::RebuildResult,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::SocketAddr};

verbs! {
    /// Does work in advance that shortens a following `StopWrites`, such as a checkpoint. Clients
    /// are not interrupted.
    PrepareStop { plan: NodePlan } -> Done where on plan.id;
    /// Stops the primary from accepting writes for a switchover, and returns its last WAL position.
    StopWrites { plan: NodePlan } -> WritesStopped where on plan.id;
    /// Undoes `StopWrites`, starting the node again where that stopped it.
    ResumeWrites { plan: NodePlan } -> Done where on plan.id;
    /// Waits until the replica has reached `position`.
    WaitForPosition as "WaitFor" { plan: NodePlan, position: WalPosition, timeout_ms: u64 } -> Done where on plan.id;
    /// Replays on the replica the WAL that it lacks from `lost`, a fenced primary. `None` if the
    /// engine has no such WAL, or the WAL is of another history or on another host.
    SalvageWal as "TakeLog" { plan: NodePlan, lost: NodeId } -> Option<SalvagedWal> where on plan.id;
    /// Makes the replica a writable primary. `replicas` are the nodes that will follow it.
    PromoteReplica as "Promote" { plan: NodePlan, replicas: Vec<ClusterPeer> } -> Done where on plan.id;
    /// Makes the node replicate from `upstream`, and starts it if it was stopped for the
    /// switchover.
    FollowPrimary as "Follow" { plan: NodePlan, upstream: ClusterPeer } -> Done where on plan.id;
    /// Grants or revokes the access to the primary that other nodes need for a rewind. Fails if the
    /// engine has no rewind.
    AllowRewind { plan: NodePlan, is_allowed: bool } -> Done where on plan.id;
    /// Turns a former primary's old data, in the directory `aside`, into that of a replica of
    /// `upstream` by copying only what differs. `work` names a scratch directory. If the reply's
    /// method is `copy`, the node has no data and needs `JoinNode`.
    RewindNode { plan: NodePlan, upstream: ClusterPeer, aside: String, work: String } -> RebuildResult where on plan.id;
    /// Starts the replica that `RewindNode` has prepared, waits until it has caught up, and checks
    /// its data. The reply has the same meaning as that of `RewindNode`.
    StartRewound { plan: NodePlan, aside: String } -> RebuildResult where on plan.id;
    /// Reads the pages of a rewound node for some seconds, beginning at `from`. The reply is `None`
    /// if its data is not marked as unverified. A host without this verb reads all pages in
    /// `RewindNode`.
    ScanPages { plan: NodePlan, from: ScanPosition } -> Option<PageScan> where on plan.id;
    /// Compares the pages that `ScanPages` could not judge on another node (`doubts`) with those of
    /// this node. With `may_flush`, the node writes a checkpoint if this is needed for a decision.
    ComparePages { plan: NodePlan, doubts: PageDoubts, may_flush: bool } -> PageComparison where on plan.id;
    /// Removes the mark of a rewind from the node's data directory.
    MarkVerified { plan: NodePlan } -> Done where on plan.id;

    /// Tells this host the installation's hosts and etcd members. If etcd was rebuilt (a higher
    /// `incarnation`), the host fences its primaries that are not in `primaries`.
    SetCoordination { own: HostId, coordination: CoordinationConfig, primaries: Vec<NodeId>, login: Option<EtcdLogin> } -> Done;
    /// Reports the health of each etcd member, as this host sees it.
    CheckEtcd {} -> EtcdHealth;
    /// Restarts this host's member of etcd, if it runs files that were replaced.
    RestartEtcd {} -> Done;
    /// Installs etcd from the machine's packages, unless it is installed.
    InstallEtcd {} -> Done;
    /// Tells this host which nodes of the cluster take part in failover. The cluster's endpoint on
    /// this host then follows the primary that etcd names. With `primary`, the reply waits until
    /// that node, if it runs, enforces the replication mode in `members`.
    SetMembers { members: ClusterMembers, primary: Option<NodeId> } -> Done;
    /// Enables automatic failover with this node as the primary: the agents now decide the roles.
    /// Returns the resulting leader key.
    EnableFailover as "BeginLead" { node: NodeId, replication: ReplicationMode } -> Option<VersionedRecord> where on node;
    /// Pauses automatic failover, so that the control plane decides the roles, unless another node
    /// than this one has taken over. With `is_lost`, the node is cut off as soon as its lease ends.
    /// Returns the resulting leader key.
    PauseFailover as "PauseLead" { cluster: ClusterId, node: NodeId, is_lost: bool } -> Option<VersionedRecord> where on node;
    /// Ends the node's time as the primary, if a replica could take over. The agents then choose one.
    GiveUpPrimary { node: NodeId } -> Done where on node;
    /// Returns each cluster's leader key, as this host last saw it.
    ListLeaders as "Leaders" {} -> BTreeMap<ClusterId, VersionedRecord>;
    /// Tells the host a value of the cluster's leader key that it may not have seen.
    NoteLeaderRecord as "NoteKey" { cluster: ClusterId, value: VersionedRecord } -> Done;
    /// Asks a failover candidate to take part in no takeover for one more lease, and returns
    /// whether it agrees. Sent by the primary's agent while it cannot reach etcd.
    DeferTakeover as "Promise" { node: NodeId, epoch: u64 } -> bool;
    /// With a `grant`, lets the node acknowledge the writes of `primary` at `address`; without one,
    /// ends that. `grant` is the `ticket` of the node's last reply. Sent by the agent of a primary
    /// whose engine cannot be told which replicas' acknowledgements count.
    PollReplica { node: NodeId, primary: NodeId, address: SocketAddr, grant: Option<u64> } -> PolledReplica;
    /// Cuts the node off from `primary`, and returns its final position. Sent by the agent that
    /// chooses the new primary.
    SealReplica as "Seal" { node: NodeId, epoch: u64, primary: NodeId } -> Option<ElectionReply>;
    /// Returns the positions of the cluster's replicas on this host. Sent by the host of a primary
    /// that is about to start. Stopped replicas count if `with_stopped` is set, or if the
    /// generation `stopped_by` stopped them.
    GetReplicaPositions as "ReplicasData" { cluster: ClusterId, primary: NodeId, with_stopped: bool, stopped_by: Option<i64> } -> Vec<ReplicaPositions>;
    /// Streams a copy of the node's data to another host, to seed a new replica, as frames of the
    /// agent's `relay`. `password` is the cluster's replication password. With `barrier`, it is the
    /// capture of a shard. `lent` names a set of files to send instead: the data of a stopped node,
    /// or files that the engine selects (`serve_files`). Older hosts ignore `compress`.
    StreamNodeData as "CopyNode" { node: NodeId, password: Secret, #[serde(default)] barrier: Option<GroupBarrier>, #[serde(default)] lent: Option<String>, #[serde(default)] compress: bool } -> Done;
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct PolledReplica {
    /// The replica's position in bytes, if it is connected to that primary and could take over.
    pub received: Option<u64>,
    /// Whether the replica acknowledges the primary's writes now.
    pub acknowledges: bool,
    /// The value for the next `grant`. It rises when a grant ends, so that a late one is ignored.
    pub ticket: u64,
}
