//! Move a cluster's endpoint to the address that new clusters get: that of `up --endpoint-address`, or a loopback
//! address without it. Open sessions end.

use crate::{
    App,
    ops::placing::{self, Placing},
    state::{routes, topology::Topology},
};
use mainstay_model::{ClusterId, Error, Result, cluster::SocketAddress};
use mainstay_operations::{Cx, Lock, Operation, Step, Tx, Undo, unknown_step};
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub placing: Placing,
    /// The previous addresses.
    pub before: Option<(SocketAddress, Option<SocketAddress>)>,
    #[serde(default)]
    pub nodes_before: BTreeMap<String, SocketAddress>,
}

pub struct MoveEndpoint;

impl Operation for MoveEndpoint {
    type World = App;
    type State = State;
    const KIND: &'static str = "move_endpoint";
    const VERSION: i64 = 1;
    const LOCK: Lock = Lock::Joining;
    const STEPS: &'static [Step] = &[
        Step::db(
            "take_addresses",
            "Choose the new addresses",
            Undo::Nothing("the numbers of its endpoints are the cluster's for its life"),
        ),
        Step::effect("find_ports", "Find free ports", Undo::Nothing("nothing listens there yet")),
        Step::db("record", "Record the new addresses", Undo::With),
        Step::effect("apply", "Open the new endpoint and close the old one", Undo::With),
    ];

    async fn effect(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        match step {
            "find_ports" => s.placing.find_ports(cx).await,
            "apply" => {
                placing::node_endpoints(cx, &s.cluster).await?;
                routes::lead_as_wanted(cx, &Topology::load(&cx.world, &s.cluster).await?).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn db(&self, step: &str, cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &s.cluster).await?;
        match step {
            "take_addresses" => {
                let endpoints: &[&str] = if cluster.read_only.is_some() { &["rw", "ro"] } else { &["rw"] };
                s.placing.take(cx, tx, &s.cluster, cluster.read_write.port, endpoints).await
            }
            "record" => {
                s.nodes_before = cluster.setup.node_endpoints.clone();
                let new = s.placing.read_write.clone().ok_or_else(|| Error::internal("no address was assigned"))?;
                let (read_write, read_only) = (&mut cluster.read_write, &mut cluster.read_only);
                s.before = Some((std::mem::replace(read_write, new), std::mem::replace(read_only, s.placing.read_only.clone())));
                store::clusters::update(tx, &cluster).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo(&self, step: &str, cx: &Cx<App>, s: &mut State) -> Result<()> {
        let mut topology = Topology::load(&cx.world, &s.cluster).await?;
        match (step, s.before.clone()) {
            ("apply", Some((read_write, read_only))) => {
                (topology.cluster.read_write, topology.cluster.read_only) = (read_write, read_only);
                topology.cluster.setup.node_endpoints = s.nodes_before.clone();
                routes::lead_as_wanted(cx, &topology).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    async fn undo_db(&self, step: &str, _cx: &Cx<App>, tx: &mut Tx, s: &mut State) -> Result<()> {
        let mut cluster = store::clusters::get(tx, &s.cluster).await?;
        match (step, s.before.clone()) {
            ("record", Some((read_write, read_only))) => {
                (cluster.read_write, cluster.read_only) = (read_write, read_only);
                cluster.setup.node_endpoints = s.nodes_before.clone();
                store::clusters::update(tx, &cluster).await
            }
            _ => Err(unknown_step(Self::KIND, step)),
        }
    }

    fn output(&self, s: &State) -> serde_json::Value {
        serde_json::json!({ "cluster": s.cluster })
    }
}
