//! `mainstay audit …`

use crate::{
    args::audit::{AuditFilters, AuditVerb},
    exit::{Exit, Failure, Outcome},
    input,
    output::{Row, Show, local_time, note},
    session::Session,
};
use futures::StreamExt;
use mainstay_api_types::{AuditEntry, AuditVerified, routes};
use std::path::Path;

pub(crate) async fn run(session: &Session, verb: AuditVerb) -> Outcome {
    match verb {
        AuditVerb::List(filters) => session.show(
            &session.list(routes::list_audit().with_query(&query(&parse_times(filters)?))).await?,
        )?,
        AuditVerb::Export { file, format, filters } => {
            export(session, &file, &format, &parse_times(filters)?).await?
        }
        AuditVerb::Verify => {
            if let Some(verified) =
                session.send_or_describe(routes::verify_audit(), "verify the audit log").await?
            {
                session.show(&verified)?;
            }
        }
    }
    Ok(Exit::Done)
}

/// Converts `--since` and `--until` to the API's format.
fn parse_times(filters: AuditFilters) -> Outcome<AuditFilters> {
    Ok(AuditFilters {
        since: input::parse_time_or_age("--since", filters.since)?,
        until: input::parse_time_or_age("--until", filters.until)?,
        ..filters
    })
}

fn query(filters: &AuditFilters) -> Vec<(&str, &str)> {
    let pairs = [
        ("actor", &filters.actor),
        ("action", &filters.action),
        ("object", &filters.object),
        ("result", &filters.result),
        ("from", &filters.from),
        ("since", &filters.since),
        ("until", &filters.until),
    ];
    pairs.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))).collect()
}

async fn export(
    session: &Session,
    file: &Path,
    format: &str,
    filters: &AuditFilters,
) -> Outcome<()> {
    if file.exists() && !session.common.yes {
        return Err(Failure::usage(format!(
            "{} already exists; use --yes to replace it",
            file.display()
        )));
    }
    if session.is_dry_run() {
        note(format!("would write the audit log to {}", file.display()));
        return Ok(());
    }
    let query = [query(filters), vec![("format", format)]].concat();
    let (mut stream, ..) = session
        .check_reply(session.client.download(&routes::export_audit().with_query(&query)).await)?;
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next().await {
        bytes.extend_from_slice(&chunk?);
    }
    // `write_secret` syncs the file's directory, so a bare file name needs `./` before it.
    crate::data_dir::write_secret(&Path::new(".").join(file), &bytes)
        .map_err(|e| e.context(file.display()))?;
    note(format!("wrote {} bytes to {}", bytes.len(), file.display()));
    Ok(())
}

impl Row for AuditEntry {
    const EMPTY_MESSAGE: &'static str = "no entries";
    const HEADER: &'static [&'static str] =
        &["time", "actor", "from", "action", "project", "object", "result", "detail"];
    fn cells(&self) -> Vec<String> {
        let object = self
            .object_name
            .as_ref()
            .or(self.object_id.as_ref())
            .map_or(self.object_kind.clone(), |name| format!("{} {name}", self.object_kind));
        // Tokens can share a name.
        let actor = match &self.actor_id {
            Some(id) if self.actor.starts_with("token:") => format!("{} ({id})", self.actor),
            _ => self.actor.clone(),
        };
        vec![
            local_time(self.at),
            actor,
            self.from.clone().unwrap_or_else(|| "-".into()),
            self.action.clone(),
            self.project_name.clone().unwrap_or_else(|| "-".into()),
            object,
            self.result.clone(),
            self.detail.clone(),
        ]
    }
}

impl Show for AuditVerified {
    fn to_text(&self) -> String {
        format!("all {} entries of the audit log are unchanged", self.rows)
    }
}
