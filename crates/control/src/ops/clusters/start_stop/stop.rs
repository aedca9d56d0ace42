//! Stop a cluster: close the endpoint, stop the replicas, stop the primary last.

pub use super::State;
use crate::{
    App,
    ops::nodes::{cold_start, node_steps},
    state::clusters::{
        preconditions,
        routes::{self, Lead},
        topology,
    },
};
use mainstay_model::{Result, cluster::Wanted, output};
use mainstay_operations::{Cx, Operation, Tx, steps};
use serde::Serialize;

steps! {
    Want = db("want", "Record that the cluster should be stopped", undo).disrupts(),
    CloseEndpoint = effect("close_endpoint", "Close the endpoint", undo),
    StopReplicas = effect("stop_replicas", "Stop the replicas", undo),
    StopPrimary = effect("stop_primary", "Stop the primary", undo),
}

pub struct StopCluster;

impl Operation for StopCluster {
    type World = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "stop_cluster";
    const GIVES_WAY: bool = true;

    async fn check(&self, app: &App, s: &State) -> Result<()> {
        preconditions::require_all_hosts(app, &s.cluster).await
    }

    async fn effect(&self, step: Effect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let topology = topology::load(&cx.world, &s.cluster).await?;
        match step {
            Effect::CloseEndpoint => routes::lead(cx, &topology, &Lead::Closed).await,
            Effect::StopReplicas => node_steps::stop_nodes(cx, topology.replicas()).await,
            Effect::StopPrimary => node_steps::stop_nodes(cx, topology.primaries()).await,
        }
    }

    async fn db(&self, Db::Want: Db, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        s.set_wanted(tx, Wanted::Stopped).await
    }

    /// A cluster that was stopped before stays stopped.
    async fn undo(&self, step: UndoEffect, cx: &Cx<App>, s: &mut State) -> Result<()> {
        if s.wanted_before == Some(Wanted::Stopped) {
            return Ok(());
        }
        let topology = topology::load(&cx.world, &s.cluster).await?;
        match step {
            UndoEffect::CloseEndpoint => routes::lead_by_role(cx, &s.cluster).await,
            UndoEffect::StopReplicas => cold_start::start_replicas_if_possible(cx, &topology).await,
            UndoEffect::StopPrimary => cold_start::start_primary(cx, &topology).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Want: UndoDb,
        _cx: &Cx<App>,
        tx: &mut Tx,
        s: &mut State,
    ) -> Result<()> {
        s.reset_wanted(tx).await
    }

    fn output(&self, s: &State) -> impl Serialize {
        output::OfCluster { cluster: s.cluster.clone() }
    }
}
