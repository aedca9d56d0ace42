//! Reads and verifies the audit log.

use crate::requests::{
    call::{Call, list},
    people::projects,
};
use mainstay_api_types as dto;
use mainstay_model::{AuditEntry, AuditResult, ClusterId, Error, Result, project::Project};
use mainstay_store::{
    Paging,
    audit::{self, AuditFilter, ObjectFilter},
};
use std::collections::BTreeMap;

/// Maximum number of entries in an export. Larger ones must be split with `since` and `until`.
const MAX_ENTRIES: usize = 50_000;

pub async fn list_audit(call: Call) -> Result<dto::List<dto::AuditEntry>> {
    let filter = filter(&call)?;
    let paging = call.query.paging()?;
    let entries = audit::list(&mut *call.app.store.read().await?, &filter, &paging).await?;
    let projects = projects::list(&call.app).await?;
    Ok(list(entries, |entry| view(entry, &projects)))
}

pub async fn verify_audit(call: Call) -> Result<dto::AuditVerified> {
    let rows = audit::verify(&mut *call.app.store.read().await?).await?;
    Ok(dto::AuditVerified { rows })
}

/// All entries that match the query, newest first.
pub async fn entries_to_export(call: &Call) -> Result<Vec<dto::AuditEntry>> {
    let filter = filter(call)?;
    let projects = projects::list(&call.app).await?;
    let mut conn = call.app.store.read().await?;
    let mut rows = Vec::new();
    let mut cursor = None;
    loop {
        let page = audit::list(&mut conn, &filter, &Paging::new(Some(500), cursor.take())?).await?;
        rows.extend(page.items.into_iter().map(|entry| view(entry, &projects)));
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

/// Builds the filter from the query parameters.
fn filter(call: &Call) -> Result<AuditFilter> {
    let query = &call.query;
    // An administrator also sees entries without a project.
    let project = if call.actor.administrator && query.get("project").is_none() {
        None
    } else {
        Some(call.project.id.clone())
    };
    let no_address = |_| Error::invalid("from", "expected an IP address such as 203.0.113.5");
    Ok(AuditFilter {
        project,
        actor: query.get("actor").map(String::from),
        action: query.get("action").map(String::from),
        object: query.get("object").map(object_filter),
        result: query.word::<AuditResult>("result")?,
        from: query.get("from").map(|t| t.parse().map_err(no_address)).transpose()?,
        since: query.time("since", call.app.now())?,
        until: query.time("until", call.app.now())?,
        ..AuditFilter::default()
    })
}

fn object_filter(name_or_id: &str) -> ObjectFilter {
    match ClusterId::parse(name_or_id) {
        Some(id) => ObjectFilter::Cluster(id),
        None => ObjectFilter::Named(name_or_id.trim().into()),
    }
}

fn view(entry: AuditEntry, projects: &[Project]) -> dto::AuditEntry {
    let project = projects.iter().find(|project| Some(&project.id) == entry.project.as_ref());
    dto::AuditEntry {
        id: entry.id.to_string(),
        at: entry.at,
        actor: entry.actor,
        actor_id: entry.actor_id,
        action: entry.action,
        project: entry.project.map(|p| p.to_string()),
        project_name: project.map(|project| project.name.to_string()),
        object_kind: entry.object_kind,
        object_id: entry.object_id,
        object_name: entry.object_name,
        result: entry.result.as_str().into(),
        from: entry.from,
        detail: in_words(&entry.detail),
        detail_parts: detail_parts(&entry.detail),
        changes: entry.detail["asked"]
            .as_object()
            .map(|asked| asked.clone().into_iter().collect())
            .unwrap_or_default(),
    }
}

/// The details of an audit log entry as text, such as `operation op_…; asked {"replicas":1}`.
fn in_words(detail: &serde_json::Value) -> String {
    let Some(parts) = detail.as_object() else { return String::new() };
    let part = |(name, value): (&String, &serde_json::Value)| match (name.as_str(), value.as_str())
    {
        // The message and the name of the object already say this.
        ("code" | "cluster", _) => None,
        ("message", Some(text)) => Some(text.to_string()),
        (_, Some(text)) => Some(format!("{name} {text}")),
        (_, None) => Some(format!("{name} {value}")),
    };
    // The error message comes first, as it is most important.
    let (messages, others): (Vec<_>, Vec<_>) =
        parts.iter().partition(|(name, _)| *name == "message");
    messages.into_iter().chain(others).filter_map(part).collect::<Vec<_>>().join("; ")
}

/// The parts that [`in_words`] joins, by name.
fn detail_parts(detail: &serde_json::Value) -> BTreeMap<String, serde_json::Value> {
    let parts = detail.as_object().into_iter().flatten();
    let shown = parts.filter(|(name, _)| !matches!(name.as_str(), "code" | "cluster"));
    shown.map(|(name, value)| (name.clone(), value.clone())).collect()
}
