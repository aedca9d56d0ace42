//! Create a cluster, or add a node, on newly rented machines: rent them, place the nodes, then run
//! the wrapped operation's steps.
//!
//! After a failure, the machines are destroyed only if no node was placed on them yet.

use crate::{
    App,
    ops::{
        clusters::create_cluster::CreateCluster,
        hosts::{
            add_host::{self, AddHost},
            machine,
        },
        nodes::add_node::AddNode,
        submit,
    },
    services::hosts::providers,
};
use futures::future::join_all;
use mainstay_model::{ActionKind, ErrorCode, Message, NodeId, Result, node::Node};
use mainstay_operations::{
    ChainedSteps, DbStep, EffectStep, Operation, OperationOutcome, StepContext, Tx, UndoDbStep,
    UndoEffectStep, Wording, steps,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State<S> {
    /// The hosts to rent and add, each in a child operation.
    pub hosts: Vec<add_host::State>,
    /// The nodes to place: the first goes to the first of `hosts`, and so on. Empty if the wrapped
    /// operation creates its node's row itself.
    pub nodes: Vec<NodeId>,
    /// Whether the step `place` has run. From then on, an undo keeps the machines.
    pub is_placed: bool,
    /// The state of the wrapped operation.
    pub then: S,
}

steps! {
    Machines = effect("machines", "Create the machines, and add them as hosts", undo),
    Place = db("place", "Place the nodes on the machines", no_undo("the machines stay as hosts")),
}

/// Wraps the operation `O`. Its own steps are `ChainedSteps::Own`, and those of `O` are
/// `ChainedSteps::Then`.
pub struct OnMachines<O>(pub O);

/// An operation that [`OnMachines`] can wrap, with the kind and wording of the combined operation.
pub trait PlacesNodes: Operation<AppState = App> {
    const KIND_ON_MACHINES: &'static str;
    const WORDING_ON_MACHINES: Wording;
}

impl PlacesNodes for CreateCluster {
    const KIND_ON_MACHINES: &'static str = "create_cluster_on_machines";
    const WORDING_ON_MACHINES: Wording =
        Wording::new("Create cluster on new machines", "could not create {}")
            .named("create cluster")
            .progress("Creating {}", "Created {}");
}

impl PlacesNodes for AddNode {
    const KIND_ON_MACHINES: &'static str = "add_node_on_machine";
    const WORDING_ON_MACHINES: Wording =
        Wording::new("Add node on a new machine", "could not add a node to {}")
            .named("add node")
            .progress(
                "Adding a node on a new machine to {}",
                "Added a node on a new machine to {}",
            );
}

impl<O: PlacesNodes> Operation for OnMachines<O> {
    type AppState = App;
    type State = State<O::State>;
    type Steps = ChainedSteps<Steps, O::Steps>;
    const KIND: &'static str = O::KIND_ON_MACHINES;
    const WORDING: Wording = O::WORDING_ON_MACHINES;
    const VERSION: i64 = O::VERSION;

    async fn effect(
        &self,
        step: ChainedSteps<Effect, EffectStep<O>>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(Effect::Machines) => {
                let added = join_all(
                    state
                        .hosts
                        .iter()
                        .map(|host| submit::child::<AddHost>(cx, host.host.as_str(), host)),
                )
                .await;
                added.into_iter().try_for_each(|added| added.map(drop))
            }
            ChainedSteps::Then(step) => {
                let names = state
                    .hosts
                    .iter()
                    .map(|host| host.name.as_str())
                    .collect::<Vec<_>>()
                    .join(", ");
                let show = ActionKind::ShowMachines.action();
                let hint = format!(
                    "the new hosts ({names}) stay and are paid for; use them with --host, or \
                     see {show}"
                );
                let hint = Message::new(hint, [show]);
                self.0.effect(step, cx, &mut state.then).await.map_err(|e| e.with_hint(hint))
            }
        }
    }

    async fn db(
        &self,
        step: ChainedSteps<Db, DbStep<O>>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(Db::Place) => {
                for (node, host) in state.nodes.iter().zip(&state.hosts) {
                    let node = Node {
                        host: store::hosts::get(tx, &host.host).await?.id_unless_first(),
                        ..store::nodes::get(tx, node).await?
                    };
                    store::nodes::update(tx, &node).await?;
                }
                state.is_placed = true;
                Ok(())
            }
            ChainedSteps::Then(step) => self.0.db(step, cx, tx, &mut state.then).await,
        }
    }

    async fn undo(
        &self,
        step: ChainedSteps<UndoEffect, UndoEffectStep<O>>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(UndoEffect::Machines) if state.is_placed => Ok(()),
            ChainedSteps::Own(UndoEffect::Machines) => {
                let results =
                    join_all(state.hosts.iter().map(|host| release_machine(cx, host))).await;
                results.into_iter().collect()
            }
            ChainedSteps::Then(step) => self.0.undo(step, cx, &mut state.then).await,
        }
    }

    async fn undo_db(
        &self,
        step: ChainedSteps<UndoDb, UndoDbStep<O>>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        let ChainedSteps::Then(step) = step;
        self.0.undo_db(step, cx, tx, &mut state.then).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        self.0.finished(end, cx, tx, &mut state.then).await
    }

    fn needs_step(&self, step: Self::Steps, state: &Self::State) -> bool {
        match step {
            ChainedSteps::Own(_) => true,
            ChainedSteps::Then(step) => self.0.needs_step(step, &state.then),
        }
    }

    fn output(&self, state: &Self::State) -> impl Serialize {
        self.0.output(&state.then)
    }
}

/// Removes the host, and destroys its machine. Both stay if the host has got a node meanwhile.
async fn release_machine(cx: &StepContext<App>, host: &add_host::State) -> Result<()> {
    let Some(machine) = providers::machine_of(&cx.app, &host.host).await? else { return Ok(()) };
    match add_host::remove_host(&cx.app, &host.host).await {
        // Another cluster has a node there now.
        Err(e) if e.code == ErrorCode::HostInUse => return Ok(()),
        removed => removed?,
    }
    machine::destroy(cx, &machine.id).await?;
    let mut tx = cx.app.store.begin_write().await?;
    store::machines::delete(&mut tx, &machine.id).await?;
    store::commit(tx).await
}
