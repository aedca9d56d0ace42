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
    #[serde(default)]
    pub rewinds: bool,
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

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        resync_node::require_hosts(app, &s.cluster, &s.nodes).await
    }

    async fn effect(
        &self,
        Effect::Replicas: Effect,
        cx: &StepContext<App>,
        s: &mut State,
    ) -> Result<()> {
        replicas(cx, s).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::NodesResynced {
            cluster: s.cluster.clone(),
            nodes: s.nodes.clone(),
            rebuilt: s.rebuilt.clone(),
        }
    }
}

async fn replicas(cx: &StepContext<App>, s: &mut State) -> Result<()> {
    s.rebuilt.clear();
    for node in &s.nodes {
        let state =
            resync_node::State { rewinds: s.rewinds, ..resync_node::State::new(&s.cluster, node) };
        let result =
            child::<resync_node::ResyncNode>(cx, &format!("resync-{node}"), &state).await?;
        s.rebuilt.push(serde_json::from_value(result).map_err(Error::internal)?);
    }
    Ok(())
}
