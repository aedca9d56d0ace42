//! `mainstay audit …`

use crate::{
    args::audit::{AuditFilters, AuditVerb},
    exit::Outcome,
    input,
    output::{Row, Show, local_time, note, text_or_dash},
    session::Session,
};
use mainstay_api_types::{
    AuditEntry, AuditVerified,
    request::{Download, Request},
    routes,
};
use std::path::Path;

pub(crate) async fn run(session: &Session, verb: AuditVerb) -> Outcome<()> {
    match verb {
        AuditVerb::List(filters) => {
            let query = to_query(filters)?;
            session.list_and_show(routes::list_audit().with_optional_query(&query)).await
        }
        AuditVerb::Export { file, format, filters } => {
            let request = routes::export_audit().with_optional_query(&to_query(filters)?);
            export(session, request.with_query(&[("format", &format)]), &file).await
        }
        AuditVerb::Verify => {
            let request = routes::verify_audit();
            session.show(&session.send_or_describe(request, "verify the audit log").await?)
        }
    }
}

fn to_query(filters: AuditFilters) -> Outcome<Vec<(&'static str, Option<String>)>> {
    Ok(vec![
        ("actor", filters.actor),
        ("action", filters.action),
        ("object", filters.object),
        ("result", filters.result),
        ("from", filters.from),
        ("since", input::parse_time_or_age("--since", filters.since)?),
        ("until", input::parse_time_or_age("--until", filters.until)?),
    ])
}

async fn export(session: &Session, request: Request<Download>, file: &Path) -> Outcome<()> {
    super::download::refuse_existing(session, file)?;
    if session.is_dry_run() {
        note(format!("would write the audit log to {}", file.display()));
        return Ok(());
    }
    let bytes = session.download(&request).await?;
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
            text_or_dash(&self.from),
            self.action.clone(),
            text_or_dash(&self.project_name),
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
