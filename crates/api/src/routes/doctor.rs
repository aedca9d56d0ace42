//! The production readiness checks of `mainstay doctor`.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    shared::ApiState,
};
use axum::{Extension, Json, extract::State, http::StatusCode, response::IntoResponse};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::monitoring::doctor::{self as planner, DoctorFinding, Object},
    requests::monitoring::doctor::{self, Target},
};
use mainstay_model::{Message, Result, manual};

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    // The guard has resolved `?project` to the caller's project. Without it, all are checked.
    let project = query.get("project").map(|_| &caller.project.id);
    let findings = doctor::examine(&shared.app, &caller.actor, project).await?;
    let locks = doctor::backup_locks::examine(&shared.app, &caller.actor, project).await?;
    let report = dto::DoctorReport {
        ready: findings.iter().all(|finding| finding.state == planner::State::Accepted),
        includes_installation: caller.actor.administrator,
        findings: findings.into_iter().map(finding_view).collect(),
        backup_locks: locks.into_iter().map(locks_view).collect(),
    };
    Ok(Json(report).into_response())
}

pub(crate) async fn accept(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::AcceptFinding>,
) -> Answer {
    let target = resolve_target(&shared, &caller, &body.code, body.name.as_deref()).await?;
    doctor::accept(&shared.app, &caller.actor, &target, body.reason.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn reopen(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::ReopenFinding>,
) -> Answer {
    let target = resolve_target(&shared, &caller, &body.code, body.name.as_deref()).await?;
    doctor::reopen(&shared.app, &target).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Finds the check `code` and the object `name` that a finding is about, and sets the audit object.
async fn resolve_target(
    shared: &ApiState,
    caller: &Caller,
    code: &str,
    name: Option<&str>,
) -> Result<Target> {
    let target = doctor::resolve(&shared.app, &caller.actor, &caller.project, code, name).await?;
    caller.on(target.check.test.object_kind(), &target.id, &target.name);
    Ok(target)
}

fn locks_view(source: doctor::backup_locks::BackupLocks) -> dto::BackupLocks {
    dto::BackupLocks { project: source.project, locked: source.is_locked, detail: source.sentence }
}

fn finding_view(source: DoctorFinding) -> dto::Finding {
    let state = match source.state {
        planner::State::Open => dto::FindingState::Open,
        planner::State::Unknown => dto::FindingState::Unknown,
        planner::State::Accepted => dto::FindingState::Accepted,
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
