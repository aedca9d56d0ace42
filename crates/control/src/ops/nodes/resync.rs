//! Rebuild replicas: delete the data of the selected ones and copy it again from the primary, one at a time.

use crate::{
    App,
    ops::{nodes::resync_node, submit::child},
};
use mainstay_model::{ClusterId, NodeId, Result, output};
use mainstay_operations::{Cx, GivesWay, Operation, steps};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub nodes: Vec<NodeId>,
}

steps! {
    Replicas = effect("replicas", "Rebuild the selected replicas one by one", no_undo("each one is whole, old or new")),
}

pub struct Resync;

impl Operation for Resync {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "resync";
    const GIVES_WAY: GivesWay = GivesWay::Always;

    async fn effect(&self, Effect::Replicas: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        replicas(cx, s).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::Resynced { cluster: s.cluster.clone(), nodes: s.nodes.clone() }
    }
}

async fn replicas(cx: &Cx<App>, s: &State) -> Result<()> {
    for node in &s.nodes {
        let state = resync_node::State { cluster: s.cluster.clone(), node: node.clone(), was_fenced: false, keeps_old: false };
        child::<resync_node::ResyncNode>(cx, &format!("resync-{node}"), &state).await?;
    }
    Ok(())
}
