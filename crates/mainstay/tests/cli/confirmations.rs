//! When a command asks for confirmation.

use crate::support::{CommandOutput, mock_server, run, words};
use serde_json::{Value, json};

const CLUSTER: &str = r#"{"id":"cl_1","name":"abc","project":"default","engine":"e","version":"1","mode":"single","status":"running","status_reason":null,"nodes":[],"protected":false,"auto_failover":true,"endpoints":{"read_write":{"host":"h","port":1,"url":"u"},"read_only":null},"allow_list":[],"created_at":"2026-01-01T00:00:00Z","deleted_at":null,"recoverability":{"to":null,"copies_verified":0,"copies":0,"last_drill_at":null,"last_drill_seconds":null,"sentence":"s"}}"#;

#[test]
fn a_dangerous_verb_without_a_terminal_needs_yes() {
    let server = mock_server(|_| (200, CLUSTER.into()));
    for line in ["cluster delete abc", "cluster stop abc", "cluster resync abc"] {
        let s = run(&[&words(line)[..], &["--server", &server, "--token", "t"]].concat());
        assert!(s.code == 2, "{line}: {} {}", s.code, s.err);
        assert!(s.err.contains("--yes"), "{line}: {} {}", s.code, s.err);
        assert!(s.out.is_empty(), "{line}: {} {}", s.code, s.err);
    }
}

#[test]
fn the_plan_is_shown_before_yes_is_asked_for() {
    let server = mock_server(|request| {
        if !request.contains("dry_run=true") {
            return (200, CLUSTER.into());
        }
        let plan = json!({ "kind": "immediate", "summary": ["this will happen"], "steps": [], "warnings": ["this is lost"] });
        (200, plan.to_string())
    });
    for line in
        ["cluster delete abc", "cluster stop abc", "cluster resync abc", "migration cutover abc"]
    {
        let s = run(&[&words(line)[..], &["--server", &server, "--token", "t"]].concat());
        assert!(s.code == 2 && s.out.is_empty(), "{line}: {} {}", s.code, s.err);
        assert!(s.err.contains("this will happen\nwarning: this is lost"), "{line}: {}", s.err);
    }
}

/// Runs `disk free abc --replaced-data` against a disk with these uses. The server frees 2 bytes
/// with the replaced data, otherwise 1.
fn free_replaced_data(uses: Value, flags: &[&str]) -> CommandOutput {
    let disk = json!({ "path": "/", "total_bytes": 9, "free_bytes": 1, "used_percent": 90.0, "reserve_bytes": 0,
        "clusters": ["abc", "other"], "storages": [], "uses": uses });
    let server = mock_server(move |request| {
        let reply = if request.starts_with("GET /api/v1/disks") {
            json!({ "items": [disk], "next": null })
        } else if request.starts_with("GET") {
            serde_json::from_str(CLUSTER).unwrap()
        } else if request.contains("dry_run=true") {
            json!({ "kind": "immediate", "summary": [], "steps": [], "warnings": [] })
        } else {
            json!({ "bytes": 1 + u64::from(request.contains(r#""replaced_data":true"#)) })
        };
        (200, reply.to_string())
    });
    run(&[
        &words("disk free abc --replaced-data --token t --server")[..],
        &[server.as_str()],
        flags,
    ]
    .concat())
}

fn disk_use(cluster: &str, kind: &str, bytes: u64) -> Value {
    json!({ "cluster": cluster, "node": "n", "kind": kind, "bytes": bytes, "command": "c" })
}

#[test]
fn freeing_replaced_data_asks_unless_there_is_none() {
    let s = free_replaced_data(
        json!([disk_use("abc", "log", 10), disk_use("other", "replaced_data", 20)]),
        &[],
    );
    assert!(s.code == 0, "{} {}", s.out, s.err);
    assert!(s.out.trim() == "freed 1 B", "{} {}", s.out, s.err);
    assert!(s.err.contains("no replaced data"), "{} {}", s.out, s.err);
    for uses in [json!([disk_use("abc", "replaced_data", 20)]), Value::Null] {
        let s = free_replaced_data(uses.clone(), &[]);
        assert!(s.code == 2, "{uses}: {} {}", s.out, s.err);
        assert!(s.err.contains("--yes"), "{uses}: {} {}", s.out, s.err);
        assert_eq!(free_replaced_data(uses, &["--yes"]).out.trim(), "freed 2 B");
    }
}

#[test]
fn the_dry_run_of_freeing_shows_sizes() {
    let s = free_replaced_data(
        json!([disk_use("abc", "log", 10), disk_use("abc", "replaced_data", 20)]),
        &["--dry-run"],
    );
    assert!(s.code == 0, "{} {}", s.out, s.err);
    assert!(s.out.contains("logs take 10 B"), "{} {}", s.out, s.err);
    assert!(s.out.contains("replaced data (20 B)"), "{} {}", s.out, s.err);
}
