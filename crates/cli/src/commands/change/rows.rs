//! Prints the rows of a change, and writes the kept ones to a file.

use crate::{
    exit::{Failure, Outcome},
    output::{clean, variant_name},
    session::Session,
};
use mainstay_api_types::{ChangedRow, ChangedValue, DataChange, EffectKind, List, routes};
use std::{fs::File, os::unix::fs::OpenOptionsExt, path::Path};

const MAX_COLUMNS: usize = 5;
const MAX_CHARS: usize = 40;

fn short(value: &Option<String>) -> String {
    let value = value.as_deref().unwrap_or("absent");
    let is_cut = value.chars().count() > MAX_CHARS;
    value.chars().take(MAX_CHARS).chain(is_cut.then_some('…')).collect()
}

/// Returns the word for what the change has written.
pub(super) fn noun(change: &DataChange) -> &'static str {
    let has_keys = change.has_rows && change.effects.iter().all(|effect| effect.table.is_none());
    if has_keys { "key" } else { "row" }
}

/// Describes a row in one line: `id 1042: status was 'paid', became 'void', and is 'shipped' now`.
pub(super) fn describe(row: &ChangedRow) -> String {
    let is_update = row.kind == EffectKind::Updated;
    let value = |ChangedValue { column, before, after, now }: &ChangedValue| {
        let mut text = if is_update {
            format!("{column} was {}, became {}", short(before), short(after))
        } else {
            format!("{column} {}", short(&before.clone().or(after.clone())))
        };
        if is_update && now.is_some() {
            text += &format!(", and is {} now", short(now));
        }
        text
    };
    let mut values = Vec::from_iter(row.values.iter().take(MAX_COLUMNS).map(value));
    values.extend((row.values.len() > MAX_COLUMNS).then(|| "…".into()));
    let values = match (is_update, values.is_empty()) {
        (true, _) => values.join("; "),
        (false, true) => variant_name(&row.kind),
        (false, false) => format!("{} ({})", variant_name(&row.kind), values.join(", ")),
    };
    let reason = row.reason.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
    clean(&format!("{}: {values}{reason}", row.key)).replace('\n', " ")
}

pub(super) async fn kept_page(
    session: &Session,
    id: &str,
    limit: usize,
    cursor: Option<String>,
) -> Outcome<List<ChangedRow>> {
    let query =
        [("kept", Some("true".into())), ("limit", Some(limit.to_string())), ("cursor", cursor)];
    session.get(routes::list_changed_rows(id).with_optional_query(&query)).await
}

/// Creates the file for the kept rows, which only its owner can read.
pub(super) fn create_file(path: &Path) -> Outcome<File> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|e| Failure::usage(format!("--kept-file {}: {e}", path.display())))
}

/// Writes one line for each column of each kept row.
pub(super) async fn write_kept(session: &Session, id: &str, file: File) -> Outcome<()> {
    const PAGE_ROWS: usize = 200;
    let failed = |e: csv::Error| Failure::usage(format!("--kept-file was not written: {e}"));
    let mut writer = csv::Writer::from_writer(file);
    let header = ["table", "key", "change", "reason", "column", "before", "after", "now"];
    writer.write_record(header).map_err(failed)?;
    let mut cursor = None;
    loop {
        let page = kept_page(session, id, PAGE_ROWS, cursor).await?;
        for ChangedRow { table, key, kind, values, reason } in &page.items {
            let kind = variant_name(kind);
            let no_value =
                [ChangedValue { column: "".into(), before: None, after: None, now: None }];
            for value in if values.is_empty() { &no_value[..] } else { values } {
                let ChangedValue { column, before, after, now } = value;
                let record = (table, key, &kind, reason, column, before, after, now);
                writer.serialize(record).map_err(failed)?;
            }
        }
        cursor = page.next;
        if cursor.is_none() {
            return writer.flush().map_err(|e| failed(e.into()));
        }
    }
}
