//! When a command asks for confirmation.

use crate::support::{mock_server, run, words};

const CLUSTER: &str = r#"{"id":"cl_1","name":"abc","project":"default","engine":"e","version":"1","mode":"single","status":"running","status_reason":null,"nodes":[],"protected":false,"auto_failover":true,"endpoints":{"read_write":{"host":"h","port":1,"url":"u"},"read_only":null},"allow_list":[],"created_at":"2026-01-01T00:00:00Z","deleted_at":null,"recoverability":{"to":null,"copies_verified":0,"copies":0,"last_drill_at":null,"last_drill_seconds":null,"sentence":"s"}}"#;

#[test]
fn a_dangerous_verb_without_a_terminal_needs_yes() {
    let server = mock_server(|_| (200, CLUSTER.into()));
    for line in ["cluster delete abc", "cluster stop abc", "cluster resync abc"] {
        let s = run(&[&words(line)[..], &["--server", &server, "--token", "t"]].concat());
        assert!(s.code == 2 && s.err.contains("--yes") && s.out.is_empty(), "{line}: {} {}", s.code, s.err);
    }
}
