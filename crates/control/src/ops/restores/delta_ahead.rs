//! The work of a delta restore that is done while the cluster still serves. None of it changes the
//! cluster's data, and the restore is correct without it.
//!
//! A delta restore rewrites only the files that differ from the backup. Its safety backup is the
//! backup of the current data that is made first, while clients are paused.

use crate::{
    App,
    app::{call_agent, call_agent_beside},
    ops::{backups::child_backup, restores::restore_in_place as in_place, submit::label},
    plan::{
        backups::base_backup,
        restores::outage::{Preparation, Workload},
    },
    services::{
        backups::{self, copies, wal_catalogue},
        clusters::topology::Topology,
        nodes::destroy,
    },
};
use mainstay_model::{
    Result,
    backup::{Backup, BackupKind, IncrementalState, ReadPreference},
    db_user::DbUser,
    node::Node,
};
use mainstay_operations::StepContext;
use mainstay_rpc::verbs::{CheckDelta, CompareAhead, DiscardComparison, PrepareStop};
use mainstay_store::{self as store, Paging, restores::RestoreFilter};
use serde::{Deserialize, Serialize};
use std::sync::atomic::AtomicBool;

/// The safety backup has little to read if its base is younger than this.
const FRESH_SECONDS: f64 = 300.0;

/// Data that was restored and checked next to the primary's, as its engine cannot compare files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Staged {
    /// The database users that come with the data. The safety backup must not list them, so they
    /// are kept here until it is made.
    pub returning: Vec<DbUser>,
}

/// The name of the directory of [`Staged`] data.
pub(super) fn staged_label(cx: &StepContext<App>) -> String {
    label("restored", &cx.operation)
}

/// Compares each node's files with the backup, and fetches what differs. It reports no progress
/// while `is_muted` is set.
pub(super) async fn compare(
    cx: &StepContext<App>,
    state: &in_place::State,
    topology: &Topology,
    has_safety_backup: bool,
    is_muted: &AtomicBool,
) -> Result<()> {
    // What an interrupted attempt has fetched would count as used space.
    discard_comparisons(cx, topology).await;
    let backup = backups::get(&cx.app, &state.backup).await?;
    let primary = topology.node(&state.node)?;
    let support = workload(cx, state, topology, primary, &backup, has_safety_backup).await?.support;
    // A file with unwritten changes would change after its comparison, and be read in the outage.
    if support.ahead.is_some() {
        let flushed =
            call_agent_beside(cx, PrepareStop { plan: topology.plan(primary)? }, is_muted);
        if let Err(e) = flushed.await {
            tracing::debug!("{} wrote no checkpoint before the comparison: {e}", primary.name);
        }
    }
    // The primary comes last, so that few of its files change before the cluster is stopped.
    let replicas = if support.restores_replicas { topology.replicas().collect() } else { vec![] };
    for replica in replicas {
        match compare_node(cx, state, topology, replica, &backup, has_safety_backup, is_muted).await
        {
            Err(e) if cx.is_cancelled() => return Err(e),
            Err(e) => tracing::warn!(
                inside = e.internal_detail,
                "the files of {} are compared only after the stop: {e}",
                replica.name
            ),
            Ok(()) => {}
        }
    }
    compare_node(cx, state, topology, primary, &backup, has_safety_backup, is_muted).await
}

/// Does nothing unless a comparison is the preparation that suits the node.
async fn compare_node(
    cx: &StepContext<App>,
    state: &in_place::State,
    topology: &Topology,
    node: &Node,
    backup: &Backup,
    has_safety_backup: bool,
    is_muted: &AtomicBool,
) -> Result<()> {
    let workload = workload(cx, state, topology, node, backup, has_safety_backup).await?;
    let Preparation::Compare { prefetch_bytes } = workload.preparation() else { return Ok(()) };
    let (repository, snapshot) = backups::good_copy(&cx.app, backup, Some(&state.storage)).await?;
    let plan = topology.plan(node)?;
    let is_replica = node.id != state.node;
    let verb = CompareAhead { plan, repository, snapshot, is_replica, prefetch_bytes };
    call_agent_beside(cx, verb, is_muted).await.map(drop)
}

/// Makes a fresh base for the safety backup. If the engine cannot compare files, it also restores
/// the backup next to the primary's data, and returns [`Staged`].
pub(super) async fn prepare(
    cx: &StepContext<App>,
    state: &mut in_place::State,
    topology: &Topology,
    has_safety_backup: bool,
) -> Result<Option<Staged>> {
    // What an interrupted attempt has left would count as used space.
    destroy::delete_own_directory(cx, &state.node, staged_label(cx)).await?;
    let backup = backups::get(&cx.app, &state.backup).await?;
    let primary = topology.node(&state.node)?;
    let support = workload(cx, state, topology, primary, &backup, has_safety_backup).await?.support;
    if has_safety_backup && support.ahead.is_some_and(|ahead| ahead.has_incremental_backups) {
        match ensure_fresh_base(cx, topology, primary).await {
            Err(e) if cx.is_cancelled() => return Err(e),
            Err(e) => tracing::warn!(
                inside = e.internal_detail,
                "the safety backup may have to read all data: {e}"
            ),
            Ok(()) => {}
        }
    }
    // The new base may have taken space on the same disk.
    let workload = workload(cx, state, topology, primary, &backup, has_safety_backup).await?;
    if workload.preparation() != Preparation::Stage {
        return Ok(None);
    }
    let restored = in_place::restore(cx, state, topology, None).await;
    // A failed attempt must not leave the users behind either, as the next one may not stage.
    let returning = std::mem::take(&mut state.returning);
    restored.map(|()| Some(Staged { returning }))
}

/// Collects the facts from which the preparation of this node is chosen.
async fn workload(
    cx: &StepContext<App>,
    state: &in_place::State,
    topology: &Topology,
    node: &Node,
    backup: &Backup,
    has_safety_backup: bool,
) -> Result<Workload> {
    let support =
        cx.app.agent.call(&CheckDelta { plan: topology.plan(node)?, facts: None }).await?;
    let replay = wal_catalogue::resolve_replay(&cx.app, backup, state.until).await?;
    Ok(Workload {
        log_bytes: replay.map_or(0, |replay| replay.bytes),
        nodes: topology.nodes.iter().filter(|other| other.host == node.host).count() as u64,
        has_safety_backup,
        ..Workload::new(support, backup, &state.storage)
    })
}

/// Tells the hosts to drop the results of earlier comparisons. A host that does not answer does so
/// by itself later.
pub(super) async fn discard_comparisons(cx: &StepContext<App>, topology: &Topology) {
    for node in &topology.nodes {
        if let Err(e) = call_agent(cx, DiscardComparison { node: node.id.clone() }).await {
            tracing::debug!("the comparison of {} was not discarded: {e}", node.name);
        }
    }
}

/// Makes a backup now, unless a recent one exists, so that the safety backup has little to read.
/// Clients wait during the safety backup, which reads all that has changed since its base.
async fn ensure_fresh_base(
    cx: &StepContext<App>,
    topology: &Topology,
    primary: &Node,
) -> Result<()> {
    if has_fresh_base(&cx.app, topology, primary).await? {
        return Ok(());
    }
    // If the first backup ends its chain of incremental backups, the safety backup would read all
    // data. A second, full backup then begins a new chain.
    for key in ["base", "full-base"] {
        let id = child_backup::child(
            cx,
            &topology.cluster.id,
            key,
            BackupKind::PreRestore,
            "before a restore, to shorten its safety backup".into(),
            Some(1),
            ReadPreference::Primary,
        )
        .await?;
        if !ends_chain(&backups::get(&cx.app, &id).await?) {
            break;
        }
    }
    Ok(())
}

/// Whether the backup that the safety backup would build on is recent, is not followed by a
/// restore, and does not end its chain.
async fn has_fresh_base(app: &App, topology: &Topology, primary: &Node) -> Result<bool> {
    let cluster = &topology.cluster.id;
    let preferred = copies::preferred_storages(app, cluster).await?;
    let Some(storage) = preferred.first() else { return Ok(false) };
    let mut conn = app.store.read().await?;
    let cluster_backups = store::backups::of_cluster(&mut conn, cluster).await?;
    let filter = RestoreFilter { target: Some(cluster.clone()), ..RestoreFilter::default() };
    let restores = store::restores::list(&mut conn, &filter, &Paging::default()).await?.items;
    let storages = std::slice::from_ref(&storage.id);
    let choice = base_backup::choose(&cluster_backups, storages, primary.name.as_str());
    let base =
        choice.and_then(|choice| cluster_backups.iter().find(|backup| backup.id == choice.backup));
    Ok(base.is_some_and(|base| {
        let is_replaced =
            restores.iter().any(|restore| restore.finished_at >= Some(base.created_at));
        let is_fresh = app.now().seconds_since(base.created_at) < FRESH_SECONDS;
        is_fresh && !is_replaced && !ends_chain(base)
    }))
}

/// Whether the backup after this one reads all data again.
fn ends_chain(backup: &Backup) -> bool {
    let state = backup.metadata.as_ref().and_then(|facts| facts.incremental.as_ref());
    state.is_some_and(|state| state.generation + 1 >= IncrementalState::LONGEST_CHAIN)
}
