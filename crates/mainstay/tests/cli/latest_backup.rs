//! `latest` in place of the ID of a backup.

use crate::support::{CommandOutput, mock_server, run, words};
use serde_json::{Value, json};

/// Runs a command against a server that only answers which backup of `shop` is the latest. Also
/// returns the other requests.
fn run_with(status: u16, reply: &Value, line: &str) -> (CommandOutput, String) {
    let reply = reply.to_string();
    let (sender, requests) = std::sync::mpsc::channel::<String>();
    let server = mock_server(move |request| {
        if request.contains("/clusters/shop/backups/latest") {
            return (status, reply.clone());
        }
        sender.send(request.into()).unwrap();
        (404, "{}".into())
    });
    let output = run(&words(&format!("{line} --token t --server {server}")));
    (output, requests.try_iter().collect())
}

#[test]
fn it_is_the_backup_that_the_server_names() {
    let backup = json!({ "id": "bk_2", "cluster": "shop", "kind": "manual", "method": "m", "status": "completed", "proof": "verified",
        "description": "", "created_at": "2026-01-01T00:00:00Z", "keep_reason": "", "engine": "e", "engine_version": "1", "checks": [],
        "pinned": false, "copies": [] });
    let dir = tempfile::tempdir().unwrap();
    let download = format!("backup download --file {}", dir.path().join("file").display());
    for verb in [
        "backup show",
        "backup verify",
        "backup test",
        "backup pin",
        "backup copy --storage far",
        "restore steps",
        download.as_str(),
    ] {
        let (output, requests) =
            run_with(200, &backup, &format!("{verb} latest --from-cluster shop"));
        assert!(requests.contains("/backups/bk_2"), "{verb}: {requests} {}", output.err);
        assert!(output.err.contains("using backup bk_2"), "{verb}: {requests} {}", output.err);
    }
}

#[test]
fn it_is_refused_where_it_needs_a_guess_or_could_delete_a_backup() {
    let problem = json!({ "type": "about:blank#no_backup", "title": "Conflict", "status": 409, "code": "no_backup", "request_id": "r",
        "detail": "the newest backup, bk_2, is suspicious" });
    for (line, code, why) in [
        ("backup test latest --from-cluster shop", 4, "bk_2, is suspicious"),
        ("backup test latest", 2, "needs a cluster"),
        ("backup test bk_1 --from-cluster shop", 2, "needs `latest`"),
        ("backup delete latest --from-cluster shop --yes", 2, "--from-cluster"),
        ("backup unpin latest --from-cluster shop", 2, "--from-cluster"),
    ] {
        let (output, requests) = run_with(409, &problem, line);
        assert!(output.code == code, "{line}: {} {}", output.code, output.err);
        assert!(output.err.contains(why), "{line}: {} {}", output.code, output.err);
        assert!(!requests.contains("/backups/"), "{line}: {} {}", output.code, output.err);
    }
}
