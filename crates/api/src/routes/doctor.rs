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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let project = q.get("project").map(|_| &c.project.id);
    let findings = doctor::examine(&s.app, &c.actor, project).await?;
    let report = dto::DoctorReport {
        ready: findings.iter().all(|finding| finding.state == planner::State::Accepted),
        includes_installation: c.actor.administrator,
        findings: findings.into_iter().map(finding).collect(),
    };
    Ok(Json(report).into_response())
}

pub(crate) async fn accept(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::AcceptFinding>,
) -> Answer {
    let target = target(&s, &c, &b.code, b.name.as_deref()).await?;
    doctor::accept(&s.app, &c.actor, &target, b.reason.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn reopen(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::ReopenFinding>,
) -> Answer {
    let target = target(&s, &c, &b.code, b.name.as_deref()).await?;
    doctor::reopen(&s.app, &target).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn target(s: &ApiState, c: &Caller, code: &str, name: Option<&str>) -> Result<Target> {
    let target = doctor::resolve(&s.app, &c.actor, &c.project, code, name).await?;
    c.on(target.check.test.object_kind(), &target.id, &target.name);
    Ok(target)
}

fn finding(source: DoctorFinding) -> dto::Finding {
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
        objects: source.objects.into_iter().map(object).collect(),
        manual_path: Some(manual::finding_path(source.check.code)),
    }
}

fn object(source: Object) -> dto::FindingObject {
    let Message { text: detail, actions, times } =
        Message::new(source.gap.detail, source.gap.actions).with_times();
    dto::FindingObject {
        name: source.name,
        project: source.project,
        detail,
        actions,
        times,
        command: source.gap.command,
        accepted: source.acceptance.map(|a| dto::FindingAcceptance {
            by: a.by,
            at: a.at,
            reason: a.reason,
        }),
    }
}
