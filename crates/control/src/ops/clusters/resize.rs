//! Change the size of all nodes. While their settings change, they may use the larger of both
//! sizes.

use crate::{
    App,
    ops::{
        clusters::{
            configure,
            start_stop::{restart, restart_node},
        },
        submit::child,
    },
    services::clusters::preconditions,
    services::{clusters::topology, monitoring::probe},
};
use mainstay_drivers::runtime::ResourceLimits;
use mainstay_model::{
    ClusterId, Error, NodeId, Result,
    cluster::{ClusterSetup, NodeSize, PlannedMaintenance},
    output,
    size_plan::SizePlan,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::LimitNode;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The new size. `None`: the nodes share the machine.
    pub size: Option<SizePlan>,
    /// The settings for the new size.
    pub configure: configure::State,
    /// The previous settings, for an undo.
    pub configured_before: configure::State,
    pub size_before: Option<SizePlan>,
    /// The previous sizes of nodes that had their own. A resize gives all nodes the same size.
    pub node_sizes_before: BTreeMap<NodeId, NodeSize>,
    /// A resize to another size that was waiting for a maintenance window. This operation drops it,
    /// and an undo brings it back.
    pub maintenance_before: Option<PlannedMaintenance>,
    /// The primary before the restart, which an undo promotes again.
    pub primary_before: Option<NodeId>,
    pub restart_needed: bool,
    /// Whether the plan of the request has announced a restart.
    #[serde(default)]
    pub expects_restart: bool,
}

steps! {
    Record = db("record", "Save the new size", undo),
    Raise = effect("raise_limits", "Raise the limits that grow", undo),
    Configure = effect("configure", "Apply the settings for the new size", undo),
    Restart = effect("restart", "Restart the nodes one by one", undo),
    Lower = effect("lower_limits", "Lower the limits that shrink", no_undo("last step")).no_return(),
}

pub struct Resize;

impl Operation for Resize {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "resize";
    const WORDING: Wording =
        Wording::new("Resize", "could not resize {}").progress("Resizing {}", "Resized {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &state.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Raise => apply_limits(cx, state, larger_limits).await,
            Effect::Configure => {
                state.restart_needed = configure(cx, "configure", &state.configure).await?;
                Ok(())
            }
            Effect::Restart if state.restart_needed => child::<restart::RestartCluster>(
                cx,
                "restart",
                &restart::State::new(&state.cluster),
            )
            .await
            .map(drop),
            Effect::Lower => apply_limits(cx, state, |_, new| new).await,
            Effect::Restart => Ok(()),
        }
    }

    async fn db(
        &self,
        Db::Record: Db,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        state.primary_before = store::clusters::get(tx, &state.cluster).await?.primary;
        change(tx, &state.cluster, |setup| {
            state.size_before = std::mem::replace(&mut setup.plan, state.size.clone());
            state.node_sizes_before = std::mem::take(&mut setup.node_sizes);
            // Any planned resize is dropped. It is kept for an undo unless it is the one that this
            // operation carries out, which must not be tried again.
            state.maintenance_before =
                setup.maintenance.take_if(|planned| planned.size.is_some()).filter(|planned| {
                    planned.size.as_ref().filter(|size| !size.shared) != state.size.as_ref()
                });
            setup.is_resizing = true;
        })
        .await
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Raise => apply_limits(cx, state, |old, _| old).await,
            UndoEffect::Configure => {
                // Nodes with their own size have their own settings, so those sizes are restored
                // before the settings are applied.
                let mut tx = cx.app.store.begin_write().await?;
                change(&mut tx, &state.cluster, |setup| {
                    setup.node_sizes.clone_from(&state.node_sizes_before)
                })
                .await?;
                store::commit(tx).await?;
                configure(cx, "configure-back", &state.configured_before).await?;
                if state.restart_needed { restart_back(cx, &state.cluster).await } else { Ok(()) }
            }
            UndoEffect::Restart => {
                restart::hand_back(
                    cx,
                    &restart::State {
                        primary: state.primary_before.clone(),
                        ..restart::State::new(&state.cluster)
                    },
                )
                .await
            }
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        change(tx, &state.cluster, |setup| {
            setup.plan = state.size_before.clone();
            setup.node_sizes = state.node_sizes_before.clone();
            setup.maintenance =
                setup.maintenance.take().or_else(|| state.maintenance_before.clone());
        })
        .await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if matches!(end, OperationOutcome::Stuck(_)) {
            Ok(())
        } else {
            change(tx, &state.cluster, |setup| setup.is_resizing = false).await
        }
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        let old = limits(state.size_before.as_ref());
        let new = limits(state.size.as_ref());
        let has_one_size = state.node_sizes_before.is_empty();
        match step {
            Steps::Raise => has_one_size && larger_limits(old, new) == old,
            Steps::Lower => has_one_size && larger_limits(old, new) == new,
            Steps::Restart => !state.expects_restart && !state.restart_needed,
            Steps::Record | Steps::Configure => false,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterResized { cluster: state.cluster.clone(), restarted: state.restart_needed }
    }
}

/// Applies `change` to the cluster's stored setup.
pub(crate) async fn change(
    tx: &mut Tx,
    cluster: &ClusterId,
    change: impl FnOnce(&mut ClusterSetup),
) -> Result<()> {
    let mut cluster = store::clusters::get(tx, cluster).await?;
    change(&mut cluster.setup);
    store::clusters::update(tx, &cluster).await
}

/// Applies settings in a child operation with this `key`. Returns whether a node needs a restart.
async fn configure(cx: &StepContext<App>, key: &str, state: &configure::State) -> Result<bool> {
    let result = child::<configure::Configure>(cx, key, state).await?;
    Ok(serde_json::from_value::<output::ClusterConfigured>(result)
        .map_err(Error::internal)?
        .restart_needed)
}

/// Restarts only the nodes that run with the new settings, without a promotion.
async fn restart_back(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    let observations = probe::probe_cluster(&cx.app, &topology).await?;
    for (node, _) in
        topology.nodes.iter().zip(observations).filter(|(node, observation)| {
            !node.is_fenced() && !observation.pending_settings.is_empty()
        })
    {
        let state = restart_node::State::new(cluster, &node.id);
        child::<restart_node::RestartNode>(cx, &format!("restart-back-{}", node.id), &state)
            .await?;
    }
    Ok(())
}

/// The CPU and memory limits of a node of this size. A shared size, or none, has no limits.
pub(crate) fn limits(size: Option<&SizePlan>) -> ResourceLimits {
    size.filter(|size| !size.shared).map_or(ResourceLimits::NONE, |size| ResourceLimits {
        cpus: size.cpus,
        memory_bytes: size.memory_bytes,
    })
}

fn larger_limits(old: ResourceLimits, new: ResourceLimits) -> ResourceLimits {
    ResourceLimits {
        cpus: old.cpus.max(new.cpus),
        memory_bytes: old.memory_bytes.max(new.memory_bytes),
    }
}

/// Sets the limits of each node to what `choose` makes of its old and its new limits. Only a
/// transient error fails the step: a host that cannot set limits is reported by the task `limits`.
async fn apply_limits(
    cx: &StepContext<App>,
    state: &State,
    choose: fn(ResourceLimits, ResourceLimits) -> ResourceLimits,
) -> Result<()> {
    for node in &topology::load(&cx.app, &state.cluster).await?.nodes {
        let old = state
            .node_sizes_before
            .get(&node.id)
            .map(|size| &size.plan)
            .or(state.size_before.as_ref());
        match cx
            .app
            .agent
            .call(&LimitNode {
                node: node.id.clone(),
                limits: choose(limits(old), limits(state.size.as_ref())),
            })
            .await
        {
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => tracing::info!("the limits of {} were not changed: {e}", node.name),
            Ok(_) => {}
        }
    }
    Ok(())
}
