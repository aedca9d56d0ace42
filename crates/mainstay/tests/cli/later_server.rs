//! A server of a later version answers with values that this command line does not know.

use crate::support::{CommandOutput, mock_server, run, words};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

const TIME: &str = "2026-01-01T00:00:00Z";

fn run_against(server: &str, line: &str) -> CommandOutput {
    run(&words(&format!("{line} --token t --server {server}")))
}

/// Runs a command against a server that gives every request the same answer.
fn run_with(reply: &Value, line: &str) -> CommandOutput {
    let reply = reply.to_string();
    run_against(&mock_server(move |_| (200, reply.clone())), line)
}

fn operation(status: &str, finished_at: Option<&str>) -> Value {
    json!({
        "id": "op_1", "kind": "back_up", "status": status, "percent": 50, "sentence": "at work",
        "requested_by": "system", "created_at": TIME, "finished_at": finished_at, "steps": [],
        "output": {}, "point_of_no_return_passed": false,
    })
}

fn repair(action: &str, loss: &str) -> Value {
    let remedy =
        json!({ "action": action, "title": "Try it", "reason": "it is new", "loss": loss });
    json!({ "cluster": "shop", "status": "later_status", "remedies": [remedy] })
}

#[test]
fn unknown_values_are_shown_as_they_were_sent() {
    let backup = json!({
        "id": "bk_1", "cluster": "shop", "kind": "later_kind", "method": "m",
        "status": "later_status", "proof": "later_proof", "description": "", "created_at": TIME,
        "keep_reason": "", "engine": "e", "engine_version": "1", "checks": [], "pinned": false,
        "copies": [],
    });
    let token = json!({
        "id": "tk_1", "name": "ci", "role": "later_role", "administrator": false,
        "created_at": TIME,
    });
    let user = json!({
        "name": "web", "access": "later_access", "databases": [], "keys": [], "disabled": false,
        "created_at": TIME,
    });
    let page = |item: Value| json!({ "items": [item] });
    let cases = [
        ("backup list shop", page(backup), vec!["later_kind", "later_status", "later_proof"]),
        ("token list", page(token), vec!["later_role"]),
        ("db-user list shop", page(user), vec!["later_access"]),
        ("operation list", page(operation("later_status", None)), vec!["later_status"]),
        ("cluster repair shop", repair("later_action", "later_loss"), vec!["later_status"]),
    ];
    for (line, reply, values) in cases {
        for format in ["table", "json"] {
            let output = run_with(&reply, &format!("{line} --output {format}"));
            assert_eq!(output.code, 0, "{line}: {}", output.err);
            for value in &values {
                assert!(output.out.contains(value), "{line}: no {value} in {}", output.out);
            }
        }
    }
}

#[test]
fn an_operation_that_ends_with_an_unknown_status_has_not_succeeded() {
    let output = run_with(&operation("later_status", Some(TIME)), "operation watch op_1");
    assert_eq!(output.code, 1, "{}", output.err);
    assert!(output.err.contains("ended with the status later_status"), "{}", output.err);
}

#[test]
fn an_operation_with_an_unknown_status_is_followed_until_it_ends() {
    let streams = AtomicUsize::new(0);
    let server = mock_server(move |request| {
        if !request.contains("/events") {
            return (200, operation("later_status", None).to_string());
        }
        let state = match streams.fetch_add(1, Ordering::Relaxed) {
            0 => operation("later_status", None),
            _ => operation("succeeded", Some(TIME)),
        };
        (200, format!("data: {state}\n\n"))
    });
    let output = run_against(&server, "operation watch op_1");
    assert_eq!(output.code, 0, "{}", output.err);
    assert!(output.out.contains("succeeded"), "{}", output.out);
    assert!(output.err.contains("later_status"), "{}", output.err);
}

#[test]
fn a_remedy_with_an_unknown_action_or_loss_is_not_performed() {
    for (action, loss) in [("later_action", "none"), ("restart_node", "later_loss")] {
        let (sender, requests) = std::sync::mpsc::channel::<String>();
        let server = mock_server(move |request| {
            sender.send(request.into()).unwrap();
            (200, repair(action, loss).to_string())
        });
        let output = run_against(&server, "cluster repair shop --yes --output json");
        assert_eq!(output.code, 1, "{}", output.err);
        assert!(requests.try_iter().all(|request| request.starts_with("GET ")), "{action} {loss}");
        let shown: Value = serde_json::from_str(&output.out).unwrap();
        assert_eq!(shown["remedies"][0]["action"], action);
        assert_eq!(shown["remedies"][0]["loss"], loss);
    }
}
