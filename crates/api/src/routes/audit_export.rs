//! The handler that exports the audit log as CSV or JSON.

use crate::{auth::Caller, body::Query, problem::Answer, shared::ApiState, views};
use axum::{
    Extension,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::projects;
use mainstay_model::{AuditResult, ClusterId, Error, Result};
use mainstay_store::{
    Paging,
    audit::{self, AuditFilter, ObjectFilter},
};

/// Builds the filter from the query parameters. The list of entries uses it too.
pub(crate) fn filter(shared: &ApiState, caller: &Caller, query: &Query) -> Result<AuditFilter> {
    // An administrator also sees entries without a project.
    let project = if caller.actor.administrator && query.get("project").is_none() {
        None
    } else {
        Some(caller.project.id.clone())
    };
    let no_address = |_| Error::invalid("from", "expected an IP address such as 203.0.113.5");
    Ok(AuditFilter {
        project,
        actor: query.get("actor").map(String::from),
        action: query.get("action").map(String::from),
        object: query.get("object").map(object_filter),
        result: query.word::<AuditResult>("result")?,
        from: query.get("from").map(|t| t.parse().map_err(no_address)).transpose()?,
        since: query.time("since", shared.app.now())?,
        until: query.time("until", shared.app.now())?,
        ..AuditFilter::default()
    })
}

fn object_filter(name_or_id: &str) -> ObjectFilter {
    match ClusterId::parse(name_or_id) {
        Some(id) => ObjectFilter::Cluster(id),
        None => ObjectFilter::Named(name_or_id.trim().into()),
    }
}

/// Maximum number of entries. Larger exports must be split with `since` and `until`.
const MAX_ENTRIES: usize = 50_000;

pub(crate) async fn export(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let format = match query.get("format") {
        None | Some("csv") => Format::Csv,
        Some("json") => Format::Json,
        Some(_) => return Err(Error::invalid("format", "expected csv or json").into()),
    };
    let rows = load_entries(&shared, &caller, &query).await?;
    Ok(format.file(&rows))
}

/// Entries, newest first.
async fn load_entries(
    shared: &ApiState,
    caller: &Caller,
    query: &Query,
) -> Result<Vec<dto::AuditEntry>> {
    let filter = filter(shared, caller, query)?;
    let projects = projects::list(&shared.app).await?;
    let mut conn = shared.app.store.read().await?;
    let mut rows = Vec::new();
    let mut cursor = None;
    loop {
        let page = audit::list(&mut conn, &filter, &Paging::new(Some(500), cursor.take())?).await?;
        rows.extend(page.items.into_iter().map(|entry| views::audit(entry, &projects)));
        if rows.len() > MAX_ENTRIES {
            return Err(Error::invalid(
                "since",
                format!(
                    "more than {MAX_ENTRIES} entries match; select a smaller period with since and until"
                ),
            ));
        }
        match page.next {
            Some(next) => cursor = Some(next),
            None => return Ok(rows),
        }
    }
}

enum Format {
    Csv,
    Json,
}

impl Format {
    fn file(&self, rows: &[dto::AuditEntry]) -> Response {
        let (kind, name, body) = match self {
            Format::Csv => ("text/csv; charset=utf-8", "audit.csv", to_csv(rows)),
            Format::Json => (
                "application/json",
                "audit.json",
                serde_json::to_string_pretty(rows).unwrap_or_default(),
            ),
        };
        let disposition = format!("attachment; filename=\"{name}\"");
        (
            [(header::CONTENT_TYPE, kind.to_string()), (header::CONTENT_DISPOSITION, disposition)],
            body,
        )
            .into_response()
    }
}

fn to_csv(rows: &[dto::AuditEntry]) -> String {
    let mut output = String::from(
        "at,actor,action,object_kind,object_name,object_id,result,from,detail,project,id,\
         project_name,actor_id\r\n",
    );
    for entry in rows {
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        let at = entry.at.to_string();
        let name = or_empty(&entry.object_name);
        let id = or_empty(&entry.object_id);
        let from = or_empty(&entry.from);
        let project = or_empty(&entry.project);
        let project_name = or_empty(&entry.project_name);
        let actor_id = or_empty(&entry.actor_id);
        let cells = [
            &at,
            &entry.actor,
            &entry.action,
            &entry.object_kind,
            &name,
            &id,
            &entry.result,
            &from,
            &entry.detail,
            &project,
            &entry.id,
            &project_name,
            &actor_id,
        ];
        output.push_str(&cells.map(|text| csv_cell(text)).join(","));
        output.push_str("\r\n");
    }
    output
}

/// Spreadsheets run cells that start like a formula. An apostrophe makes them text. In many
/// countries a spreadsheet splits at semicolons, so it misses the quotes, and begins a cell after
/// each semicolon and line break in the text.
fn csv_cell(text: &str) -> String {
    let mut cell = String::new();
    for part in text.split_inclusive([';', '\r', '\n']) {
        let start = part.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        if start.starts_with(['=', '+', '-', '@']) {
            cell.push('\'');
        }
        cell.push_str(part);
    }
    format!("\"{}\"", cell.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use crate::routes::audit_export::csv_cell;

    #[test]
    fn what_looks_like_a_formula_is_text() {
        for (text, expected) in [
            ("plain", "\"plain\""),
            ("a \"b\", c\nd", "\"a \"\"b\"\", c\nd\""),
            ("=cmd|'/c calc'!A1", "\"'=cmd|'/c calc'!A1\""),
            ("+1", "\"'+1\""),
            ("-1", "\"'-1\""),
            ("@SUM(A1)", "\"'@SUM(A1)\""),
            (" =1", "\"' =1\""),
            ("\t=1", "\"'\t=1\""),
            ("a;=1;b; c", "\"a;'=1;b; c\""),
            ("a;\"=1", "\"a;'\"\"=1\""),
            ("a\r\n@b", "\"a\r\n'@b\""),
        ] {
            assert_eq!(csv_cell(text), expected);
        }
    }
}
