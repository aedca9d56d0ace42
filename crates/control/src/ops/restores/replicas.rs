//! Rebuilds the replicas after the data of their primary was replaced: their own data is still the
//! old one.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::child_backup,
        nodes::{cold_start, node_steps},
        submit::label,
    },
    services::{
        clusters::topology::Topology,
        hosts,
        monitoring::probe,
        nodes::destroy::{self, Coverage},
        restores::delta::support,
    },
};
use mainstay_model::{
    ClusterId, NodeId, Result,
    backup::{BackupKind, ReadPreference},
    node::Node,
    restore::DeltaBytes,
};
use mainstay_operations::{StepContext, Tx};
use mainstay_rpc::verbs::{JoinNode, ReclaimNode, ReserveWal, StopNode, SwapData};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What happens to a replica's old data during its rebuild. `Keep` needs space for a second copy of
/// the data. `Overwrite` replaces the old data in place, or deletes it first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldData {
    Keep,
    Overwrite,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ReseedReport {
    /// The replicas that fetched only what differs, by their names.
    pub deltas: BTreeMap<String, DeltaBytes>,
    /// Why others could not, a sentence each.
    pub notes: Vec<String>,
}

/// For each replica, whether the primary had all of its writes when the nodes were stopped. The
/// primary's old data is kept.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Coverages(BTreeMap<NodeId, Coverage>);

impl Coverages {
    /// Probes the replicas and records their coverage. Call it just before the nodes are stopped.
    /// What an earlier attempt has found stays.
    pub(crate) async fn record(
        &mut self,
        cx: &StepContext<App>,
        topology: &Topology,
    ) -> Result<()> {
        if self.0.is_empty() && topology.replicas().next().is_some() {
            probe::probe_cluster(&cx.app, topology).await?;
            for replica in topology.replicas() {
                self.0.insert(
                    replica.id.clone(),
                    destroy::coverage_from_last_probes(&cx.app, topology, replica).await?,
                );
            }
        }
        Ok(())
    }

    /// Like [`Coverages::record`], but only in a multi-primary cluster. Call it as soon as clients
    /// are cut off: such nodes can only be judged while they serve, and a stop that is repeated
    /// after a crash finds them stopped.
    pub(crate) async fn record_if_multi_primary(
        &mut self,
        cx: &StepContext<App>,
        topology: &Topology,
    ) -> Result<()> {
        if topology.cluster.is_multi_primary() { self.record(cx, topology).await } else { Ok(()) }
    }

    /// Marks all replicas as covered, because the request has accepted the loss of all present
    /// data.
    pub(crate) fn give_up(&mut self, topology: &Topology) {
        self.0 =
            topology.replicas().map(|replica| (replica.id.clone(), Coverage::Covered)).collect();
    }

    fn get(&self, node: &Node) -> Coverage {
        self.0
            .get(&node.id)
            .cloned()
            .unwrap_or_else(|| Coverage::Unknown("it was not checked before the rebuild".into()))
    }

    /// Fences all replicas and records their old data. It is for an operation that was abandoned
    /// after the primary's data was replaced: the replicas must not serve their old data.
    pub(crate) async fn fence_unrebuilt(
        &self,
        cx: &StepContext<App>,
        tx: &mut Tx,
        cluster: &ClusterId,
    ) -> Result<()> {
        let primary = store::clusters::get(tx, cluster).await?.primary;
        let nodes = store::nodes::of_cluster(tx, cluster).await?;
        for node in
            nodes.into_iter().filter(|node| Some(&node.id) != primary.as_ref() && !node.is_fenced())
        {
            destroy::record_replaced_data(
                &cx.app,
                tx,
                &node,
                label("old", &cx.operation),
                &self.get(&node),
            )
            .await?;
            node_steps::record_fence(cx, tx, node).await?;
        }
        Ok(())
    }
}

/// Copies all data to every replica. A replica's old data is kept until the new copy is complete,
/// and longer unless it is covered, which means that all of it exists elsewhere.
pub(crate) async fn reseed(
    cx: &StepContext<App>,
    topology: &Topology,
    coverages: &Coverages,
) -> Result<()> {
    if topology.cluster.is_multi_primary() {
        // The old data of all nodes is put aside first. Otherwise, if all nodes went down before
        // the end, the old data of one would be taken for the newest.
        for node in topology.replicas() {
            put_aside(cx, topology, node).await?;
        }
        cold_start::ensure_first(cx, topology).await?;
    }
    for replica in topology.replicas() {
        copy(cx, topology, replica, OldData::Keep, &coverages.get(replica)).await?;
    }
    Ok(())
}

/// Rebuilds the replicas. After a delta restore of the primary, they fetch their differences from a
/// new backup of it. The restored backup would not do: recovery, a point in time or a script have
/// changed the data since. A replica for which that fails is copied in full.
pub(crate) async fn reseed_by_delta(
    cx: &StepContext<App>,
    topology: &Topology,
    old: OldData,
    coverages: &Coverages,
) -> Result<ReseedReport> {
    let mut reseeded = ReseedReport::default();
    if topology.cluster.is_multi_primary() || topology.replicas().next().is_none() {
        return reseed(cx, topology, coverages).await.map(|()| reseeded);
    }
    let support = support(&cx.app, topology.primary_plan()?).await;
    let by_delta =
        support.restores_replicas && (old == OldData::Overwrite || support.shares_blocks());
    let mut by_delta_replicas = vec![];
    if by_delta {
        probe::probe_cluster(&cx.app, topology).await?;
    }
    for replica in topology.replicas() {
        let observation = cx.app.observed(&replica.id);
        let coverage = coverages.get(replica);
        if !by_delta || coverage != Coverage::Covered {
            copy(cx, topology, replica, old, &coverage).await?;
        } else if observation.is_serving() && observation.link_up == Some(true) {
            // All replicas were stopped, so one that follows was rebuilt before this step was
            // interrupted.
            drop_old(cx, replica, &coverage).await?;
        } else {
            by_delta_replicas.push((replica, reserve_wal(cx, topology, replica).await));
        }
    }
    // The primary keeps WAL for all of these replicas by now, so they can share one backup.
    for (replica, reserved) in by_delta_replicas {
        let coverage = coverages.get(replica);
        match async { restore(cx, topology, reserved?, &coverage).await }.await {
            Ok(delta) => {
                reseeded.deltas.insert(replica.name.to_string(), delta);
                drop_old(cx, replica, &coverage).await?;
            }
            Err(e) => {
                let note = format!(
                    "{} got a full copy, as it could not fetch only what differs: {}",
                    replica.name, e.message
                );
                tracing::warn!(inside = e.internal_detail, "{note}");
                reseeded.notes.push(note);
                copy(cx, topology, replica, old, &coverage).await?;
            }
        }
    }
    Ok(reseeded)
}

/// Stops the replica, and makes the primary keep WAL for it from now on. Returns the request with
/// which the replica joins later.
async fn reserve_wal(
    cx: &StepContext<App>,
    topology: &Topology,
    replica: &Node,
) -> Result<JoinNode> {
    let join = hosts::join_request(&cx.app, topology, replica).await?;
    call_agent(cx, StopNode { node: replica.id.clone() }).await?;
    call_agent(cx, ReserveWal { plan: join.plan.clone(), upstream: join.upstream.clone() }).await?;
    Ok(join)
}

/// Overwrites what differs on one replica from a new backup of the primary, and lets the replica
/// join. All replicas use the backup that is made for the first one.
async fn restore(
    cx: &StepContext<App>,
    topology: &Topology,
    join: JoinNode,
    coverage: &Coverage,
) -> Result<DeltaBytes> {
    let description = "after a restore, to rebuild the replicas".to_string();
    let days = Some(cx.app.options.final_backup_days);
    let id = child_backup::child(
        cx,
        &topology.cluster.id,
        "replicas",
        BackupKind::Scheduled,
        description,
        days,
        ReadPreference::Primary,
    )
    .await?;
    let delta = destroy::overwrite_replica(cx, &join, &id, coverage).await?;
    call_agent(cx, join).await?;
    Ok(delta)
}

/// Gives the replica a full copy of the primary's data.
async fn copy(
    cx: &StepContext<App>,
    topology: &Topology,
    replica: &Node,
    old: OldData,
    coverage: &Coverage,
) -> Result<()> {
    put_aside(cx, topology, replica).await?;
    if old == OldData::Overwrite {
        drop_old(cx, replica, coverage).await?;
    }
    call_agent(cx, hosts::join_request(&cx.app, topology, replica).await?).await?;
    drop_old(cx, replica, coverage).await
}

/// Stops the node, and renames its data directory to `old-OPERATION`.
async fn put_aside(cx: &StepContext<App>, topology: &Topology, node: &Node) -> Result<()> {
    let plan = topology.plan(node)?;
    call_agent(cx, StopNode { node: node.id.clone() }).await?;
    call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
    call_agent(cx, SwapData { plan, label: String::new(), aside: label("old", &cx.operation) })
        .await
        .map(drop)
}

/// Deletes the data that [`put_aside`] has renamed, or keeps it for a while unless it is covered.
async fn drop_old(cx: &StepContext<App>, node: &Node, coverage: &Coverage) -> Result<()> {
    destroy::delete_or_keep_old_data(cx, node, label("old", &cx.operation), coverage).await
}
