//! `mainstay doctor`: the findings that a caller may see, and accepting one on purpose.
//!
//! Facts are the input of the doctor's checks: plain data that is read once, so that the checks
//! themselves do no I/O.

mod backup_locks;
mod clusters;
mod installation;
mod projects;
mod upgrade;

pub use installation::control_plane_kit_facts;
pub use projects::project_kit_facts;

use crate::{
    Actor, App,
    plan::monitoring::doctor::{
        self as planner, Acceptance, DoctorFinding, INSTALLATION, Object, State, acceptance_key,
        checks::{CHECKS, Check, Test},
        facts::DoctorFacts,
    },
    requests::{self, call::Call},
    services::{clusters::topology::cached_clusters, hosts},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, ClusterId, Error, HostId, Message, ProjectId, Result,
    error::{closest_name, sanitize},
    manual,
};
use mainstay_store as store;
use std::collections::HashSet;

/// The prefix of the stored acceptances.
const ACCEPTANCE_KEY_PREFIX: &str = "doctor_accepted/";
const MAX_REASON_CHARS: usize = 500;

/// One check on one object.
struct Target {
    check: &'static Check,
    id: String,
    name: String,
}

/// Findings about hosts and the installation are only for administrators.
pub async fn run_doctor(call: Call) -> Result<dto::DoctorReport> {
    let app = &call.app;
    // The API has resolved `?project` to the caller's project. Without it, all are checked.
    let only = call.query.get("project").map(|_| &call.project.id);
    let accepted = accepted_keys(app).await?;
    let mut findings =
        with_facts(app, &call.actor, only, |facts| planner::examine(facts, &accepted)).await?;
    add_acceptances(app, &mut findings).await?;
    let backup_locks = backup_locks::examine(app, &call.actor, only).await?;
    Ok(dto::DoctorReport {
        ready: findings.iter().all(|finding| finding.state == State::Accepted),
        includes_installation: call.actor.administrator,
        findings: findings.into_iter().map(finding_view).collect(),
        backup_locks,
    })
}

fn finding_view(source: DoctorFinding) -> dto::Finding {
    let state = match source.state {
        State::Open => dto::FindingState::Open,
        State::Unknown => dto::FindingState::Unknown,
        State::Accepted => dto::FindingState::Accepted,
    };
    dto::Finding {
        code: source.check.code.into(),
        state: state.into(),
        title: source.check.title.into(),
        remedy: source.check.remedy.into(),
        object_kind: source.check.test.object_kind().into(),
        count: source.count as u64,
        objects: source.objects.into_iter().map(object_view).collect(),
        manual_path: Some(manual::finding_path(source.check.code)),
    }
}

fn object_view(source: Object) -> dto::FindingObject {
    let Message { text: detail, actions, times } =
        Message::new(source.gap.detail, source.gap.actions).with_times();
    dto::FindingObject {
        name: source.name,
        project: source.project,
        detail,
        actions,
        times,
        command: source.gap.command,
        accepted: source.acceptance.map(|acceptance| dto::FindingAcceptance {
            by: acceptance.by,
            at: acceptance.at,
            reason: acceptance.reason,
        }),
    }
}

/// Gathers the facts that the caller may see, of the project `only` or of all, and passes them to
/// `judge`. They borrow from local data, so they cannot be returned.
async fn with_facts<T>(
    app: &App,
    by: &Actor,
    only: Option<&ProjectId>,
    judge: impl FnOnce(&DoctorFacts) -> T,
) -> Result<T> {
    let mut visible = store::projects::list(&mut *app.store.read().await?).await?;
    visible.retain(|project| by.can_see(&project.id) && only.is_none_or(|id| *id == project.id));
    let cache = cached_clusters(app).await?;
    let projects = projects::gather(app, by, &cache, visible).await?;
    let description = app.first_host_description().await?;
    let mut facts = DoctorFacts {
        clusters: clusters::gather(app, &cache, &projects, &description).await?,
        projects: projects.values().cloned().collect(),
        ..DoctorFacts::default()
    };
    if by.administrator {
        facts.hosts = installation::gather_hosts(app, &description).await?;
        facts.installation = Some(installation::gather(app, &description).await?);
    }
    Ok(judge(&facts))
}

async fn accepted_keys(app: &App) -> Result<HashSet<String>> {
    let keys = store::kv::keys(&mut *app.store.read().await?, ACCEPTANCE_KEY_PREFIX).await?;
    Ok(keys
        .iter()
        .filter_map(|key| key.strip_prefix(ACCEPTANCE_KEY_PREFIX))
        .map(String::from)
        .collect())
}

/// Adds to each accepted finding who accepted it, when and why.
async fn add_acceptances(app: &App, findings: &mut [DoctorFinding]) -> Result<()> {
    let mut conn = app.store.read().await?;
    for finding in findings.iter_mut().filter(|finding| finding.state == State::Accepted) {
        for object in &mut finding.objects {
            let stored = store::kv::get(&mut conn, &stored_key(&object.id, finding.check)).await?;
            object.acceptance = stored.and_then(|text| serde_json::from_str(&text).ok());
        }
    }
    Ok(())
}

fn stored_key(object: &str, check: &Check) -> String {
    format!("{ACCEPTANCE_KEY_PREFIX}{}", acceptance_key(object, check.code))
}

/// Finds the check with this code, and the object that it is about. `name` is that of a cluster or
/// a host. The object need not have the finding now. It becomes the object for the audit log.
async fn find_target(call: &Call, code: &str, name: Option<&str>) -> Result<Target> {
    let Call { app, project, .. } = call;
    let check = find_check(code)?;
    let kind = check.test.object_kind();
    if !call.actor.administrator && matches!(check.test, Test::Host(_) | Test::Installation(_)) {
        return Err(Error::forbidden(format!(
            "the finding {code} requires an administrator of the installation"
        )));
    }
    let (id, name) = match (check.test, name) {
        (Test::Cluster(_), Some(name)) => {
            let cluster = requests::clusters::resolve(app, &project.id, name).await?;
            (cluster.id.to_string(), cluster.name.to_string())
        }
        (Test::Host(_), Some(name)) => {
            let host = hosts::all(app)
                .await?
                .into_iter()
                .find(|host| host.name == name || host.id.as_str() == name);
            let host = host.ok_or_else(|| Error::not_found("host", name))?;
            (host.id.to_string(), host.name)
        }
        (Test::Cluster(_) | Test::Host(_), None) => {
            return Err(Error::invalid(
                "name",
                format!("the finding {code} is about a {kind}; give its name"),
            ));
        }
        (Test::Project(_), None) => (project.id.to_string(), project.name.to_string()),
        (Test::Installation(_), None) => (INSTALLATION.to_string(), INSTALLATION.to_string()),
        (Test::Project(_) | Test::Installation(_), Some(_)) => {
            return Err(Error::invalid(
                "name",
                format!("the finding {code} is about the whole {kind}; leave out the name"),
            ));
        }
    };
    call.on(kind, &id, &name);
    Ok(Target { check, id, name })
}

fn find_check(code: &str) -> Result<&'static Check> {
    if let Some(check) = CHECKS.iter().find(|check| check.code == code) {
        return Ok(check);
    }
    let unknown = Error::invalid("code", format!("no finding has the code \"{}\"", sanitize(code)));
    Err(match closest_name(code, CHECKS.iter().map(|check| check.code)) {
        Some(near) => unknown.with_hint(format!("did you mean {near}?")),
        None => unknown.with_hint(doctor_hint("the codes")),
    })
}

fn doctor_hint(what: &str) -> Message {
    let doctor = ActionKind::ShowFindings.action();
    Message::new(format!("{doctor} shows {what}"), [doctor])
}

/// Records that the finding is accepted on purpose. Fails unless the object has it now. It also
/// deletes the acceptances of clusters and hosts that no longer exist.
pub async fn accept_finding(call: Call, request: dto::AcceptFinding) -> Result<()> {
    let Call { app, actor: by, .. } = &call;
    let target = find_target(&call, &request.code, request.name.as_deref()).await?;
    let reason = request.reason.as_deref().map(str::trim).filter(|reason| !reason.is_empty());
    if reason.is_some_and(|reason| {
        reason.chars().count() > MAX_REASON_CHARS || reason.contains(char::is_control)
    }) {
        return Err(Error::invalid(
            "reason",
            format!("the reason must be one line of at most {MAX_REASON_CHARS} characters"),
        ));
    }
    if !with_facts(app, by, None, |facts| planner::is_acceptable(target.check, facts, &target.id))
        .await?
    {
        let why = format!(
            "{} does not have the finding {}, so there is nothing to accept",
            target.name, target.check.code
        );
        return Err(Error::invalid("code", why).with_hint(doctor_hint("the findings")));
    }
    let acceptance =
        Acceptance { by: by.name.clone(), at: app.now(), reason: reason.map(String::from) };
    let text = serde_json::to_string(&acceptance).map_err(Error::internal)?;
    let orphans = orphaned_keys(app).await?;
    let mut tx = app.store.begin_write().await?;
    for key in orphans {
        store::kv::delete(&mut tx, &format!("{ACCEPTANCE_KEY_PREFIX}{key}")).await?;
    }
    store::kv::put(&mut tx, &stored_key(&target.id, target.check), &text).await?;
    store::commit(tx).await
}

/// Returns the keys of the acceptances whose cluster or host no longer exists. The keys are read
/// first, so that none of an object that is created meanwhile is among them.
async fn orphaned_keys(app: &App) -> Result<HashSet<String>> {
    let mut keys = accepted_keys(app).await?;
    let cache = cached_clusters(app).await?;
    let hosts = hosts::all(app).await?;
    keys.retain(|key| {
        let object = key.split('/').next().unwrap_or_default();
        let is_deleted_cluster =
            ClusterId::parse(object).is_some_and(|id| cache.get(&id).is_none());
        let is_removed_host =
            HostId::parse(object).is_some_and(|id| hosts.iter().all(|host| host.id != id));
        is_deleted_cluster || is_removed_host
    });
    Ok(keys)
}

/// Withdraws the acceptance. It also succeeds if the finding was not accepted.
pub async fn reopen_finding(call: Call, request: dto::ReopenFinding) -> Result<()> {
    let target = find_target(&call, &request.code, request.name.as_deref()).await?;
    let mut tx = call.app.store.begin_write().await?;
    store::kv::delete(&mut tx, &stored_key(&target.id, target.check)).await?;
    store::commit(tx).await
}
