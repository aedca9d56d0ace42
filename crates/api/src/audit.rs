//! Audit log: every request that changes something, also a refused one, is recorded before the
//! response is sent.

use crate::{Endpoint, problem, shared};
use axum::{extract::Request, response::Response};
use mainstay_control::{
    Actor, App,
    requests::{call::AuditObject, clusters, hosts::disks, people::second_factors::CodeKind},
};
use mainstay_model::{
    AuditEntry, AuditId, AuditResult, Error, ErrorCode, ErrorKind, Result, error::sanitize,
    project::Project,
};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

/// The operation that a request started: attached to the response for the audit log.
#[derive(Debug, Clone)]
pub struct StartedOperation {
    pub operation: String,
    /// Type and ID of the object that is created.
    pub made: Option<(String, String)>,
}

/// Marks the successful response to a test or check that has failed.
#[derive(Debug, Clone)]
pub(crate) struct FailedCheck;

/// Whether a sign-in had the right password, and now needs the second factor. This is a step of
/// every such sign-in, and not a refusal.
pub(crate) fn asks_for_second_factor(error: &Error) -> bool {
    matches!(error.code, ErrorCode::CodeNeeded | ErrorCode::SecondFactorRequired)
}

/// Returns the ID of the user or token.
pub(crate) fn actor_id(actor: &Actor) -> Option<String> {
    let user = actor.signed_in.as_ref().map(|person| person.user.id.to_string());
    user.or_else(|| actor.token.as_ref().map(ToString::to_string))
}

/// One request, as far as it was processed.
pub struct AuditedRequest<'a> {
    pub endpoint: &'a Endpoint,
    pub peer: IpAddr,
    pub actor: Option<Actor>,
    pub project: Option<Project>,
    /// The handler sets it through its `Call` or `Visitor`, which share this cell.
    pub object: Arc<OnceLock<AuditObject>>,
    /// The user who signed in with this request.
    pub became: Arc<OnceLock<String>>,
    pub is_dry_run: bool,
    pub allows_data_loss: bool,
    /// The request body without secrets.
    pub asked: Value,
    /// The object type that the path names. It is recorded if the object was not found.
    kind: String,
    /// The values of the path's placeholders, in order.
    named: Vec<String>,
}

impl<'a> AuditedRequest<'a> {
    pub fn new(endpoint: &'a Endpoint, path: &str, peer: IpAddr) -> Self {
        let (kind, named) = parse_path(endpoint.path, path);
        let object = Arc::default();
        let became = Arc::default();
        AuditedRequest {
            endpoint,
            peer,
            actor: None,
            project: None,
            object,
            became,
            is_dry_run: false,
            allows_data_loss: false,
            asked: Value::Null,
            kind,
            named,
        }
    }

    /// The first name in the path.
    pub fn named(&self) -> Option<String> {
        self.named.first().cloned()
    }
}

/// Result and details of a request.
pub struct AuditOutcome {
    action: String,
    result: AuditResult,
    detail: Value,
}

impl AuditOutcome {
    pub fn of(audited: &AuditedRequest<'_>, response: &Response) -> Self {
        let action = audited.endpoint.id.clone();
        if action == "signIn" && problem::fault(response).is_some_and(asks_for_second_factor) {
            let detail = json!({ "message": "the password is right; a second factor is needed" });
            return AuditOutcome {
                action: "checkPassword".into(),
                result: AuditResult::Done,
                detail,
            };
        }
        AuditOutcome { action, result: result(response), detail: detail(audited, response) }
    }
}

/// Writes the entry for a request. If the disk is full, it releases the reserved space and tries
/// once more.
pub(crate) async fn write(
    app: &App,
    audited: &AuditedRequest<'_>,
    outcome: AuditOutcome,
) -> Result<()> {
    let object = resolve_object(app, audited).await;
    let named = audited.named.first().cloned();
    let (kind, id, name) = match object {
        Some(object) => (object.kind.to_string(), Some(object.id), Some(object.name)),
        None => (audited.kind.clone(), named.clone(), named),
    };
    let actor_id = match &audited.actor {
        Some(actor) => actor_id(actor),
        // A user who signs in is also the object.
        None => audited.became.get().and_then(|_| id.clone()),
    };
    let entry = AuditEntry {
        id: AuditId::new(),
        at: app.now(),
        actor: audited
            .actor
            .as_ref()
            .map(|a| &a.name)
            .or(audited.became.get())
            .map_or("anonymous".into(), Clone::clone),
        actor_id,
        action: outcome.action,
        project: audited.project.as_ref().map(|p| p.id.clone()),
        object_kind: kind,
        object_id: id,
        object_name: name,
        result: outcome.result,
        from: Some(audited.peer.to_string()),
        detail: outcome.detail,
    };
    match append(app, &entry).await {
        // Only known users may use up the reserved disk space.
        Err(e)
            if e.kind == ErrorKind::NoSpace
                && audited.actor.is_some()
                && disks::release_for_request(app).await =>
        {
            append(app, &entry).await
        }
        result => result,
    }
}

/// Returns the entry for a request that was refused for its host name or origin, before routing and
/// authentication.
pub fn turned_away(app: &App, request: &Request, peer: IpAddr, error: &Error) -> AuditEntry {
    let header = |name: &str| {
        request.headers().get(name).map(|v| sanitize(&String::from_utf8_lossy(v.as_bytes())))
    };
    let path = without_token(&sanitize(request.uri().path()));
    let detail = json!({
        "code": error.code, "message": error.message, "method": request.method().as_str(), "path": path,
        "host": header("host"), "origin": header("origin"),
    });
    AuditEntry {
        actor: "anonymous".into(),
        object_kind: "request".into(),
        result: AuditResult::Refused,
        from: Some(peer.to_string()),
        ..AuditEntry::new(app.now(), "turnedAway", detail)
    }
}

pub(crate) async fn append(app: &App, entry: &AuditEntry) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    mainstay_store::audit::append(&mut tx, entry).await?;
    mainstay_store::commit(tx).await
}

/// Returns the object that the handler has set, or else the cluster that the path names. A request
/// may be refused before its handler runs, and should still be listed with the cluster's entries.
async fn resolve_object(app: &App, audited: &AuditedRequest<'_>) -> Option<AuditObject> {
    if let Some(object) = audited.object.get() {
        return Some(object.clone());
    }
    let project = audited.project.as_ref()?;
    let name = audited.named.first()?;
    if audited.kind != "cluster" {
        return None;
    }
    let cluster = clusters::resolve(app, &project.id, name).await.ok()?;
    Some(AuditObject {
        kind: "cluster",
        id: cluster.id.to_string(),
        name: cluster.name.to_string(),
        cluster: None,
    })
}

/// Builds the entry's details. Empty values are left out, and so is the first name in the path,
/// which is the entry's object.
fn detail(audited: &AuditedRequest<'_>, response: &Response) -> Value {
    let mut detail = serde_json::Map::new();
    let mut put = |name: &str, value: Value| {
        if !matches!(&value, Value::Null) && value != json!({}) {
            detail.insert(name.into(), value);
        }
    };
    if audited.is_dry_run {
        put("dry_run", Value::Bool(true));
    }
    if audited.allows_data_loss {
        put("allow_data_loss", Value::Bool(true));
    }
    if let Some(e) = problem::fault(response) {
        put("code", json!(e.code));
        put("message", json!(e.message));
    }
    let placeholders = audited
        .endpoint
        .path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    placeholders
        .zip(&audited.named)
        .skip(1)
        .for_each(|(placeholder, name)| put(placeholder, json!(name)));
    put("cluster", json!(audited.object.get().and_then(|object| object.cluster.as_deref())));
    put("asked", audited.asked.clone());
    if let Some(proof) = response.extensions().get::<CodeKind>() {
        let used = match proof {
            CodeKind::Code => "code",
            CodeKind::RecoveryCode => "recovery code",
            CodeKind::FirstCode => "enabled",
        };
        put("second_factor", json!(used));
    }
    if let Some(started) = response.extensions().get::<StartedOperation>() {
        put("operation", json!(started.operation));
        put("made", started.made.as_ref().map_or(Value::Null, |(kind, id)| json!({ kind: id })));
    }
    Value::Object(detail)
}

fn result(response: &Response) -> AuditResult {
    if response.extensions().get::<FailedCheck>().is_some() {
        return AuditResult::Failed;
    }
    match response.status().as_u16() {
        // The connection was upgraded, such as to a WebSocket.
        101 | 200..=399 => AuditResult::Done,
        400..=499 => AuditResult::Refused,
        _ => AuditResult::Failed,
    }
}

/// Returns the object type (`cluster` for `/clusters/…`), and the values that `path` has for the
/// placeholders of `template`.
fn parse_path(template: &str, path: &str) -> (String, Vec<String>) {
    let noun = template.split('/').find(|s| !s.is_empty()).unwrap_or_default();
    let path = path.strip_prefix(shared::BASE).unwrap_or(path);
    let parts = template.split('/').zip(path.split('/')).filter(|(t, _)| t.starts_with('{'));
    (
        noun.trim_end_matches('s').into(),
        parts.map(|(_, p)| without_token(&percent_decode_str(p).decode_utf8_lossy())).collect(),
    )
}

/// Hides a secret that was sent in place of an ID. The prefixes are those of API tokens, sessions,
/// links, CLI sessions and CLI login polls, as `mainstay_control::requests::people` defines them.
fn without_token(text: &str) -> String {
    if ["mst_", "mss_", "msl_", "msc_", "msd_"].iter().any(|prefix| text.contains(prefix)) {
        "(a token)".into()
    } else {
        text.into()
    }
}

#[cfg(test)]
mod tests {
    use crate::audit::parse_path;

    #[test]
    fn the_object_is_what_the_path_names() {
        let of = |template, path| parse_path(template, path);
        let node =
            of("/clusters/{id}/nodes/{node}/promote", "/api/v1/clusters/shop/nodes/shop-2/promote");
        assert_eq!(node, ("cluster".into(), vec!["shop".into(), "shop-2".into()]));
        assert_eq!(of("/clusters", "/api/v1/clusters"), ("cluster".into(), vec![]));
        assert_eq!(
            of("/storages/{id}", "/api/v1/storages/a%20b%"),
            ("storage".into(), vec!["a b%".into()])
        );
        assert_eq!(of("/tokens/{id}", "/api/v1/tokens/mst_secret").1, ["(a token)"]);
    }
}
