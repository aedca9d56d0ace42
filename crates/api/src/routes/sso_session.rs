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

pub(crate) fn redirect_uri(s: &ApiState, headers: &HeaderMap) -> String {
    format!("{}/sign-in/sso", s.hosts.base(headers, s.secure))
}

fn limit(rate: &Rate<IpAddr>, v: &Visitor) -> Answer<()> {
    match rate.note(counted(v.peer)) {
        Some(wait) => Err(auth::too_many(wait).into()),
        None => Ok(()),
    }
}

pub(crate) async fn offer(State(s): State<ApiState>) -> Answer {
    let settings = sso_settings::get(&s.app).await?;
    let required = settings.as_ref().is_some_and(|settings| settings.required);
    Ok(Json(dto::SsoOffer { name: settings.map(|settings| settings.name), required })
        .into_response())
}

pub(crate) async fn start(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::StartSso>,
) -> Answer {
    limit(&s.sso_requests, &v)?;
    let purpose = match &b.invitation {
        Some(token) => sso_sign_in::join_purpose(&s.app, token).await?,
        None => Purpose::SignIn,
    };
    send_to_provider(&s, &headers, b.next.as_deref().unwrap_or("/"), purpose).await
}

pub(crate) async fn show_link(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
) -> Answer {
    let linked = sso_accounts::is_linked(&s.app, v.person()?.user_id()).await?;
    Ok(Json(dto::SsoLink { linked }).into_response())
}

pub(crate) async fn link(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::LinkSso>,
) -> Answer {
    let person = v.person()?;
    v.on("user", person.user_id().as_str(), &person.user.name);
    let proof = sso_sign_in::link_purpose(&s.app, person, &b.password, b.code.as_deref());
    let purpose = me::counting(&s, &v, proof).await?;
    send_to_provider(&s, &headers, "/sso", purpose).await
}

async fn send_to_provider(
    s: &ApiState,
    headers: &HeaderMap,
    next: &str,
    purpose: Purpose,
) -> Answer {
    let (location, pending) =
        sso_sign_in::start(&s.app, &redirect_uri(s, headers), next, purpose).await?;
    let cookie = cookies::set_pending_sso(pending.reveal(), PENDING_SECONDS, s.secure);
    Ok(([(header::SET_COOKIE, cookie)], Json(dto::SsoRedirect { location })).into_response())
}

pub(crate) async fn finish(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    headers: HeaderMap,
    Body(b): Body<dto::FinishSso>,
) -> Answer {
    limit(&s.sso_requests, &v)?;
    let pending = cookies::pending_sso(&headers, s.secure);
    let callback = Callback {
        pending: pending.as_ref().map(Secret::reveal),
        state: &b.state,
        code: b.code.as_ref(),
        error: b.error.as_deref(),
        from: v.peer,
        agent: headers
            .get(header::USER_AGENT)
            .and_then(|agent| agent.to_str().ok())
            .unwrap_or_default(),
    };
    let done = sso_sign_in::finish(&s.app, callback).await?;
    let _ = v.became.set(format!("user:{}", done.user.name));
    v.on("user", done.user.id.as_str(), &done.user.name);
    let seconds = (done.session.expires_at.micros() - s.app.now().micros()) / 1_000_000;
    let set_cookies = AppendHeaders([
        (header::SET_COOKIE, cookies::begun(&done.secret, seconds, s.secure)),
        (header::SET_COOKIE, cookies::set_pending_sso("", 0, s.secure)),
    ]);
    Ok((set_cookies, Json(dto::SsoRedirect { location: done.next })).into_response())
}

pub(crate) async fn finish_test(
    State(s): State<ApiState>,
    Extension(v): Extension<Visitor>,
    Body(b): Body<dto::FinishSso>,
) -> Answer {
    limit(&s.sso_requests, &v)?;
    sso_trial::finish(&s.app, &b.state, b.code.as_ref(), b.error.as_deref()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
