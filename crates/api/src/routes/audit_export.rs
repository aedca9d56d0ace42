//! Exports the audit log as CSV or JSON.

use crate::handler::Http;
use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::audit_log;
use mainstay_model::{Error, Result};

pub(crate) async fn export_audit(http: Http) -> Result<Response> {
    let call = http.call()?;
    let is_json = match call.query.get("format") {
        None | Some("csv") => false,
        Some("json") => true,
        Some(_) => return Err(Error::invalid("format", "expected csv or json")),
    };
    let rows = audit_log::entries_to_export(&call).await?;
    let (kind, name, body) = if is_json {
        ("application/json", "audit.json", serde_json::to_string_pretty(&rows).unwrap_or_default())
    } else {
        ("text/csv; charset=utf-8", "audit.csv", to_csv(&rows))
    };
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers =
        [(header::CONTENT_TYPE, kind.to_string()), (header::CONTENT_DISPOSITION, disposition)];
    Ok((headers, body).into_response())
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
