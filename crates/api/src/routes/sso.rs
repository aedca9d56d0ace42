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

pub(crate) async fn show(State(shared): State<ApiState>, headers: HeaderMap) -> Answer {
    let mut view = dto::Sso {
        redirect_uri: redirect_uri(&shared, &headers),
        provider: None,
        required: false,
        mappings: vec![],
    };
    if let Some(settings) = sso_settings::get(&shared.app).await? {
        for mapping in settings.mappings {
            view.mappings.push(mapping_view(&shared, mapping).await?);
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

async fn mapping_view(shared: &ApiState, mapping: GroupMapping) -> Result<dto::SsoMapping> {
    let GroupGrant::Member { project, role } = mapping.grant else {
        return Ok(dto::SsoMapping {
            group: mapping.group,
            project: None,
            role: None,
            administrator: true,
        });
    };
    let project = projects::resolve(&shared.app, project.as_str()).await?;
    Ok(dto::SsoMapping {
        group: mapping.group,
        project: Some(project.name.to_string()),
        role: Some(role.into()),
        administrator: false,
    })
}

pub(crate) async fn set(
    State(shared): State<ApiState>,
    headers: HeaderMap,
    Body(body): Body<dto::SetSso>,
) -> Answer {
    let dto::SetSso { name, issuer, client_id, client_secret, scopes, groups_claim, ca } = body;
    sso_settings::set_provider(
        &shared.app,
        ProviderChange { name, issuer, client_id, client_secret, scopes, groups_claim, ca },
    )
    .await?;
    show(State(shared), headers).await
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Body(body): Body<dto::Confirm>,
) -> Answer {
    sso_settings::remove(&shared.app, body.confirm.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn require(
    State(shared): State<ApiState>,
    headers: HeaderMap,
    Body(body): Body<dto::RequireSso>,
) -> Answer {
    sso_settings::set_required(&shared.app, body.required).await?;
    show(State(shared), headers).await
}

/// Returns the project that a group of the identity provider is mapped to, or `None` if its members
/// become administrators.
async fn mapped_project(
    shared: &ApiState,
    caller: &Caller,
    mapping: &dto::MapGroup,
) -> Result<Option<ProjectId>> {
    match (&mapping.project, mapping.administrator) {
        (Some(name), false) => Ok(Some(
            auth::seen(&shared.app, &caller.actor, name)
                .await
                .map_err(|e| e.with_field("project"))?
                .id,
        )),
        (None, true) if mapping.role.is_none() => Ok(None),
        _ => Err(Error::invalid("project", "give either a project and a role, or administrator")),
    }
}

/// Gives the members of a group a role in a project, or makes them administrators.
pub(crate) async fn map(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Body(body): Body<dto::MapGroup>,
) -> Answer {
    let grant = match mapped_project(&shared, &caller, &body).await? {
        Some(project) => GroupGrant::Member {
            project,
            role: body.role.ok_or_else(|| Error::invalid("role", "this field is required"))?,
        },
        None => GroupGrant::Administrator,
    };
    sso_settings::map_group(&shared.app, GroupMapping { group: body.group, grant }).await?;
    show(State(shared), headers).await
}

pub(crate) async fn unmap(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Body(body): Body<dto::MapGroup>,
) -> Answer {
    let project = mapped_project(&shared, &caller, &body).await?;
    sso_settings::unmap_group(&shared.app, &body.group, project.as_ref()).await?;
    show(State(shared), headers).await
}

pub(crate) async fn start_test(State(shared): State<ApiState>, headers: HeaderMap) -> Answer {
    let trial = sso_trial::start(&shared.app, &redirect_uri(&shared, &headers)).await?;
    Ok((StatusCode::CREATED, Json(test_view(trial))).into_response())
}

pub(crate) async fn show_test(State(shared): State<ApiState>, Path(id): Path<String>) -> Answer {
    Ok(Json(test_view(sso_trial::get(&shared.app, &id).await?)).into_response())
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

pub(crate) async fn accounts(State(shared): State<ApiState>, query: Query) -> Answer {
    let accounts = sso_accounts::list(&shared.app).await?;
    let view = |(user, account): (User, LinkedAccount)| dto::SsoAccount {
        access_until: account
            .confirmed_until()
            .filter(|until| shared.app.now() < *until && user.disabled_at.is_none()),
        id: user.id.to_string(),
        name: user.name,
        issuer: account.issuer,
        subject: account.subject,
        groups: account.groups,
        confirmed_at: account.confirmed_at,
        problem: account.problem,
    };
    let items = accounts.into_iter().map(view).collect();
    Ok(part(&query, items, |account: &dto::SsoAccount| &account.id)?.into_response())
}
