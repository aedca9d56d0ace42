//! Verbs for a node's life and state.

use super::{Disk, Done, Measured, NodeUsageReply, Verb};
use mainstay_drivers::engine::{Configured, NodePlan, Upstream};
use mainstay_model::{
    HostId, NodeId, Secret,
    backup::UnloggedTable,
    node::{Observed, Position},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf};

verbs! {
    /// Directories and identity file. Refuses a directory that belongs to another node.
    PrepareNode { plan: NodePlan } -> Done where on plan.id;
    /// Holds the node to these limits, also after a reboot of its host.
    LimitNode { node: NodeId, limits: mainstay_drivers::runtime::Limits } -> Done where on node;
    /// A new, empty primary: data, start, readiness, accounts. Where all nodes accept writes, the others join it.
    BootstrapNode { plan: NodePlan } -> Done where on plan.id;
    /// A replica of `upstream`, or where all nodes accept writes one more of them: copy, start, and wait until its link is up
    /// and it has caught up once.
    JoinNode {
        plan: NodePlan,
        upstream: Upstream,
        /// The host of `upstream`, if that is another.
        #[serde(default)] from: Option<HostId>,
    } -> Done where on plan.id;
    /// Runs and is ready (as what its data directory says: primary or replica).
    StartNode { plan: NodePlan } -> Done where on plan.id;
    /// The stopped node begins the cluster anew with its data, where all nodes accept writes: the others join it then. An
    /// error if one of them runs.
    BeginCluster { plan: NodePlan } -> Done where on plan.id;
    /// Where the data of the stopped node ends, where all nodes accept writes.
    LastPosition { plan: NodePlan } -> Position where on plan.id;
    /// An error if the nodes that vote cannot do without this one now.
    MayStop { plan: NodePlan, purpose: mainstay_drivers::multi_primary::StopFor } -> Done where on plan.id;
    /// Where nodes vote: what only `absent` has, as the serving node of `plan` sees it. `None` if the others have all of its data.
    FindSoleCopies { plan: NodePlan, absent: Upstream } -> Option<String> where on plan.id;
    /// Where nodes vote: the node moves its data to the others before its removal. It does nothing if it does not serve.
    EvacuateNode { plan: NodePlan } -> Done where on plan.id;
    /// Undoes `EvacuateNode`.
    EndEvacuation { plan: NodePlan } -> Done where on plan.id;
    /// Starts the node again if it was running, after a crash or a power failure. A node that was stopped, fenced or
    /// never complete is not started. So it needs neither a generation nor the cluster's lock.
    ResumeNode { node: NodeId } -> Done where on node;
    /// Does not run, and will not be started by anything but `StartNode`.
    StopNode { node: NodeId } -> Done where on node;
    /// A stopped node that runs as the user of its package gets the user of its cluster. For a running node, that user is only created.
    TakeOwnUser { plan: NodePlan } -> Done where on plan.id;
    /// Killed, not asked, and not started again by anything before its data was replaced: another node takes
    /// its role, and what it holds may be more than that one has.
    FenceNode { node: NodeId } -> Done where on node;
    /// Undoes `FenceNode`, but starts nothing.
    ReleaseFence { node: NodeId } -> Done where on node;
    /// Stops it and removes everything of it from this host.
    RemoveNode { node: NodeId } -> Done where on node;
    /// At the primary: forget `leaving`.
    LeaveNode { primary: NodePlan, leaving: Upstream } -> Done where on primary.id;
    /// Settings of the plan take effect, by reload where that is enough.
    ConfigureNode { plan: NodePlan } -> Configured where on plan.id;
    /// The node shows this chain to new clients, without a restart. `pem` has its key too.
    SetNodeCertificate { node: NodeId, pem: Secret } -> Done where on node;
    /// The plan's accounts exist with today's passwords.
    EnsureAccounts { plan: NodePlan } -> Done where on plan.id;
    /// The node's own port is closed to clients, also to those that do not come through the endpoint. Undone by
    /// `EnsureAccounts`.
    RefuseClients { plan: NodePlan } -> Done where on plan.id;

    /// Looks at these nodes at once; each answer is bounded in time and never missing.
    Probe { plans: Vec<NodePlan> } -> BTreeMap<String, Observed>;
    /// Tables of the running primary whose rows no replica and no backup has.
    UnloggedTables { plan: NodePlan } -> Vec<UnloggedTable> where on plan.id;
    NodeUsage { node: NodeId } -> NodeUsageReply where on node;
    /// What these nodes use, at once; one that does not run, or cannot be looked at, is not in the answer.
    Measure { nodes: Vec<NodeId>, #[serde(default)] with_traffic: bool } -> Measured;
    NodeLogs { node: NodeId, lines: u64 } -> Vec<String> where on node;
    /// The file systems that nodes, these directories and the agent itself lie on. What does not answer is left out.
    Disks { places: Vec<PathBuf> } -> Vec<Disk>;
}
