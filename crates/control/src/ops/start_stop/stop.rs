//! Stop a cluster: close the endpoint, stop the replicas, stop the primary last.

pub use super::State;
use crate::{
    App,
    ops::{members, serving},
    state::{
        routes::{self, Lead},
        topology::Topology,
    },
};
use mainstay_model::{Result, cluster::Wanted};
use mainstay_operations::{Cx, Operation, Step, Tx, Undo, unknown_step};

pub struct StopCluster;

impl Operation for StopCluster {
    type World = App;
    type State = State;
    const KIND: &'static str = "stop_cluster";
    const VERSION: i64 = 1;
    const STEPS: &'static [Step] = &[
        Step::db("want", "Record that the cluster should be stopped", Undo::With),
        Step::effect("close_endpoint", "Close the endpoint", Undo::With),
        Step::effect("stop_replicas", "Stop the replicas", Undo::With),
        Step::effect("stop_primary", "Stop the primary", Undo::With),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            "close_endpoint" => routes::lead(cx, &topology, &Lead::Closed).await,
            "stop_replicas" => serving::stop_nodes(cx, topology.replicas()).await,
            "stop_primary" => serving::stop_nodes(cx, topology.primaries()).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "want" => s.set_wanted(tx, Wanted::Stopped).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    /// A cluster that was stopped before stays stopped.
    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        if s.wanted_before == Some(Wanted::Stopped) {
            return Ok(());
        }
        let topology = Topology::load(&cx.world, &s.cluster).await?;
        match step {
            "close_endpoint" => routes::lead_by_role(cx, &s.cluster).await,
            "stop_replicas" => serving::start_nodes(cx, &topology, topology.replicas()).await,
            "stop_primary" => members::start_primary(cx, &topology).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        match step {
            "want" => s.reset_wanted(tx).await,
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn gives_way(&self, _: bool) -> bool {
        true
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster })
    }
}
