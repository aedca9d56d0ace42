//! Lists the allowed values of string fields as enums in the OpenAPI document. Nothing here
//! enforces them, so the literal lists must be kept in step with the code that reads or writes each
//! field.

use mainstay_control::plan::{
    backups::recoverability::RecoveryState, monitoring::doctor::checks::CHECKS,
};
use mainstay_model::{
    audit::AuditResult, error::ErrorKind, notification::NotificationKind, threshold,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use utoipa::openapi::{RefOr, Schema, schema::ArrayItems};

type Words = Vec<Value>;

const STORAGES: [&str; 5] = ["local", "s3", "sftp", "borg", "snapshot"];
const PROVIDERS: [&str; 3] = ["hetzner", "digitalocean", "ec2"];
const CHANNELS: [&str; 6] = ["email", "webhook", "slack", "discord", "teams", "ntfy"];
const CAPABILITIES: [&str; 32] = [
    "failover",
    "synchronous",
    "sessions",
    "pooling",
    "backups",
    "stopped_backups",
    "accounts",
    "point_in_time",
    "changes",
    "terminal",
    "extract",
    "partial_restore",
    "missing_rows",
    "attached",
    "locale",
    "migration",
    "scripts",
    "extensions",
    "users",
    "databases",
    "slots",
    "workload",
    "query_plans",
    "browse",
    "log_filters",
    "shards",
    "quorum",
    "auto_upgrade",
    "jobs",
    "topics",
    "queues",
    "indices",
];

/// Schema, field and words. For a list, the words are those of its items.
fn rows() -> Vec<(&'static str, &'static str, Words)> {
    let events = || {
        [
            words(["all", "problems"]),
            words(NotificationKind::SELECTABLE),
            words([NotificationKind::Heartbeat]),
        ]
        .concat()
    };
    let delivered = [
        words(NotificationKind::SELECTABLE),
        words([NotificationKind::Heartbeat, NotificationKind::Test]),
    ]
    .concat();
    vec![
        ("AddNotifier", "events", events()),
        ("AddNotifier", "kind", words(CHANNELS)),
        ("AddProvider", "kind", words(PROVIDERS)),
        ("AddStorage", "kind", words(STORAGES)),
        ("AddStorage", "path_style", words(["auto", "on", "off"])),
        ("Alert", "state", words(["open", "cleared"])),
        ("AuditEntry", "result", words(AuditResult::ALL)),
        ("Change", "action", words(["put", "remove"])),
        ("Cluster", "access", words(["allow_list", "local", "open"])),
        ("ClusterEvent", "noun", words(["operation", "alert", "node"])),
        (
            "ConsoleEnded",
            "code",
            words([
                "closed",
                "idle",
                "not_allowed",
                "node_gone",
                "server_stops",
                "too_large",
                "failed",
            ]),
        ),
        (
            "CurveMark",
            "kind",
            words(["backup", "promotion", "restart", "restore", "resize", "crash"]),
        ),
        ("EngineEntry", "capabilities", words(CAPABILITIES)),
        ("Finding", "code", words(CHECKS.iter().map(|check| check.code))),
        ("Finding", "object_kind", words(["cluster", "project", "host", "installation"])),
        ("Found", "holds", words(["cluster", "control_plane", "nothing"])),
        ("Me", "kind", words(["user", "token"])),
        ("Notifier", "events", events()),
        ("Notifier", "kind", words(CHANNELS)),
        ("OperationError", "kind", words(ErrorKind::ALL)),
        ("PatchNotifier", "events", events()),
        ("Provider", "kind", words(PROVIDERS)),
        ("Recoverability", "state", words(RecoveryState::ALL.map(RecoveryState::code))),
        ("RestorePlan", "action", words(["new_cluster", "in_place", "other_cluster"])),
        (
            "Step",
            "status",
            words(["pending", "running", "done", "failed", "undoing", "undone", "skipped"]),
        ),
        ("Storage", "kind", words(STORAGES)),
        ("Threshold", "from", words(["cluster", "project", "default"])),
        ("Threshold", "name", words(threshold::ALL.map(|row| row.threshold))),
        ("Undelivered", "event", delivered),
        ("Undelivered", "status", words(["pending", "dead"])),
    ]
}

/// Converts values to the words that JSON has for them.
fn words<T: Serialize>(all: impl IntoIterator<Item = T>) -> Words {
    all.into_iter().map(|word| json!(word)).collect()
}

/// Adds the words of [`rows`] to the schemas. A row whose schema or field is missing is skipped.
pub fn apply(schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    for (schema, field, words) in rows() {
        let Some(RefOr::T(Schema::Object(object))) = schemas.get_mut(schema) else { continue };
        if let Some(RefOr::T(property)) = object.properties.get_mut(field) {
            restrict_to(property, words);
        }
    }
}

fn restrict_to(property: &mut Schema, words: Words) {
    match property {
        Schema::Object(value) => {
            value.pattern = None;
            value.enum_values = Some(words);
        }
        Schema::Array(list) => {
            if let ArrayItems::RefOrSchema(items) = &mut list.items
                && let RefOr::T(item) = items.as_mut()
            {
                restrict_to(item, words);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_words_are_enums() {
        let document = serde_json::to_value(crate::openapi()).unwrap();
        for (schema, field, words) in rows() {
            let property = &document["components"]["schemas"][schema]["properties"][field];
            let values = if property["items"].is_object() { &property["items"] } else { property };
            assert_eq!(values["enum"], json!(words), "{schema}.{field}: {property}");
        }
    }
}
