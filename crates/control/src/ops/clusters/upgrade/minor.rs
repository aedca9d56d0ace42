//! Change to a version with the same data format: the nodes restart one by one, as with
//! `cluster restart`.
//!
//! Between two builds of one release series, a failure returns all nodes to the old build. In other
//! cases it does not: a system package has replaced its old version, and another series may have
//! written data that the old one cannot read.
//!
//! An engine with `MinorUpgrades` says itself whether it can return. If it cannot, a failure is
//! rolled back only until the first node runs the new version. After that the cluster keeps the new
//! version, and its `PendingUpgrade` tells the user to continue.
//!
//! Extensions are updated last, as the old build could not use their new versions.

use super::{record, release_of};
use crate::{
    App,
    ops::{
        clusters::{
            resize::change,
            start_stop::{restart, restart_node, start, system_node},
        },
        submit::child,
    },
    plan::clusters::updates::is_patch,
    services::clusters::preconditions,
    services::{clusters::topology, hosts::engines},
};
use mainstay_drivers::upgrade::MinorUpgradePlan;
use mainstay_model::{
    ClusterId, Error, ErrorCode, NodeId, Result, Time,
    build::is_pinned,
    cluster::{Cluster, PendingUpgrade, VersionConfig},
    maintenance::RollingUpdate,
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::UpdateExtensions;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub from: VersionConfig,
    pub to: VersionConfig,
    /// Whether the nodes return to `from` after a failure.
    #[serde(default)]
    pub goes_back: bool,
    /// Whether the cluster keeps `to` once a node runs it. A failure before that moment is rolled
    /// back if `goes_back` is set too; if it is not, the cluster keeps `to` even then.
    #[serde(default)]
    pub is_one_way: bool,
    /// The cluster's pending upgrade afterwards, if `to` is another minor version.
    #[serde(default)]
    pub pending: Option<Box<PendingUpgrade>>,
    /// The pending upgrade that `pending` has replaced.
    #[serde(default)]
    pub pending_before: Option<Box<PendingUpgrade>>,
    /// Whether `to` is a build of an engine that has extensions.
    #[serde(default)]
    pub updates_extensions: bool,
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl State {
    pub async fn new(app: &App, cluster: &Cluster, to: VersionConfig) -> Result<State> {
        let patch_numbers =
            engines::properties(app, &cluster.engine).await?.and_then(|facts| facts.patch_numbers);
        let goes_back =
            is_pinned(&cluster.version) && is_patch(&cluster.version, &to.version, patch_numbers);
        let capabilities = engines::get(app, &cluster.engine).await?.capabilities;
        let updates_extensions =
            is_pinned(&to.version) && capabilities.iter().any(|name| name == "extensions");
        Ok(State {
            cluster: cluster.id.clone(),
            from: release_of(cluster),
            to,
            goes_back,
            is_one_way: false,
            pending: None,
            pending_before: None,
            updates_extensions,
            warnings: vec![],
        })
    }

    /// Makes this an upgrade of `cluster` to another minor version.
    pub fn across_minor(self, cluster: &Cluster, plan: MinorUpgradePlan) -> State {
        // After an upgrade that was not finalized, the level is still that of the version before.
        let earlier = cluster.pending_upgrade();
        let pending = PendingUpgrade {
            from: earlier.map_or(&cluster.version, |earlier| &earlier.from).clone(),
            level: plan.level,
            can_return: plan.can_downgrade && earlier.is_none_or(|earlier| earlier.can_return),
            is_rolled_out: false,
        };
        State {
            goes_back: plan.has_old_version,
            is_one_way: !plan.can_downgrade,
            pending: Some(Box::new(pending)),
            ..self
        }
    }

    /// Whether a failure leaves the cluster with the new version. In a one-way update, the
    /// cluster's `rolling_update` is cleared as soon as a node runs that version.
    fn keeps_new_version(&self, cluster: &Cluster) -> bool {
        self.is_one_way && cluster.setup.rolling_update.is_none()
    }
}

steps! {
    Record = db("record", "Record the new version", undo),
    Restart = effect("restart", "Restart the nodes one by one", undo),
    Extensions = effect("extensions", "Update the extensions", no_undo("extensions have no downgrade")).no_return().added(),
}

pub struct UpdateCluster;

impl Operation for UpdateCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "update_cluster";
    const WORDING: Wording =
        Wording::new("Update", "could not upgrade {}").progress("Updating {}", "Updated {}");
    const PREEMPTIBLE: bool = true;

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::Extensions || state.updates_extensions
    }

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Restart => {
                let child_state = restart::State::new(&state.cluster);
                child::<restart::RestartCluster>(cx, "restart", &child_state).await.map(drop)
            }
            Effect::Extensions => update_extensions(cx, state).await,
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let cluster = store::clusters::get(tx, &state.cluster).await?;
        if release_of(&cluster) != state.from {
            return Err(Error::conflict(
                ErrorCode::ClusterChanged,
                "the cluster was changed by another request; reload and retry",
            ));
        }
        state.pending_before = cluster.pending_upgrade().cloned().map(Box::new);
        let pending = state.pending.clone().or_else(|| state.pending_before.clone());
        let update = RollingUpdate {
            from: state.from.clone(),
            primary: cluster.primary,
            started: BTreeSet::new(),
            is_one_way: state.is_one_way,
        };
        let update = state.goes_back.then(|| Box::new(update));
        change(tx, &state.cluster, |setup| {
            setup.rolling_update = update;
            setup.pending_upgrade = pending;
        })
        .await?;
        record(tx, &state.cluster, &state.to).await
    }

    async fn undo(
        &self,
        UndoEffect::Restart: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        if state.goes_back { return_to_old_version(cx, state).await } else { Ok(()) }
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if state.keeps_new_version(&store::clusters::get(tx, &state.cluster).await?) {
            return Ok(());
        }
        let pending = state.pending_before.clone();
        change(tx, &state.cluster, |setup| setup.pending_upgrade = pending).await?;
        record(tx, &state.cluster, &state.from).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Stuck(_)) {
            return Ok(());
        }
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        cluster.setup.rolling_update = None;
        if matches!(end, OperationOutcome::Succeeded) {
            // An upgrade stays pending only if a user must finalize it, by raising its feature
            // level.
            let waiting = cluster.pending_upgrade().filter(|pending| pending.level.is_some());
            cluster.setup.pending_upgrade = waiting
                .map(|pending| Box::new(PendingUpgrade { is_rolled_out: true, ..pending.clone() }));
        }
        store::clusters::update(tx, &cluster).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::MinorUpgrade {
            cluster: state.cluster.clone(),
            version: state.to.version.clone(),
            warnings: state.warnings.clone(),
        }
    }
}

/// A failure is a warning, as all nodes run the new build already.
async fn update_extensions(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let plan = topology::load(&cx.app, &state.cluster).await?.primary_plan()?;
    state.warnings = match cx.app.agent.call(&UpdateExtensions { plan }).await {
        Ok(warnings) => warnings,
        Err(e) if e.is_transient() => return Err(e),
        Err(e) => vec![format!("the extensions were not updated: {}", e.message)],
    };
    Ok(())
}

/// Records the old version, and restarts the nodes that run the new one. The replicas come first.
/// Then the original primary is promoted again, so that the remaining node can restart as a
/// replica.
async fn return_to_old_version(cx: &StepContext<App>, state: &State) -> Result<()> {
    if state.keeps_new_version(&topology::load(&cx.app, &state.cluster).await?.cluster) {
        return Ok(());
    }
    let mut tx = cx.app.store.begin_write().await?;
    record(&mut tx, &state.cluster, &state.from).await?;
    store::commit(tx).await?;
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let Some(update) = &topology.cluster.setup.rolling_update else { return Ok(()) };
    let started = topology
        .nodes
        .iter()
        .filter(|node| update.started.contains(&node.id) && !node.is_fenced())
        .map(|node| &node.id);
    let (primaries, replicas): (Vec<&NodeId>, Vec<&NodeId>) =
        started.partition(|node| topology.cluster.is_sole_primary(node));
    restart_all(cx, state, &replicas).await?;
    if !topology.cluster.is_multi_primary() {
        restart::hand_back(
            cx,
            &restart::State {
                primary: update.primary.clone(),
                ..restart::State::new(&state.cluster)
            },
        )
        .await?;
    }
    restart_all(cx, state, &primaries).await?;
    // An agent restarts a node with the version that it was last given, which may be the new one
    // also for a node that never ran it.
    if topology.cluster.is_system() {
        for node in &topology.nodes {
            system_node::restart(cx, &state.cluster, &node.id, Time::default()).await?;
        }
        return Ok(());
    }
    let child_state = start::State { cluster: state.cluster.clone(), wanted_before: None };
    child::<start::StartCluster>(cx, "start-back", &child_state).await.map(drop)
}

async fn restart_all(cx: &StepContext<App>, state: &State, nodes: &[&NodeId]) -> Result<()> {
    for &node in nodes {
        let child_state = restart_node::State::new(&state.cluster, node);
        child::<restart_node::RestartNode>(cx, &format!("restart-back-{node}"), &child_state)
            .await?;
    }
    Ok(())
}
