//! Promote a replica of a shard. The engine hands the role over, and the old primary follows the
//! new one by itself.

use crate::{
    App,
    app::call_agent,
    ops::{nodes::shard_steps, submit::child},
    plan::nodes::{candidate, shards},
    services::{
        self,
        clusters::{
            preconditions,
            topology::{self, Topology},
        },
    },
};
use mainstay_model::{ClusterId, NodeId, Result, output};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::TakeOverShard;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Whether the node takes over without the old primary, which may lose the writes that only
    /// that one has.
    pub force: bool,
}

const FORWARD: &str = "past the point of no return; promote the old primary to go back";

steps! {
    Check = effect("check", "Check that the node is healthy, connected and up to date", no_undo("only looks")),
    Promote = effect("promote", "Promote the node", no_undo(FORWARD)).no_return(),
    Record = effect("record", "Wait until the other nodes know it", no_undo(FORWARD)),
}

pub struct PromoteInShard;

impl Operation for PromoteInShard {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "promote_in_shard";
    const WORDING: Wording = Wording::new("Promote", "could not promote a replica of {}")
        .progress("Promoting a replica of {}", "Promoted a replica of {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        preconditions::require_not_interrupted(&topology::load(app, &state.cluster).await?.cluster)
    }

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        let topology = services::nodes::shards::load(&cx.app, &state.cluster).await?;
        let is_done = topology.is_primary(topology.node(&state.node)?);
        match step {
            Effect::Check | Effect::Promote if is_done => Ok(()),
            Effect::Check => check(&cx.app, &topology, &state.node, state.force).map(drop),
            Effect::Promote => {
                if state.force {
                    // This step may run long after the check.
                    check(&cx.app, &topology, &state.node, true)?;
                }
                call_agent(
                    cx,
                    TakeOverShard { plan: topology.plan_of(&state.node)?, force: state.force },
                )
                .await
                .map(drop)
            }
            Effect::Record => {
                // After a forced promotion, other shards may still be down.
                if !state.force {
                    shard_steps::wait_until_settled(cx, &state.cluster).await?;
                }
                // Somebody has asked for this promotion, so it is not recorded as a failover, even
                // if it was forced.
                let is_planned = true;
                services::nodes::shards::record_primaries(&cx.app, &state.cluster, is_planned).await
            }
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodeOutput { cluster: state.cluster.clone(), node: state.node.clone() }
    }
}

/// Checks the promotion against the latest probes. Returns how many bytes the node lags behind, or
/// 0 with `force`.
pub fn check(app: &App, topology: &Topology, node: &NodeId, force: bool) -> Result<u64> {
    let candidate = topology.node(node)?;
    let primary = topology.primary_of(node)?;
    services::hosts::shutdowns::require_host_not_shutting_down(app, candidate)?;
    match force {
        true => shards::require_forcible(
            &topology.cluster,
            candidate,
            &services::nodes::shards::latest_probes(app, &topology.nodes),
        )
        .map(|()| 0),
        false => candidate::require_promotable(
            &candidate.name,
            &app.observed(node),
            &app.observed(&primary.id),
            app.options.promote_max_lag_bytes,
        ),
    }
}

/// A planned promotion as part of another operation.
pub(crate) async fn as_child(
    cx: &StepContext<App>,
    cluster: &ClusterId,
    node: &NodeId,
) -> Result<()> {
    let state = State { cluster: cluster.clone(), node: node.clone(), force: false };
    child::<PromoteInShard>(cx, &format!("promote-{node}"), &state).await.map(drop)
}
