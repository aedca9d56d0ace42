//! Restore a group: clients see either all members at the point of the group's backup, or all as
//! they were.
//!
//! Each member's restore is an operation with its own cluster lock. All are submitted in one
//! transaction and synchronized by [`super::group_barrier`]. Until this operation has recorded that
//! all continue, every member can be undone. New clusters keep their endpoints closed until then,
//! and are deleted if another member fails.

use crate::{
    App,
    ops::restores::group_barrier::{self, GATHER, MEET},
};
use futures::future::try_join_all;
use mainstay_model::{
    Error, ErrorCode, GroupBackupId, Message, OperationId, RestoreId, Result, output,
};
use mainstay_operations::{
    ExecutionStatus, Operation, OperationOutcome, StepContext, Tx, Wording, steps,
};
use serde::{Deserialize, Serialize};

/// The restore of one member of the group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemberRestore {
    pub restore: RestoreId,
    /// The name of the cluster that gets the data.
    pub target: String,
    pub operation: OperationId,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub backup: GroupBackupId,
    /// The ID that the restores of the group share.
    #[serde(rename = "party")]
    pub group: String,
    pub restores: Vec<MemberRestore>,
}

const DECIDED: &str = "members turn back with the step before";

steps! {
    Beside = effect("beside", "Restore every member next to its current data", undo),
    MaySwap = db("may_swap", "Allow all members to switch to the restored data, with client connections paused", no_undo(DECIDED)),
    Swapped = effect("swapped", "Wait until every member has switched", undo),
    GoOn = db("go_on", "Resume client connections of all members", no_undo(DECIDED)).no_return(),
    Members = effect("members", "Wait until every member is running", no_undo("past the point of no return")),
}

pub struct RestoreGroup;

impl Operation for RestoreGroup {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "restore_group";
    const WORDING: Wording = Wording::new("Restore group", "could not restore the group {}");

    async fn effect(&self, step: Effect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            Effect::Beside => group_barrier::wait_for_all(cx, &operations(state), GATHER).await,
            Effect::Swapped => group_barrier::wait_for_all(cx, &operations(state), MEET).await,
            Effect::Members => {
                let outcomes =
                    try_join_all(state.restores.iter().map(|member| wait_for_member(cx, member)));
                group_barrier::report_progress_until(cx, &operations(state), outcomes)
                    .await
                    .map(drop)
            }
        }
    }

    async fn db(
        &self,
        step: Db,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match step {
            Db::MaySwap => group_barrier::allow_swap(tx, &state.group).await,
            Db::GoOn => group_barrier::decide_to_continue(tx, &state.group).await,
        }
    }

    async fn undo(&self, step: UndoEffect, cx: &StepContext<App>, state: &mut State) -> Result<()> {
        match step {
            UndoEffect::Beside | UndoEffect::Swapped => {
                try_join_all(state.restores.iter().map(|member| roll_back_member(cx, member)))
                    .await
                    .map(drop)
            }
        }
    }

    async fn finished(
        &self,
        end: OperationOutcome<'_>,
        _: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        match end {
            // A stuck operation may be retried: the members keep waiting.
            OperationOutcome::Succeeded | OperationOutcome::Stuck(_) => Ok(()),
            OperationOutcome::Failed(_)
            | OperationOutcome::Cancelled
            | OperationOutcome::Abandoned => group_barrier::decide_to_abort(tx, &state.group).await,
        }
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::GroupRestored {
            group_backup: state.backup.clone(),
            restores: state.restores.iter().map(|r| r.restore.clone()).collect(),
        }
    }
}

fn operations(state: &State) -> Vec<OperationId> {
    state.restores.iter().map(|member| member.operation.clone()).collect()
}

async fn wait_for_member(cx: &StepContext<App>, member: &MemberRestore) -> Result<()> {
    let view = cx.app.runner.wait(&member.operation).await?;
    if view.status == ExecutionStatus::Succeeded {
        return Ok(());
    }
    let sentence = format!(
        "the restore into {} ({}) {}",
        member.target,
        member.operation,
        view.outcome_phrase()
    );
    Err(Error::failed(ErrorCode::MemberFailed, Message::quoting(sentence, &view.actions())))
}

/// Cancels the member's restore, and waits for its rollback. Fails if that is stuck.
async fn roll_back_member(cx: &StepContext<App>, member: &MemberRestore) -> Result<()> {
    let view = group_barrier::cancel_and_wait(cx, &member.operation).await?;
    if view.status != ExecutionStatus::Stuck {
        return Ok(());
    }
    let sentence = format!(
        "the restore into {} ({}) {}; resolve that operation first, then retry this one",
        member.target,
        member.operation,
        view.outcome_phrase()
    );
    Err(Error::failed(ErrorCode::MemberStuck, Message::quoting(sentence, &view.actions())))
}
