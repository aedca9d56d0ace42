//! Authentication and authorization.

use crate::{
    RouteAccess, audit::Object, cookies, hosts::is_handshake, problem::Answer, rate::counted,
    shared::ApiState,
};
use axum::http::{HeaderMap, Method, header};
use mainstay_control::{
    Actor, App, app,
    requests::people::{self, cli_logins, tokens},
    services::people::projects,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, Result, project::Project, role::Role,
};
use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

const MAX_TOKEN_BYTES: usize = 256;

/// The caller and the project of a request. Handlers take it as an extension.
#[derive(Debug, Clone)]
pub struct Caller {
    pub actor: Actor,
    pub project: Project,
    pub(crate) object: Arc<OnceLock<Object>>,
}

impl Caller {
    /// Checks a role in a handler, where the required role depends on the body of the request.
    pub fn require(&self, role: Role) -> Answer<()> {
        Ok(permitted(&self.actor, RouteAccess::Role(role))?)
    }

    /// Viewers do not see queries and keys, which can hold secrets.
    pub fn is_viewer(&self) -> bool {
        self.require(Role::Operator).is_err()
    }

    /// Only admins see values of rows and passwords, which a query or a log line can hold.
    pub fn may_see_data(&self) -> bool {
        self.require(Role::Admin).is_ok()
    }

    /// Sets the object for the audit log. The first call wins: an action on a node is recorded for
    /// its cluster.
    pub fn on(&self, kind: &'static str, id: &str, name: &str) {
        let _ = self.object.set(Object { kind, id: id.into(), name: name.into(), cluster: None });
    }

    /// The same for an object that belongs to a cluster, so that the entry is listed with the
    /// cluster's.
    pub fn on_part(&self, cluster: &ClusterId, kind: &'static str, id: &str, name: &str) {
        let _ = self.object.set(Object {
            kind,
            id: id.into(),
            name: name.into(),
            cluster: Some(cluster.to_string()),
        });
    }
}

/// The caller of a route without a project, signed in or not.
#[derive(Debug, Clone)]
pub struct Visitor {
    pub actor: Option<Actor>,
    pub peer: IpAddr,
    pub(crate) object: Arc<OnceLock<Object>>,
    /// The user who signed in with this request, for the audit log.
    pub(crate) became: Arc<OnceLock<String>>,
}

impl Visitor {
    /// Returns the authenticated user or token. Fails for an anonymous request.
    pub fn known(&self) -> Answer<&Actor> {
        Ok(self.actor.as_ref().ok_or_else(unknown)?)
    }

    /// The signed-in user. Fails for an API token.
    pub fn person(&self) -> Answer<&app::SignedInUser> {
        let message = "an API token has no profile, password or sessions; sign in as a user with `mainstay login`, or in the dashboard";
        Ok(self
            .known()?
            .signed_in
            .as_deref()
            .ok_or_else(|| Error::conflict(ErrorCode::NoProfile, message))?)
    }

    /// Sets the object for the audit log, like [`Caller::on`].
    pub fn on(&self, kind: &'static str, id: &str, name: &str) {
        let _ = self.object.set(Object { kind, id: id.into(), name: name.into(), cluster: None });
    }
}

/// Fails unless `actor` has the access that `need` asks for. An administrator has every role.
pub fn permitted(actor: &Actor, need: RouteAccess) -> Result<()> {
    let is_permitted = match need {
        RouteAccess::Role(role) => actor.administrator || actor.role.covers(role),
        RouteAccess::Administrator => actor.administrator,
        RouteAccess::Known | RouteAccess::Open => true,
    };
    let requirement = match need {
        RouteAccess::Role(role) => format!("the role {}", role.as_str()),
        _ => "an administrator of the installation".into(),
    };
    if is_permitted {
        Ok(())
    } else {
        Err(Error::forbidden(format!(
            "this requires {requirement}; your role is {}",
            actor.role.as_str()
        )))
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

fn unknown() -> Error {
    Error::new(
        ErrorKind::Unauthenticated,
        ErrorCode::Unauthenticated,
        "sign in, or send an API token as `Authorization: Bearer …`",
    )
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
        let secret = cookies::session(headers, shared.secure).ok_or_else(unknown)?;
        let actor = people::authenticate(&shared.app, secret.reveal(), Some(peer)).await?;
        no_forgery(method, headers)?;
        return Ok(actor);
    };
    let (scheme, token) =
        authorization.to_str().ok().and_then(|text| text.split_once(' ')).ok_or_else(unknown)?;
    if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() || token.len() > MAX_TOKEN_BYTES {
        return Err(unknown());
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

/// The project of a request. A project that the caller cannot access is reported as not found. If
/// the request names none, it is the token's own project, or else the user's default project.
pub(crate) async fn project(app: &App, actor: &Actor, named: Option<&str>) -> Result<Project> {
    let name = match (named, &actor.project, &actor.signed_in) {
        (Some(n), ..) => n.to_string(),
        (None, Some(own), _) => own.to_string(),
        (None, None, Some(person)) if !actor.administrator => {
            default_project_of(app, person).await?
        }
        _ => projects::DEFAULT.to_string(),
    };
    seen(app, actor, &name).await
}

/// `default` if the user is a member of it, otherwise the user's oldest project.
async fn default_project_of(app: &App, person: &app::SignedInUser) -> Result<String> {
    let default = projects::resolve(app, projects::DEFAULT).await?;
    if person.role_in(&default.id).is_some() {
        return Ok(default.id.to_string());
    }
    let first = person.memberships.first().map(|(project, _)| project.to_string());
    first.ok_or_else(|| {
        Error::forbidden(
            "you are not a member of any project; ask a project owner for an invitation",
        )
        .with_code(ErrorCode::NoProject)
    })
}

/// Finds a project by ID or name. A project that `actor` cannot access is reported as not found.
pub(crate) async fn seen(app: &App, actor: &Actor, name: &str) -> Result<Project> {
    let missing = || Error::not_found("project", name);
    match projects::resolve(app, name).await {
        Ok(project) if actor.can_see(&project.id) => Ok(project),
        Ok(_) => Err(missing()),
        Err(e) if e.kind == ErrorKind::NotFound => Err(missing()),
        Err(e) => Err(e),
    }
}
