//! `mainstay rehearsal …`, and how the result of a rehearsal is shown.

use crate::{
    args::rehearsal::Verb,
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, cell, lines, local, note, or_dash, paragraphs, seconds, table},
    session::Session,
};
use mainstay_api_types::{
    Rehearsal, RehearsalResult, Rehearsals, RehearsedCluster, SetRehearsalSchedule, routes,
};
use mainstay_model::text::pluralize;
use std::{io::Write, path::Path, time::Duration};

const POLL: Duration = Duration::from_secs(1);

pub(super) async fn run(s: &Session, verb: Verb) -> Outcome {
    match verb {
        Verb::List => s.show(&s.get(routes::list_rehearsals()).await?)?,
        Verb::Show { id, report } => {
            let document = s.get(routes::show_rehearsal_report(&id)).await?;
            let all = s.get(routes::list_rehearsals()).await?.items;
            if let Some(found) = all.iter().find(|found| found.id.as_str() == id).or(all.first()) {
                s.show(found)?;
            }
            report.map_or(Ok(()), |file| save(&document.markdown, &file))?;
        }
        Verb::Run => return start(s).await,
        Verb::Schedule { every, at } => {
            let body =
                SetRehearsalSchedule { every_days: every, first_at: input::moment("--at", at)? };
            if let Some(all) = s
                .at_once(routes::schedule_rehearsals(&body), "change the schedule of rehearsals")
                .await?
            {
                s.show(&all)?;
            }
        }
    }
    Ok(Exit::Done)
}

async fn start(s: &Session) -> Outcome {
    let Some(mut all) = s.at_once(routes::start_rehearsal(), "start a rehearsal").await? else {
        return Ok(Exit::Done);
    };
    if s.common.no_wait {
        return s.show(&all).map(|()| Exit::Done);
    }
    note(
        "the rehearsal is running on the server; if you stop waiting, `mainstay rehearsal show` has its result later",
    );
    let previous = all.items.first().map(|report| report.id.clone());
    loop {
        if let Some(report) =
            all.items.first().filter(|report| Some(&report.id) != previous.as_ref())
        {
            return s.show(report).and_then(|()| exit(report));
        }
        tokio::time::sleep(POLL).await;
        all = s.get(routes::list_rehearsals()).await?;
    }
}

pub fn exit(report: &Rehearsal) -> Outcome {
    report.failure().map_or(Ok(Exit::Done), |why| {
        Err(Failure::new(Exit::Failed, format!("the rehearsal failed: {why}")))
    })
}

/// A rehearsal may take hours, so the file is checked before.
pub fn refuse_file(file: &Path) -> Outcome<()> {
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

pub fn save(markdown: &str, file: &Path) -> Outcome<()> {
    refuse_file(file)?;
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
    const NONE: &'static str = "no cluster was restored";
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
            or_dash(self.data_as_of, local),
            or_dash(self.loss_seconds, seconds),
            or_dash(self.seconds, seconds),
            checks,
        ];
        names.into_iter().chain([self.result.as_str().into()]).chain(measured).collect()
    }
}

fn verdict(report: &Rehearsal) -> &'static str {
    if report.passed { "passed" } else { "failed" }
}

impl Show for Rehearsal {
    fn people(&self) -> String {
        let sentences = |cluster: &RehearsedCluster| {
            cluster
                .reason
                .iter()
                .chain(&cluster.notes)
                .map(|sentence| format!("{}: {sentence}", cluster.cluster))
                .collect::<Vec<_>>()
        };
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        let notes = lines(
            self.clusters.iter().flat_map(sentences).chain(warnings).chain(self.error.clone()),
        );
        let end = format!(
            "The rehearsal of {} {} after {}.",
            local(self.started_at),
            verdict(self),
            seconds(self.seconds)
        );
        paragraphs(&[table(&self.clusters), notes, end])
    }
}

impl Row for Rehearsal {
    const NONE: &'static str = "no rehearsals yet; run one with `mainstay rehearsal run`";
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
            local(self.started_at),
            verdict(self).into(),
            clusters,
            or_dash(loss, seconds),
            seconds(self.seconds),
        ]
    }
}

impl Show for Rehearsals {
    fn people(&self) -> String {
        let schedule = match self.every_days.zip(self.next_at) {
            Some((days, at)) => format!(
                "A rehearsal runs every {}; the next one begins at {}.",
                pluralize(days, "day"),
                local(at)
            ),
            None => {
                "No rehearsal is scheduled; to schedule one: mainstay rehearsal schedule monthly"
                    .into()
            }
        };
        let running = self
            .requested_at
            .map(|at| format!("A rehearsal has been running since {}.", local(at)));
        paragraphs(&[table(&self.items), lines(running.into_iter().chain([schedule]))])
    }
}
