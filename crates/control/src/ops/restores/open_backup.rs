//! Open a backup to browse it: it runs as a temporary instance for a while, and is deleted then.
//! Cancelling the operation closes it earlier.

use crate::{
    App,
    app::call_agent_on,
    ops::{backups::restore_test::temporary_node, restores::partial, submit::label},
    services::nodes::destroy,
    services::{
        backups::{self, replays, wal_catalogue},
        clusters::topology::{self, Topology},
    },
};
use mainstay_drivers::{engine::NodePlan, partial::RestoreSubset};
use mainstay_model::{
    BackupId, ClusterId, Error, HostId, NodeId, OperationId, Result, StorageId, Time, output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::{OpenStagedData, PrepareNode, StageRestore};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The engine's version that made the backup.
    pub version: String,
    /// The cluster whose accounts the instance has: the one that was backed up, or the one that is
    /// to get rows from it.
    pub cluster: ClusterId,
    /// The host of the instance. `None` is the first host.
    #[serde(default)]
    pub host: Option<HostId>,
    /// The storage to read from.
    pub storage: StorageId,
    /// The point in time to restore to.
    pub until: Option<Time>,
    /// The part of the backup that is opened. `None` means all of it.
    #[serde(default)]
    pub subset: Option<RestoreSubset>,
    /// How long it stays open.
    pub seconds: u64,
    /// Set when it is restored.
    pub closes_at: Option<Time>,
}

steps! {
    Restore = effect("restore", "Restore the backup into a temporary instance", undo),
    Open = effect("open", "Keep the temporary instance open", no_undo("it ends with the step")),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
}

pub struct OpenBackup;

impl Operation for OpenBackup {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "open_backup";
    const WORDING: Wording = Wording::new("Browse backup", "could not open a backup of {}")
        .named("browse backup")
        .progress("Browsing a backup of {}", "Closed a backup of {}");
    const LOCK: LockMode = LockMode::None;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Restore => restore(cx, state).await,
            Effect::Open => open(cx, state).await,
            Effect::Remove => remove(cx, state).await,
        }
    }

    async fn undo(
        &self,
        UndoEffect::Restore: UndoEffect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        remove(cx, state).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::BackupOutput { backup: state.backup.clone() }
    }
}

/// Returns the plan of the temporary node and the name of its data directory. Both are derived from
/// the operation's ID, so that requests find them.
pub(crate) fn opened(
    topology: &Topology,
    version: &str,
    operation: &OperationId,
) -> Result<(NodePlan, String)> {
    Ok((
        temporary_node(topology, &temporary_node_id(operation)?, version, "browse"),
        label("browse", operation),
    ))
}

fn temporary_node_id(operation: &OperationId) -> Result<NodeId> {
    let node_id = operation.as_str().replacen(OperationId::PREFIX, NodeId::PREFIX, 1);
    NodeId::parse(&node_id)
        .ok_or_else(|| Error::internal(format!("operation {operation} has an unusual ID")))
}

async fn restore(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, Some(&state.storage)).await?;
    let (plan, label) =
        opened(&topology::load(&cx.app, &state.cluster).await?, &state.version, &cx.operation)?;
    let host = state.host.as_ref();
    call_agent_on(cx, host, PrepareNode { plan: plan.clone() }).await?;
    let replay = wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await?;
    let restore = StageRestore {
        plan,
        repository,
        snapshot,
        label,
        restore_test: None,
        replay,
        accept_differences: false,
        slots: None,
    };
    let restored = match state.subset.clone() {
        Some(subset) => partial::restore(cx, host, restore, subset).await.map(drop),
        None => call_agent_on(cx, host, restore).await.map(drop),
    };
    replays::record_gap(&cx.app, &backup, state.until, restored).await?;
    state.closes_at = Some(cx.app.now().plus_seconds(state.seconds as i64));
    Ok(())
}

/// Keeps the instance open until `closes_at`, so that after a restart of Mainstay it is open for
/// the rest of the time.
async fn open(cx: &StepContext<App>, state: &State) -> Result<()> {
    let (plan, label) =
        opened(&topology::load(&cx.app, &state.cluster).await?, &state.version, &cx.operation)?;
    let seconds = state.closes_at.map_or(0.0, |at| at.seconds_since(cx.app.now()).max(0.0)) as u64;
    let _released_slot = cx.release_slot();
    call_agent_on(cx, state.host.as_ref(), OpenStagedData { plan, label, seconds }).await.map(drop)
}

async fn remove(cx: &StepContext<App>, state: &State) -> Result<()> {
    destroy::remove_own_node_on(cx, state.host.as_ref(), &temporary_node_id(&cx.operation)?).await
}
