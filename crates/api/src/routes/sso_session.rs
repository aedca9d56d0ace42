//! Signing in at the identity provider.
//!
//! The provider sends the browser to a page of the dashboard, and that page posts the code here. So
//! the request comes from Mainstay's own origin: the cookies stay `SameSite=Strict`, and no check
//! of the guard needs an exception.

use crate::{
    attempts::{self, limit_signed_in},
    cookies,
    handler::Http,
    routes::session::{session_cookie, user_agent},
};
use axum::{
    Json,
    http::header,
    response::{AppendHeaders, IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::requests::people::{
    sso_settings,
    sso_sign_in::{self, Callback, PENDING_SECONDS, Purpose},
    sso_trial,
};
use mainstay_model::{Result, Secret};

pub(crate) async fn start_sso_sign_in(http: Http, request: dto::StartSso) -> Result<Response> {
    attempts::count(&http.shared.sso_requests, http.visitor.peer)?;
    let purpose = match &request.invitation {
        Some(token) => sso_sign_in::join_purpose(&http.shared.app, token).await?,
        None => Purpose::SignIn,
    };
    send_to_provider(&http, request.next.as_deref().unwrap_or("/"), purpose).await
}

/// Starts to link the signed-in user to the identity provider, after checking the password.
pub(crate) async fn start_sso_link(http: Http, request: dto::LinkSso) -> Result<Response> {
    let person = http.visitor.audited_person()?;
    let code = request.code.as_deref();
    let proof = sso_sign_in::link_purpose(&http.shared.app, person, &request.password, code);
    let purpose = limit_signed_in(&http, proof).await?;
    send_to_provider(&http, "/sso", purpose).await
}

/// Responds with the provider's sign-in URL, and sets the cookie of the pending sign-in. `next` is
/// the page to which the browser goes afterwards.
async fn send_to_provider(http: &Http, next: &str, purpose: Purpose) -> Result<Response> {
    let shared = &http.shared;
    let redirect_uri = sso_settings::redirect_uri(&shared.base_url(&http.parts.headers));
    let (location, pending) = sso_sign_in::start(&shared.app, &redirect_uri, next, purpose).await?;
    let cookie = cookies::set_pending_sso(pending.reveal(), PENDING_SECONDS, shared.secure);
    Ok(([(header::SET_COOKIE, cookie)], Json(dto::SsoRedirect { location })).into_response())
}

/// Completes a sign-in with the provider's code, and replaces the pending cookie with a session.
pub(crate) async fn sign_in_with_sso(http: Http, request: dto::FinishSso) -> Result<Response> {
    let Http { shared, visitor, parts, .. } = &http;
    attempts::count(&shared.sso_requests, visitor.peer)?;
    let pending = cookies::pending_sso(&parts.headers, shared.secure);
    let callback = Callback {
        pending: pending.as_ref().map(Secret::reveal),
        state: &request.state,
        code: request.code.as_ref(),
        error: request.error.as_deref(),
        from: visitor.peer,
        agent: user_agent(&http),
    };
    let signed_in = sso_sign_in::finish(&shared.app, callback).await?;
    visitor.identify_as(&signed_in.user);
    let set_cookies = AppendHeaders([
        (header::SET_COOKIE, session_cookie(&http, &signed_in.session, &signed_in.secret)),
        (header::SET_COOKIE, cookies::set_pending_sso("", 0, shared.secure)),
    ]);
    Ok((set_cookies, Json(dto::SsoRedirect { location: signed_in.next })).into_response())
}

pub(crate) async fn finish_sso_test(http: Http, request: dto::FinishSso) -> Result<()> {
    attempts::count(&http.shared.sso_requests, http.visitor.peer)?;
    sso_trial::finish(&http.shared.app, &request).await
}
