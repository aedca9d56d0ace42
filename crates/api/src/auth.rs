//! Authentication and authorization.

use crate::{RouteAccess, cookies, hosts::is_handshake, rate::counted, shared::ApiState};
use axum::http::{HeaderMap, Method, header};
use mainstay_control::{
    Actor,
    requests::{
        call::{Visitor, require_administrator, require_role},
        people::{self, cli_logins, tokens},
    },
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use std::net::IpAddr;

const MAX_TOKEN_BYTES: usize = 256;

/// Fails unless `actor` has the access that `need` asks for.
pub fn permitted(actor: &Actor, need: RouteAccess) -> Result<()> {
    match need {
        RouteAccess::Role(role) => require_role(actor, role),
        RouteAccess::Administrator => require_administrator(actor),
        RouteAccess::Known | RouteAccess::Open => Ok(()),
    }
}

/// Identifies the user or token of a request, and limits the attempts with wrong tokens. A valid
/// token is always accepted, regardless of failed attempts from the same address: several clients
/// can share an address, and a token cannot be guessed.
pub(crate) async fn authenticated(
    shared: &ApiState,
    method: &Method,
    headers: &HeaderMap,
    peer: IpAddr,
) -> Result<Actor> {
    match actor(shared, method, headers, peer).await {
        Ok(actor) => {
            shared.touched.note(&shared.app, &actor);
            Ok(actor)
        }
        // A missing token does not count as a failed attempt.
        Err(e)
            if e.kind == ErrorKind::Unauthenticated
                && headers.contains_key(header::AUTHORIZATION) =>
        {
            match shared.failures.note(counted(peer)) {
                Some(wait) => Err(too_many(wait)),
                None => Err(e),
            }
        }
        Err(e) => Err(e),
    }
}

/// Returns the error for too many failed attempts. `wait` is in seconds.
pub fn too_many(wait: u64) -> Error {
    let message = format!("too many failed attempts; try again in {wait} s");
    Error::new(ErrorKind::TooMany, ErrorCode::TooManyFailures, message).with_retry_after(wait)
}

pub fn too_many_openings(wait: u64) -> Error {
    let message = format!("too many consoles opened; try again in {wait} s");
    Error::new(ErrorKind::TooMany, ErrorCode::TooManyTerminals, message).with_retry_after(wait)
}

/// Authenticates by the bearer token, or else by the session cookie. A token takes precedence over
/// a cookie, which browsers send automatically.
async fn actor(
    shared: &ApiState,
    method: &Method,
    headers: &HeaderMap,
    peer: IpAddr,
) -> Result<Actor> {
    let Some(authorization) = headers.get(header::AUTHORIZATION) else {
        let secret =
            cookies::session(headers, shared.secure).ok_or_else(Visitor::unauthenticated_error)?;
        let actor = people::authenticate(&shared.app, secret.reveal(), Some(peer)).await?;
        no_forgery(method, headers)?;
        return Ok(actor);
    };
    let (scheme, token) = authorization
        .to_str()
        .ok()
        .and_then(|text| text.split_once(' '))
        .ok_or_else(Visitor::unauthenticated_error)?;
    if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() || token.len() > MAX_TOKEN_BYTES {
        return Err(Visitor::unauthenticated_error());
    }
    if token.starts_with(cli_logins::SESSION_PREFIX) {
        return people::authenticate(&shared.app, token, Some(peer)).await;
    }
    tokens::authenticate(&shared.app, token, Some(peer)).await
}

/// CSRF protection: a change with a session cookie needs a header that only our own page can send.
/// A WebSocket handshake cannot have such a header, but browsers send its origin, which
/// [`crate::hosts`] has checked before.
pub fn no_forgery(method: &Method, headers: &HeaderMap) -> Result<()> {
    if is_handshake(headers) {
        let message = "opening a console with a session requires the header Origin";
        return if headers.contains_key(header::ORIGIN) {
            Ok(())
        } else {
            Err(Error::forbidden(message).with_code(ErrorCode::Csrf))
        };
    }
    if matches!(*method, Method::GET | Method::HEAD) || headers.contains_key(cookies::CSRF) {
        return Ok(());
    }
    Err(Error::forbidden(format!("a change with a session requires the header {}", cookies::CSRF))
        .with_code(ErrorCode::Csrf))
}
