//! Remedies that are decisions about the operation that has the cluster's lock.

use super::facts::{LockingOperation, NodeFacts, RemedyFacts, remedy, with_unknown_loss};
use mainstay_model::{
    Action, ActionKind,
    remedy::{Remedy, RemedyAction},
};

/// The remedy that retries the operation, if that is allowed. It may lose data if the operation
/// replaces the cluster's data.
pub(super) fn retry(holder: &LockingOperation) -> Option<Remedy> {
    let command = ActionKind::RetryOperation.target(&holder.id);
    let retry = holder
        .choices
        .may_retry
        .then(|| decision(holder, RemedyAction::Retry, "Retry", command))?;
    Some(if holder.replaces_data { with_unknown_loss(retry) } else { retry })
}

/// The remedy that abandons the operation, if that is allowed.
pub(super) fn abandon(holder: &LockingOperation) -> Option<Remedy> {
    if !holder.choices.may_abandon {
        return None;
    }
    let abandon = decision(
        holder,
        RemedyAction::Abandon,
        "Abandon",
        ActionKind::AbandonOperation.target(&holder.id),
    );
    // If the data may differ from Mainstay's records, the cluster's endpoints stay closed
    // afterwards, until a user chooses which data counts.
    Some(if holder.choices.is_diverged { with_unknown_loss(abandon) } else { abandon })
}

/// The remedies for an operation that is still running: wait for it, or end it. An operation stops
/// nodes on purpose, so ending it is suggested only if a host does not answer, or a node has been
/// unhealthy for long.
pub(super) fn running(facts: &RemedyFacts, holder: &LockingOperation) -> Vec<Remedy> {
    let id = &holder.id;
    let wait = Remedy {
        until: Some(holder.deadline),
        ..decision(holder, RemedyAction::Wait, "Wait for", ActionKind::WatchOperation.target(id))
    };
    let is_overdue = |node: &NodeFacts| {
        node.unhealthy_since
            .is_some_and(|since| facts.now.seconds_since(since) > facts.settle_seconds)
    };
    if !facts.nodes.iter().any(|node| node.silent_host.is_some() || is_overdue(node)) {
        return vec![wait];
    }
    let end = match holder.choices.may_cancel && !holder.is_rolling_back {
        true => {
            decision(holder, RemedyAction::Cancel, "Cancel", ActionKind::CancelOperation.target(id))
        }
        false => decision(
            holder,
            RemedyAction::ForceCancel,
            "Interrupt",
            ActionKind::InterruptOperation.target(id),
        ),
    };
    vec![wait, end]
}

/// Builds a remedy that acts on the operation. `verb` begins its title.
fn decision(
    holder: &LockingOperation,
    action: RemedyAction,
    verb: &str,
    command: Action,
) -> Remedy {
    let title = &holder.name;
    let state = match holder {
        LockingOperation { is_stuck: true, .. } => "stuck",
        LockingOperation { is_rolling_back: true, .. } => "being rolled back",
        _ => "running",
    };
    let reason = format!("the operation \"{title}\" is {state}");
    remedy(
        action,
        Some(holder.id.as_str()),
        format!("{verb} the operation \"{title}\""),
        &reason,
        Some(command),
    )
}
