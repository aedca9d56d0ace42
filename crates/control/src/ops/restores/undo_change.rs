//! Revert the rows or keys of one change in the running cluster, or only count them.
//!
//! The commit is the point of no return. The step before it does all that can be refused, in a
//! transaction that the agent keeps open.

use crate::{
    App, app::call_agent, ops::restores::change_source::ChangeSource, services::clusters::topology,
};
use mainstay_drivers::{changes::UndoSpec, engine::NodePlan, partial::RestoreSubset};
use mainstay_model::{Error, ErrorCode, NodeId, Result, change::UndoCounts, output};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{self, CommitUndo, EndUndo, HasChangedRows, SaveChangedRows};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub source: ChangeSource,
    /// The temporary nodes with the data before and after the change.
    pub nodes: [NodeId; 2],
    pub spec: UndoSpec,
    pub count_only: bool,
    /// What was counted, or what the transaction has.
    pub counts: UndoCounts,
}

steps! {
    Read = effect("read", "Read the rows before and after the change, in temporary instances", undo),
    Compare = effect("compare", "Compare the rows with the live ones", undo),
    Commit = effect("commit", "Commit the undo in one transaction", no_undo("past the point of no return")).no_return(),
    CleanUp = effect("clean_up", "Clean up", no_undo("there is nothing to bring back")),
}

pub struct UndoChange;

impl Operation for UndoChange {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undo_change";
    const WORDING: Wording =
        Wording::new("Count or undo a change", "could not undo a change of {}")
            .named("count or undo of a change")
            .progress(
                "Comparing a change with the data of {}",
                "Compared a change with the data of {}",
            );
    /// The lock is shared like that of a backup, so that a failover does not wait for this
    /// operation.
    const LOCK: LockMode = LockMode::Shared;

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Read => read(cx, state).await,
            Effect::Compare => {
                state.counts = compare(cx, state).await?;
                Ok(())
            }
            Effect::Commit => commit(cx, state).await,
            Effect::CleanUp => clean_up(cx, state).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Read => state.source.remove_nodes(cx, &state.nodes).await,
            UndoEffect::Compare => clean_up(cx, state).await,
        }
    }

    fn needs_step(&self, step: Steps, state: &State) -> bool {
        step != Steps::Commit || !state.count_only
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Succeeded && !state.count_only && state.counts.written() > 0 {
            state.source.mark_undone(cx, tx).await?;
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::ChangeUndone {
            change: state.source.change.id.clone(),
            undone: !state.count_only,
            tables: state.counts.tables.clone(),
            notes: state.counts.notes.clone(),
        }
    }
}

async fn primary_plan(cx: &StepContext<App>, state: &State) -> Result<NodePlan> {
    topology::load(&cx.app, &state.source.change.cluster).await?.primary_plan()
}

/// Saves the change's rows on the primary's host, unless it has them.
async fn read(cx: &StepContext<App>, state: &State) -> Result<()> {
    let State { source, nodes, .. } = state;
    let target = primary_plan(cx, state).await?;
    let id = source.change.id.clone();
    if !call_agent(cx, HasChangedRows { target: target.clone(), id: id.clone() }).await? {
        let (before, after) = futures::join!(
            Box::pin(source.prepare(cx, &nodes[0], false)),
            Box::pin(source.prepare(cx, &nodes[1], true))
        );
        let subset = RestoreSubset { is_only_read: true, ..source.subset() };
        let change = source.change.change.clone();
        let save = SaveChangedRows { restores: [before?, after?], subset, target, id, change };
        call_agent(cx, save).await.map_err(|e| source.with_advice(e))?;
    }
    Ok(())
}

/// Counts or reverts the rows, while the temporary nodes are removed. If the rows are no longer
/// saved, as after a restart, they are read again.
async fn compare(cx: &StepContext<App>, state: &State) -> Result<UndoCounts> {
    let undo = verbs::UndoChange {
        target: primary_plan(cx, state).await?,
        id: state.source.change.id.clone(),
        spec: state.spec.clone(),
        count_only: state.count_only,
    };
    let attempt = || async {
        let removing = state.source.remove_nodes(cx, &state.nodes);
        let (compared, removed) = futures::join!(call_agent(cx, undo.clone()), removing);
        removed.and(compared)
    };
    let compared = match attempt().await {
        Err(e) if e.code == ErrorCode::NotRestored => {
            read(cx, state).await?;
            attempt().await
        }
        compared => compared,
    };
    compared.map_err(|e| state.source.with_advice(e))
}

/// Commits the open transaction. If that is gone, as after a crash, it was either committed or
/// rolled back. A second comparison shows which: it finds nothing to write, or writes it again.
async fn commit(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    // After a failover, the rows are read again on the new primary's host.
    let topology = topology::load(&cx.app, &state.source.change.cluster).await?;
    state.source.host.clone_from(&topology.primary()?.host);
    let id = state.source.change.id.clone();
    let commit = CommitUndo { target: topology.primary_plan()?, id, spec: state.spec.clone() };
    let mut kept = call_agent(cx, commit.clone()).await?;
    if kept.is_none() {
        let again = compare(cx, state).await?;
        kept = call_agent(cx, commit).await?;
        if kept.is_some() && again.written() > 0 && again.tables != state.counts.tables {
            state.counts = again;
            let note = "an earlier attempt was interrupted at its commit; what it may have undone \
                        is counted as unchanged";
            state.counts.notes.push(note.into());
        }
    }
    let reason = "the transaction of the undo was rolled back before its commit";
    let kept = kept.ok_or_else(|| Error::unavailable(ErrorCode::Interrupted, reason))?;
    for table in &mut state.counts.tables {
        let taken = kept.get(&table.name).copied().unwrap_or(0);
        table.kept += taken;
        // An old value that gets a prefix counts as restored.
        if state.spec.old_prefix.is_none() {
            table.restored = table.restored.saturating_sub(taken);
        }
    }
    Ok(())
}

async fn clean_up(cx: &StepContext<App>, state: &State) -> Result<()> {
    let end = EndUndo { target: primary_plan(cx, state).await?, spec: state.spec.clone() };
    call_agent(cx, end).await?;
    state.source.remove_nodes(cx, &state.nodes).await
}
