//! Add a replica: it copies the data from the primary, catches up, and only then serves.

use crate::{
    App,
    app::call_agent,
    ops::{
        clusters::addresses::{self, AddressAssignment},
        nodes::cold_start,
    },
    services::nodes::destroy,
    services::{
        clusters::{certificates, routes, topology},
        hosts::{self, engines, tunnels},
        monitoring::probe,
        nodes::shards,
        restores::copy_verification,
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, NodeId, Result,
    cluster::{ClusterMode, NodeSize, SocketAddress},
    node::{Node, NodeStatus},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::PrepareNode;
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The host of the new node. `None` is the first host.
    #[serde(default)]
    pub host: Option<HostId>,
    /// The port at which the search for a free one begins.
    pub default_port: u16,
    /// The addresses of the node and of a new read-only endpoint, which the first two steps fill
    /// in.
    pub placing: AddressAssignment,
    /// The cluster's previous mode, for an undo.
    pub mode_before: ClusterMode,
    /// Whether the cluster already had a read-only endpoint. If not, it gets one with this node.
    pub had_read_only: bool,
    /// The node's own size. `None` means the cluster's size.
    #[serde(default)]
    pub size: Option<NodeSize>,
    /// The number of the shard that the node joins. `None` in a cluster without shards.
    #[serde(default)]
    pub shard: Option<u32>,
}

steps! {
    Reserve = db("reserve", "Reserve a number and address for the node", no_undo("given back when the operation ends")),
    FindPorts = effect("find_ports", "Find free ports", no_undo("only looks")),
    RecordAddresses = db("record_addresses", "Record the addresses", no_undo("removed when the operation ends")),
    PrepareNode = effect("prepare_node", "Create the node's directory", undo),
    Seed = effect("seed", "Copy the data and wait until the node has caught up", undo),
    Ready = db("ready", "Mark the node as running", undo),
    OpenEndpoint = effect("open_endpoint", "Send clients to the node", undo),
}

pub struct AddNode;

impl Operation for AddNode {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "add_node";
    const WORDING: Wording = Wording::new("Add node", "could not add a node to {}")
        .progress("Adding a node to {}", "Added a node to {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => state.placing.find_ports(&cx.app).await,
            Effect::PrepareNode => prepare(cx, state).await,
            Effect::Seed => seed(cx, state).await,
            Effect::OpenEndpoint => open(cx, state).await,
        }
    }

    async fn db(
        &self,
        step: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::Reserve => reserve(cx, tx, state).await,
            Db::RecordAddresses => record(tx, state).await,
            Db::Ready => set_node_phase(tx, state, None).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::PrepareNode => unprepare(cx, state).await,
            UndoEffect::Seed => leave(cx, state).await,
            UndoEffect::OpenEndpoint => close(cx, state).await,
        }
    }

    async fn undo_db(
        &self,
        UndoDb::Ready: UndoDb,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        set_node_phase(tx, state, Some(NodeStatus::Seeding)).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match end {
            OperationOutcome::Failed(_)
            | OperationOutcome::Cancelled
            | OperationOutcome::Abandoned => forget(tx, state).await,
            OperationOutcome::Succeeded | OperationOutcome::Stuck(_) => Ok(()),
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::NodeOutput { cluster: state.cluster.clone(), node: state.node.clone() }
    }
}

/// Assigns the node's number and address, and inserts its row. The node joins its shard; a cluster
/// without shards gets the mode that suits several nodes.
async fn reserve(cx: &StepContext<App>, tx: &mut Tx, state: &mut State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    state.mode_before = cluster.mode;
    state.had_read_only = cluster.read_only.is_some();
    state.placing.nodes = vec![(state.node.clone(), None)];
    let endpoints: &[&str] = if state.had_read_only { &[] } else { &["ro"] };
    state.placing.take(&cx.app, tx, &state.cluster, state.default_port, endpoints).await?;
    let number = cluster.next_node;
    cluster.next_node += 1;
    cluster.setup.node_sizes.extend(state.size.clone().map(|size| (state.node.clone(), size)));
    if cluster.is_sharded() {
        let shard = cluster.setup.shards.iter_mut().find(|shard| Some(shard.number) == state.shard);
        shard
            .ok_or_else(|| {
                Error::conflict(
                    ErrorCode::ClusterChanged,
                    "the shards have changed; reload and retry",
                )
            })?
            .nodes
            .push(state.node.clone());
    } else if !cluster.is_multi_primary() {
        cluster.mode = if engines::needs_quorum(&cx.app, &cluster.engine).await? {
            ClusterMode::MultiPrimary
        } else {
            ClusterMode::PrimaryReplica
        };
    }
    store::clusters::update(tx, &cluster).await?;
    let node = Node {
        id: state.node.clone(),
        cluster: state.cluster.clone(),
        name: format!("{}-{number}", cluster.name),
        number,
        host: state.host.clone(),
        address: state.placing.address_of(&state.node)?,
        phase: Some(NodeStatus::Creating),
        unverified: None,
        created_at: cx.app.now(),
    };
    store::nodes::insert(tx, &node).await
}

async fn record(tx: &mut Tx, state: &State) -> Result<()> {
    let mut node = store::nodes::get(tx, &state.node).await?;
    node.address = state.placing.address_of(&state.node)?;
    node.phase = Some(NodeStatus::Seeding);
    store::nodes::update(tx, &node).await?;
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    cluster.read_only = cluster.read_only.or(state.placing.read_only.clone());
    store::clusters::update(tx, &cluster).await
}

/// Sets up what the node needs before its first start: ports, tunnels, its directory and its
/// certificate.
async fn prepare(cx: &StepContext<App>, state: &State) -> Result<()> {
    // The node's endpoint must be open first, because clients learn of the node as soon as it
    // joins.
    if addresses::node_endpoints(&cx.app, &state.cluster).await? {
        routes::route_by_role(cx, &state.cluster).await?;
    }
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let plan = topology.plan_of(&state.node)?;
    tunnels::connect(&cx.app, &state.cluster).await?;
    call_agent(cx, PrepareNode { plan }).await?;
    certificates::install(
        &cx.app,
        &topology.cluster,
        std::slice::from_ref(topology.node(&state.node)?),
    )
    .await
}

/// Deletes the node, and closes its endpoint if each node has its own.
async fn unprepare(cx: &StepContext<App>, state: &State) -> Result<()> {
    destroy::remove_own_node(cx, &state.node).await?;
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    topology.nodes.retain(|node| node.id != state.node);
    if topology.cluster.setup.node_endpoints.is_empty() {
        Ok(())
    } else {
        routes::route_as_desired(cx, &topology).await
    }
}

/// Lets the node join the cluster and copy its data. If the cluster is a copy that is still being
/// verified, it waits for that first.
async fn seed(cx: &StepContext<App>, state: &State) -> Result<()> {
    copy_verification::require_verified(cx, &state.cluster).await?;
    let topology = shards::load(&cx.app, &state.cluster).await?;
    call_agent(cx, hosts::join_request(&cx.app, &topology, topology.node(&state.node)?).await?)
        .await
        .map(drop)
}

/// Undoes [`seed`]: deletes the node, and removes it from the other nodes' list of members.
async fn leave(cx: &StepContext<App>, state: &State) -> Result<()> {
    let topology = topology::load(&cx.app, &state.cluster).await?;
    let leaving = topology.peer_of(&state.node)?;
    cold_start::leave_early(cx, &state.cluster, &state.node).await?;
    destroy::remove_own_node(cx, &state.node).await?;
    cold_start::forget(cx, &topology, leaving).await
}

async fn open(cx: &StepContext<App>, state: &State) -> Result<()> {
    routes::route_by_role(cx, &state.cluster).await?;
    let topology = topology::load(&cx.app, &state.cluster).await?;
    probe::probe_cluster(&cx.app, &topology).await.map(drop)
}

/// Stops sending clients to the node before it is removed.
async fn close(cx: &StepContext<App>, state: &State) -> Result<()> {
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    if !state.had_read_only {
        topology.cluster.read_only = None;
    }
    routes::set_mode(
        cx,
        &topology,
        &routes::RoutingMode::ByRole { without: vec![state.node.clone()] },
    )
    .await
}

async fn set_node_phase(tx: &mut Tx, state: &State, phase: Option<NodeStatus>) -> Result<()> {
    let mut node = store::nodes::get(tx, &state.node).await?;
    node.phase = phase;
    store::nodes::update(tx, &node).await
}

/// Removes the node from the store after a failure, and restores the cluster's mode and endpoints.
/// The node's number is not used again.
async fn forget(tx: &mut Tx, state: &State) -> Result<()> {
    let endpoints: &[&str] = if state.had_read_only { &[] } else { &["ro"] };
    addresses::release(tx, &state.cluster, &[], endpoints).await?;
    addresses::forget_node(tx, &state.cluster, &state.node).await?;
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    cluster.mode = state.mode_before;
    if !state.had_read_only {
        cluster.read_only = None::<SocketAddress>;
    }
    store::clusters::update(tx, &cluster).await
}
