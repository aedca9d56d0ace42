//! The only module that tells agents to delete or overwrite data, which a test enforces. Data that
//! clients wrote is deleted only if [`safe_to_destroy`] finds that it exists elsewhere, or if a
//! request has accepted its loss. Otherwise it is moved aside and kept.
//!
//! A node's [`Coverage`] says whether other nodes have all of its data. A `label` or an `aside`
//! names a directory with inactive data next to the node's data directory.

pub use crate::plan::nodes::safe_to_destroy::Coverage;
use crate::{
    App,
    app::{call_agent, call_agent_on},
    plan::nodes::safe_to_destroy::{self, Replica},
    services::{
        clusters::topology::Topology,
        monitoring::probe,
        nodes::{
            leaders::{self, ReplacedNodeData},
            multi_primary,
        },
    },
};
use mainstay_drivers::engine::{ClusterPeer, NodePlan};
use mainstay_model::{
    ActionKind, BackupId, Error, ErrorCode, HostId, NodeId, Result,
    cluster::{Cluster, DesiredState},
    node::Node,
    output::RebuildResult,
    restore::DeltaBytes,
    shard::HashSlots,
};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::verbs::{
    DeltaBasis, FindSoleCopies, JoinNode, RemoveInactiveData, RemoveNode, RestoreDelta,
    RestoreReplica, RewindNode, StageRestore, StagedData, SwapBack,
};
use mainstay_store as store;
use std::time::Duration;

/// How long a node may take to say which data only another one has.
const SOLE_COPIES_TIMEOUT: Duration = Duration::from_secs(10);

/// Probes the cluster, and returns whether the node's data also exists on other nodes.
pub async fn coverage(app: &App, topology: &Topology, node: &Node) -> Result<Coverage> {
    probe::probe_cluster(app, topology).await?;
    coverage_from_last_probes(app, topology, node).await
}

/// Like [`coverage`], but uses the latest probes.
pub async fn coverage_from_last_probes(
    app: &App,
    topology: &Topology,
    node: &Node,
) -> Result<Coverage> {
    let cluster = &topology.cluster;
    let seen = &app.observed(&node.id);
    if cluster.is_multi_primary() {
        let staying = topology
            .nodes
            .iter()
            .find(|other| other.id != node.id && multi_primary::is_serving(app, other));
        let needs_quorum = multi_primary::needs_quorum(app, cluster).await?;
        // `None` means that no other node serves, and `Some(Ok(None))` that no data is only on this
        // node. A *voter* is a node of an engine that needs a quorum. The first arm that fits
        // decides.
        let sole_copies = match staying {
            // A voter that serves hands its data over before it is stopped.
            Some(_) if seen.is_serving() && needs_quorum => Some(Ok(None)),
            Some(_) if seen.is_serving() => {
                Some(find_sole_copies(app, topology.plan(node)?, topology.peer(node)?).await)
            }
            // The node has lost its data. Without a quorum, the others do not depend on it.
            Some(_) if seen.needs_data() && !needs_quorum => Some(Ok(None)),
            Some(staying) => {
                Some(find_sole_copies(app, topology.plan(staying)?, topology.peer(node)?).await)
            }
            None => None,
        };
        return Ok(safe_to_destroy::member_coverage(node, seen, sole_copies));
    }
    if cluster.is_sole_primary(&node.id) && !seen.needs_data() {
        return Ok(Coverage::Unknown("it is the primary".into()));
    }
    let primary = &app.observed(&topology.primary_of(&node.id)?.id);
    let failed_over_at = cluster.failover.as_ref().map(|failover| failover.at);
    Ok(safe_to_destroy::replica_coverage(&Replica {
        node,
        seen,
        primary,
        connected_at: app.probes.connected_at(&node.id),
        failed_over_at,
    }))
}

/// Asks the node `plan` which data exists only on `absent`. Returns a description for users, or
/// `None` if there is no such data.
async fn find_sole_copies(
    app: &App,
    plan: NodePlan,
    absent: ClusterPeer,
) -> Result<Option<String>> {
    let verb = FindSoleCopies { plan, absent };
    let timed_out =
        |_| Err(Error::timed_out(format!("{} does not say which data it has", verb.plan.name)));
    tokio::time::timeout(SOLE_COPIES_TIMEOUT, app.agent.call(&verb)).await.unwrap_or_else(timed_out)
}

// ---- data that clients wrote ----

/// Fails if deleting the node could lose data, unless the request `accepts_loss`. A node without a
/// row is gone already, and passes.
pub async fn require_removable(
    app: &App,
    topology: &Topology,
    node: &NodeId,
    accepts_loss: bool,
) -> Result<()> {
    let Some(node) = topology.node(node).ok().filter(|_| !accepts_loss) else { return Ok(()) };
    match coverage(app, topology, node).await?.allow_removal(&node.name) {
        Err(e) if app.observed(&node.id).needs_data() => {
            let resync = ActionKind::Resync.on(&topology.cluster.name).target(&node.name);
            let hint =
                format!("to keep the node, bring its data back, or rebuild it with {resync}");
            Err(e.with_hint(hint).with_action(resync))
        }
        allowed => allowed,
    }
}

/// Deletes a node of a cluster that stays. `leave` runs between the check and the deletion, as it
/// may stop the node.
pub(crate) async fn remove_node(
    cx: &StepContext<App>,
    topology: &Topology,
    node: &NodeId,
    accepts_loss: bool,
    leave: impl Future<Output = Result<()>>,
) -> Result<()> {
    require_removable(&cx.app, topology, node, accepts_loss).await?;
    leave.await?;
    call_agent(cx, RemoveNode { node: node.clone() }).await.map(drop)
}

/// Deletes the nodes of shards that are known to have neither slots nor keys. `topology` was just
/// probed.
pub(crate) async fn remove_empty_shards(
    cx: &StepContext<App>,
    topology: &Topology,
    leaving: &[&Node],
) -> Result<()> {
    let state = |node: &Node| cx.app.observed(&node.id).shard;
    let staying: Vec<_> =
        topology.primaries().filter(|node| !leaving.contains(node)).filter_map(state).collect();
    let others_have_all = HashSlots::is_partition(staying.iter().map(|state| &state.slots))
        && staying.iter().all(|state| state.open.is_empty());
    for node in leaving.iter().filter(|node| topology.is_primary(node)) {
        let why = match state(node) {
            Some(state) if !state.slots.is_empty() || state.keys > 0 => "still has slots or keys",
            None if !others_have_all && !cx.app.observed(&node.id).has_no_data() => {
                "does not answer and may still have keys"
            }
            _ => continue,
        };
        return Err(Error::failed(
            ErrorCode::DataPresent,
            format!("{} {why}, so it is not removed", node.name),
        ));
    }
    for node in leaving {
        call_agent(cx, RemoveNode { node: node.id.clone() }).await?;
    }
    Ok(())
}

/// Deletes the nodes of a cluster whose deletion is recorded.
pub(crate) async fn remove_cluster_nodes(
    cx: &StepContext<App>,
    cluster: &Cluster,
    nodes: &[NodeId],
) -> Result<()> {
    if cluster.desired_state != DesiredState::Deleted {
        return Err(Error::conflict(
            ErrorCode::ClusterChanged,
            format!("cluster {} is not marked as deleted, so its data stays", cluster.name),
        ));
    }
    for node in nodes {
        call_agent(cx, RemoveNode { node: node.clone() }).await?;
    }
    Ok(())
}

/// Deletes the old data of a rebuilt node if it is covered. Otherwise it stays for some days.
pub(crate) async fn delete_or_keep_old_data(
    cx: &StepContext<App>,
    node: &Node,
    label: String,
    coverage: &Coverage,
) -> Result<()> {
    if *coverage == Coverage::Covered {
        return call_agent(cx, RemoveInactiveData { node: node.id.clone(), label }).await.map(drop);
    }
    let mut tx = cx.app.store.begin_write().await?;
    record_replaced_data(&cx.app, &mut tx, node, label, coverage).await?;
    store::commit(tx).await
}

/// Records a directory next to the node's data, so that it expires. It need not exist.
pub(crate) async fn record_replaced_data(
    app: &App,
    tx: &mut Tx,
    node: &Node,
    label: String,
    coverage: &Coverage,
) -> Result<()> {
    let aside = ReplacedNodeData {
        cluster: node.cluster.clone(),
        node: node.id.clone(),
        label,
        since: app.now(),
        risk: coverage.risk(&node.name),
    };
    let add = |stored: &mut leaders::StoredFailover| {
        if !stored
            .replaced_data
            .iter()
            .any(|known| known.node == aside.node && known.label == aside.label)
        {
            stored.replaced_data.push(aside);
        }
    };
    leaders::change_in(tx, add).await
}

/// Deletes replaced data whose time is over. `operation` is the one that does it, if any.
pub(crate) async fn delete_expired_data(
    app: &App,
    operation: Option<&StepContext<App>>,
    node: &NodeId,
    label: &str,
) -> Result<()> {
    let verb = RemoveInactiveData { node: node.clone(), label: label.into() };
    match operation {
        Some(cx) => call_agent(cx, verb).await.map(drop),
        // Without an operation, "tidy" stands in for its ID, and the time for its generation.
        None => app.agent.perform("tidy", app.now().micros(), &verb, |_| {}).await.map(drop),
    }
}

/// The reason why a delta restore may overwrite the files of a primary.
pub(crate) enum OverwritePermit<'a> {
    /// A safety backup began after the last write, and all of its chunks were read. `None` means
    /// that no such backup was made, and permits nothing.
    SafetyBackup(Option<&'a BackupId>),
    LossAccepted,
}

impl OverwritePermit<'_> {
    /// Fails if the permit relies on a safety backup that was not made.
    pub fn allow_overwrite(&self) -> Result<()> {
        match self {
            OverwritePermit::SafetyBackup(None) => Err(Error::conflict(
                ErrorCode::NoBackup,
                "no data is overwritten, as no safety backup was made",
            )),
            OverwritePermit::SafetyBackup(Some(_)) | OverwritePermit::LossAccepted => Ok(()),
        }
    }
}

/// Overwrites the files of a primary with what differs in a backup.
pub(crate) async fn overwrite(
    cx: &StepContext<App>,
    restore: StageRestore,
    permit: &OverwritePermit<'_>,
) -> Result<StagedData> {
    permit.allow_overwrite()?;
    call_agent(cx, RestoreDelta { restore, basis: DeltaBasis::Overwrite }).await
}

/// Overwrites the files of a replica with what differs in a backup of its primary.
pub(crate) async fn overwrite_replica(
    cx: &StepContext<App>,
    join: &JoinNode,
    backup: &BackupId,
    coverage: &Coverage,
) -> Result<DeltaBytes> {
    if *coverage != Coverage::Covered {
        return Err(Error::conflict(
            ErrorCode::CoverageUnknown,
            "its old data may have writes that no other node has",
        ));
    }
    let backup = crate::services::backups::get(&cx.app, backup).await?;
    let (repository, snapshot) =
        crate::services::backups::good_copy(&cx.app, &backup, None).await?;
    call_agent(
        cx,
        RestoreReplica {
            plan: join.plan.clone(),
            upstream: join.upstream.clone(),
            repository,
            snapshot,
        },
    )
    .await
}

/// Turns a former primary's data in `aside` into that of a replica of `upstream`. `work` names a
/// scratch directory. The agent keeps in `aside` what only this node has.
pub(crate) async fn rewind(
    cx: &StepContext<App>,
    plan: NodePlan,
    upstream: ClusterPeer,
    aside: String,
    work: String,
) -> Result<RebuildResult> {
    call_agent(cx, RewindNode { plan, upstream, aside, work }).await
}

// ---- an operation's own data ----

/// Deletes a node that this operation has created, and that has never served clients.
pub(crate) async fn remove_own_node(cx: &StepContext<App>, node: &NodeId) -> Result<()> {
    call_agent(cx, RemoveNode { node: node.clone() }).await.map(drop)
}

/// Like [`remove_own_node`], for a node without a row on the given host.
pub(crate) async fn remove_own_node_on(
    cx: &StepContext<App>,
    host: Option<&HostId>,
    node: &NodeId,
) -> Result<()> {
    call_agent_on(cx, host, RemoveNode { node: node.clone() }).await.map(drop)
}

/// Deletes a directory that this operation has filled, or has left empty.
pub(crate) async fn delete_own_directory(
    cx: &StepContext<App>,
    node: &NodeId,
    label: String,
) -> Result<()> {
    call_agent(cx, RemoveInactiveData { node: node.clone(), label }).await.map(drop)
}

/// Deletes the copy that this operation has given the node, and puts the data in `aside` back. It
/// does nothing without `aside`.
pub(crate) async fn delete_own_copy(
    cx: &StepContext<App>,
    plan: NodePlan,
    aside: String,
) -> Result<()> {
    // With an empty `label`, the agent deletes the present data instead of renaming it.
    call_agent(cx, SwapBack { plan, label: String::new(), aside }).await.map(drop)
}
