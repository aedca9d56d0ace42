//! Builds the list of a cluster's recent events from its operations, alerts and crashes.

use mainstay_model::{
    AuditEntry, Message, Time,
    alert::Alert,
    error::sanitize,
    output::{DatabaseSet, DbUserChange, DbUserSet, ExtensionSet},
};
use mainstay_operations::{ExecutionStatus, OperationView};

#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub at: Time,
    /// `operation`, `alert` or `node`.
    pub noun: &'static str,
    pub kind: String,
    /// For an operation, this is its status. An alert is `open`, or `raised` if it is over, and its
    /// end is `cleared`. A crash is `recovered`, a kill is `killed`, and connections that the
    /// gateway has closed are `closed`.
    pub status: String,
    /// The duration of an operation that has ended.
    pub seconds: Option<f64>,
    pub sentence: Message,
}

/// The audit log's action for an engine that was killed.
pub const KILLED: &str = "engineKilled";
/// The action for connections that the gateway closed, as the primary had no lease.
pub const CONNECTIONS_CLOSED: &str = "connectionsClosed";
/// The action for a process that the kernel killed.
pub const OUT_OF_MEMORY: &str = "engineOutOfMemory";

/// The latest events, newest first. Child operations are left out.
pub fn latest(
    operations: &[OperationView],
    alerts: &[Alert],
    crashes: &[AuditEntry],
    limit: usize,
) -> Vec<Event> {
    let is_child = |operation: &OperationView| {
        operations.iter().any(|other| operation.parent.as_ref() == Some(&other.id))
    };
    let mut events: Vec<Event> =
        operations.iter().filter(|operation| !is_child(operation)).map(operation_event).collect();
    events.extend(alerts.iter().flat_map(alert_events));
    events.extend(crashes.iter().map(crash_event));
    events.sort_by_key(|event| std::cmp::Reverse(event.at));
    events.truncate(limit);
    events
}

fn operation_event(operation: &OperationView) -> Event {
    let status = serde_json::to_value(operation.status)
        .ok()
        .and_then(|v| v.as_str().map(String::from))
        .unwrap_or_default();
    let seconds = operation.finished_at.map(|end| end.seconds_since(operation.created_at));
    let duration = seconds.map(|s| format!(" in {s:.0} s")).unwrap_or_default();
    let state = match operation.status {
        ExecutionStatus::Succeeded => format!("succeeded{duration}"),
        ExecutionStatus::Cancelled => "was cancelled".into(),
        ExecutionStatus::RollingBack => "is being rolled back".into(),
        _ => format!("is {status}"),
    };
    let sentence = operation
        .failure_message()
        .or_else(|| named_result(operation).map(Message::from))
        .unwrap_or_else(|| format!("{} {state}", operation.name()).into());
    Event {
        at: operation.finished_at.unwrap_or(operation.created_at),
        noun: "operation",
        kind: operation.kind.clone(),
        status,
        seconds,
        sentence,
    }
}

/// What happened to a user, a database or an extension. Only an operation that has succeeded has a
/// result.
fn named_result(operation: &OperationView) -> Option<String> {
    match operation.kind.as_str() {
        "set_db_user" => {
            let output: DbUserSet = serde_json::from_value(operation.output.clone()).ok()?;
            let change = match output.change.known()? {
                DbUserChange::Create => "was created",
                DbUserChange::Set => "was changed",
                DbUserChange::Rotate => "got a new password",
                DbUserChange::EndOverlap => "can no longer use its old password",
                // Mainstay disables a user by itself only when the user expires.
                DbUserChange::Disable if operation.requested_by == "mainstay" => {
                    "expired and can no longer log in"
                }
                DbUserChange::Disable => "was disabled",
                DbUserChange::Enable => "was enabled",
                DbUserChange::Delete => "was deleted",
            };
            Some(format!("database user {} {change}", sanitize(&output.user)))
        }
        "set_database" => {
            let output: DatabaseSet = serde_json::from_value(operation.output.clone()).ok()?;
            let change = if output.created { "created" } else { "deleted" };
            Some(format!("database {} was {change}", sanitize(&output.database)))
        }
        "set_extension" => {
            let output: ExtensionSet = serde_json::from_value(operation.output.clone()).ok()?;
            Some(format!("extension {} was changed", sanitize(&output.extension)))
        }
        _ => None,
    }
}

fn alert_events(alert: &Alert) -> impl Iterator<Item = Event> {
    let event = |at, status: &str, sentence| {
        let kind = alert.condition.kind.as_str().into();
        Event { at, noun: "alert", kind, status: status.into(), seconds: None, sentence }
    };
    let is_over = alert.cleared_at.is_some();
    let raised =
        event(alert.raised_at, if is_over { "raised" } else { "open" }, alert.condition.message());
    let cleared = alert.cleared_at.map(|at| {
        event(
            at,
            "cleared",
            Message::join(&["alert resolved".into(), alert.condition.message()], ": "),
        )
    });
    std::iter::once(raised).chain(cleared)
}

fn crash_event(entry: &AuditEntry) -> Event {
    let sentence =
        entry.detail["message"].as_str().unwrap_or("a node crashed and is running again").into();
    let (kind, status) = if [KILLED, OUT_OF_MEMORY].contains(&entry.action.as_str()) {
        ("kill", "killed")
    } else if entry.action == CONNECTIONS_CLOSED {
        ("connections", "closed")
    } else {
        ("crash", "recovered")
    };
    Event {
        at: entry.at,
        noun: "node",
        kind: kind.into(),
        status: status.into(),
        seconds: None,
        sentence,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_operations::Wording;
    use serde_json::json;
    use {
        mainstay_model::AuditId, mainstay_model::AuditResult, mainstay_model::ClusterId,
        mainstay_model::OperationId, mainstay_model::ProjectId, mainstay_model::alert::AlertKind,
    };

    const BACK_UP: Wording = Wording::new("Back up", "could not back up {}").named("backup");

    fn at(seconds: i64) -> Time {
        Time::from_micros(0).plus_seconds(seconds)
    }

    fn operation(
        kind: &str,
        parent: Option<&OperationView>,
        status: ExecutionStatus,
        (from, to): (i64, Option<i64>),
    ) -> OperationView {
        OperationView {
            facts: Default::default(),
            id: OperationId::new(),
            kind: kind.into(),
            project: None,
            cluster: Some("shop".into()),
            cluster_key: None,
            parent: parent.map(|p| p.id.clone()),
            status,
            step: None,
            percent: 0,
            sentence: String::new(),
            requested_by: String::new(),
            created_at: at(from),
            finished_at: to.map(at),
            error: (status == ExecutionStatus::Failed)
                .then(|| mainstay_model::Error::failed("x".into(), "no space")),
            output: json!(null),
            steps: vec![],
            point_of_no_return_passed: false,
            wording: (kind == "back_up").then_some(&BACK_UP),
        }
    }

    #[test]
    fn an_event_names_the_database_user() {
        let output = json!({ "cluster": ClusterId::new(), "user": "web", "change": "create", "restart_needed": false });
        let created = OperationView {
            output,
            ..operation("set_db_user", None, ExecutionStatus::Succeeded, (0, Some(1)))
        };
        assert_eq!(operation_event(&created).sentence, "database user web was created");
        let mut disabled = created;
        disabled.output["change"] = json!("disable");
        assert_eq!(operation_event(&disabled).sentence, "database user web was disabled");
        disabled.requested_by = "mainstay".into();
        assert!(operation_event(&disabled).sentence.contains("web expired"));
        let cancelled = operation("back_up", None, ExecutionStatus::Cancelled, (0, Some(1)));
        assert_eq!(operation_event(&cancelled).sentence, "backup was cancelled");
    }

    #[test]
    fn everything_is_in_its_order_and_parts_are_left_out() {
        let restore =
            operation("restore_in_place", None, ExecutionStatus::Succeeded, (10, Some(51)));
        let safety =
            operation("back_up", Some(&restore), ExecutionStatus::Succeeded, (11, Some(20)));
        let failed = operation("back_up", None, ExecutionStatus::Failed, (60, Some(61)));
        let alert = json!({
            "id": mainstay_model::AlertId::new(), "project": ProjectId::new(), "kind": AlertKind::BackupFailed, "object_kind": "cluster",
            "object": ClusterId::new(), "object_name": "shop", "cluster": null, "cluster_name": "shop", "sentence": "the backup failed",
            "raised_at": at(62), "acknowledged_at": null, "acknowledged_by": null, "cleared_at": at(90),
        });
        let crash = AuditEntry {
            id: AuditId::new(),
            at: at(70),
            actor: "mainstay".into(),
            actor_id: None,
            action: "engineCrashed".into(),
            project: None,
            object_kind: "cluster".into(),
            object_id: None,
            object_name: None,
            result: AuditResult::Done,
            from: None,
            detail: json!({ "message": "shop-1 was terminated by signal 9" }),
        };
        let operations = [failed, safety, restore];
        let all = latest(
            &operations,
            &[serde_json::from_value(alert).unwrap()],
            std::slice::from_ref(&crash),
            10,
        );
        let said: Vec<&str> = all.iter().map(|e| e.sentence.text.as_str()).collect();
        assert_eq!(
            said,
            [
                "alert resolved: the backup failed",
                "shop-1 was terminated by signal 9",
                "the backup failed",
                "could not back up shop: no space",
                "restore in place succeeded in 41 s"
            ]
        );
        assert_eq!(latest(&operations, &[], &[crash], 1).len(), 1);
    }
}
