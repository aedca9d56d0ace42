//! Exports the audit log as CSV or JSON.

use crate::handler::Http;
use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use csv::{QuoteStyle, Terminator, WriterBuilder};
use mainstay_api_types as dto;
use mainstay_control::requests::people::audit_log;
use mainstay_model::{Error, Result};

const CSV_HEADER: &str = "at,actor,action,object_kind,object_name,object_id,result,from,detail,\
                          project,id,project_name,actor_id\r\n";

pub(crate) async fn export_audit(http: Http) -> Result<Response> {
    let call = http.call()?;
    let is_json = match call.query.get("format") {
        None | Some("csv") => false,
        Some("json") => true,
        Some(_) => return Err(Error::invalid("format", "expected csv or json")),
    };
    let rows = audit_log::entries_to_export(&call).await?;
    let (kind, name, body) = if is_json {
        ("application/json", "audit.json", serde_json::to_vec_pretty(&rows).unwrap_or_default())
    } else {
        ("text/csv; charset=utf-8", "audit.csv", to_csv(CSV_HEADER, rows.into_iter().map(cells))?)
    };
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers =
        [(header::CONTENT_TYPE, kind.to_string()), (header::CONTENT_DISPOSITION, disposition)];
    Ok((headers, body).into_response())
}

fn cells(entry: dto::AuditEntry) -> [String; 13] {
    [
        entry.at.to_string(),
        entry.actor,
        entry.action,
        entry.object_kind,
        entry.object_name.unwrap_or_default(),
        entry.object_id.unwrap_or_default(),
        entry.result,
        entry.from.unwrap_or_default(),
        entry.detail,
        entry.project.unwrap_or_default(),
        entry.id,
        entry.project_name.unwrap_or_default(),
        entry.actor_id.unwrap_or_default(),
    ]
}

/// Returns `header`, followed by a line for each row.
fn to_csv<const N: usize>(
    header: &str,
    rows: impl Iterator<Item = [String; N]>,
) -> Result<Vec<u8>> {
    let mut writer = WriterBuilder::new()
        .quote_style(QuoteStyle::Always)
        .terminator(Terminator::CRLF)
        .from_writer(Vec::from(header));
    for row in rows {
        writer.write_record(row.map(|text| without_formulas(&text))).map_err(Error::internal)?;
    }
    writer.into_inner().map_err(Error::internal)
}

/// Spreadsheets run cells that start like a formula. An apostrophe makes them text. In many
/// countries a spreadsheet splits at semicolons, so it misses the quotes, and begins a cell after
/// each semicolon and line break in the text.
fn without_formulas(text: &str) -> String {
    let mut cell = String::new();
    for part in text.split_inclusive([';', '\r', '\n']) {
        let start = part.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        if start.starts_with(['=', '+', '-', '@']) {
            cell.push('\'');
        }
        cell.push_str(part);
    }
    cell
}

#[cfg(test)]
mod tests {
    use crate::routes::audit_export::to_csv;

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
            let line = to_csv("", std::iter::once([text.to_string()])).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\r\n"));
        }
    }
}
