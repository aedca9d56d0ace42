//! `mainstay restore …`

use super::extract;
use crate::{
    args::restore::{RestoreOptions, Verb},
    exit::{Exit, Outcome},
    input,
    output::{
        Row, Show, bytes, card, clean, in_local_time, local, note, or_dash, seconds, status_word,
    },
    session::Session,
};
use mainstay_api_types::{Confirm, Restore, RestorePlan, RestoreRequest, routes};
use serde::Serialize;
use std::time::{Duration, Instant};

pub(crate) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::Plan(a) => s.show(&plan(s, &request(s, a)?).await?)?,
        Verb::Run(a) => restore(s, request(s, a)?).await?,
        Verb::Extract(a) => extract::run(s, a).await?,
        Verb::Steps(a) => {
            super::attached::steps(s, &super::backup_selector::resolve(s, a).await?).await?
        }
        Verb::List { filter } => {
            let cluster = filter.name();
            let query: Vec<(&str, &str)> =
                cluster.iter().map(|c| ("cluster", c.as_str())).collect();
            s.show(&s.list(routes::list_restores().with_query(&query)).await?)?;
        }
        Verb::Show(a) => s.show(&get(s, &a.restore).await?)?,
        Verb::Undo(a) => undo(s, &a.restore).await?,
    }
    Ok(Exit::Done)
}

async fn get(s: &Session, id: &str) -> Outcome<Restore> {
    s.get(routes::show_restore(id)).await
}

fn request(s: &Session, a: RestoreOptions) -> Outcome<RestoreRequest> {
    let RestoreOptions {
        backup,
        until,
        from_cluster,
        to,
        new,
        shards,
        storage,
        accept_differences,
        delta,
        skip_safety_backup,
    } = a;
    input::check_source(backup.as_deref(), until.as_deref(), from_cluster.as_deref())?;
    let until = input::moment("--until", until)?;
    Ok(RestoreRequest {
        backup,
        until,
        from_cluster,
        to,
        new,
        shards,
        storage,
        confirm: None,
        accept_differences,
        delta,
        skip_safety_backup,
        use_installed: s.common.no_install,
    })
}

async fn plan(s: &Session, request: &RestoreRequest) -> Outcome<RestorePlan> {
    s.send(&routes::plan_restore(request)).await
}

/// The plan that was looked at is the one that runs: its hash goes back with the request.
async fn restore(s: &Session, mut request: RestoreRequest) -> Outcome<()> {
    let plan = plan(s, &request).await?;
    if s.common.dry_run {
        return s.show(&plan);
    }
    if request.to.is_some() {
        note(plan.people());
        s.confirm_shown(&plan.target).await?;
        request.confirm = Some(plan.target.clone());
    } else {
        super::backup_selector::tell_backup(s, &plan.backup, plan.until).await;
    }
    let Some(done) = s.result(routes::run_restore(&request).with_if_match(&plan.hash)).await?
    else {
        return Ok(());
    };
    s.show(&get(s, done.restore.as_str()).await?)?;
    if let Some(away) = done.away_seconds {
        note(format!("the cluster was unavailable for {}", seconds(away)));
    }
    if let Some(delta) = done.delta {
        note(format!(
            "{} were fetched; {} were already on the disk",
            bytes(delta.fetched_bytes),
            bytes(delta.kept_bytes)
        ));
    }
    done.emptied.iter().for_each(note);
    tell_notes(&done.notes);
    match request.to {
        Some(_) if request.skip_safety_backup => {}
        Some(_) => {
            let undo = format!("mainstay restore undo {}", done.restore);
            note(format!("the replaced data is kept for 3 days; to return to it: {undo}"));
        }
        None => note(format!("next: mainstay cluster credentials {}", plan.target)),
    }
    Ok(())
}

/// What a restore has left out, or found.
pub(super) fn tell_notes(notes: &[String]) {
    for text in notes {
        note(format!("note: {}", clean(&in_local_time(text))));
    }
}

async fn undo(s: &Session, id: &str) -> Outcome<()> {
    let restore = get(s, id).await?;
    let ask = routes::undo_restore(id, &Confirm { confirm: Some(restore.target_cluster.clone()) });
    s.confirm(&ask, &restore.target_cluster).await?;
    let started = Instant::now();
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    let duration = started.elapsed();
    s.show(&UndoReport { restore: get(s, done.restore.as_str()).await?, duration })
}

/// Scripts get the restore that was undone. People see the duration of the undo in place of its
/// times.
#[derive(Serialize)]
struct UndoReport {
    #[serde(flatten)]
    restore: Restore,
    #[serde(skip)]
    duration: Duration,
}

impl Show for UndoReport {
    fn people(&self) -> String {
        card(&[
            ("restore", self.restore.id.clone()),
            ("cluster", self.restore.target_cluster.clone()),
            ("status", status_word(&self.restore.status, self.restore.cancelled)),
            ("duration of the undo", seconds(self.duration.as_secs_f64())),
            ("replaced data kept until", or_dash(self.restore.previous_data_until, local)),
        ])
    }
}

impl Row for Restore {
    const NONE: &'static str = "no restores";
    const HEADER: &'static [&'static str] =
        &["id", "backup", "cluster", "status", "started", "finished", "old data kept until"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.backup.clone(),
            self.target_cluster.clone(),
            status_word(&self.status, self.cancelled)
                + if self.undoes.is_some() { " (undo)" } else { "" },
            local(self.started_at),
            or_dash(self.finished_at, local),
            or_dash(self.previous_data_until, local),
        ]
    }
}

impl Show for Restore {
    fn people(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("backup", self.backup.clone()),
            ("cluster", self.target_cluster.clone()),
            ("status", status_word(&self.status, self.cancelled)),
            ("started", local(self.started_at)),
            (
                "duration",
                or_dash(self.finished_at.map(|t| t.seconds_since(self.started_at)), seconds),
            ),
            ("old data kept until", or_dash(self.previous_data_until, local)),
            ("safety backup", self.safety_backup.clone().unwrap_or_else(|| "-".into())),
        ];
        fields.extend(self.undoes.clone().map(|id| ("undo of", id)));
        fields.extend(self.until.map(|t| ("point in time", local(t))));
        fields.extend(
            self.differences.iter().map(|difference| ("accepted difference", difference.clone())),
        );
        fields.extend(self.error.clone().filter(|_| !self.cancelled).map(|e| ("error", e)));
        card(&fields)
    }
}

impl Show for RestorePlan {
    fn people(&self) -> String {
        let mut fields = vec![
            ("backup", format!("{} from storage {}", self.backup, self.storage)),
            ("target", format!("{} ({})", self.target, self.action.replace('_', " "))),
            ("engine", format!("{} {}", self.engine, self.engine_version)),
            ("data as of", local(self.recovery_point)),
            ("position", self.position.clone().unwrap_or_else(|| "-".into())),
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
                local(earliest),
                local(latest)
            ));
        }
        lines.extend(
            self.gaps
                .iter()
                .map(|g| format!("gap, not available: from {} to {}", local(g.from), local(g.to))),
        );
        lines.extend(self.loses.iter().map(|l| format!("data loss: {}", clean(&in_local_time(l)))));
        lines
            .extend(self.warnings.iter().map(|w| format!("warning: {}", clean(&in_local_time(w)))));
        lines.extend(self.notes.iter().map(|n| format!("note: {}", clean(&in_local_time(n)))));
        lines.push("Steps:".into());
        lines.extend(
            self.steps.iter().enumerate().map(|(i, step)| format!("{:>3}. {}", i + 1, clean(step))),
        );
        lines.join("\n")
    }
}
