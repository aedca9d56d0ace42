//! `mainstay doctor`: the production readiness checks.

use crate::{
    args::doctor::{self, Verb},
    exit::{Exit, Failure, Outcome, catch_done},
    output::{Show, WithLinks, cell, clean, grid, local_time, note, variant_name},
    session::Session,
};
use mainstay_api_types::{
    AcceptFinding, DoctorReport, Finding, FindingObject, FindingState, ReopenFinding, routes,
};
use mainstay_model::{project, text::pluralize};

/// How many objects a row of the table names.
const NAMES_SHOWN: usize = 3;

pub(crate) async fn run(session: &Session, verb: Option<Verb>) -> Outcome<()> {
    match verb {
        None => report(session).await,
        Some(Verb::Accept { finding, reason }) => {
            let subject = describe_finding(&finding);
            let request = routes::accept_finding(&AcceptFinding {
                code: finding.code,
                name: finding.name,
                reason,
            });
            session.send_or_plan(request, &format!("accept {subject}")).await?;
            note(format!("{subject} is accepted"));
            // The finding is accepted, so a report that fails must not fail the command.
            if let Ok(left) = session.get(routes::run_doctor()).await {
                note(counts(&left));
            }
            Ok(())
        }
        Some(Verb::Reopen(finding)) => {
            let subject = describe_finding(&finding);
            let request =
                routes::reopen_finding(&ReopenFinding { code: finding.code, name: finding.name });
            session.send_or_plan(request, &format!("reopen {subject}")).await?;
            note(format!("{subject} is no longer accepted"));
            Ok(())
        }
    }
}

async fn report(session: &Session) -> Outcome<()> {
    let report = session.get(routes::run_doctor()).await?;
    let is_ready = report.ready;
    // A closed pipe, as with `head`, must not change the exit code.
    catch_done(session.show(&WithLinks { value: report, server: session.link_base() }))?;
    if is_ready { Ok(()) } else { Err(Failure::new(Exit::Findings, "")) }
}

fn describe_finding(finding: &doctor::Finding) -> String {
    match &finding.name {
        Some(name) => format!("the finding {} of {name}", finding.code),
        None => format!("the finding {}", finding.code),
    }
}

impl Show for WithLinks<'_, DoctorReport> {
    fn to_text(&self) -> String {
        let findings = &self.value.findings;
        let mut parts = Vec::new();
        if !findings.is_empty() {
            parts.push(grid(&["code", "state", "about", "finding"], findings.iter().map(row)));
        }
        parts.extend(findings.iter().map(|finding| details(finding, self.server)));
        for locks in &self.value.backup_locks {
            parts.push(cell(&format!("project {}: {}", locks.project, locks.detail)));
        }
        parts.push(summary(&self.value));
        parts.join("\n\n")
    }
}

fn row(finding: &Finding) -> Vec<String> {
    let state = if finding.state == FindingState::Unknown {
        "could not check".into()
    } else {
        variant_name(&finding.state)
    };
    let names: Vec<String> =
        finding.objects.iter().take(NAMES_SHOWN).map(|object| label(finding, object)).collect();
    let about = match finding.count.saturating_sub(names.len() as u64) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    };
    vec![finding.code.clone(), state, about, headline(finding)]
}

/// Returns the finding's title. A title states a defect, so a check that could not be made shows
/// the reason in its place.
fn headline(finding: &Finding) -> String {
    if finding.state != FindingState::Unknown {
        return finding.title.clone();
    }
    match finding.objects.as_slice() {
        [only] => format!("Could not check: {}", only.detail),
        _ => "Could not check; the reasons are below".into(),
    }
}

/// Names an object of a finding: a cluster with its project unless that is the default one, the
/// installation by its name, and anything else with its kind.
fn label(finding: &Finding, object: &FindingObject) -> String {
    match (finding.object_kind.as_str(), object.project.as_deref()) {
        ("cluster", Some(project)) if project != project::DEFAULT_NAME => {
            format!("{project}/{}", object.name)
        }
        ("cluster" | "installation", _) => object.name.clone(),
        (kind, _) => format!("{kind} {}", object.name),
    }
}

/// Formats the paragraph about one finding: its remedy, then each object with the command that
/// helps or with who accepted it.
fn details(finding: &Finding, server: &str) -> String {
    let heading = match finding.state.known() {
        Some(FindingState::Open) | None => finding.remedy.as_str(),
        Some(FindingState::Unknown) => "This check could not be made.",
        Some(FindingState::Accepted) => "This finding is accepted.",
    };
    let mut lines = vec![cell(&format!("{}: {heading}", finding.code))];
    for object in &finding.objects {
        lines.push(cell(&format!("  {}: {}", label(finding, object), object.detail)));
        if let Some(accepted) = &object.accepted {
            let reason =
                accepted.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            lines.push(cell(&format!(
                "    accepted by {} at {}{reason}",
                accepted.by,
                local_time(accepted.at)
            )));
        } else if let Some(command) = &object.command {
            lines.push(format!("    {}", clean(command)));
        }
    }
    let more = finding.count.saturating_sub(finding.objects.len() as u64);
    if more > 0 {
        lines.push(format!("  and {more} more"));
    }
    if let Some(path) = &finding.manual_path {
        lines.push(cell(&format!("  manual: {server}{path}")));
    }
    lines.join("\n")
}

fn counts(report: &DoctorReport) -> String {
    let count_in = |state: FindingState| {
        report.findings.iter().filter(|finding| finding.state == state).count()
    };
    // A state of a later version counts as open.
    let not_open = count_in(FindingState::Unknown) + count_in(FindingState::Accepted);
    let open = pluralize(report.findings.len() - not_open, "open finding");
    format!(
        "{open}, {} not checked, {} accepted",
        count_in(FindingState::Unknown),
        count_in(FindingState::Accepted)
    )
}

fn summary(report: &DoctorReport) -> String {
    let mut lines = vec![counts(report)];
    if !report.ready {
        lines.push(
            "to leave a finding as it is: mainstay doctor accept CODE [NAME] --reason TEXT".into(),
        );
    }
    if !report.includes_installation {
        lines.push("hosts and the installation are checked only for administrators".into());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_could_not_be_made_states_no_defect() {
        let host = FindingObject {
            name: "db1".into(),
            project: None,
            detail: "the host does not answer".into(),
            command: None,
            accepted: None,
            actions: vec![],
            times: vec![],
        };
        let mut finding = Finding {
            code: "clock_not_synchronized".into(),
            state: FindingState::Open.into(),
            title: "The clock is not synchronized".into(),
            remedy: String::new(),
            object_kind: "host".into(),
            count: 1,
            objects: vec![host.clone()],
            manual_path: None,
        };
        assert_eq!(row(&finding)[3], finding.title);
        finding.state = FindingState::Unknown.into();
        assert_eq!(row(&finding)[3], "Could not check: the host does not answer");
        finding.objects.push(host);
        assert_eq!(row(&finding)[3], "Could not check; the reasons are below");
    }
}
