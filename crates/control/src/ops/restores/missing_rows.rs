//! Add the rows of a backup that live tables lack, or only count them.
//!
//! Added rows are never deleted again, so the commit is the point of no return. The step before it
//! does all that can be refused, in a transaction that the agent keeps open.

use crate::{
    App,
    app::{call_agent, call_agent_on},
    ops::{
        backups::restore_test::temporary_node,
        restores::{open_backup, partial},
        submit::label,
    },
    services::{
        backups::{self, replays, wal_catalogue},
        clusters::topology,
        nodes::destroy,
    },
};
use mainstay_drivers::{engine::NodePlan, extract::MissingRowsSpec, partial::RestoreSubset};
use mainstay_model::{
    BackupId, ClusterId, Error, ErrorCode, HostId, NodeId, OperationId, Result, StorageId, Time,
    backup_contents::MissingRows, output,
};
use mainstay_operations::{LockMode, Operation, StepContext, Wording, steps};
use mainstay_rpc::verbs::{
    CommitMissingRows, EndMissingRows, FindMissingRows, PrepareNode, StageRestore,
};
use serde::{Deserialize, Serialize};

/// The purpose in the names of the temporary node and of its directory.
const PURPOSE: &str = "extract";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: BackupId,
    /// The engine's version that made the backup.
    pub version: String,
    /// The storage to read from.
    pub storage: StorageId,
    /// The point in time to restore to.
    pub until: Option<Time>,
    /// The operation that has this data open on `host`, so that it need not be restored again.
    pub opened: Option<OperationId>,
    /// The temporary node, if the backup is not open.
    pub node: NodeId,
    /// The host of the target's primary.
    pub host: Option<HostId>,
    /// The cluster that gets the rows.
    pub target: ClusterId,
    pub rows: MissingRowsSpec,
    pub count_only: bool,
    /// The rows that were counted, or that the transaction has.
    pub found: MissingRows,
}

steps! {
    Restore = effect("restore", "Restore the backup into a temporary instance", undo),
    Find = effect("find", "Find the rows that the live tables lack, and check that they fit", undo),
    Commit = effect("commit", "Commit the rows of all tables in one transaction", no_undo("past the point of no return")).no_return(),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
}

pub struct AddMissingRows;

impl Operation for AddMissingRows {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "missing_rows";
    const WORDING: Wording = Wording::new("Missing rows", "could not restore missing rows into {}")
        .named("restore of missing rows")
        .progress("Comparing rows of {} with a backup", "Compared rows of {} with a backup");
    /// The lock is shared like that of a backup, so that a failover does not wait for this
    /// operation.
    const LOCK: LockMode = LockMode::Shared;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Restore => restore(cx, state).await,
            Effect::Find => {
                state.found = find(cx, state).await?;
                Ok(())
            }
            Effect::Commit => commit(cx, state).await,
            Effect::Remove => clean_up(cx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Restore => remove_node(cx, state).await,
            UndoEffect::Find => clean_up(cx, state).await,
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        match step {
            Steps::Restore => state.opened.is_none(),
            Steps::Commit => !state.count_only,
            Steps::Find | Steps::Remove => true,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::RowsRestored {
            backup: state.backup.clone(),
            added: !state.count_only,
            tables: state.found.tables.clone(),
            notes: state.found.notes.clone(),
        }
    }
}

/// A node without an address. It has the accounts of the target, so that the databases have the
/// same names on both sides.
async fn temporary_plan(cx: &StepContext<App>, state: &State) -> Result<NodePlan> {
    let topology = topology::load(&cx.app, &state.target).await?;
    Ok(temporary_node(&topology, &state.node, &state.version, PURPOSE))
}

async fn primary_plan(cx: &StepContext<App>, state: &State) -> Result<NodePlan> {
    topology::load(&cx.app, &state.target).await?.primary_plan()
}

async fn restore(cx: &StepContext<App>, state: &State) -> Result<()> {
    let backup = backups::get(&cx.app, &state.backup).await?;
    let (repository, snapshot) = backups::good_copy(&cx.app, &backup, Some(&state.storage)).await?;
    let plan = temporary_plan(cx, state).await?;
    call_agent_on(cx, state.host.as_ref(), PrepareNode { plan: plan.clone() }).await?;
    let restore = StageRestore {
        plan,
        repository,
        snapshot,
        label: label(PURPOSE, &cx.operation),
        restore_test: None,
        replay: wal_catalogue::resolve_replay(&cx.app, &backup, state.until).await?,
        accept_differences: false,
        slots: None,
    };
    let subset = RestoreSubset::new(state.rows.database.clone(), state.rows.tables.clone());
    let restored = partial::restore(cx, state.host.as_ref(), restore, subset).await;
    replays::record_gap(&cx.app, &backup, state.until, restored).await.map(drop)
}

/// Counts or inserts the rows. An opened backup that was closed meanwhile is restored again.
async fn find(cx: &StepContext<App>, state: &State) -> Result<MissingRows> {
    let own = FindMissingRows {
        plan: temporary_plan(cx, state).await?,
        label: label(PURPOSE, &cx.operation),
        is_open: false,
        target: primary_plan(cx, state).await?,
        rows: state.rows.clone(),
        insert: !state.count_only,
    };
    if let Some(operation) = &state.opened {
        let topology = topology::load(&cx.app, &state.target).await?;
        let (plan, label) = open_backup::opened(&topology, &state.version, operation)?;
        match call_agent(cx, FindMissingRows { plan, label, is_open: true, ..own.clone() }).await {
            Err(e) if e.code == ErrorCode::NotOpen => restore(cx, state).await?,
            found => return found,
        }
    }
    call_agent(cx, own).await
}

/// Commits the open transaction. If that is gone, as after a crash, it was either committed or
/// rolled back. A second comparison shows which: it finds no rows, or inserts them again.
async fn commit(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let commit =
        CommitMissingRows { target: primary_plan(cx, state).await?, rows: state.rows.clone() };
    if call_agent(cx, commit.clone()).await? {
        return Ok(());
    }
    let again = find(cx, state).await?;
    if again.is_empty() {
        return Ok(());
    }
    if !call_agent(cx, commit).await? {
        let reason = "the transaction with the rows was rolled back before its commit";
        return Err(Error::unavailable(ErrorCode::Interrupted, reason));
    }
    let is_same = again.tables == state.found.tables;
    state.found = again;
    state.found.notes.extend((!is_same).then(|| {
        "an earlier attempt was interrupted at its commit; rows that it may have added are not counted".to_string()
    }));
    Ok(())
}

async fn clean_up(cx: &StepContext<App>, state: &State) -> Result<()> {
    let end = EndMissingRows { target: primary_plan(cx, state).await?, rows: state.rows.clone() };
    call_agent(cx, end).await?;
    remove_node(cx, state).await
}

async fn remove_node(cx: &StepContext<App>, state: &State) -> Result<()> {
    destroy::remove_own_node_on(cx, state.host.as_ref(), &state.node).await
}
