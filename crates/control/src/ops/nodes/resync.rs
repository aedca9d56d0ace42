//! Rebuild replicas: delete the data of the selected ones and copy it again from the primary, or
//! rewind it, one at a time.

use crate::{
    App,
    ops::{nodes::resync_node, submit::child},
};
use mainstay_model::{ClusterId, Error, NodeId, Result, output};
use mainstay_operations::{Operation, StepContext, Wording, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub nodes: Vec<NodeId>,
    /// Whether a rewind, which copies only what differs, is tried before a full copy.
    #[serde(default)]
    pub rewinds: bool,
    /// The result for each of `nodes` that is done.
    #[serde(default)]
    pub rebuilt: Vec<output::NodeRebuilt>,
}

steps! {
    Replicas = effect("replicas", "Rebuild the selected replicas one by one", no_undo("each one is whole, old or new")),
}

pub struct Resync;

impl Operation for Resync {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "resync";
    const WORDING: Wording = Wording::new("Resync", "could not rebuild a replica of {}")
        .progress("Resyncing {}", "Resynced {}");
    const PREEMPTIBLE: bool = true;

    async fn check(&self, app: &App, state: &State) -> Result<()> {
        resync_node::require_hosts(app, &state.cluster, &state.nodes).await
    }

    async fn effect(
        &self,
        Effect::Replicas: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        replicas(cx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodesResynced {
            cluster: state.cluster.clone(),
            nodes: state.nodes.clone(),
            rebuilt: state.rebuilt.clone(),
        }
    }
}

/// Rebuilds each node in a child operation. A repeated step collects the results of finished
/// children again.
async fn replicas(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    state.rebuilt.clear();
    for node in &state.nodes {
        let child_state = resync_node::State {
            rewinds: state.rewinds,
            ..resync_node::State::new(&state.cluster, node)
        };
        let result =
            child::<resync_node::ResyncNode>(cx, &format!("resync-{node}"), &child_state).await?;
        state.rebuilt.push(serde_json::from_value(result).map_err(Error::internal)?);
    }
    Ok(())
}
