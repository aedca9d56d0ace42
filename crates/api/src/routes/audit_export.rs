//! Export of the audit log.

use crate::{auth::Caller, body::Query, problem::Answer, shared::ApiState, views};
use axum::{
    Extension,
    extract::State,
    http::header,
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::{requests::clusters, services::storages};
use mainstay_model::{AuditResult, Error, Result};
use mainstay_store::{
    Paging,
    audit::{self, AuditFilter, ObjectFilter},
};

pub(crate) async fn filter(s: &ApiState, c: &Caller, q: &Query) -> Result<AuditFilter> {
    // An administrator also sees entries without a project.
    let project = if c.actor.administrator && q.get("project").is_none() {
        None
    } else {
        Some(c.project.id.clone())
    };
    let object = match q.get("object") {
        Some(named) => Some(object(s, c, named).await),
        None => None,
    };
    let no_address = |_| Error::invalid("from", "expected an IP address such as 203.0.113.5");
    Ok(AuditFilter {
        project,
        actor: q.get("actor").map(String::from),
        action: q.get("action").map(String::from),
        object,
        result: q.word::<AuditResult>("result")?,
        from: q.get("from").map(|t| t.parse().map_err(no_address)).transpose()?,
        since: q.time("since", s.app.now())?,
        until: q.time("until", s.app.now())?,
        ..AuditFilter::default()
    })
}

/// Entries have IDs, but users enter names. If there is no such object, the text is compared as it
/// is.
async fn object(s: &ApiState, c: &Caller, named: &str) -> ObjectFilter {
    if let Ok(cluster) = clusters::resolve(&s.app, &c.project.id, named).await {
        return ObjectFilter::Cluster(cluster.id);
    }
    ObjectFilter::Id(
        storages::resolve(&s.app, &c.project.id, named)
            .await
            .map_or_else(|_| named.into(), |row| row.id.to_string()),
    )
}

/// Maximum number of entries. Larger exports must be split with `since` and `until`.
const MOST: usize = 50_000;

pub(crate) async fn export(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let format = match q.get("format") {
        None | Some("csv") => Format::Csv,
        Some("json") => Format::Json,
        Some(_) => return Err(Error::invalid("format", "expected csv or json").into()),
    };
    let rows = rows(&s, &c, &q).await?;
    Ok(format.file(&rows))
}

/// Entries, newest first.
async fn rows(s: &ApiState, c: &Caller, q: &Query) -> Result<Vec<dto::AuditEntry>> {
    let filter = filter(s, c, q).await?;
    let mut conn = s.app.store.read().await?;
    let mut rows = Vec::new();
    let mut cursor = None;
    loop {
        let page = audit::list(&mut conn, &filter, &Paging::new(Some(500), cursor.take())?).await?;
        rows.extend(page.items.into_iter().map(views::audit));
        if rows.len() > MOST {
            return Err(Error::invalid(
                "since",
                format!(
                    "more than {MOST} entries match; select a smaller period with since and until"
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
            Format::Csv => ("text/csv; charset=utf-8", "audit.csv", csv(rows)),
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

fn csv(rows: &[dto::AuditEntry]) -> String {
    let mut out = String::from(
        "at,actor,action,object_kind,object_name,object_id,result,from,detail,project,id\r\n",
    );
    for r in rows {
        let opt = |text: &Option<String>| text.clone().unwrap_or_default();
        let at = r.at.to_string();
        let name = opt(&r.object_name);
        let id = opt(&r.object_id);
        let from = opt(&r.from);
        let project = opt(&r.project);
        let cells = [
            &at,
            &r.actor,
            &r.action,
            &r.object_kind,
            &name,
            &id,
            &r.result,
            &from,
            &r.detail,
            &project,
            &r.id,
        ];
        out.push_str(&cells.map(|text| cell(text)).join(","));
        out.push_str("\r\n");
    }
    out
}

/// Spreadsheets run cells that start like a formula. An apostrophe makes them text.
fn cell(text: &str) -> String {
    let formula =
        text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r', '\n']);
    let guard = if formula { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use crate::routes::audit_export::cell;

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
        ] {
            assert_eq!(cell(text), expected);
        }
    }
}
