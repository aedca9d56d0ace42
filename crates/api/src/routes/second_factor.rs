//! Second factors: the user's own, and what administrators require and reset.
//!
//! `me::counting` and `session::counting` limit the attempts with a wrong password or code.
//! `me::on` sets the current user as the object for the audit log.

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

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
) -> Answer {
    let status = second_factors::status(&shared.app, visitor.person()?.user_id()).await?;
    let view = dto::SecondFactor {
        enabled: status.enabled,
        required: status.required,
        has_password: status.has_password,
        recovery_codes_left: status.recovery_codes_left,
    };
    Ok(Json(view).into_response())
}

pub(crate) async fn set_up(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::ChangeSecondFactor>,
) -> Answer {
    let person = visitor.person()?;
    me::on(&visitor, person);
    let enrolment = me::counting(
        &shared,
        &visitor,
        second_factors::set_up(&shared.app, &person.user, &body.password, body.code.as_deref()),
    )
    .await?;
    Ok(setup_view(&enrolment))
}

/// Sets up a required second factor for a user who cannot sign in without one.
pub(crate) async fn set_up_at_sign_in(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::SetUpAtSignIn>,
) -> Answer {
    let named = people::find_user(&shared.app, &body.user).await.ok();
    if let Some(user) = &named {
        visitor.on("user", user.id.as_str(), &user.name);
    }
    let enrolment = session::counting(
        &shared,
        &visitor,
        &body.user,
        second_factors::set_up_at_sign_in(&shared.app, &body.user, &body.password),
    )
    .await?;
    if let Some(user) = named {
        let _ = visitor.became.set(format!("user:{}", user.name));
    }
    Ok(setup_view(&enrolment))
}

pub(crate) async fn confirm(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::ConfirmSecondFactor>,
) -> Answer {
    let person = visitor.person()?;
    me::on(&visitor, person);
    let ended =
        me::counting(&shared, &visitor, second_factors::confirm(&shared.app, person, &body.code))
            .await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn disable(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::ChangeSecondFactor>,
) -> Answer {
    let person = visitor.person()?;
    me::on(&visitor, person);
    me::counting(
        &shared,
        &visitor,
        second_factors::disable(
            &shared.app,
            person.user_id(),
            &body.password,
            body.code.as_deref(),
        ),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) async fn reset(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let user = users::found(&shared, &caller, &id).await?;
    let ended = second_factors::reset(&shared.app, &user.id).await?;
    Ok(Json(dto::SessionsEnded { ended }).into_response())
}

pub(crate) async fn policy(State(shared): State<ApiState>) -> Answer {
    Ok(policy_view(second_factors::policy(&shared.app).await?))
}

pub(crate) async fn set_policy(
    State(shared): State<ApiState>,
    Body(body): Body<dto::SetSecondFactorPolicy>,
) -> Answer {
    Ok(policy_view(second_factors::set_required(&shared.app, body.required).await?))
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
