//! Copy one table, or some keys, from a backup to a running cluster. The backup runs as a temporary
//! instance. The copy gets its final name in one step, and the data that it replaces can be put
//! back until the operation ends.

use crate::{
    App,
    app::{call_agent, call_agent_on},
    ops::{backups::restore_test::temporary_node, restores::partial, submit::label},
    services::nodes::destroy,
    services::{
        backups::{self, replays, wal_catalogue},
        clusters::topology,
    },
};
use mainstay_drivers::{
    engine::NodePlan,
    extract::{CopiedItem, ExtractAction, ExtractSpec},
    partial::RestoreSubset,
};
use mainstay_model::{
    BackupId, ClusterId, HostId, NodeId, Result, StorageId, Time, open_enum::OpenObject, output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::{ApplyExtractAction, CopyExtract, PrepareNode, StageRestore};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The engine's version that made the backup.
    pub version: String,
    /// The storage to read from.
    pub storage: StorageId,
    /// The point in time to restore to.
    pub until: Option<Time>,
    /// The temporary node.
    pub node: NodeId,
    /// The host of the temporary node: that of the target's primary.
    #[serde(default)]
    pub host: Option<HostId>,
    /// The cluster that gets the copy.
    pub target: ClusterId,
    /// The table or the keys to copy.
    pub part: ExtractSpec,
    /// What was copied, for the result.
    pub copied: Option<CopiedItem>,
    /// The files of the backup that were restored, for the result.
    #[serde(default)]
    pub restored: Option<output::RestoredFiles>,
}

steps! {
    Restore = effect("restore", "Restore the backup into a temporary instance", undo),
    Copy = effect("copy", "Copy the data to the cluster under a temporary name and compare the number of rows", undo),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
    Publish = effect("publish", "Give the copy its final name", no_undo("undoing the copy does that too")),
    Finish = effect("finish", "Delete what was replaced", no_undo("past the point of no return")).no_return(),
}

pub struct Extract;

impl Operation for Extract {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "extract";
    const WORDING: Wording =
        Wording::new("Restore selected data", "could not restore the chosen data into {}")
            .named("restore of selected data")
            .progress("Restoring selected data to {}", "Restored selected data to {}");
    /// The lock is shared like that of a backup, so that a failover does not wait for this
    /// operation.
    const LOCK: LockMode = LockMode::Shared;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Restore => restore(cx, state).await,
            Effect::Copy => copy(cx, state).await,
            Effect::Remove => remove(cx, state).await,
            Effect::Publish => apply_action(cx, state, ExtractAction::Publish).await,
            Effect::Finish => apply_action(cx, state, ExtractAction::Finish).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Restore => remove(cx, state).await,
            UndoEffect::Copy => apply_action(cx, state, ExtractAction::Withdraw).await,
        }
    }

    fn hides_step(&self, step: Steps, state: &State) -> bool {
        step == Steps::Finish && !state.part.replace
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::DataExtracted {
            backup: state.backup.clone(),
            copied: state.copied.clone(),
            restored: state.restored.clone().map(OpenObject::Known),
        }
    }
}

async fn restore(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, Some(&state.storage)).await?;
    let plan = temporary_plan(cx, state).await?;
    call_agent_on(cx, state.host.as_ref(), PrepareNode { plan: plan.clone() }).await?;
    let replay = wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await?;
    let restore = StageRestore {
        plan,
        repository,
        snapshot,
        label: label("extract", &cx.operation),
        restore_test: None,
        replay,
        accept_differences: false,
        slots: None,
    };
    let subset = RestoreSubset::new(state.part.database.clone(), state.part.name.clone());
    let restored = partial::restore(cx, state.host.as_ref(), restore, subset).await;
    state.restored = Some(replays::record_gap(&cx.app, &backup, state.until, restored).await?);
    Ok(())
}

async fn remove(cx: &StepContext<App>, state: &State) -> Result<()> {
    destroy::remove_own_node_on(cx, state.host.as_ref(), &state.node).await
}

/// A node without an address. It has the accounts of the target, so that owners have the same names
/// on both sides.
async fn temporary_plan(cx: &StepContext<App>, state: &State) -> Result<NodePlan> {
    Ok(temporary_node(
        &topology::load(&cx.app, &state.target).await?,
        &state.node,
        &state.version,
        "extract",
    ))
}

async fn copy(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let plan = temporary_plan(cx, state).await?;
    let target = topology::load(&cx.app, &state.target).await?.primary_plan()?;
    let copy = CopyExtract {
        plan,
        label: label("extract", &cx.operation),
        target,
        part: state.part.clone(),
    };
    state.copied = Some(call_agent(cx, copy).await?);
    Ok(())
}

async fn apply_action(cx: &StepContext<App>, state: &State, placing: ExtractAction) -> Result<()> {
    let target = topology::load(&cx.app, &state.target).await?.primary_plan()?;
    call_agent(cx, ApplyExtractAction { target, part: state.part.clone(), placing }).await.map(drop)
}
