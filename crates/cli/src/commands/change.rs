//! `mainstay change list` and `show`, and the option `--before` of restores.

mod rows;
mod undo;

use crate::{
    args::change::{List, Verb},
    exit::{Failure, Outcome},
    input,
    output::{Row, Show, card, clean, grid, local_time, note, or_dash, paragraphs, variant_name},
    session::Session,
};
use mainstay_api_types::{ChangeList, ChangedRow, DataChange, Effect, UndoChange, routes};
use mainstay_model::{Time, change::count};
use serde::Serialize;

const MAX_PAGE: usize = 200;
/// `show --rows` prints this many rows of each table.
const SHOWN_ROWS: usize = 10;

pub(crate) async fn run(session: &Session, verb: Verb) -> Outcome<()> {
    match verb {
        Verb::List(args) => list(session, args).await,
        Verb::Show { change, rows } => show(session, &change, rows).await,
        Verb::Undo(args) => undo::run(session, args).await,
    }
}

/// Returns the point in time and the source cluster of a restore. With `--before`, both are those
/// of that change.
pub(super) async fn restore_source(
    session: &Session,
    backup: Option<&str>,
    before: Option<String>,
    until: Option<String>,
    from_cluster: Option<String>,
) -> Outcome<(Option<String>, Option<String>)> {
    let Some(id) = before else {
        input::check_source(backup, until.as_deref(), from_cluster.as_deref())?;
        return Ok((input::parse_time("--until", until)?, from_cluster));
    };
    let change = session.get(routes::show_change(&id)).await?;
    if from_cluster.is_some_and(|named| named != change.cluster) {
        let cluster = clean(&change.cluster);
        return Err(Failure::usage(format!("the change is one of {cluster}; omit --from-cluster")));
    }
    note(format!("--before: at {}, this change {}", exact_time(change.at), clean(&change.summary)));
    Ok((Some(change.before.to_string()), Some(change.cluster)))
}

/// Formats a time in this machine's zone, to the millisecond.
fn exact_time(time: Time) -> String {
    format!("{}.{:03}", local_time(time), time.micros().rem_euclid(1_000_000) / 1000)
}

async fn list(session: &Session, args: List) -> Outcome<()> {
    let since = input::parse_time_or_age("--since", args.since)?;
    let until = input::parse_time_or_age("--until", args.until)?;
    let is_search = !args.notable && (args.table.is_some() || since.is_some() || until.is_some());
    let has_table = args.table.is_some();
    let notable = args.notable.then(|| "true".to_string());
    let filters = [("table", args.table), ("since", since), ("until", until), ("notable", notable)];
    let limit = args.limit as usize;
    let mut list = ChangeList { items: vec![], next: None, complete_until: None, unread: vec![] };
    loop {
        let size = (limit - list.items.len()).min(MAX_PAGE).to_string();
        let request = routes::list_changes(&args.cluster)
            .with_optional_query(&filters)
            .with_optional_query(&[("limit", Some(size)), ("cursor", list.next)]);
        let page = session.get(request).await?;
        list.items.extend(page.items);
        list.unread.extend(page.unread);
        list = ChangeList { next: page.next, complete_until: page.complete_until, ..list };
        let Some(next) = list.next.as_ref().filter(|_| list.items.len() < limit) else { break };
        if let Ok(micros) = next.parse() {
            note(format!("searched back to {}", local_time(Time(micros))));
        }
    }
    session.show(&list.items)?;
    if list.next.is_some() {
        let narrow = if is_search { ", --notable" } else { "" };
        note(format!("there are older changes; to see them, use --until{narrow} or --limit"));
    }
    list.unread.sort_by_key(|gap| gap.from);
    list.unread.dedup_by_key(|gap| (gap.from, gap.to));
    for gap in &list.unread {
        let (from, to) = (local_time(gap.from), local_time(gap.to));
        note(format!("warning: changes from {from} to {to} may be missing in this list"));
    }
    match list.complete_until {
        Some(until) => note(format!("changes after {} are not archived yet", local_time(until))),
        None => note("no changes are archived yet"),
    }
    match list.items.first() {
        Some(_) => note("next: mainstay change show ID --rows, or mainstay change undo ID"),
        None if has_table => note("no change has a table of this name; check it, or omit --table"),
        None if is_search => {}
        None => note("to search small changes too, add --table NAME or --since TIME"),
    }
    Ok(())
}

#[derive(Serialize)]
struct Details {
    #[serde(flatten)]
    change: DataChange,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<Vec<ChangedRow>>,
}

async fn show(session: &Session, id: &str, with_rows: bool) -> Outcome<()> {
    let change = session.get(routes::show_change(id)).await?;
    let mut rows = None;
    if with_rows && !change.has_rows {
        note(
            "this change has no rows to show; `mainstay restore extract --before` reads its tables",
        );
    } else if with_rows {
        undo::perform(session, id, &UndoChange { count_only: true, old_prefix: None }).await?;
        rows = Some(session.list(routes::list_changed_rows(id)).await?);
    }
    if change.has_rows && !with_rows {
        note("to see the columns, and some rows before and after, add --rows");
    }
    session.show(&Details { change, rows })
}

fn kept_clause(change: &DataChange) -> String {
    let kept = change.kept.filter(|kept| *kept > 0).map(|kept| count(kept, rows::noun(change)));
    kept.map(|kept| format!(", except for {kept} that had to stay")).unwrap_or_default()
}

impl Row for DataChange {
    const EMPTY_MESSAGE: &'static str = "no changes found";
    const HEADER: &'static [&'static str] = &["id", "when", "what"];
    fn cells(&self) -> Vec<String> {
        let undone = self.undone_by.as_ref().map(|_| format!(" (undone{})", kept_clause(self)));
        let undone = undone.unwrap_or_default();
        vec![self.id.clone(), exact_time(self.at), format!("{}{undone}", self.summary)]
    }
}

impl Show for Details {
    fn to_text(&self) -> String {
        let change = &self.change;
        let undo = match (&change.undone_by, &change.cannot_undo) {
            (Some(operation), _) => format!("done by operation {operation}{}", kept_clause(change)),
            (None, Some(reason)) => format!("not possible: {reason}"),
            (None, None) => format!("mainstay change undo {}", change.id),
        };
        let fields = [
            ("id", change.id.clone()),
            ("cluster", change.cluster.clone()),
            ("when", exact_time(change.at)),
            ("what", change.summary.clone()),
            ("undo", undo),
        ];
        let effect = |effect: &Effect| {
            let names = effect.table.iter().chain(&effect.column).cloned();
            vec![
                effect.database.clone().unwrap_or("all".into()),
                or_dash(
                    names.reduce(|table, column| format!("{table}, column {column}")),
                    |name| name,
                ),
                variant_name(&effect.kind),
                or_dash(effect.rows, |rows| rows.to_string()),
            ]
        };
        let header = ["database", "table", "change", "rows"];
        let mut parts = vec![card(&fields), grid(&header, change.effects.iter().map(effect))];
        let rows = self.rows.as_deref().unwrap_or_default();
        for table in rows.chunk_by(|one, other| one.table == other.table) {
            let by_kind = table.chunk_by(|one, other| one.kind == other.kind);
            let shown = by_kind.flat_map(|rows| rows.iter().take(SHOWN_ROWS));
            let lines = String::from_iter(shown.map(|row| format!("\n  {}", rows::describe(row))));
            parts.push(format!("some rows of {}:{lines}", clean(&table[0].table)));
        }
        paragraphs(&parts)
    }
}
