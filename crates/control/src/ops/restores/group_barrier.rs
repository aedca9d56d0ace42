//! Synchronizes the restores of a group, so that clients see either all members restored or none.
//!
//! Each member restores next to its current data and waits for the others. Then each switches to
//! the restored data while its clients are paused, and waits again. Then all let clients in.
//!
//! The group's operation writes each decision to the store. Until it has written that clients may
//! come in, every member can return to its old data; after that, none does.

use crate::App;
use mainstay_model::{Error, ErrorCode, Message, OperationId, Result};
use mainstay_operations::{ExecutionStatus, OperationView, StepContext, StepStatus, StepView, Tx};
use mainstay_store as store;
use std::time::Duration;

/// The first step at which members wait: the data is restored next to the current data.
pub const GATHER: &str = "gather";
/// The second one: the members have switched to the restored data, and clients are paused.
pub const MEET: &str = "meet";

/// The group's decisions, as they are stored. With `SWAP`, members may switch to the restored data.
/// With `GO`, they may let clients in. With `ABORT`, they must roll back.
const SWAP: &str = "swap";
const GO: &str = "go";
const ABORT: &str = "abort";
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// The number of polls between two progress messages, which makes one message a second.
const POLLS_PER_MESSAGE: u64 = 40;

/// The key in the store under which the group's decision is kept.
fn key(group: &str) -> String {
    format!("group_restore/{group}")
}

/// The group's latest decision.
async fn latest_decision(app: &App, group: &str) -> Result<Option<String>> {
    app.stored_value(&key(group)).await
}

/// Waits until the member may leave `step`. Returns at once if it is not restored with a group.
pub async fn wait(cx: &StepContext<App>, group: Option<&str>, step: &str) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    let mut polls = 0u64;
    loop {
        match latest_decision(&cx.app, group).await?.as_deref() {
            Some(GO) => return Ok(()),
            Some(SWAP) if step == GATHER => return Ok(()),
            Some(ABORT) => {
                return Err(Error::failed(
                    ErrorCode::GroupGivenUp,
                    "the group restore was abandoned; the data was not changed",
                ));
            }
            _ => {}
        }
        if polls.is_multiple_of(POLLS_PER_MESSAGE) {
            cx.progress(
                None,
                &format!(
                    "waiting for the other members of the group ({} s)",
                    polls / POLLS_PER_MESSAGE
                ),
            );
        }
        polls += 1;
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
}

/// An error if the other members have already continued: an undone member would have older data.
pub async fn require_undoable(cx: &StepContext<App>, group: Option<&str>) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    match latest_decision(&cx.app, group).await?.as_deref() {
        Some(GO) => Err(Error::failed(
            ErrorCode::GroupWentOn,
            "the other members of the group have already continued; retry this operation to continue too",
        )),
        _ => Ok(()),
    }
}

/// Waits until every member has reached `step`.
pub async fn wait_for_all(
    cx: &StepContext<App>,
    members: &[OperationId],
    step: &str,
) -> Result<()> {
    for polls in 0u64.. {
        let mut waiting = 0;
        for member in members {
            let view = cx.app.runner.get(member).await?;
            require_not_failed(&view)?;
            waiting += usize::from(!has_reached(&view, step));
        }
        if waiting == 0 {
            break;
        }
        if polls.is_multiple_of(POLLS_PER_MESSAGE) {
            cx.progress(
                None,
                &format!(
                    "{waiting} of {} members are still running ({} s)",
                    members.len(),
                    polls / POLLS_PER_MESSAGE
                ),
            );
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
    Ok(())
}

/// Cancels the operation if it can still be cancelled, and waits until it has ended.
pub async fn cancel_and_wait(
    cx: &StepContext<App>,
    operation: &OperationId,
) -> Result<OperationView> {
    // Refused if the operation has ended or is past its point of no return.
    let _ = cx.app.runner.cancel(operation, cx.operation.as_str()).await;
    cx.app.runner.wait(operation).await
}

fn require_not_failed(view: &OperationView) -> Result<()> {
    if matches!(
        view.status,
        ExecutionStatus::Queued | ExecutionStatus::Running | ExecutionStatus::Succeeded
    ) {
        return Ok(());
    }
    let cluster = view.cluster.as_deref().unwrap_or("a member");
    Err(Error::failed(
        ErrorCode::MemberFailed,
        Message::quoting(
            format!("the restore into {cluster} ({}) {}", view.id, view.outcome_phrase()),
            &view.actions(),
        ),
    ))
}

/// Whether the member has reached `step`. `MEET` counts for both steps, because a restore to a new
/// cluster has no step `GATHER`.
fn has_reached(view: &OperationView, step: &str) -> bool {
    let has_started = |step_view: &StepView| {
        (step_view.name == step || step_view.name == MEET)
            && step_view.status != StepStatus::Pending
    };
    view.status == ExecutionStatus::Succeeded || view.steps.iter().any(has_started)
}

/// Lets the members switch to their restored data.
pub async fn allow_swap(tx: &mut Tx, group: &str) -> Result<()> {
    store::kv::put(tx, &key(group), SWAP).await
}

/// Reports once a second how many members are still running, until `work` ends.
pub async fn report_progress_until<T>(
    cx: &StepContext<App>,
    members: &[OperationId],
    work: impl Future<Output = T>,
) -> T {
    tokio::pin!(work);
    let mut seconds = 0u64;
    loop {
        let mut running = 0;
        for member in members {
            let has_ended =
                cx.app.runner.get(member).await.is_ok_and(|view| view.status.is_final());
            running += usize::from(!has_ended);
        }
        cx.progress(
            None,
            &format!("{running} of {} members are still running ({seconds} s)", members.len()),
        );
        tokio::select! {
            outcome = &mut work => return outcome,
            () = tokio::time::sleep(Duration::from_secs(1)) => seconds += 1,
        }
    }
}

/// Lets all members continue. An error if the restore was abandoned, as members may have returned
/// to their old data.
pub async fn decide_to_continue(tx: &mut Tx, group: &str) -> Result<()> {
    match store::kv::get(tx, &key(group)).await?.as_deref() {
        Some(ABORT) => {
            Err(Error::failed(ErrorCode::GroupGivenUp, "the group restore was abandoned"))
        }
        _ => store::kv::put(tx, &key(group), GO).await,
    }
}

/// Makes all members roll back. Does nothing if they have already continued.
pub async fn decide_to_abort(tx: &mut Tx, group: &str) -> Result<()> {
    match store::kv::get(tx, &key(group)).await?.as_deref() {
        Some(GO) => Ok(()),
        _ => store::kv::put(tx, &key(group), ABORT).await,
    }
}
