//! `mainstay cluster repair`: carries out the remedies that the server proposes for a cluster.

use crate::{
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Show, clean, in_local_time, note, variant_name},
    session::Session,
};
use mainstay_api_types::{OperationStatus, Remedy, RemedyAction, Repair, routes};
use mainstay_model::{ErrorCode, OperationId, Time, remedy};
use std::time::Duration;

/// How often a wait checks whether the cluster has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A cluster whose state keeps changing gets no more steps than this in one run.
const MAX_STEPS: usize = 30;

/// Lists the remedies for a cluster. With `--yes`, it performs those that lose nothing, one at a
/// time, and reads the list again after each.
pub(super) async fn run(session: &Session, name: &str) -> Outcome<()> {
    let mut repair = session.get(routes::show_repair(name)).await?;
    if !session.common.yes || session.is_dry_run() {
        session.show(&repair)?;
        if remedy::next_unattended(&repair.remedies, &[]).is_some() {
            note(format!(
                "to perform the steps that lose nothing: mainstay cluster repair {} --yes",
                repair.cluster
            ));
        }
        return Ok(());
    }
    let mut tried = vec![];
    for _ in 0..MAX_STEPS {
        let Some(next) = remedy::next_unattended(&repair.remedies, &tried).cloned() else { break };
        note(clean(&format!("{}, as {}", next.title, next.reason)));
        let was_tried = if next.action == RemedyAction::Wait {
            wait(session, name, &next).await?
        } else {
            perform(session, name, &next).await?
        };
        tried.extend(was_tried.then_some(next));
        repair = session.get(routes::show_repair(name)).await?;
    }
    session.show(&repair)?;
    match repair.remedies.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            format!(
                "{name} is not healthy yet, and the next step is your decision; see the list above"
            ),
        )),
    }
}

/// Performs a remedy. Returns `false` if it was not tried because the cluster has changed or is
/// busy. A failure is reported, and the repair continues with the next remedy.
async fn perform(session: &Session, name: &str, remedy: &Remedy) -> Outcome<bool> {
    let operation = match session.try_send(&routes::repair_cluster(name, &remedy.into())).await {
        Err(e)
            if matches!(
                e.code,
                ErrorCode::RemedyChanged
                    | ErrorCode::OperationInProgress
                    | ErrorCode::ClusterChanged
            ) =>
        {
            return Ok(false);
        }
        reply => session.check_reply(reply)?,
    };
    session.track_operation(&operation.id);
    let ended = follow::until_ended(&session.client, operation).await?;
    // An abandoned operation is meant to fail.
    if let Some(failure) = ended.failure.filter(|_| {
        ended.status != OperationStatus::Succeeded && remedy.action != RemedyAction::Abandon
    }) {
        note(format!("warning: {}", clean(&failure)));
    }
    Ok(true)
}

/// Waits until the remedy's operation has ended, or else until the remedy is no longer offered.
/// Returns `true` if it is still offered after its deadline or has none, so that the caller skips
/// it.
async fn wait(session: &Session, name: &str, remedy: &Remedy) -> Outcome<bool> {
    if let Some(id) = remedy.target.as_deref().and_then(OperationId::parse) {
        follow::until_ended(
            &session.client,
            session.get(routes::show_operation(id.as_str())).await?,
        )
        .await?;
        return Ok(false);
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let repair = session.get(routes::show_repair(name)).await?;
        if !repair.remedies.iter().any(|offered| offered.is_same_as(remedy)) {
            return Ok(false);
        }
        if remedy.until.is_none_or(|until| until < Time::from(jiff::Timestamp::now())) {
            return Ok(true);
        }
    }
}

impl Show for Repair {
    fn to_text(&self) -> String {
        // The server's reason suggests this very command, so that hint is removed.
        let hint = format!("; {}", remedy::repair_hint(&self.cluster));
        let reason = self
            .status_reason
            .as_ref()
            .map(|reason| format!(": {}", reason.replace(&hint, "")))
            .unwrap_or_default();
        let steps = if self.remedies.is_empty() {
            "\nnothing needs repair".into()
        } else {
            format_remedies(&self.remedies)
        };
        format!(
            "{} is {}{}{steps}",
            self.cluster,
            variant_name(&self.status),
            in_local_time(&clean(&reason))
        )
    }
}

/// Formats the remedies as a numbered list after an empty line. Without remedies, the text is
/// empty.
pub(super) fn format_remedies(remedies: &[Remedy]) -> String {
    let step = |(i, remedy): (usize, &Remedy)| {
        let command = remedy
            .command
            .as_ref()
            .map(|command| format!("\n     {}", clean(command)))
            .unwrap_or_default();
        let message = format!("{} ({}): {}", remedy.title, remedy.describe_loss(), remedy.reason);
        format!("\n  {}. {}{command}", i + 1, in_local_time(&clean(&message)))
    };
    let list: String = remedies.iter().enumerate().map(step).collect();
    if list.is_empty() { list } else { format!("\n\nwhat to do, with the least loss first:{list}") }
}
