//! Move a cluster's endpoint to the address that new clusters get: that of `up --endpoint-address`,
//! or a loopback address without it. Open sessions end.

use crate::{
    App,
    ops::clusters::addresses::{self, AddressAssignment},
    services::clusters::{certificates, routes, topology},
};
use mainstay_model::{
    ClusterId, Error, Result,
    cluster::{Cluster, SocketAddress},
    output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Tx, Wording, steps};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The new addresses of the endpoints.
    pub placing: AddressAssignment,
    /// The previous addresses of the read-write and the read-only endpoint.
    pub before: Option<(SocketAddress, Option<SocketAddress>)>,
    /// The previous endpoints of single nodes, by node name.
    #[serde(default)]
    pub nodes_before: BTreeMap<String, SocketAddress>,
    /// The port of the extra endpoint at the new address, if that endpoint is on.
    #[serde(default)]
    pub extra_port: Option<u16>,
    #[serde(default)]
    pub extra_port_before: Option<u16>,
    /// Whether the cluster begins to require TLS with this move.
    #[serde(default)]
    pub requires_tls: bool,
}

impl State {
    /// Gives `cluster` its previous addresses again. It does not save the cluster.
    fn put_back(&self, cluster: &mut Cluster) -> Result<()> {
        let before = self
            .before
            .clone()
            .ok_or_else(|| Error::internal("the previous addresses were not recorded"))?;
        (cluster.read_write, cluster.read_only) = before;
        cluster.setup.node_endpoints = self.nodes_before.clone();
        cluster.setup.extra_port = self.extra_port_before;
        if self.requires_tls {
            cluster.setup.require_tls = false;
            cluster.setup.is_tls_by_default = false;
        }
        Ok(())
    }
}

steps! {
    TakeAddresses = db("take_addresses", "Choose the new addresses",
        no_undo("the numbers of its endpoints are the cluster's for its life")),
    FindPorts = effect("find_ports", "Find free ports", no_undo("nothing listens there yet")),
    Record = db("record", "Record the new addresses", undo),
    Apply = effect("apply", "Open the new endpoint and close the old one", undo),
}

pub struct MoveEndpoint;

impl Operation for MoveEndpoint {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "move_endpoint";
    const WORDING: Wording = Wording::new("Move endpoint", "could not move the endpoint of {}")
        .progress("Moving the endpoint of {}", "Moved the endpoint of {}");
    const LOCK: LockMode = LockMode::ExclusiveWithShared;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => find_ports(cx, state).await,
            Effect::Apply => {
                addresses::node_endpoints(&cx.app, &state.cluster).await?;
                let topology = topology::load(&cx.app, &state.cluster).await?;
                certificates::install(&cx.app, &topology.cluster, &topology.nodes).await?;
                routes::route_as_desired(cx, &topology).await
            }
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        match step {
            Db::TakeAddresses => {
                let endpoints: &[&str] =
                    if cluster.read_only.is_some() { &["rw", "ro"] } else { &["rw"] };
                state
                    .placing
                    .take(&cx.app, tx, &state.cluster, cluster.read_write.port, endpoints)
                    .await
            }
            Db::Record => {
                if state.requires_tls {
                    cluster.setup.require_tls_by_default();
                }
                state.nodes_before = cluster.setup.node_endpoints.clone();
                state.extra_port_before =
                    std::mem::replace(&mut cluster.setup.extra_port, state.extra_port);
                let new = state
                    .placing
                    .read_write
                    .clone()
                    .ok_or_else(|| Error::internal("no address was assigned"))?;
                let read_write = &mut cluster.read_write;
                let read_only = &mut cluster.read_only;
                state.before = Some((
                    std::mem::replace(read_write, new),
                    std::mem::replace(read_only, state.placing.read_only.clone()),
                ));
                store::clusters::update(tx, &cluster).await
            }
        }
    }

    async fn undo(
        &self,
        UndoEffect::Apply: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        let mut topology = topology::load(&cx.app, &state.cluster).await?;
        state.put_back(&mut topology.cluster)?;
        routes::route_as_desired(cx, &topology).await
    }

    async fn undo_db(
        &self,
        UndoDb::Record: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &state.cluster).await?;
        state.put_back(&mut cluster)?;
        store::clusters::update(tx, &cluster).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

async fn find_ports(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    state.placing.find_ports(&cx.app).await?;
    let cluster = cx.app.cluster(&state.cluster).await?;
    if let (Some(port), Some(read_write)) = (cluster.setup.extra_port, &state.placing.read_write) {
        state.extra_port =
            Some(addresses::extra_port(&cx.app, &state.cluster, read_write, port).await?);
    }
    Ok(())
}
