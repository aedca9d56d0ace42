//! Restore the tables or databases that a change has dropped. Each is copied under a temporary
//! name, and all get their names only when every copy is complete.

use crate::{
    App,
    app::call_agent,
    ops::{restores::change_source::ChangeSource, submit::label},
    services::clusters::topology,
};
use mainstay_drivers::{
    engine::NodePlan,
    extract::{CopiedItem, ExtractAction, ExtractSpec},
};
use mainstay_model::{NodeId, Result, change::UndoneRows, output};
use mainstay_operations::{LockMode, Operation, OperationOutcome, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::{ApplyExtractAction, CopyExtract};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub source: ChangeSource,
    /// The temporary node.
    pub node: NodeId,
    pub parts: Vec<ExtractSpec>,
    /// What was copied, for the result.
    pub copied: Vec<CopiedItem>,
}

steps! {
    Restore = effect("restore", "Restore the data before the change into a temporary instance", undo),
    Copy = effect("copy", "Copy the data to the cluster under temporary names and compare the number of rows", undo),
    Remove = effect("remove", "Delete the temporary instance", no_undo("there is nothing to bring back")),
    Publish = effect("publish", "Give the copies their final names", no_undo("undoing the copy does that too")),
    Finish = effect("finish", "Clean up", no_undo("past the point of no return")).no_return(),
}

pub struct UndoDrop;

impl Operation for UndoDrop {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "undo_drop";
    const WORDING: Wording =
        Wording::new("Undo a drop", "could not restore what was dropped in {}")
            .named("undo of a drop")
            .progress("Restoring what was dropped in {}", "Restored what was dropped in {}");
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

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        if end == OperationOutcome::Succeeded {
            state.source.mark_undone(cx, tx).await?;
        }
        Ok(())
    }

    fn output(&self, state: &State) -> impl Serialize {
        let table = |item: &CopiedItem| UndoneRows {
            name: item.name.clone(),
            restored: item.rows,
            ..UndoneRows::default()
        };
        let mut notes = vec![];
        for item in &state.copied {
            notes.extend(item.left_out.iter().map(|what| format!("left out: {what}")));
            notes.extend(item.notes.iter().cloned());
        }
        output::ChangeUndone {
            change: state.source.change.id.clone(),
            undone: true,
            tables: state.copied.iter().map(table).collect(),
            notes,
        }
    }
}

async fn primary_plan(cx: &StepContext<App>, state: &State) -> Result<NodePlan> {
    topology::load(&cx.app, &state.source.change.cluster).await?.primary_plan()
}

async fn restore(cx: &StepContext<App>, state: &State) -> Result<()> {
    let State { source, node, .. } = state;
    let before = source.prepare(cx, node, false).await?;
    super::partial::restore(cx, source.host.as_ref(), before, source.subset()).await.map(drop)
}

async fn remove(cx: &StepContext<App>, state: &State) -> Result<()> {
    state.source.remove_nodes(cx, std::slice::from_ref(&state.node)).await
}

async fn copy(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    let mut copied = vec![];
    for part in &state.parts {
        let copy = CopyExtract {
            plan: state.source.plan(cx, &state.node).await?,
            label: label(ChangeSource::PURPOSE, &cx.operation),
            target: primary_plan(cx, state).await?,
            part: part.clone(),
        };
        copied.push(call_agent(cx, copy).await?);
    }
    state.copied = copied;
    Ok(())
}

async fn apply_action(cx: &StepContext<App>, state: &State, placing: ExtractAction) -> Result<()> {
    for part in state.parts.iter().cloned() {
        let target = primary_plan(cx, state).await?;
        call_agent(cx, ApplyExtractAction { target, part, placing }).await?;
    }
    Ok(())
}
