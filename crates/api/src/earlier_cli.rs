//! Responses for the command line of version 0.2.0, which cannot read one that has an alert kind or
//! an endpoint kind that was added later. It gets a kind that it knows, and the true value in
//! `true_kind` or `true_endpoint`.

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

/// The alert kinds that 0.2.0 knows.
#[rustfmt::skip]
const KNOWN_ALERT_KINDS: [&str; 55] = [
    "backup_overdue", "backup_failed", "backup_partial", "drill_failed", "drill_overdue",
    "run_missed", "storage_unwell", "copy_unreadable", "log_behind", "data_damaged",
    "notifier_unwell", "control_plane_late", "control_plane_key_unsaved", "settings_refused",
    "primary_lost", "node_down", "operation_stuck", "disk_filling", "disk_critical", "disk_full",
    "space_reclaimed", "cpu_high", "memory_high", "out_of_memory", "limits_missing",
    "firewall_rules_missing", "replication_lag", "certificate_expiring", "certificate_order_failed",
    "clock_behind", "host_unreachable", "etcd_unwell", "writes_blocked", "limit_near",
    "limit_reached", "prepared_transaction", "long_transaction", "long_lock_wait",
    "collation_changed", "task_crashed", "single_copy", "node_slow", "backups_on_first_host",
    "unknown_nodes", "slot_behind", "slot_lost", "maintenance_refused", "maintenance_skipped",
    "maintenance_failed", "primaries_on_one_host", "keys_in_doubt", "unknown_machines",
    "provider_unreachable", "firewall_outdated", "machine_unused",
];
const KNOWN_ENDPOINTS: [&str; 4] = ["read_write", "read_only", "pooled", "node"];

/// The substitute for each later alert kind that has no row in [`SUBSTITUTES`].
const FALLBACK_ALERT_KIND: AlertKind = AlertKind::SettingsRefused;
const FALLBACK_ENDPOINT: &str = "read_write";

/// The substitutes that were released. A new kind needs no row. No substitute claims damage or an
/// outage, on which a script might act.
const SUBSTITUTES: [(AlertKind, AlertKind); 10] = [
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

/// Whether the request comes from that command line, on a route that may need substitutes. It is
/// recognised by having `Accept: */*` and no `User-Agent`. Other HTTP libraries that leave out
/// `User-Agent` mostly send no `Accept` either.
pub fn needs_substitutes(endpoint: &Endpoint, headers: &HeaderMap) -> bool {
    !headers.contains_key(header::USER_AGENT)
        && headers.get(header::ACCEPT).is_some_and(|accepted| accepted == "*/*")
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

/// Replaces the unknown kinds anywhere in a response. Alerts and connections are recognised by
/// their fields `raised_at` and `tls`.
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
    } else if is_connection {
        substitute_endpoint(value);
    }
}

/// Replaces an alert's kind if 0.2.0 does not know it. The message names the real kind too, because
/// that command line does not show `true_kind`.
fn substitute_kind(alert: &mut Value) {
    let Some(kind) = unknown_value(&alert["kind"], &KNOWN_ALERT_KINDS) else { return };
    let row = SUBSTITUTES.iter().find(|(later, _)| later.as_str() == kind);
    let replacement = row.map_or(FALLBACK_ALERT_KIND, |(_, replacement)| *replacement);
    let sentence = alert["sentence"].as_str().unwrap_or_default();
    let sentence = format!("{sentence} (the real kind of this alert is {kind})");
    alert["sentence"] = sentence.into();
    alert["kind"] = replacement.as_str().into();
    alert["true_kind"] = kind.into();
}

fn substitute_endpoint(connection: &mut Value) {
    let Some(endpoint) = unknown_value(&connection["endpoint"], &KNOWN_ENDPOINTS) else { return };
    connection["endpoint"] = FALLBACK_ENDPOINT.into();
    connection["true_endpoint"] = endpoint.into();
}

/// Returns the text of a field, if it is not among the `known` values.
fn unknown_value(field: &Value, known: &[&str]) -> Option<String> {
    field.as_str().filter(|value| !known.contains(value)).map(String::from)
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
        for endpoint in ["extra", "later"] {
            let mut shown = document(endpoint);
            substitute(&mut shown);
            let mut expected = document("read_write");
            expected["sessions"][0]["client"]["true_endpoint"] = endpoint.into();
            expected["entries"][0]["true_endpoint"] = endpoint.into();
            assert_eq!(shown, expected);
        }
    }

    #[test]
    fn an_alert_kind_without_a_row_gets_the_fallback() {
        for (kind, shown, true_kind) in [
            ("node_down", "node_down", None),
            ("too_few_copies", "single_copy", Some("too_few_copies")),
            ("later", "settings_refused", Some("later")),
        ] {
            let mut alert = json!({ "kind": kind, "sentence": "help", "raised_at": "now" });
            substitute(&mut alert);
            assert_eq!(alert["kind"], shown);
            assert_eq!(alert["true_kind"].as_str(), true_kind);
        }
    }

    #[test]
    fn the_known_values_are_those_of_the_release() {
        let release = include_str!("../../../tests/released/f383125.openapi.json");
        let release: Value = serde_json::from_str(release).unwrap();
        let schemas = &release["components"]["schemas"];
        assert_eq!(schemas["AlertKind"]["enum"], json!(KNOWN_ALERT_KINDS.to_vec()));
        assert_eq!(schemas["EndpointKind"]["enum"], json!(KNOWN_ENDPOINTS));
    }
}
