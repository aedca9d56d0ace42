//! Signing in at the identity provider.
//!
//! The provider sends the browser to a page of the dashboard, and that page posts the code here. So
//! the request comes from Mainstay's own origin: the cookies stay `SameSite=Strict`, and no check
//! of the guard needs an exception.

use crate::{
    auth::{self, Visitor},
    body::Json as Body,
    cookies,
    problem::Answer,
    rate::{Rate, counted},
    routes::me,
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::State,
    http::{HeaderMap, StatusCode, header},
    response::{AppendHeaders, IntoResponse},
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::{
    sso_accounts, sso_settings,
    sso_sign_in::{self, Callback, PENDING_SECONDS, Purpose},
    sso_trial,
};
use mainstay_model::Secret;
use std::net::IpAddr;

pub(crate) fn redirect_uri(shared: &ApiState, headers: &HeaderMap) -> String {
    format!("{}/sign-in/sso", shared.hosts.base(headers, shared.secure))
}

fn check_rate_limit(rate: &Rate<IpAddr>, visitor: &Visitor) -> Answer<()> {
    match rate.note(counted(visitor.peer)) {
        Some(wait) => Err(auth::too_many(wait).into()),
        None => Ok(()),
    }
}

/// Tells the sign-in page whether there is single sign-on, and whether it is required.
pub(crate) async fn offer(State(shared): State<ApiState>) -> Answer {
    let settings = sso_settings::get(&shared.app).await?;
    let required = settings.as_ref().is_some_and(|settings| settings.required);
    Ok(Json(dto::SsoOffer { name: settings.map(|settings| settings.name), required })
        .into_response())
}

pub(crate) async fn start(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::StartSso>,
) -> Answer {
    check_rate_limit(&shared.sso_requests, &visitor)?;
    let purpose = match &body.invitation {
        Some(token) => sso_sign_in::join_purpose(&shared.app, token).await?,
        None => Purpose::SignIn,
    };
    send_to_provider(&shared, &headers, body.next.as_deref().unwrap_or("/"), purpose).await
}

pub(crate) async fn show_link(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
) -> Answer {
    let linked = sso_accounts::is_linked(&shared.app, visitor.person()?.user_id()).await?;
    Ok(Json(dto::SsoLink { linked }).into_response())
}

/// Starts to link the signed-in user to the identity provider, after checking the password.
pub(crate) async fn link(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::LinkSso>,
) -> Answer {
    let person = visitor.person()?;
    visitor.on("user", person.user_id().as_str(), &person.user.name);
    let proof =
        sso_sign_in::link_purpose(&shared.app, person, &body.password, body.code.as_deref());
    let purpose = me::counting(&shared, &visitor, proof).await?;
    send_to_provider(&shared, &headers, "/sso", purpose).await
}

/// Responds with the provider's sign-in URL, and sets the cookie of the pending sign-in. `next` is
/// the page to which the browser goes afterwards.
async fn send_to_provider(
    shared: &ApiState,
    headers: &HeaderMap,
    next: &str,
    purpose: Purpose,
) -> Answer {
    let (location, pending) =
        sso_sign_in::start(&shared.app, &redirect_uri(shared, headers), next, purpose).await?;
    let cookie = cookies::set_pending_sso(pending.reveal(), PENDING_SECONDS, shared.secure);
    Ok(([(header::SET_COOKIE, cookie)], Json(dto::SsoRedirect { location })).into_response())
}

/// Completes a sign-in with the provider's code, and replaces the pending cookie with a session.
pub(crate) async fn finish(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    headers: HeaderMap,
    Body(body): Body<dto::FinishSso>,
) -> Answer {
    check_rate_limit(&shared.sso_requests, &visitor)?;
    let pending = cookies::pending_sso(&headers, shared.secure);
    let callback = Callback {
        pending: pending.as_ref().map(Secret::reveal),
        state: &body.state,
        code: body.code.as_ref(),
        error: body.error.as_deref(),
        from: visitor.peer,
        agent: headers
            .get(header::USER_AGENT)
            .and_then(|agent| agent.to_str().ok())
            .unwrap_or_default(),
    };
    let signed_in = sso_sign_in::finish(&shared.app, callback).await?;
    let _ = visitor.became.set(format!("user:{}", signed_in.user.name));
    visitor.on("user", signed_in.user.id.as_str(), &signed_in.user.name);
    let seconds = (signed_in.session.expires_at.micros() - shared.app.now().micros()) / 1_000_000;
    let set_cookies = AppendHeaders([
        (header::SET_COOKIE, cookies::begun(&signed_in.secret, seconds, shared.secure)),
        (header::SET_COOKIE, cookies::set_pending_sso("", 0, shared.secure)),
    ]);
    Ok((set_cookies, Json(dto::SsoRedirect { location: signed_in.next })).into_response())
}

pub(crate) async fn finish_test(
    State(shared): State<ApiState>,
    Extension(visitor): Extension<Visitor>,
    Body(body): Body<dto::FinishSso>,
) -> Answer {
    check_rate_limit(&shared.sso_requests, &visitor)?;
    sso_trial::finish(&shared.app, &body.state, body.code.as_ref(), body.error.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
