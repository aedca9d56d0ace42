//! `mainstay change undo`: counts what the undo would do, asks, and does it.

use super::rows;
use crate::{
    args::change::Undo,
    exit::{Failure, Outcome},
    follow,
    output::{Show, clean, note},
    session::{Session, ask_yes_no},
};
use mainstay_api_types::{ChangedRow, UndoChange, UndoneRows, output::ChangeUndone, routes};
use mainstay_model::change::count;
use serde::Serialize;

/// This many of the kept rows are printed.
const SHOWN_ROWS: usize = 10;

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    result: ChangeUndone,
    /// The first of the kept rows.
    kept_rows: Vec<ChangedRow>,
    #[serde(skip)]
    noun: &'static str,
    #[serde(skip)]
    cluster: String,
}

impl Report {
    fn total(&self, number: fn(&UndoneRows) -> u64) -> u64 {
        self.result.tables.iter().map(number).sum()
    }

    fn written(&self) -> u64 {
        self.total(|table| table.restored + table.reverted + table.removed)
    }
}

pub(super) async fn run(session: &Session, args: Undo) -> Outcome<()> {
    if session.common.no_wait && (!session.common.yes || args.kept_file.is_some()) {
        return Err(Failure::usage("--no-wait needs --yes, and cannot write --kept-file"));
    }
    let file = args.kept_file.as_deref().map(rows::create_file).transpose()?;
    let report = ask_and_undo(session, &args).await;
    if let (Err(_), Some(path)) = (&report, &args.kept_file) {
        std::fs::remove_file(path).ok();
    }
    let report = report?;
    session.show(&report)?;
    let kept = report.total(|table| table.kept);
    match file {
        Some(file) if kept > 0 => rows::write_kept(session, &args.change, file).await?,
        None if kept > SHOWN_ROWS as u64 => note(format!(
            "for all that stay: mainstay change undo {} --dry-run --kept-file FILE",
            report.result.change
        )),
        _ => {}
    }
    advise_on_old_values(&report, &args);
    Ok(())
}

/// Says how to get the old values of the rows or keys that stay.
fn advise_on_old_values(report: &Report, args: &Undo) {
    if report.total(|table| table.kept) == 0 || args.old_prefix.is_some() {
        return;
    }
    let ChangeUndone { change, undone, .. } = &report.result;
    note(if report.noun == "row" {
        let cluster = clean(&report.cluster);
        format!(
            "for the old values of the kept rows: mainstay restore extract --before {change} --table TABLE --as NAME --to {cluster}"
        )
    } else if *undone && report.written() > 0 {
        format!(
            "for the old values of the kept keys: mainstay restore run --before {change} --new NAME"
        )
    } else {
        "to also get the old values of the kept keys, under other names, add --old-prefix old:"
            .into()
    });
}

async fn ask_and_undo(session: &Session, args: &Undo) -> Outcome<Report> {
    let id = &args.change;
    let change = session.get(routes::show_change(id)).await?;
    let report = async |result: ChangeUndone| -> Outcome<Report> {
        let has_kept = result.tables.iter().any(|table| table.kept > 0);
        let kept_rows = match has_kept {
            true => rows::kept_page(session, id, SHOWN_ROWS, None).await?.items,
            false => vec![],
        };
        Ok(Report { result, kept_rows, noun: rows::noun(&change), cluster: change.cluster.clone() })
    };
    let undo = UndoChange { count_only: false, old_prefix: args.old_prefix.clone() };
    let count = UndoChange { count_only: true, ..undo.clone() };
    let request = routes::undo_change(id, &undo);
    if session.is_dry_run() && change.has_rows {
        return report(perform(session, id, &count).await?).await;
    }
    session.plan_if_dry_run(&request).await?;
    if !session.common.yes {
        // The plan refuses what cannot be undone before anything is restored for it.
        session.plan(&request).await?.summary.iter().take(1).for_each(|line| note(clean(line)));
        if change.has_rows {
            let counted = report(perform(session, id, &count).await?).await?;
            if counted.written() == 0 {
                return Ok(counted);
            }
            counted.to_text().lines().for_each(note);
            advise_on_old_values(&counted, args);
        }
        if !ask_yes_no("Undo?").await? {
            return Err(Failure::usage(
                "nothing was undone; to undo without a question, repeat the command with --yes",
            ));
        }
    }
    let started = session.send(&request).await?;
    report(session.wait_for_operation(started).await?.result()?).await
}

pub(super) async fn perform(
    session: &Session,
    id: &str,
    body: &UndoChange,
) -> Outcome<ChangeUndone> {
    let started = session.send(&routes::undo_change(id, body)).await?;
    session.track_operation(&started.id);
    Ok(follow::until_succeeded(&session.client, started).await?.result()?)
}

impl Show for Report {
    fn to_text(&self) -> String {
        let [restore, revert, delete, keep] = match self.result.undone {
            true => ["restored", "reverted", "deleted", "kept"],
            false => ["will restore", "will revert", "will delete", "will keep"],
        };
        let mut lines = vec![];
        for table in &self.result.tables {
            let columns = format!(" ({})", table.columns.join(", "));
            let clauses = [
                (restore, table.restored, ""),
                (revert, table.reverted, columns.as_str()),
                (delete, table.removed, " that the change inserted"),
                ("found", table.unchanged, " as before the change"),
                (keep, table.kept, " as now"),
            ];
            let clauses = clauses.into_iter().filter(|(_, number, _)| *number > 0);
            let clauses =
                clauses.map(|(verb, n, rest)| format!("{verb} {}{rest}", count(n, self.noun)));
            let summary = clauses.reduce(|one, other| format!("{one}; {other}"));
            let summary = summary.unwrap_or(format!("{restore} {}", count(0, self.noun)));
            lines.push(clean(&format!("{}: {summary}", table.name)));
            let kept = Vec::from_iter(self.kept_rows.iter().filter(|row| row.table == table.name));
            lines.extend(kept.iter().map(|row| format!("  {}", rows::describe(row))));
            lines.extend((table.kept > kept.len() as u64).then(|| "  …".into()));
        }
        lines.extend(self.result.notes.iter().map(|text| format!("note: {}", clean(text))));
        if self.written() == 0 && self.total(|t| t.kept + t.unchanged) > 0 || lines.is_empty() {
            lines.push(match self.total(|table| table.kept) {
                0 => "nothing is left to undo".into(),
                _ => format!("no {} can be set back", self.noun),
            });
        }
        lines.join("\n")
    }
}
