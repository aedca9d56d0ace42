//! What commands print besides their result.

use crate::support::{mock_server, run, words};
use serde_json::{Value, json};

const TIME: &str = "2026-01-01T00:00:00Z";

/// An operation with three steps, of which the first `done` have ended.
fn operation(done: usize) -> Value {
    let step = |(index, title): (usize, &str)| {
        let time = (index < done).then_some(TIME);
        let status = if index < done { "done" } else { "pending" };
        json!({ "name": title, "title": title, "status": status, "started_at": time, "finished_at": time })
    };
    let steps: Vec<Value> = ["One", "Two", "Three"].into_iter().enumerate().map(step).collect();
    let (status, finished_at) =
        if done == 3 { ("succeeded", Some(TIME)) } else { ("running", None) };
    json!({
        "id": "op_1", "kind": "back_up", "status": status, "percent": 0, "sentence": "at work",
        "requested_by": "system", "created_at": TIME, "finished_at": finished_at, "steps": steps,
        "output": {}, "point_of_no_return_passed": false,
    })
}

#[test]
fn steps_that_pass_between_two_events_keep_their_numbers() {
    let server = mock_server(|request| match request.contains("/events") {
        true => (200, format!("data: {}\n\ndata: {}\n\n", operation(2), operation(3))),
        false => (200, operation(0).to_string()),
    });
    let output = run(&words(&format!("operation watch op_1 --token t --server {server}")));
    assert_eq!(output.code, 0, "{}", output.err);
    assert!(output.err.starts_with("1/3 One\n2/3 Two\n3/3 Three\n"), "{}", output.err);
}

#[test]
fn the_generated_secret_of_a_webhook_is_shown_except_for_a_heartbeat() {
    let channel = json!({
        "id": "nt_1", "name": "ping", "kind": "webhook", "target": "example.com", "events": [],
        "enabled": true, "created_at": TIME, "pending": 0, "dead": 0, "undelivered": [],
    });
    let server = mock_server(move |_| (201, channel.to_string()));
    for (events, is_shown) in [("all", true), ("heartbeat", false)] {
        let add = "notifier add ping --kind webhook --url https://example.com/";
        let output = run(&words(&format!("{add} --events {events} --token t --server {server}")));
        assert_eq!(output.code, 0, "{}", output.err);
        let printed = output.out + &output.err;
        assert_eq!(printed.contains("secret"), is_shown, "{printed}");
    }
}

#[test]
fn the_whole_plan_of_a_removal_is_shown() {
    let plan =
        json!({ "kind": "immediate", "summary": ["first", "second"], "steps": [], "warnings": [] });
    let server = mock_server(move |_| (200, plan.to_string()));
    let output = run(&words(&format!("member remove ann --dry-run --token t --server {server}")));
    assert!(output.out.starts_with("first\nsecond"), "{} {}", output.out, output.err);
}
