//! Attach a cluster that runs without Mainstay, or change where it is. The rows are written together with the operation.

use crate::{
    App,
    app::act,
    ops::create_cluster,
    state::{probe, topology::Topology},
};
use mainstay_model::{ClusterId, NodeId, Result};
use mainstay_operations::{Cx, End, Operation, Step, Tx, Undo, unknown_step};
use mainstay_rpc::verbs::{BootstrapNode, RemoveNode};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub is_new: bool,
}

impl State {
    fn as_created(&self) -> create_cluster::State {
        create_cluster::State { cluster: self.cluster.clone(), default_port: 0, placing: Default::default(), with_read_only: false }
    }
}

pub struct AttachCluster;

impl Operation for AttachCluster {
    type World = App;
    type State = State;
    const KIND: &'static str = "attach_cluster";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::effect("register", "Register the cluster with this host", Undo::With),
        Step::db("ready", "Mark the cluster as attached", Undo::Nothing("removed when the operation ends")),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            "register" => {
                act(cx, BootstrapNode { plan: topology.primary_plan()? }).await?;
                probe::look(&cx.world, &topology).await.map(drop)
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "ready" => create_cluster::ready(tx, &s.as_created()).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "register" if s.is_new => act(cx, RemoveNode { node: s.node.clone() }).await.map(drop),
            "register" => Ok(()),
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn finished(&self, end: End<'_>, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match end {
            End::Failed(_) | End::Cancelled | End::Abandoned if s.is_new => create_cluster::forget(tx, &s.as_created()).await,
            _ => Ok(()),
        }
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster })
    }
}
