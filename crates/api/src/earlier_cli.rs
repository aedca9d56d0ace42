//! Responses for the command line of version 0.2.0, which cannot read one that has an alert kind or
//! an endpoint kind that was added later. It gets the nearest kind that it knows.

use crate::endpoint::Endpoint;
use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, header},
    response::Response,
};
use mainstay_model::{Error, Result, alert::AlertKind};
use serde_json::Value;

/// The routes of 0.2.0 whose responses have alerts or connections.
const ROUTES: [&str; 9] = [
    "acknowledgeAlert",
    "listAlerts",
    "listClusters",
    "listDbSessions",
    "patchCluster",
    "setMaintenanceWindow",
    "showAlert",
    "showCluster",
    "showConnectionLog",
];

/// Each later kind and its substitute. No substitute claims damage or an outage, on which a script
/// might act.
const ALERT_KINDS: [(AlertKind, AlertKind); 10] = [
    (AlertKind::ControlPlaneReplaced, AlertKind::UnknownMachines),
    (AlertKind::DataKeptAside, AlertKind::KeysInDoubt),
    (AlertKind::DataUnverified, AlertKind::KeysInDoubt),
    (AlertKind::HostCloned, AlertKind::UnknownMachines),
    (AlertKind::KnownPassword, AlertKind::SettingsRefused),
    (AlertKind::LoginRefused, AlertKind::SettingsRefused),
    (AlertKind::ObjectLockFailed, AlertKind::StorageUnwell),
    (AlertKind::OffsiteBehind, AlertKind::BackupPartial),
    (AlertKind::RehearsalFailed, AlertKind::DrillFailed),
    (AlertKind::TooFewCopies, AlertKind::SingleCopy),
];

/// That command line sends no `User-Agent`. Other HTTP libraries that leave it out mostly send no
/// `Accept` either.
pub fn needs_substitutes(endpoint: &Endpoint, asked: &HeaderMap) -> bool {
    !asked.contains_key(header::USER_AGENT)
        && asked.get(header::ACCEPT).is_some_and(|accepted| accepted == "*/*")
        && ROUTES.contains(&endpoint.id.as_str())
}

pub(crate) async fn with_substitutes(response: Response) -> Result<Response> {
    let (mut parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.map_err(Error::internal)?;
    // An error has no body yet, and the response to HEAD has none at all.
    let Ok(mut document) = serde_json::from_slice::<Value>(&bytes) else {
        return Ok(Response::from_parts(parts, Body::from(bytes)));
    };
    substitute(&mut document);
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, Body::from(document.to_string())))
}

fn substitute(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(substitute),
        Value::Object(fields) => fields.values_mut().for_each(substitute),
        _ => return,
    }
    let is_alert = value.get("raised_at").is_some();
    let is_connection = value.get("tls").is_some();
    if is_alert {
        substitute_kind(value);
    } else if is_connection && value["endpoint"] == "extra" {
        value["endpoint"] = "read_write".into();
    }
}

/// The message keeps the real kind, so that people find its section in the manual.
fn substitute_kind(alert: &mut Value) {
    let found = ALERT_KINDS.iter().find(|(kind, _)| alert["kind"] == kind.as_str());
    let Some((kind, nearest)) = found else { return };
    let sentence = alert["sentence"].as_str().unwrap_or_default();
    let sentence = format!("{sentence} (the real kind of this alert is {})", kind.as_str());
    alert["sentence"] = sentence.into();
    alert["kind"] = nearest.as_str().into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_listed_route_exists() {
        let endpoints = crate::endpoints();
        for id in ROUTES {
            assert!(endpoints.iter().any(|endpoint| endpoint.id == id), "{id}");
        }
    }

    #[test]
    fn only_the_endpoint_of_a_connection_is_substituted() {
        let document = |endpoint: &str| {
            json!({
                "sessions": [{ "client": { "tls": null, "endpoint": endpoint } }],
                "entries": [{ "tls": true, "endpoint": endpoint }, { "tls": true, "endpoint": "node" }],
                "settings": { "endpoint": "extra" },
            })
        };
        let mut shown = document("extra");
        substitute(&mut shown);
        assert_eq!(shown, document("read_write"));
    }
}
