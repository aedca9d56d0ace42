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

const SWAP: &str = "swap";
const GO: &str = "go";
const ABORT: &str = "abort";
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// How many checks there are between two progress messages: one message a second.
const SAY_EVERY: u64 = 40;

fn key(group: &str) -> String {
    format!("group_restore/{group}")
}

/// The group's latest decision.
async fn decided(app: &App, group: &str) -> Result<Option<String>> {
    app.stored_value(&key(group)).await
}

/// Waits until the member may leave `step`. Returns at once if it is not restored with a group.
pub async fn wait(cx: &StepContext<App>, group: Option<&str>, step: &str) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    let mut looks = 0u64;
    loop {
        match decided(&cx.app, group).await?.as_deref() {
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
        if looks.is_multiple_of(SAY_EVERY) {
            cx.progress(
                None,
                &format!("waiting for the other members of the group ({} s)", looks / SAY_EVERY),
            );
        }
        looks += 1;
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
}

/// An error if the other members have already continued: an undone member would have older data.
pub async fn may_turn_back(cx: &StepContext<App>, group: Option<&str>) -> Result<()> {
    let Some(group) = group else { return Ok(()) };
    match decided(&cx.app, group).await?.as_deref() {
        Some(GO) => Err(Error::failed(
            ErrorCode::GroupWentOn,
            "the other members of the group have already continued; retry this operation to continue too",
        )),
        _ => Ok(()),
    }
}

/// Waits until every member has reached `step`.
pub async fn all_at(cx: &StepContext<App>, members: &[OperationId], step: &str) -> Result<()> {
    for looks in 0u64.. {
        let mut waiting = 0;
        for member in members {
            let view = cx.app.runner.get(member).await?;
            alive(&view)?;
            waiting += usize::from(!is_at(&view, step));
        }
        if waiting == 0 {
            break;
        }
        if looks.is_multiple_of(SAY_EVERY) {
            cx.progress(
                None,
                &format!(
                    "{waiting} of {} members are still running ({} s)",
                    members.len(),
                    looks / SAY_EVERY
                ),
            );
        }
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            () = cx.cancelled() => return Err(Error::conflict(ErrorCode::Cancelled, "cancelled")),
        }
    }
    Ok(())
}

/// Cancels the operation if it can still be cancelled, and waits until it has ended.
pub async fn end(cx: &StepContext<App>, operation: &OperationId) -> Result<OperationView> {
    // Refused if the operation has ended or is past its point of no return.
    let _ = cx.app.runner.cancel(operation, cx.operation.as_str()).await;
    cx.app.runner.wait(operation).await
}

fn alive(view: &OperationView) -> Result<()> {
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

/// A restore to a new cluster has only the second of the two steps.
fn is_at(view: &OperationView, step: &str) -> bool {
    let begun =
        |s: &StepView| (s.name == step || s.name == MEET) && s.status != StepStatus::Pending;
    view.status == ExecutionStatus::Succeeded || view.steps.iter().any(begun)
}

pub async fn may_swap(tx: &mut Tx, group: &str) -> Result<()> {
    store::kv::put(tx, &key(group), SWAP).await
}

/// Reports once a second how many members are still running, until `done` ends.
pub async fn waiting<T>(
    cx: &StepContext<App>,
    members: &[OperationId],
    done: impl Future<Output = T>,
) -> T {
    tokio::pin!(done);
    let mut seconds = 0u64;
    loop {
        let mut left = 0;
        for member in members {
            let over = cx.app.runner.get(member).await.is_ok_and(|view| view.status.is_final());
            left += usize::from(!over);
        }
        cx.progress(
            None,
            &format!("{left} of {} members are still running ({seconds} s)", members.len()),
        );
        tokio::select! {
            outcome = &mut done => return outcome,
            () = tokio::time::sleep(Duration::from_secs(1)) => seconds += 1,
        }
    }
}

/// An error if the restore was abandoned: members may have returned to their old data.
pub async fn must_go_on(tx: &mut Tx, group: &str) -> Result<()> {
    match store::kv::get(tx, &key(group)).await?.as_deref() {
        Some(ABORT) => {
            Err(Error::failed(ErrorCode::GroupGivenUp, "the group restore was abandoned"))
        }
        _ => store::kv::put(tx, &key(group), GO).await,
    }
}

/// Does nothing if the members have already continued.
pub async fn give_up(tx: &mut Tx, group: &str) -> Result<()> {
    match store::kv::get(tx, &key(group)).await?.as_deref() {
        Some(GO) => Ok(()),
        _ => store::kv::put(tx, &key(group), ABORT).await,
    }
}
