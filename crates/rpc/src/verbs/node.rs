//! Verbs for the lifecycle and state of nodes.

use super::{DiskStatus, Done, HostMeasurement, NodeUsageReply, Verb};
use mainstay_drivers::{
    engine::{ClusterPeer, ConfigureOutcome, NodePlan},
    volatile::Disruption,
};
use mainstay_model::{
    HostId, NodeId, Secret,
    backup::UnloggedTable,
    node::{NodeObservation, WalPosition},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf};

verbs! {
    /// Creates the node's directories and identity file. Refuses a directory that belongs to
    /// another node.
    PrepareNode { plan: NodePlan } -> Done where on plan.id;
    /// Applies these CPU and memory limits to the node, also after a reboot of its host.
    LimitNode { node: NodeId, limits: mainstay_drivers::runtime::ResourceLimits } -> Done where on node;
    /// Creates a new, empty primary: initializes its data, starts it, waits until it is ready, and
    /// creates its accounts. In a multi-primary cluster, the other nodes then join it.
    BootstrapNode { plan: NodePlan } -> Done where on plan.id;
    /// Makes the node a replica of `upstream`, or a further member of a multi-primary cluster:
    /// copies the data, starts the node, and waits until it is connected and has caught up once.
    JoinNode {
        /// The node that joins.
        plan: NodePlan,
        /// The running node to copy the data from.
        upstream: ClusterPeer,
        /// The host of `upstream`, if it is not the node's own host.
        #[serde(default)] from: Option<HostId>,
    } -> Done where on plan.id;
    /// Starts the node and waits until it is ready. Its data directory decides whether it is a
    /// primary or a replica.
    StartNode { plan: NodePlan } -> Done where on plan.id;
    /// Bootstraps a multi-primary cluster again from the stopped node's data, so that the other
    /// nodes can join it. Fails if one of them is running.
    RebootstrapCluster as "BeginCluster" { plan: NodePlan } -> Done where on plan.id;
    /// Returns the last position in the data of a stopped node of a multi-primary cluster.
    GetLastPosition as "LastPosition" { plan: NodePlan } -> WalPosition where on plan.id;
    /// Fails if a quorum-based cluster cannot do without this node now.
    CheckCanStop as "MayStop" { plan: NodePlan, purpose: mainstay_drivers::multi_primary::StopReason } -> Done where on plan.id;
    /// In a quorum-based cluster: asks the serving node `plan` which data exists only on `absent`,
    /// a node that does not serve. Returns a description for users, or `None` if there is none.
    FindSoleCopies { plan: NodePlan, absent: ClusterPeer } -> Option<String> where on plan.id;
    /// In a quorum-based cluster: moves the node's data to the other nodes before its removal. Does
    /// nothing if the node does not serve.
    EvacuateNode { plan: NodePlan } -> Done where on plan.id;
    /// Lets the node take data again, which undoes `EvacuateNode`.
    EndEvacuation { plan: NodePlan } -> Done where on plan.id;
    /// In a multi-primary cluster: moves the scheduled jobs of `leaving` to the node `plan`. Both
    /// nodes must serve.
    TakeOverJobs { plan: NodePlan, leaving: ClusterPeer } -> Done where on plan.id;
    /// Restarts the node after a crash or a power failure, if it was running. A node that was
    /// stopped, fenced or never initialized is not started, so this request needs neither a fencing
    /// token nor the cluster's lock.
    ResumeNode { node: NodeId } -> Done where on node;
    /// Stops the node if it has started before this time, and starts it. It stays wanted as running
    /// meanwhile, so that it comes back without the control plane.
    RestartInPlace { plan: NodePlan, started_before: mainstay_model::Time } -> Done where on plan.id;
    /// Stops the node. It is not restarted automatically, only by `StartNode`.
    StopNode { node: NodeId } -> Done where on node;
    /// Moves a stopped node from its package's OS user to its cluster's own OS user. For a running
    /// node, that user is only created.
    SwitchOsUser as "TakeOwnUser" { plan: NodePlan } -> Done where on plan.id;
    /// Kills the node, and keeps it from starting until its data is replaced: another node takes
    /// over its role, and may lack some of its writes.
    FenceNode { node: NodeId } -> Done where on node;
    /// Allows a fenced node to start again, which undoes `FenceNode`. Starts nothing.
    ReleaseFence { node: NodeId } -> Done where on node;
    /// Stops the node and deletes everything of it from this host, including its data.
    RemoveNode { node: NodeId } -> Done where on node;
    /// Makes the primary forget the node `leaving`: its slots, ACLs or membership.
    RemoveMember as "LeaveNode" { primary: NodePlan, leaving: ClusterPeer } -> Done where on primary.id;
    /// Applies the engine settings in `plan`, the node's desired state, by a reload if that is
    /// enough.
    ConfigureNode { plan: NodePlan } -> ConfigureOutcome where on plan.id;
    /// Installs the certificate for new connections, without a restart. `pem` has the chain and its
    /// private key.
    SetNodeCertificate { node: NodeId, pem: Secret } -> Done where on node;
    /// Creates or updates the database accounts in `plan`, the node's desired state, with their
    /// current passwords.
    EnsureAccounts { plan: NodePlan } -> Done where on plan.id;
    /// Closes the node's own port to clients, including those that bypass the endpoint.
    /// `EnsureAccounts` undoes it.
    RefuseClients { plan: NodePlan } -> Done where on plan.id;

    /// Probes these nodes concurrently. Every node gets a result, within a time limit.
    ProbeNodes as "Probe" { plans: Vec<NodePlan> } -> BTreeMap<String, NodeObservation>;
    /// Lists the running primary's tables whose rows no replica and no backup has.
    ListUnloggedTables as "UnloggedTables" { plan: NodePlan } -> Vec<UnloggedTable> where on plan.id;
    /// Names the tables or queues of the running node whose contents the disruption would lose, in
    /// `database` or else in all databases.
    FindVolatileData { plan: NodePlan, disruption: Disruption, database: Option<String> } -> Vec<String> where on plan.id;
    /// Measures the node's resource usage, the size of its data directory, and its disk's space.
    GetNodeUsage as "NodeUsage" { node: NodeId } -> NodeUsageReply where on node;
    /// Measures the resource usage of these nodes. Nodes that are stopped or cannot be
    /// measured are left out. `with_traffic` adds the gateway's traffic counters.
    MeasureNodes as "Measure" { nodes: Vec<NodeId>, #[serde(default)] with_traffic: bool } -> HostMeasurement;
    /// Returns the last `lines` lines of the node's server log.
    GetNodeLogs as "NodeLogs" { node: NodeId, lines: u64 } -> Vec<String> where on node;
    /// Lists the file systems of the nodes, of the directories `places` and of the agent itself.
    /// Unresponsive ones are left out.
    ListDisks as "Disks" { places: Vec<PathBuf> } -> Vec<DiskStatus>;
}
