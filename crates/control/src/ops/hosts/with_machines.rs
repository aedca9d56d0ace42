//! Delete a cluster, or remove a node, and then destroy the rented machines that are left empty.
//! Three steps for that follow those of the wrapped operation.
//!
//! They run after the final backup and the point of no return. A machine that was put to other use
//! since the request is kept.

use crate::{
    App,
    ops::{
        clusters::delete::cluster::DeleteCluster,
        hosts::{add_host, machine},
        nodes::remove_node::RemoveNode,
    },
    plan::hosts::destruction,
    services::hosts::{
        self,
        duties::{Votes, remaining_duties},
        providers, ssh,
    },
};
use futures::future::join_all;
use mainstay_model::{ErrorCode, Result, provider::Machine};
use mainstay_operations::{
    ChainedSteps, DbStep, EffectStep, LockMode, Operation, OperationOutcome, StepContext, Tx,
    UndoDbStep, UndoEffectStep, Wording, steps,
};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// Describes what happens to the rented machines of the removed nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Machines {
    /// The machines that are to be destroyed. One that has to stay is moved to `kept`.
    pub destroyed: Vec<Machine>,
    /// A sentence for each one that stays.
    pub kept: Vec<String>,
}

impl Machines {
    fn keep(&mut self, machine: &Machine, sentence: String) {
        self.destroyed.retain(|other| other.id != machine.id);
        self.kept.push(sentence);
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State<S> {
    /// The state of the wrapped operation.
    pub first: S,
    pub machines: Machines,
}

const FORWARD: &str = "past the point of no return";

steps! {
    RemoveHosts = effect("remove_hosts", "Remove the hosts that are left empty", no_undo(FORWARD)),
    Destroy = effect("destroy_machines", "Destroy their machines, and wait until they are gone", no_undo(FORWARD)),
    Forget = db("forget_machines", "Remove the records of the machines", no_undo(FORWARD)),
}

/// Wraps the operation `O`. The steps of `O` run first, and so are `ChainedSteps::Own`. The three
/// steps of this file are `ChainedSteps::Then`.
pub struct WithMachines<O>(pub O);

/// An operation that removes nodes, and has a point of no return.
pub trait RemovesNodes: Operation<AppState = App> {
    const KIND_WITH_MACHINES: &'static str;
    const WORDING_WITH_MACHINES: Wording;
    /// Whether a host has to stay if failover needs its member of etcd.
    const VOTES: Votes;
}

impl RemovesNodes for DeleteCluster {
    const KIND_WITH_MACHINES: &'static str = "delete_cluster_and_machines";
    const WORDING_WITH_MACHINES: Wording = Wording::new(
        "Delete cluster and its machines",
        "could not finish deleting {} and its machines",
    )
    .named("delete cluster")
    .progress("Deleting {}", "Deleted {}");
    const VOTES: Votes = Votes::Kept;
}

impl RemovesNodes for RemoveNode {
    const KIND_WITH_MACHINES: &'static str = "remove_node_and_machine";
    const WORDING_WITH_MACHINES: Wording = Wording::new(
        "Remove node and its machine",
        "could not finish removing a node of {} and its machine",
    )
    .named("remove node")
    .progress("Removing a node from {}", "Removed a node from {}");
    const VOTES: Votes = Votes::MayGo;
}

/// The result of the operation itself, and the fields that `ClusterDeleted` and `NodeRemoved` have
/// for machines.
#[derive(Serialize)]
struct Output<T> {
    #[serde(flatten)]
    first: T,
    destroyed_machines: Vec<String>,
    kept_machines: Vec<String>,
}

impl<O: RemovesNodes> Operation for WithMachines<O> {
    type AppState = App;
    type State = State<O::State>;
    type Steps = ChainedSteps<O::Steps, Steps>;
    const KIND: &'static str = O::KIND_WITH_MACHINES;
    const WORDING: Wording = O::WORDING_WITH_MACHINES;
    const VERSION: i64 = O::VERSION;
    const LOCK: LockMode = O::LOCK;
    const PREEMPTIBLE: bool = O::PREEMPTIBLE;

    async fn check(&self, app: &App, state: &Self::State) -> Result<()> {
        self.0.check(app, &state.first).await
    }

    async fn effect(
        &self,
        step: ChainedSteps<EffectStep<O>, Effect>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(step) => self.0.effect(step, cx, &mut state.first).await,
            ChainedSteps::Then(Effect::RemoveHosts) => {
                remove_hosts(&cx.app, &mut state.machines, O::VOTES).await
            }
            ChainedSteps::Then(Effect::Destroy) => destroy_all(cx, &mut state.machines).await,
        }
    }

    async fn db(
        &self,
        step: ChainedSteps<DbStep<O>, Db>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        match step {
            ChainedSteps::Own(step) => self.0.db(step, cx, tx, &mut state.first).await,
            ChainedSteps::Then(Db::Forget) => {
                for machine in &state.machines.destroyed {
                    store::machines::delete(tx, &machine.id).await?;
                }
                Ok(())
            }
        }
    }

    async fn undo(
        &self,
        step: ChainedSteps<UndoEffectStep<O>, UndoEffect>,
        cx: &StepContext<App>,
        state: &mut Self::State,
    ) -> Result<()> {
        let ChainedSteps::Own(step) = step;
        self.0.undo(step, cx, &mut state.first).await
    }

    async fn undo_db(
        &self,
        step: ChainedSteps<UndoDbStep<O>, UndoDb>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        let ChainedSteps::Own(step) = step;
        self.0.undo_db(step, cx, tx, &mut state.first).await
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut Self::State,
    ) -> Result<()> {
        self.0.finished(end, cx, tx, &mut state.first).await
    }

    fn needs_step(&self, step: ChainedSteps<O::Steps, Steps>, state: &Self::State) -> bool {
        match step {
            ChainedSteps::Own(step) => self.0.needs_step(step, &state.first),
            ChainedSteps::Then(_) => true,
        }
    }

    fn output(&self, state: &Self::State) -> impl Serialize {
        let destroyed_machines =
            state.machines.destroyed.iter().map(|machine| machine.name.clone()).collect();
        Output {
            first: self.0.output(&state.first),
            destroyed_machines,
            kept_machines: state.machines.kept.clone(),
        }
    }
}

async fn remove_hosts(app: &App, machines: &mut Machines, votes: Votes) -> Result<()> {
    for machine in machines.destroyed.clone() {
        if let Some(obstacle) = remove_host(app, &machine, votes).await? {
            machines.keep(&machine, destruction::describe_kept_machine(&machine, &obstacle));
        }
    }
    Ok(())
}

/// Removes the machine's host, unless it still has a duty. Returns why the host stays, or `None` if
/// it is gone.
async fn remove_host(app: &App, machine: &Machine, votes: Votes) -> Result<Option<String>> {
    let all_hosts = hosts::all(app).await?;
    let Some(host) = all_hosts.into_iter().find(|host| host.id == machine.host) else {
        return Ok(None);
    };
    let host_duties = remaining_duties(app, &host, &[], votes).await?;
    if let Some(obstacle) = destruction::obstacle(&host_duties) {
        return Ok(Some(obstacle));
    }
    match add_host::remove_host(app, &host.id).await {
        Err(e) if e.code == ErrorCode::HostInUse => {
            return Ok(Some("a node was just placed on it".into()));
        }
        removed => removed?,
    }
    // Mainstay's SSH key is removed in case the provider does not destroy the machine. If the key
    // cannot be removed, that is ignored, as the machine is destroyed next.
    if let Some(login) = &host.ssh {
        ssh::revoke(app, login).await?;
    }
    Ok(None)
}

/// Destroys the machines. A failure with one does not keep the others running.
async fn destroy_all(cx: &StepContext<App>, machines: &mut Machines) -> Result<()> {
    let recorded = providers::machines(&cx.app).await?;
    for machine in machines.destroyed.clone() {
        if !recorded.iter().any(|row| row.id == machine.id) {
            let sentence = format!(
                "another request has removed the record of machine {}; check at the provider that it is gone",
                machine.name
            );
            machines.keep(&machine, sentence);
        }
    }
    let results = join_all(machines.destroyed.iter().map(|machine| destroy(cx, machine))).await;
    results.into_iter().collect()
}

async fn destroy(cx: &StepContext<App>, rented: &Machine) -> Result<()> {
    let destroyed = machine::destroy(cx, &rented.id).await;
    destroyed.map_err(|e| {
        e.context(format!(
            "machine {} is not destroyed yet, and may still cost {}",
            rented.name,
            rented.format_cost()
        ))
    })
}
