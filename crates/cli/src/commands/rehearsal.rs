//! `mainstay rehearsal …`, and how the result of a rehearsal is shown.

use crate::{
    args::rehearsal::Verb,
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, cell, lines, local_time, note, or_dash, paragraphs, seconds, table},
    session::Session,
};
use mainstay_api_types::{
    Rehearsal, RehearsalResult, Rehearsals, RehearsedCluster, SetRehearsalSchedule, routes,
};
use mainstay_drivers::wait::Wait;
use mainstay_model::text::pluralize;
use std::{io::Write, path::Path, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a report may be missing after the rehearsal has stopped waiting or running.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::List => session.get_and_show(routes::list_rehearsals()).await,
        Verb::Show { id, report } => {
            let document = session.get(routes::show_rehearsal_report(&id)).await?;
            let rehearsals = session.get(routes::list_rehearsals()).await?.items;
            // `latest` matches no ID, so it selects the first rehearsal, which is the newest.
            if let Some(rehearsal) = rehearsals
                .iter()
                .find(|rehearsal| rehearsal.id.as_str() == id)
                .or(rehearsals.first())
            {
                session.show(rehearsal)?;
            }
            report.map_or(Ok(()), |file| save_report(&document.markdown, &file))
        }
        Verb::Run => start(session).await,
        Verb::Schedule { every, at } => {
            let body = SetRehearsalSchedule {
                every_days: every,
                first_at: input::parse_time("--at", at)?,
            };
            let request = routes::schedule_rehearsals(&body);
            session.send_and_show(request, "change the schedule of rehearsals").await
        }
    }
}

/// Starts a rehearsal, and polls the list of rehearsals until a new report is at its top.
async fn start(session: &Session) -> Outcome<()> {
    let mut rehearsals =
        session.send_or_plan(routes::start_rehearsal(), "start a rehearsal").await?;
    if session.common.no_wait {
        return session.show(&rehearsals);
    }
    note(
        "the rehearsal is running on the server; if you stop waiting, `mainstay rehearsal show` has its result later",
    );
    let previous = rehearsals.items.first().map(|report| report.id.clone());
    let mut wait = Wait::new(REPORT_TIMEOUT, POLL_INTERVAL);
    loop {
        if let Some(report) =
            rehearsals.items.first().filter(|report| Some(&report.id) != previous.as_ref())
        {
            session.show(report)?;
            return to_outcome(report).map(drop);
        }
        if rehearsals.requested_at.is_some() || rehearsals.started_at.is_some() {
            wait.reset();
        }
        if !wait.tick().await {
            return Err(Failure::new(
                Exit::Failed,
                "the rehearsal has ended without a report; check the server's log, and start it again",
            ));
        }
        rehearsals = session.get(routes::list_rehearsals()).await?;
    }
}

/// Converts the result of a rehearsal to the command's outcome.
pub fn to_outcome(report: &Rehearsal) -> Outcome {
    report.failure().map_or(Ok(Exit::Done), |reason| {
        Err(Failure::new(Exit::Failed, format!("the rehearsal failed: {reason}")))
    })
}

/// Checks that the report's file can be created. A rehearsal may take hours, so this comes first.
pub fn check_report_file(file: &Path) -> Outcome<()> {
    let has_directory = file.parent().is_none_or(|dir| dir.as_os_str().is_empty() || dir.is_dir());
    match (file.exists(), has_directory) {
        (true, _) => Err(Failure::usage(format!(
            "{} already exists, and is not overwritten; choose another file",
            file.display()
        ))),
        (false, false) => {
            Err(Failure::usage(format!("the directory of {} does not exist", file.display())))
        }
        (false, true) => Ok(()),
    }
}

pub fn save_report(markdown: &str, file: &Path) -> Outcome<()> {
    check_report_file(file)?;
    let written = std::fs::File::create_new(file)
        .and_then(|mut opened| opened.write_all(markdown.as_bytes()));
    written.map_err(|e| {
        Failure::new(
            Exit::Failed,
            format!("the report could not be written to {}: {e}", file.display()),
        )
    })?;
    note(format!("the report is in {}", file.display()));
    Ok(())
}

impl Row for RehearsedCluster {
    const EMPTY_MESSAGE: &'static str = "no cluster was restored";
    const HEADER: &'static [&'static str] = &[
        "project",
        "cluster",
        "engine",
        "result",
        "data as of",
        "loss at most",
        "duration",
        "checks",
    ];
    fn cells(&self) -> Vec<String> {
        let names = [&self.project, &self.cluster, &self.engine].map(|name| cell(name));
        let passed = self.checks.iter().filter(|check| check.ok).count();
        let checks = if self.checks.is_empty() {
            "-".into()
        } else {
            format!("{passed} of {} passed", self.checks.len())
        };
        let measured = [
            or_dash(self.data_as_of, local_time),
            or_dash(self.loss_seconds, seconds),
            or_dash(self.seconds, seconds),
            checks,
        ];
        names
            .into_iter()
            .chain([self.result.text(RehearsalResult::as_str).into()])
            .chain(measured)
            .collect()
    }
}

fn verdict(report: &Rehearsal) -> &'static str {
    if report.passed { "passed" } else { "failed" }
}

impl Show for Rehearsal {
    fn to_text(&self) -> String {
        let sentences = |cluster: &RehearsedCluster| {
            cluster
                .reason
                .iter()
                .chain(&cluster.notes)
                .map(|message| format!("{}: {message}", cluster.cluster))
                .collect::<Vec<_>>()
        };
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        let notes = lines(
            self.clusters.iter().flat_map(sentences).chain(warnings).chain(self.error.clone()),
        );
        let end = format!(
            "The rehearsal of {} {} after {}.",
            local_time(self.started_at),
            verdict(self),
            seconds(self.seconds)
        );
        paragraphs(&[table(&self.clusters), notes, end])
    }
}

impl Row for Rehearsal {
    const EMPTY_MESSAGE: &'static str = "no rehearsals yet; run one with `mainstay rehearsal run`";
    const HEADER: &'static [&'static str] =
        &["id", "started", "result", "clusters", "largest loss", "duration"];
    fn cells(&self) -> Vec<String> {
        let tried = self
            .clusters
            .iter()
            .filter(|cluster| cluster.result != RehearsalResult::Skipped)
            .count();
        let passed = self
            .clusters
            .iter()
            .filter(|cluster| cluster.result == RehearsalResult::Passed)
            .count();
        let loss = self.clusters.iter().filter_map(|cluster| cluster.loss_seconds).reduce(f64::max);
        let clusters = format!("{passed} of {tried} passed");
        vec![
            self.id.to_string(),
            local_time(self.started_at),
            verdict(self).into(),
            clusters,
            or_dash(loss, seconds),
            seconds(self.seconds),
        ]
    }
}

impl Show for Rehearsals {
    fn to_text(&self) -> String {
        let schedule = match self.every_days.zip(self.next_at) {
            Some((days, at)) => format!(
                "A rehearsal runs every {}; the next one begins at {}.",
                pluralize(days, "day"),
                local_time(at)
            ),
            None => {
                "No rehearsal is scheduled; to schedule one: mainstay rehearsal schedule monthly"
                    .into()
            }
        };
        let running = self
            .requested_at
            .map(|at| format!("A rehearsal has been running since {}.", local_time(at)));
        paragraphs(&[table(&self.items), lines(running.into_iter().chain([schedule]))])
    }
}
