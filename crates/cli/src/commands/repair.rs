//! `mainstay cluster repair`

use crate::{
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Show, clean, in_local_time, note, word},
    session::Session,
};
use mainstay_api_types::{OperationStatus, Remedy, RemedyAction, Repair, routes};
use mainstay_model::{ErrorCode, OperationId, Time, remedy};
use std::time::Duration;

/// How often a wait checks whether the cluster has changed.
const POLL: Duration = Duration::from_secs(1);
/// A cluster whose state keeps changing gets no more steps than this in one run.
const MAX_STEPS: usize = 30;

pub(super) async fn run(s: &Session, name: &str) -> Outcome {
    let mut repair = s.get(routes::show_repair(name)).await?;
    if !s.common.yes || s.is_dry_run() {
        s.show(&repair)?;
        if remedy::next_unattended(&repair.remedies, &[]).is_some() {
            note(format!(
                "to perform the steps that lose nothing: mainstay cluster repair {} --yes",
                repair.cluster
            ));
        }
        return Ok(Exit::Done);
    }
    let mut tried = vec![];
    for _ in 0..MAX_STEPS {
        let Some(next) = remedy::next_unattended(&repair.remedies, &tried).cloned() else { break };
        note(clean(&format!("{}, as {}", next.title, next.reason)));
        let is_spent = if next.action == RemedyAction::Wait {
            wait(s, name, &next).await?
        } else {
            perform(s, name, &next).await?
        };
        tried.extend(is_spent.then_some(next));
        repair = s.get(routes::show_repair(name)).await?;
    }
    s.show(&repair)?;
    match repair.remedies.is_empty() {
        true => Ok(Exit::Done),
        false => Err(Failure::new(
            Exit::Failed,
            format!(
                "{name} is not healthy yet, and the next step is your decision; see the list above"
            ),
        )),
    }
}

/// Returns whether the remedy was tried. One that fails is reported, and the repair goes on with
/// the next.
async fn perform(s: &Session, name: &str, remedy: &Remedy) -> Outcome<bool> {
    let operation = match s.try_send(&routes::repair_cluster(name, &remedy.into())).await {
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
        answer => s.heard(answer)?,
    };
    s.remember(&operation.id);
    let ended = follow::to_the_end(&s.client, operation).await?;
    if let Some(failure) = ended.failure.filter(|_| {
        ended.status != OperationStatus::Succeeded && remedy.action != RemedyAction::Abandon
    }) {
        note(format!("warning: {}", clean(&failure)));
    }
    Ok(true)
}

/// Returns whether the deadline has passed without a change.
async fn wait(s: &Session, name: &str, remedy: &Remedy) -> Outcome<bool> {
    if let Some(id) = remedy.target.as_deref().and_then(OperationId::parse) {
        follow::to_the_end(&s.client, s.get(routes::show_operation(id.as_str())).await?).await?;
        return Ok(false);
    }
    loop {
        tokio::time::sleep(POLL).await;
        let repair = s.get(routes::show_repair(name)).await?;
        if !repair.remedies.iter().any(|offered| offered.is_same_as(remedy)) {
            return Ok(false);
        }
        if remedy.until.is_none_or(|until| until < Time::from(jiff::Timestamp::now())) {
            return Ok(true);
        }
    }
}

impl Show for Repair {
    fn people(&self) -> String {
        let hint = format!("; {}", remedy::repair_hint(&self.cluster));
        let reason = self
            .status_reason
            .as_ref()
            .map(|reason| format!(": {}", reason.replace(&hint, "")))
            .unwrap_or_default();
        let steps = if self.remedies.is_empty() {
            "\nnothing needs repair".into()
        } else {
            steps(&self.remedies)
        };
        format!(
            "{} is {}{}{steps}",
            self.cluster,
            word(&self.status),
            in_local_time(&clean(&reason))
        )
    }
}

/// A numbered list after an empty line, or nothing.
pub(super) fn steps(remedies: &[Remedy]) -> String {
    let step = |(n, remedy): (usize, &Remedy)| {
        let command = remedy
            .command
            .as_ref()
            .map(|command| format!("\n     {}", clean(command)))
            .unwrap_or_default();
        let sentence = format!("{} ({}): {}", remedy.title, remedy.describe_loss(), remedy.reason);
        format!("\n  {}. {}{command}", n + 1, in_local_time(&clean(&sentence)))
    };
    let list: String = remedies.iter().enumerate().map(step).collect();
    if list.is_empty() { list } else { format!("\n\nwhat to do, with the least loss first:{list}") }
}
