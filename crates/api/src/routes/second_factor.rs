//! Second factors: the user's own, and what administrators require and reset.

use crate::{
    auth::{Caller, Visitor},
    body::Json as Body,
    problem::Answer,
    routes::{me, session, users},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::{
    self,
    second_factors::{self, Enrolment, Policy},
};

pub(crate) async fn show(State(s): State<ApiState>, Extension(v): Extension<Visitor>) -> Answer {
    let status = second_factors::status(&s.app, v.person()?.user_id()).await?;
    let view = dto::SecondFactor {
        enabled: status.enabled,
        required: status.required,
        has_password: status.has_password,
        recovery_codes_left: status.recovery_codes_left,
    };
    Ok(Json(view).into_response())
}

pub(crate) async fn set_up(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::ChangeSecondFactor>,
) -> Answer {
    let person = v.person()?;
    me::on(&v, person);
    let enrolment = me::counting(
        &s,
        &v,
        second_factors::set_up(&s.app, &person.user, &b.password, b.code.as_deref()),
    )
    .await?;
    Ok(setup_view(&enrolment))
}

pub(crate) async fn set_up_at_sign_in(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::SetUpAtSignIn>,
) -> Answer {
    if let Ok(user) = people::find(&s.app, &b.user).await {
        v.on("user", user.id.as_str(), &user.name);
    }
    let enrolment = session::counting(
        &s,
        &v,
        &b.user,
        second_factors::set_up_at_sign_in(&s.app, &b.user, &b.password),
    )
    .await?;
    Ok(setup_view(&enrolment))
}

pub(crate) async fn confirm(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::ConfirmSecondFactor>,
) -> Answer {
    let person = v.person()?;
    me::on(&v, person);
    let ended = me::counting(&s, &v, second_factors::confirm(&s.app, person, &b.code)).await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn disable(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::ChangeSecondFactor>,
) -> Answer {
    let person = v.person()?;
    me::on(&v, person);
    me::counting(
        &s,
        &v,
        second_factors::disable(&s.app, person.user_id(), &b.password, b.code.as_deref()),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn reset(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let user = users::found(&s, &c, &id).await?;
    let ended = second_factors::reset(&s.app, &user.id).await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn policy(State(s): State<ApiState>) -> Answer {
    Ok(policy_view(second_factors::policy(&s.app).await?))
}

pub(crate) async fn set_policy(
    State(s): State<ApiState>,
    Body(b): Body<dto::SetSecondFactorPolicy>,
) -> Answer {
    Ok(policy_view(second_factors::require(&s.app, b.required).await?))
}

fn setup_view(enrolment: &Enrolment) -> Response {
    let view = dto::SecondFactorSetup {
        secret: enrolment.setup.secret.reveal().into(),
        uri: enrolment.uri.reveal().into(),
        qr_svg: enrolment.qr_svg.reveal().into(),
        recovery_codes: enrolment
            .setup
            .recovery_codes
            .iter()
            .map(|code| code.reveal().into())
            .collect(),
        expires_at: enrolment.setup.expires_at,
    };
    (StatusCode::CREATED, Json(view)).into_response()
}

fn policy_view(policy: Policy) -> Response {
    let users_without = policy.without.into_iter().map(|user| user.name).collect();
    Json(dto::SecondFactorPolicy { required: policy.required, users_without }).into_response()
}
