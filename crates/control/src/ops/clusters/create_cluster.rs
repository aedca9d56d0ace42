//! Create a cluster: assign addresses, create directories, start the primary and its replicas, open
//! the endpoint, and make the first backup.
//!
//! The cluster's rows are written together with the operation, so that a taken name is refused at
//! once. If a step fails, the rows and everything else of the cluster are removed.

use crate::{
    App,
    app::call_agent,
    ops::{
        backups::first_backup::{self, FIRST_BACKUP},
        clusters::addresses::{self, AddressAssignment},
        features,
        nodes::{cold_start, node_steps, shard_steps},
    },
    plan::nodes::slot_map,
    services::nodes::destroy,
    services::{
        clusters::{certificates, routes, topology},
        hosts::{self, tunnels},
        monitoring::probe,
    },
};
use mainstay_model::{ClusterId, NodeId, Result, output};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{BootstrapNode, PrepareNode};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The port at which the search for free ports begins.
    pub default_port: u16,
    /// The addresses of the nodes and endpoints, which the first two steps fill in.
    pub placing: AddressAssignment,
    /// Whether the cluster gets a read-only endpoint.
    pub with_read_only: bool,
    #[serde(default)]
    pub first_backup: first_backup::Progress,
}

steps! {
    TakeAddresses = db("take_addresses", "Assign addresses to the nodes and endpoints", no_undo("given back when the operation ends")),
    FindPorts = effect("find_ports", "Find free ports", no_undo("only looks")),
    RecordAddresses = db("record_addresses", "Record the addresses", no_undo("removed when the operation ends")),
    PrepareNodes = effect("prepare_nodes", "Create the nodes' directories", undo),
    StartPrimary = effect("start_primary", "Create the database and start the primary", no_undo("removed with the node")),
    SeedReplicas = effect("seed_replicas", "Copy the data from the primary to the replicas", no_undo("removed with the node")).shown_with(features::REPLICAS),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", undo),
    FirstBackup = effect(FIRST_BACKUP, "Make the first backup", no_undo("a good backup stays")).no_return().added(),
    Ready = db("ready", "Mark the cluster as running", no_undo("removed when the operation ends")),
}

pub struct CreateCluster;

impl Operation for CreateCluster {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "create_cluster";
    const WORDING: Wording =
        Wording::new("Create cluster", "could not create {}").progress("Creating {}", "Created {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::FindPorts => state.placing.find_ports(&cx.app).await,
            Effect::PrepareNodes => prepare(cx, &state.cluster).await,
            Effect::StartPrimary => start_primary(cx, &state.cluster).await,
            Effect::SeedReplicas => seed_replicas(cx, &state.cluster).await,
            Effect::OpenEndpoint => open_endpoint(cx, state).await,
            Effect::FirstBackup => back_up(cx, state).await,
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
            Db::TakeAddresses => take(&cx.app, tx, state).await,
            Db::RecordAddresses => record(tx, state).await,
            Db::Ready => {
                first_backup::note_empty(tx, &state.cluster, &state.first_backup).await?;
                ready(&cx.app, tx, state).await
            }
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::PrepareNodes => remove_nodes(cx, state).await,
            UndoEffect::OpenEndpoint => routes::close(cx, &state.cluster).await,
        }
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

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::FirstBackup || state.first_backup.needs_step()
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Assigns addresses to the nodes and endpoints, in `state.placing`.
pub(crate) async fn take(app: &App, tx: &mut Tx, state: &mut State) -> Result<()> {
    let nodes = store::nodes::of_cluster(tx, &state.cluster).await?;
    state.placing.nodes = nodes.into_iter().map(|n| (n.id, None)).collect();
    let endpoints: &[&str] = if state.with_read_only { &["rw", "ro"] } else { &["rw"] };
    state.placing.take(app, tx, &state.cluster, state.default_port, endpoints).await
}

/// Saves the addresses of `state.placing` in the rows of the cluster and its nodes.
pub(crate) async fn record(tx: &mut Tx, state: &State) -> Result<()> {
    let mut cluster = store::clusters::get(tx, &state.cluster).await?;
    for mut node in store::nodes::of_cluster(tx, &state.cluster).await? {
        node.address = state.placing.address_of(&node.id)?;
        store::nodes::update(tx, &node).await?;
    }
    if let Some(rw) = &state.placing.read_write {
        cluster.read_write = rw.clone();
    }
    cluster.read_only = state.placing.read_only.clone();
    store::clusters::update(tx, &cluster).await
}

/// Sets up what the nodes need before their first start: ports, tunnels between their hosts,
/// directories and certificates.
pub(crate) async fn prepare(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    addresses::node_endpoints(&cx.app, cluster).await?;
    tunnels::connect(&cx.app, cluster).await?;
    let topology = topology::load(&cx.app, cluster).await?;
    for plan in topology.plans()? {
        call_agent(cx, PrepareNode { plan }).await?;
    }
    certificates::install(&cx.app, &topology.cluster, &topology.nodes).await
}

/// Creates an empty database on each primary and starts it. The primaries of shards then form one
/// cluster.
pub(crate) async fn start_primary(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    for node in topology.primaries() {
        call_agent(cx, BootstrapNode { plan: topology.plan(node)? }).await?;
    }
    if topology.cluster.is_sharded() {
        shard_steps::form(cx, &topology, &slot_map::for_restore(&topology.cluster, None)).await
    } else {
        Ok(())
    }
}

/// Lets the other nodes join the primary and copy its data.
pub(crate) async fn seed_replicas(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    let mut joins = vec![];
    for replica in topology.replicas() {
        joins.push(hosts::join_request(&cx.app, &topology, replica).await?);
    }
    if topology.cluster.is_multi_primary() {
        cold_start::ensure_first(cx, &topology).await?;
        // Each node must be a full member before the next one joins.
        for join in joins {
            call_agent(cx, join).await?;
        }
        return Ok(());
    }
    futures::future::try_join_all(joins.into_iter().map(|j| call_agent(cx, j))).await?;
    if topology.cluster.is_sharded() {
        shard_steps::wait_until_settled(cx, cluster).await.map(drop)
    } else {
        Ok(())
    }
}

/// Opens the endpoint. The endpoint routes only to nodes without a phase. New nodes keep their
/// phase until `ready`, so the route is built from a copy of the topology in which the phases are
/// cleared.
pub(crate) async fn open_endpoint(cx: &StepContext<App>, state: &State) -> Result<()> {
    let mut topology = topology::load(&cx.app, &state.cluster).await?;
    topology.nodes.iter_mut().for_each(|n| n.phase = None);
    routes::set_mode(cx, &topology, &routes::RoutingMode::ByRole { without: vec![] }).await?;
    probe::probe_cluster(&cx.app, &topology).await.map(drop)
}

/// Makes the first backup. It cannot fail: the task `first_backups` tries again.
pub(crate) async fn back_up(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    first_backup::make(cx, &state.cluster, &mut state.first_backup).await;
    Ok(())
}

/// Clears the phase of the cluster and its nodes, which marks them as created.
pub(crate) async fn ready(app: &App, tx: &mut Tx, state: &State) -> Result<()> {
    first_backup::leave_to_task(tx, &state.cluster, &state.first_backup, app.now()).await?;
    for mut node in store::nodes::of_cluster(tx, &state.cluster).await? {
        node.phase = None;
        store::nodes::update(tx, &node).await?;
    }
    node_steps::set_phase(tx, &state.cluster, None).await
}

pub(crate) async fn remove_nodes(cx: &StepContext<App>, state: &State) -> Result<()> {
    let nodes: Vec<NodeId> = state.placing.nodes.iter().map(|(n, _)| n.clone()).collect();
    for node in nodes {
        destroy::remove_own_node(cx, &node).await?;
    }
    Ok(())
}

/// Deletes all rows of a cluster whose creation has failed.
pub(crate) async fn forget(tx: &mut Tx, state: &State) -> Result<()> {
    let nodes: Vec<NodeId> = state.placing.nodes.iter().map(|(n, _)| n.clone()).collect();
    addresses::release(tx, &state.cluster, &nodes, &["rw", "ro"]).await?;
    store::schedules::delete_of_cluster(tx, &state.cluster).await?;
    store::assertions::delete_of_cluster(tx, &state.cluster).await?;
    store::clusters::remove_with_nodes(tx, &state.cluster).await?;
    store::secrets::delete_owner(tx, state.cluster.as_str()).await
}
