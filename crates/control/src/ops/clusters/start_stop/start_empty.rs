//! Gives a cluster whose data is lost a new, empty database. It keeps its endpoints, logins,
//! settings and backups.
//!
//! The operation is refused if a node may still have data. What remains of lost data is not deleted
//! at once, but kept aside for some days.

use crate::{
    App,
    app::call_agent,
    ops::{clusters::create_cluster, features, nodes::node_steps, submit::label},
    services::{
        backups::{
            histories::{self, Replacement},
            wal_catalogue,
        },
        clusters::{
            routes,
            topology::{self, Topology},
        },
        hosts::placement,
        monitoring::probe,
        nodes::destroy::{self, Coverage},
    },
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result,
    cluster::{ClusterStatus, DesiredState},
    output,
};
use mainstay_operations::{Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{ReclaimNode, SwapData};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
}

const FORWARD: &str = "past the point of no return; the cluster has a new database";

steps! {
    Check = effect("check", "Check that no node has data", no_undo("only looks")),
    Mark = db("mark", "Record that the cluster should run", no_undo(FORWARD)).no_return(),
    Prepare = effect("prepare", "Create the nodes' directories", no_undo(FORWARD)),
    StartPrimary = effect("start_primary", "Create the database and start the primary", no_undo(FORWARD)),
    SeedReplicas = effect("seed_replicas", "Copy the data from the primary to the replicas", no_undo(FORWARD)).shown_with(features::REPLICAS),
    WaitRunning = effect("wait_running", "Wait until all nodes are running", no_undo(FORWARD)),
    OpenEndpoint = effect("open_endpoint", "Open the endpoint", no_undo(FORWARD)),
    Finish = db("finish", "Mark the cluster as running", no_undo(FORWARD)),
}

pub struct StartEmpty;

impl Operation for StartEmpty {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "start_empty";
    const WORDING: Wording = Wording::new("Start empty", "could not start {} without its data")
        .progress("Starting an empty database in {}", "Started an empty database in {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Check => {
                refuse_with_data(&cx.app, &topology::load(&cx.app, &state.cluster).await?).await
            }
            Effect::Prepare => prepare(cx, &state.cluster).await,
            Effect::StartPrimary => create_cluster::start_primary(cx, &state.cluster).await,
            Effect::SeedReplicas => create_cluster::seed_replicas(cx, &state.cluster).await,
            Effect::WaitRunning => node_steps::wait_running(cx, &state.cluster).await,
            Effect::OpenEndpoint => routes::route_by_role(cx, &state.cluster).await,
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
            Db::Mark => {
                node_steps::set_wanted(tx, &state.cluster, DesiredState::Running).await?;
                node_steps::end_interruption(tx, &state.cluster).await?;
                wal_catalogue::end_chain(
                    tx,
                    &state.cluster,
                    cx.app.now(),
                    "the cluster was started without its data",
                )
                .await?;
                node_steps::set_phase(
                    tx,
                    &state.cluster,
                    Some((ClusterStatus::Restoring, "an empty database is being created")),
                )
                .await
            }
            Db::Finish => {
                let now = cx.app.now();
                histories::begin(tx, &state.cluster, &cx.operation, Replacement::Unrelated, now)
                    .await?;
                node_steps::set_phase(tx, &state.cluster, None).await
            }
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Abandoned {
            node_steps::set_phase(tx, &state.cluster, None).await
        } else {
            Ok(())
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ClusterOutput { cluster: state.cluster.clone() }
    }
}

/// Gives every node a host and a data directory for the new database. What remains of lost data is
/// renamed, so that it is out of the way.
async fn prepare(cx: &StepContext<App>, cluster: &ClusterId) -> Result<()> {
    let topology = topology::load(&cx.app, cluster).await?;
    placement::place_hostless(&cx.app, &topology, |_| true).await?;
    probe::probe_cluster(&cx.app, &topology).await?;
    for plan in topology::load(&cx.app, cluster).await?.plans()? {
        call_agent(cx, ReclaimNode { plan: plan.clone() }).await?;
        if cx.app.observed(&plan.id).is_data_lost {
            let node = topology.node(&plan.id)?;
            let aside = label("remains", &cx.operation);
            destroy::delete_or_keep_old_data(cx, node, aside.clone(), &Coverage::GivenUp).await?;
            // With an empty label, this only renames the data directory to `aside`.
            call_agent(cx, SwapData { plan, label: String::new(), aside }).await?;
        }
    }
    create_cluster::prepare(cx, cluster).await
}

/// An error unless the hosts of all nodes confirm that they have no data.
pub(crate) async fn refuse_with_data(app: &App, topology: &Topology) -> Result<()> {
    probe::probe_cluster(app, topology).await?;
    let Some(node) = topology.nodes.iter().find(|node| !app.observed(&node.id).needs_data()) else {
        return Ok(());
    };
    let message = match app.agent.is_unreachable(node.host.as_ref()) {
        true => format!("{} may have data, as its host does not answer", node.name),
        false => format!(
            "{} has data; only a cluster whose data is lost can be started empty",
            node.name
        ),
    };
    Err(Error::conflict(ErrorCode::HasData, message))
}
