//! The caller of a route, and everything about the request but its path and its body.

use super::{preview::Preview, query::Query};
use crate::{Actor, App, app::SignedInUser, requests::clusters::lookup};
use mainstay_model::{
    ClusterId, Error, ErrorCode, ErrorKind, Result, Role, cluster::Cluster, project::Project,
    user::User,
};
use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

/// The object that a request acts on, for the audit log.
#[derive(Debug, Clone)]
pub struct AuditObject {
    pub kind: &'static str,
    pub id: String,
    pub name: String,
    /// The cluster that it belongs to, unless it is a cluster itself.
    pub cluster: Option<String>,
}

/// An authorized call of a route in a project.
#[derive(Clone)]
pub struct Call {
    pub app: Arc<App>,
    pub actor: Actor,
    pub project: Project,
    pub query: Query,
    /// The ETags in `If-Match`, without quotes.
    pub if_match: Option<Vec<String>>,
    /// The address of the dashboard, with which links begin.
    pub base_url: String,
    pub object: Arc<OnceLock<AuditObject>>,
}

impl Call {
    pub fn is_dry_run(&self) -> bool {
        self.query.is_true("dry_run")
    }

    /// Builds a preview that needs work of its own, such as counting connections. Only a dry run
    /// does that work.
    pub async fn preview(&self, build: impl Future<Output = Result<Preview>>) -> Result<Preview> {
        if self.is_dry_run() { build.await } else { Ok(Preview::default()) }
    }

    /// Checks a role that depends on the body of the request.
    pub fn require(&self, role: Role) -> Result<()> {
        require_role(&self.actor, role)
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
        let _ =
            self.object.set(AuditObject { kind, id: id.into(), name: name.into(), cluster: None });
    }

    /// The same for an object that belongs to a cluster, so that the entry is listed with the
    /// cluster's.
    pub fn on_part(&self, cluster: &ClusterId, kind: &'static str, id: &str, name: &str) {
        let cluster = Some(cluster.to_string());
        let _ = self.object.set(AuditObject { kind, id: id.into(), name: name.into(), cluster });
    }

    /// Fails if the object has changed since the caller read it. `etags` are the current ETags of
    /// the objects that the caller may have read.
    pub fn require_unchanged(&self, etags: &[&str]) -> Result<()> {
        if self.if_match.as_ref().is_none_or(|expected| matches_any(expected, etags)) {
            return Ok(());
        }
        let message = "the object was changed since you read it; reload it and try again";
        Err(Error::new(ErrorKind::Stale, ErrorCode::Stale, message))
    }

    /// Finds a cluster by ID or name, and sets it as the object for the audit log. A token that is
    /// limited to copies finds only its own.
    pub async fn cluster(&self, id: &str) -> Result<Cluster> {
        let cluster = match &self.actor.copy_scope {
            Some(scope) => lookup::resolve_copy(&self.app, scope, &self.project.id, id).await?,
            None => lookup::resolve(&self.app, &self.project.id, id).await?,
        };
        self.on("cluster", cluster.id.as_str(), cluster.name.as_str());
        Ok(cluster)
    }

    /// Like [`Self::cluster`], but fails if the cluster has changed since the caller read it.
    pub async fn unchanged_cluster(&self, id: &str) -> Result<Cluster> {
        let cluster = self.cluster(id).await?;
        self.require_unchanged(&[&lookup::cluster_etag(&cluster)])?;
        Ok(cluster)
    }
}

fn matches_any(expected: &[String], etags: &[&str]) -> bool {
    expected.iter().any(|etag| etag == "*" || etags.contains(&etag.as_str()))
}

/// The caller of a route without a project, signed in or not.
#[derive(Clone)]
pub struct Visitor {
    pub app: Arc<App>,
    pub actor: Option<Actor>,
    pub peer: IpAddr,
    pub query: Query,
    pub object: Arc<OnceLock<AuditObject>>,
    /// The user who signed in with this request, for the audit log.
    pub became: Arc<OnceLock<String>>,
}

impl Visitor {
    pub fn unauthenticated_error() -> Error {
        let message = "sign in, or send an API token as `Authorization: Bearer …`";
        Error::new(ErrorKind::Unauthenticated, ErrorCode::Unauthenticated, message)
    }

    /// Returns the authenticated user or token. Fails for an anonymous request.
    pub fn known(&self) -> Result<&Actor> {
        self.actor.as_ref().ok_or_else(Self::unauthenticated_error)
    }

    /// The signed-in user. Fails for an API token.
    pub fn person(&self) -> Result<&SignedInUser> {
        let message = "an API token has no profile, password or sessions; sign in as a user with `mainstay login`, or in the dashboard";
        let user = self.known()?.signed_in.as_deref();
        user.ok_or_else(|| Error::conflict(ErrorCode::NoProfile, message))
    }

    /// Like [`Self::person`], and sets that user as the object for the audit log.
    pub fn audited_person(&self) -> Result<&SignedInUser> {
        let person = self.person()?;
        self.on_user(&person.user);
        Ok(person)
    }

    /// Names a user who has just proved who they are as the actor and the object in the audit log.
    pub fn identify_as(&self, user: &User) {
        let _ = self.became.set(format!("user:{}", user.name));
        self.on_user(user);
    }

    pub fn on_user(&self, user: &User) {
        self.on("user", user.id.as_str(), &user.name);
    }

    /// Sets the object for the audit log, like [`Call::on`].
    pub fn on(&self, kind: &'static str, id: &str, name: &str) {
        let _ =
            self.object.set(AuditObject { kind, id: id.into(), name: name.into(), cluster: None });
    }
}

/// Fails unless `actor` has at least this role. An administrator has every role.
pub fn require_role(actor: &Actor, role: Role) -> Result<()> {
    if actor.administrator || actor.role.covers(role) {
        return Ok(());
    }
    Err(forbidden(actor, &format!("the role {}", role.as_str())))
}

pub fn require_administrator(actor: &Actor) -> Result<()> {
    if actor.administrator {
        return Ok(());
    }
    Err(forbidden(actor, "an administrator of the installation"))
}

fn forbidden(actor: &Actor, requirement: &str) -> Error {
    Error::forbidden(format!("this requires {requirement}; your role is {}", actor.role.as_str()))
}

#[cfg(test)]
mod tests {
    use super::matches_any;

    #[test]
    fn only_a_current_etag_or_a_star_matches() {
        let is_match = |expected: &[&str]| {
            let expected: Vec<String> = expected.iter().map(ToString::to_string).collect();
            matches_any(&expected, &["a", "b"])
        };
        assert!(is_match(&["a"]) && is_match(&["*"]) && is_match(&["x", "b"]));
        for stale in ["x", "", "W/\"a", "ab"] {
            assert!(!is_match(&[stale]), "{stale}");
        }
    }
}
