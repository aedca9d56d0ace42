//! `mainstay restore …`

use super::extract;
use crate::{
    args::restore::{RestoreOptions, Verb},
    exit::Outcome,
    output::{
        Row, Show, bytes, card, clean, in_local_time, local_time, note, or_dash, seconds,
        status_name, text_or_dash,
    },
    session::Session,
};
use mainstay_api_types::{Confirm, Restore, RestorePlan, RestoreRequest, routes};
use mainstay_model::{ErrorCode, restore::RestoreStatus};
use serde::Serialize;
use std::time::{Duration, Instant};

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::Plan(args) => {
            session.show(&plan(session, &build_request(session, args).await?).await?)
        }
        Verb::Run(args) => restore(session, build_request(session, args).await?).await,
        Verb::Extract(args) => extract::run(session, args).await,
        Verb::Steps(args) => {
            let backup = super::backup_selector::resolve(session, args).await?;
            super::attached::show_steps(session, &backup).await
        }
        Verb::List { filter } => {
            let query = [("cluster", filter.cluster)];
            session.list_and_show(routes::list_restores().with_optional_query(&query)).await
        }
        Verb::Show(args) => session.show(&get(session, &args.restore).await?),
        Verb::Undo(args) => undo(session, &args.restore).await,
    }
}

async fn get(session: &Session, id: &str) -> Outcome<Restore> {
    session.get(routes::show_restore(id)).await
}

async fn build_request(session: &Session, args: RestoreOptions) -> Outcome<RestoreRequest> {
    let backup = args.backup.as_deref();
    let (until, from_cluster) =
        super::change::restore_source(session, backup, args.before, args.until, args.from_cluster)
            .await?;
    Ok(RestoreRequest {
        backup: args.backup,
        until,
        from_cluster,
        to: args.to,
        new: args.new,
        expires: args.expires,
        shards: args.shards,
        storage: args.storage,
        accept_differences: args.accept_differences,
        delta: args.delta,
        skip_safety_backup: args.skip_safety_backup,
        confirm: None,
        use_installed: session.common.no_install,
    })
}

async fn plan(session: &Session, request: &RestoreRequest) -> Outcome<RestorePlan> {
    session.send(&routes::plan_restore(request)).await
}

/// Runs a restore. The request carries the hash of the plan, so only the plan that was shown can
/// run.
async fn restore(session: &Session, mut request: RestoreRequest) -> Outcome<()> {
    let plan = plan(session, &request).await?;
    if request.to.is_some() && session.common.dry_run {
        refuse_data_loss(session, &request, &plan).await?;
    }
    if session.common.dry_run {
        return session.show(&plan);
    }
    if request.to.is_some() {
        note(plan.to_text());
        session.confirm_without_plan(&plan.target).await?;
        request.confirm = Some(plan.target.clone());
    } else {
        super::backup_selector::note_backup(session, &plan.backup, plan.until).await;
    }
    let result =
        session.perform_for_result(routes::run_restore(&request).with_if_match(&plan.hash)).await?;
    session.show(&get(session, result.restore.as_str()).await?)?;
    if let Some(outage) = result.away_seconds {
        note(format!("the cluster was unavailable for {}", seconds(outage)));
    }
    if let Some(delta) = result.delta {
        note(format!(
            "{} were fetched; {} were already on the disk",
            bytes(delta.fetched_bytes),
            bytes(delta.kept_bytes)
        ));
    }
    result.emptied.iter().for_each(note);
    print_notes(&result.notes);
    match request.to {
        Some(_) if request.skip_safety_backup => {}
        Some(_) => {
            let undo = format!("mainstay restore undo {}", result.restore);
            note(format!("the replaced data is kept for 3 days; to return to it: {undo}"));
        }
        None => note(format!("next: mainstay cluster credentials {}", plan.target)),
    }
    Ok(())
}

/// Fails if the restore would be refused for a loss of data, which its plan does not check. Other
/// refusals are left to the restore itself, as even a viewer may see the plan.
async fn refuse_data_loss(
    session: &Session,
    request: &RestoreRequest,
    plan: &RestorePlan,
) -> Outcome<()> {
    let confirmed = RestoreRequest { confirm: Some(plan.target.clone()), ..request.clone() };
    match session.try_plan(&routes::run_restore(&confirmed).with_if_match(&plan.hash)).await {
        Err(e) if e.code == ErrorCode::WouldLoseData => Err(e.into()),
        _ => Ok(()),
    }
}

/// Prints what a restore has left out or found.
pub(super) fn print_notes(notes: &[String]) {
    for text in notes {
        note(format!("note: {}", clean(&in_local_time(text))));
    }
}

async fn undo(session: &Session, id: &str) -> Outcome<()> {
    let restore = get(session, id).await?;
    let request =
        routes::undo_restore(id, &Confirm { confirm: Some(restore.target_cluster.clone()) });
    session.confirm(&request, &restore.target_cluster).await?;
    let started = Instant::now();
    let result = session.perform_for_result(request).await?;
    let duration = started.elapsed();
    let report = UndoReport { restore: get(session, result.restore.as_str()).await?, duration };
    session.show(&report)?;
    let was_undone = restore.status == RestoreStatus::Undone || restore.undoes.is_some();
    let since = if was_undone { "the previous undo" } else { "the restore" };
    let way_back = report.restore.previous_data_until.map(|until| {
        let command = format!("mainstay restore undo {}", report.restore.id);
        format!("; it is kept until {}; to return to it: {command}", local_time(until))
    });
    note(format!(
        "the data written since {since} is no longer in cluster {}{}",
        restore.target_cluster,
        way_back.unwrap_or_default()
    ));
    Ok(())
}

/// The result of an undo. JSON and YAML have the restore that was undone. The text shows how long
/// the undo took, in place of that restore's own times.
#[derive(Serialize)]
struct UndoReport {
    #[serde(flatten)]
    restore: Restore,
    #[serde(skip)]
    duration: Duration,
}

impl Show for UndoReport {
    fn to_text(&self) -> String {
        card(&[
            ("restore", self.restore.id.clone()),
            ("cluster", self.restore.target_cluster.clone()),
            ("status", status_name(&self.restore.status, self.restore.cancelled)),
            ("duration of the undo", seconds(self.duration.as_secs_f64())),
            ("replaced data kept until", or_dash(self.restore.previous_data_until, local_time)),
        ])
    }
}

impl Row for Restore {
    const EMPTY_MESSAGE: &'static str = "no restores";
    const HEADER: &'static [&'static str] =
        &["id", "backup", "cluster", "status", "started", "finished", "old data kept until"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.backup.clone(),
            self.target_cluster.clone(),
            status_name(&self.status, self.cancelled)
                + if self.undoes.is_some() { " (undo)" } else { "" },
            local_time(self.started_at),
            or_dash(self.finished_at, local_time),
            or_dash(self.previous_data_until, local_time),
        ]
    }
}

impl Show for Restore {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("backup", self.backup.clone()),
            ("cluster", self.target_cluster.clone()),
            ("status", status_name(&self.status, self.cancelled)),
            ("started", local_time(self.started_at)),
            (
                "duration",
                or_dash(self.finished_at.map(|time| time.seconds_since(self.started_at)), seconds),
            ),
            ("old data kept until", or_dash(self.previous_data_until, local_time)),
            ("safety backup", text_or_dash(&self.safety_backup)),
        ];
        fields.extend(self.undoes.clone().map(|id| ("undo of", id)));
        fields.extend(self.until.map(|time| ("point in time", local_time(time))));
        fields.extend(
            self.differences.iter().map(|difference| ("accepted difference", difference.clone())),
        );
        fields.extend(self.error.clone().filter(|_| !self.cancelled).map(|e| ("error", e)));
        card(&fields)
    }
}

impl Show for RestorePlan {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("backup", format!("{} from storage {}", self.backup, self.storage)),
            ("target", format!("{} ({})", self.target, self.action.replace('_', " "))),
            ("engine", format!("{} {}", self.engine, self.engine_version)),
            ("data as of", local_time(self.recovery_point)),
            ("position", text_or_dash(&self.position)),
            (
                "space needed",
                if self.space_needed_bytes == 0 {
                    "no additional space".into()
                } else {
                    bytes(self.space_needed_bytes)
                },
            ),
        ];
        let outage = self.expected_outage_seconds;
        fields.extend(outage.map(|outage| ("expected outage", format!("about {outage} s"))));
        let mut lines = vec![card(&fields)];
        if let Some((earliest, latest)) = self.earliest.zip(self.latest) {
            lines.push(format!(
                "point-in-time recovery: from {} to {}",
                local_time(earliest),
                local_time(latest)
            ));
        }
        lines.extend(self.gaps.iter().map(|gap| {
            format!("gap, not available: from {} to {}", local_time(gap.from), local_time(gap.to))
        }));
        lines.extend(
            self.loses.iter().map(|loss| format!("data loss: {}", clean(&in_local_time(loss)))),
        );
        lines.extend(
            self.warnings
                .iter()
                .map(|warning| format!("warning: {}", clean(&in_local_time(warning)))),
        );
        lines
            .extend(self.notes.iter().map(|text| format!("note: {}", clean(&in_local_time(text)))));
        lines.push("Steps:".into());
        lines.extend(
            self.steps.iter().enumerate().map(|(i, step)| format!("{:>3}. {}", i + 1, clean(step))),
        );
        lines.join("\n")
    }
}
