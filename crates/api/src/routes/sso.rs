//! The settings of single sign-on, for administrators.

use crate::{
    auth::{self, Caller},
    body::{Json as Body, Query},
    problem::Answer,
    routes::{answers::part, sso_session::redirect_uri},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    requests::people::{
        sso_accounts,
        sso_settings::{self, ProviderChange},
        sso_trial::{self, Report, Trial},
    },
    services::people::projects,
};
use mainstay_model::{
    Error, ProjectId, Result,
    sso::{GroupGrant, GroupMapping, LinkedAccount},
    user::User,
};

pub(crate) async fn show(State(s): State<ApiState>, headers: HeaderMap) -> Answer {
    let mut view = dto::Sso {
        redirect_uri: redirect_uri(&s, &headers),
        provider: None,
        required: false,
        mappings: vec![],
    };
    if let Some(settings) = sso_settings::get(&s.app).await? {
        for mapping in settings.mappings {
            view.mappings.push(mapping_view(&s, mapping).await?);
        }
        view.required = settings.required;
        view.provider = Some(dto::SsoProvider {
            name: settings.name,
            issuer: settings.issuer,
            client_id: settings.client_id,
            scopes: settings.scopes,
            groups_claim: settings.groups_claim,
            ca: settings.ca,
        });
    }
    Ok(Json(view).into_response())
}

async fn mapping_view(s: &ApiState, mapping: GroupMapping) -> Result<dto::SsoMapping> {
    let GroupGrant::Member { project, role } = mapping.grant else {
        return Ok(dto::SsoMapping {
            group: mapping.group,
            project: None,
            role: None,
            administrator: true,
        });
    };
    let project = projects::resolve(&s.app, project.as_str()).await?;
    Ok(dto::SsoMapping {
        group: mapping.group,
        project: Some(project.name.to_string()),
        role: Some(role.into()),
        administrator: false,
    })
}

pub(crate) async fn set(
    State(s): State<ApiState>,
    headers: HeaderMap,
    Body(b): Body<dto::SetSso>,
) -> Answer {
    let dto::SetSso { name, issuer, client_id, client_secret, scopes, groups_claim, ca } = b;
    sso_settings::set_provider(
        &s.app,
        ProviderChange { name, issuer, client_id, client_secret, scopes, groups_claim, ca },
    )
    .await?;
    show(State(s), headers).await
}

pub(crate) async fn remove(State(s): State<ApiState>, Body(b): Body<dto::Confirm>) -> Answer {
    sso_settings::remove(&s.app, b.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn require(
    State(s): State<ApiState>,
    headers: HeaderMap,
    Body(b): Body<dto::RequireSso>,
) -> Answer {
    sso_settings::set_required(&s.app, b.required).await?;
    show(State(s), headers).await
}

/// `None` for a mapping to administrator.
async fn mapped_project(
    s: &ApiState,
    c: &Caller,
    mapping: &dto::MapGroup,
) -> Result<Option<ProjectId>> {
    match (&mapping.project, mapping.administrator) {
        (Some(name), false) => Ok(Some(
            auth::seen(&s.app, &c.actor, name).await.map_err(|e| e.with_field("project"))?.id,
        )),
        (None, true) if mapping.role.is_none() => Ok(None),
        _ => Err(Error::invalid("project", "give either a project and a role, or administrator")),
    }
}

pub(crate) async fn map(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    headers: HeaderMap,
    Body(b): Body<dto::MapGroup>,
) -> Answer {
    let grant = match mapped_project(&s, &c, &b).await? {
        Some(project) => GroupGrant::Member {
            project,
            role: b.role.ok_or_else(|| Error::invalid("role", "this field is required"))?,
        },
        None => GroupGrant::Administrator,
    };
    sso_settings::map_group(&s.app, GroupMapping { group: b.group, grant }).await?;
    show(State(s), headers).await
}

pub(crate) async fn unmap(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    headers: HeaderMap,
    Body(b): Body<dto::MapGroup>,
) -> Answer {
    let project = mapped_project(&s, &c, &b).await?;
    sso_settings::unmap_group(&s.app, &b.group, project.as_ref()).await?;
    show(State(s), headers).await
}

pub(crate) async fn start_test(State(s): State<ApiState>, headers: HeaderMap) -> Answer {
    let trial = sso_trial::start(&s.app, &redirect_uri(&s, &headers)).await?;
    Ok((StatusCode::CREATED, Json(test_view(trial))).into_response())
}

pub(crate) async fn show_test(State(s): State<ApiState>, Path(id): Path<String>) -> Answer {
    Ok(Json(test_view(sso_trial::get(&s.app, &id).await?)).into_response())
}

fn test_view(trial: Trial) -> dto::SsoTest {
    let (report, error) = match trial.outcome {
        None => (None, None),
        Some(Ok(report)) => (Some(report_view(report)), None),
        Some(Err(e)) => (None, Some(e.message)),
    };
    dto::SsoTest { id: trial.id, url: trial.url, expires_at: trial.expires_at, report, error }
}

fn report_view(report: Report) -> dto::SsoTestReport {
    let Report { user, claims, groups, administrator, roles, withdrawal_seconds, problems } =
        report;
    let roles = roles.into_iter().map(|(project, role)| (project, role.into())).collect();
    dto::SsoTestReport { user, claims, groups, administrator, roles, withdrawal_seconds, problems }
}

pub(crate) async fn accounts(State(s): State<ApiState>, q: Query) -> Answer {
    let accounts = sso_accounts::list(&s.app).await?;
    let view = |(user, account): (User, LinkedAccount)| dto::SsoAccount {
        access_until: account
            .confirmed_until()
            .filter(|until| s.app.now() < *until && user.disabled_at.is_none()),
        id: user.id.to_string(),
        name: user.name,
        issuer: account.issuer,
        subject: account.subject,
        groups: account.groups,
        confirmed_at: account.confirmed_at,
        problem: account.problem,
    };
    let items = accounts.into_iter().map(view).collect();
    Ok(part(&q, items, |account: &dto::SsoAccount| &account.id)?.into_response())
}
