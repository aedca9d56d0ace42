//! `latest` in place of the ID of a backup.

use crate::support::{Said, mock_server, run, words};
use serde_json::{Value, json};

fn backup(id: &str, kind: &str, status: &str, proof: &str) -> Value {
    let at = "2026-01-01T00:00:00Z";
    json!({ "id": id, "cluster": "shop", "kind": kind, "method": "m", "status": status, "proof": proof, "description": "",
        "created_at": at, "keep_reason": "", "engine": "e", "engine_version": "1", "checks": [], "pinned": false,
        "copies": [{ "storage": "local", "status": status, "snapshot": "s", "verified_at": at }] })
}

/// Runs a command against a server that only lists these backups of `shop`. Also returns the other requests.
fn run_with(backups: &[Value], line: &str) -> (Said, String) {
    let list = json!({ "items": backups, "next": null }).to_string();
    let (sender, requests) = std::sync::mpsc::channel::<String>();
    let server = mock_server(move |request| {
        if request.contains("/clusters/shop/backups") {
            return (200, list.clone());
        }
        sender.send(request.into()).unwrap();
        (404, "{}".into())
    });
    let said = run(&words(&format!("{line} --token t --server {server}")));
    (said, requests.try_iter().collect())
}

#[test]
fn it_skips_safety_backups_and_failed_ones() {
    let backups = [
        backup("bk_4", "pre_restore", "completed", "verified"),
        backup("bk_3", "manual", "failed", "verified"),
        backup("bk_2", "manual", "completed", "verified"),
        backup("bk_1", "manual", "completed", "drilled"),
    ];
    let dir = tempfile::tempdir().unwrap();
    let download = format!("backup download --file {}", dir.path().join("file").display());
    for verb in
        ["backup show", "backup verify", "backup test", "backup pin", "backup copy --storage far", "restore steps", download.as_str()]
    {
        let (said, requests) = run_with(&backups, &format!("{verb} latest --from-cluster shop"));
        assert!(requests.contains("/backups/bk_2") && said.err.contains("using backup bk_2"), "{verb}: {requests} {}", said.err);
    }
}

#[test]
fn it_is_refused_where_it_needs_a_guess_or_could_delete_a_backup() {
    let backups = [backup("bk_2", "manual", "completed", "suspicious"), backup("bk_1", "manual", "completed", "verified")];
    for (line, code, why) in [
        ("backup test latest --from-cluster shop", 4, "bk_2, is suspicious"),
        ("backup test latest", 2, "needs a cluster"),
        ("backup test bk_1 --from-cluster shop", 2, "needs `latest`"),
        ("backup delete latest --from-cluster shop --yes", 2, "--from-cluster"),
        ("backup unpin latest --from-cluster shop", 2, "--from-cluster"),
    ] {
        let (said, requests) = run_with(&backups, line);
        assert!(said.code == code && said.err.contains(why) && !requests.contains("/backups/"), "{line}: {} {}", said.code, said.err);
    }
    assert_eq!(run_with(&[], "backup show latest --from-cluster shop").0.code, 4);
}
