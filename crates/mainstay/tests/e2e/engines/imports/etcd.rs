//! Keys move from a plain etcd to three nodes, and from its snapshot to one. The client is
//! `etcdctl`, which is built on etcd's Go library.

use crate::support::{
    Credentials,
    clients::{etcdctl, repository_root, run_when_unlocked, wait_until_running},
    import_steps::{Import, PASSWORD, Server},
};
use mainstay_testkit::{reserve_port, until};
use serde_json::Value;
use std::{
    path::Path,
    process::{Command, Stdio},
};

/// More than one page and one transaction hold.
const PLAIN_KEYS: u64 = 200;
const ALL_KEYS: u64 = PLAIN_KEYS + 4;

#[track_caller]
fn ask(login: &Credentials, args: &[&str]) -> String {
    etcdctl(login, "http", args).unwrap_or_else(|| panic!("{} failed: {args:?}", login.user))
}

/// Returns each key with its value and lease.
fn content(login: &Credentials) -> Vec<[Value; 3]> {
    let all = until("it answers", || {
        etcdctl(login, "http", &["get", "", "--from-key", "--write-out=json"])
    });
    let all: Value = serde_json::from_str(&all).unwrap();
    let entries = all["kvs"].as_array().into_iter().flatten();
    entries.map(|entry| ["key", "value", "lease"].map(|field| entry[field].clone())).collect()
}

/// A client that has seen the source's last revision must be told to read all keys again.
fn assert_revision_is_raised(old: &Credentials, new: &Credentials) {
    let revision = |login: &Credentials| {
        let reply = ask(login, &["get", "/empty", "--write-out=json"]);
        serde_json::from_str::<Value>(&reply).unwrap()["header"]["revision"].as_u64().unwrap()
    };
    assert!(revision(new) > revision(old));
    let seen = format!("--rev={}", revision(old));
    assert_eq!(etcdctl(new, "http", &["get", "/empty", &seen]), None, "it is compacted");
}

/// Starts and fills a server, and returns the login of its `root`. The client ignores a login until
/// authentication is on.
fn start_source(dir: &Path) -> (Server, Credentials) {
    let port = reserve_port([127, 0, 0, 1]);
    let peer = format!("http://127.0.0.1:{}", reserve_port([127, 0, 0, 1]));
    let mut command = Command::new(repository_root().join(".deps/etcd/usr/bin/etcd"));
    command.arg("--data-dir").arg(dir.join("old")).args([
        format!("--listen-client-urls=http://127.0.0.1:{port}"),
        format!("--advertise-client-urls=http://127.0.0.1:{port}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
        "--bcrypt-cost=4".into(),
    ]);
    let server = Server(command.stderr(Stdio::null()).spawn().unwrap());
    let root = Credentials {
        user: "root".into(),
        password: PASSWORD.into(),
        database: String::new(),
        host: "127.0.0.1".into(),
        port,
    };
    until("the source answers", || etcdctl(&root, "http", &["put", "/web/title", "first"]));
    ask(&root, &["user", "add", &format!("root:{PASSWORD}")]);
    ask(&root, &["user", "add", "legacy:legacy"]);
    ask(&root, &["auth", "enable"]);
    for n in 0..PLAIN_KEYS {
        ask(&root, &["put", &format!("/other/{n}"), &format!("größe {n}")]);
    }
    ask(&root, &["put", "/empty", ""]);
    ask(&root, &["put", "/large", &"x".repeat(100_000)]);
    let granted = ask(&root, &["lease", "grant", "3600"]);
    ask(&root, &["put", "/leased", "1", "--lease", granted.split(' ').nth(1).unwrap()]);
    (server, root)
}

fn assert_limited(web: &Credentials) {
    until("the user writes", || etcdctl(web, "http", &["put", "/web/title", "second"]));
    assert_eq!(ask(web, &["get", "/web/title", "--print-value-only"]).trim(), "second");
    for refused in [&["get", "/other/1"][..], &["put", "/other/1", "x"], &["user", "list"]] {
        assert_eq!(etcdctl(web, "http", refused), None, "{refused:?}");
    }
}

#[test]
fn keys_are_imported_and_survive_the_machine() {
    let Some(mut import) = Import::prepare("etcd", "2") else { return };
    let dir = tempfile::tempdir().unwrap();
    let (_server, old) = start_source(dir.path());
    let from = format!("etcd://root@127.0.0.1:{}", old.port);
    import.assert_refuses_wrong_logins("etcd://root", old.port);
    import.assert_interruption_is_safe(&from, || drop(ask(&old, &["put", "/web/title", "second"])));
    let original = content(&old);
    assert_eq!(original.len() as u64, ALL_KEYS);

    let done = import.assert_succeeds(&from);
    assert_eq!(done["rows"], ALL_KEYS, "{done}");
    for word in ["legacy", "leases of 1 key"] {
        assert!(done["notes"].to_string().contains(word), "{word}: {done}");
    }
    let new = import.m.credentials("new");
    assert_eq!(content(&new), original);
    assert_revision_is_raised(&old, &new);
    wait_until_running(&import.m, "new", 3);
    let web = import.add_user("/web/");
    assert_limited(&web);

    import.lose_and_recover_machine();
    wait_until_running(&import.m, "new", 3);
    assert_eq!(content(&new), original);
    assert_limited(&web);
    assert_eq!(content(&old), original);
}

#[test]
fn a_snapshot_is_loaded_unless_it_is_damaged_or_too_large() {
    let Some(import) = Import::prepare("etcd", "0") else { return };
    let m = &import.m;
    let dir = tempfile::tempdir().unwrap();
    let (_server, old) = start_source(dir.path());
    // These come last, so the quota is reached when other keys have been written.
    for n in 0..20 {
        ask(&old, &["put", &format!("/wide/{n}"), &"x".repeat(100_000)]);
    }
    let whole = dir.path().join("whole.db");
    ask(&old, &["snapshot", "save", whole.to_str().unwrap()]);
    let load = |file: &Path| {
        m.try_cli(&["migration", "start", "new", "--yes", "--file", file.to_str().unwrap()])
    };
    let set_quota = |size: &str| {
        // etcd measures its size only every 100 ms, so one request has to exceed the quota.
        let request = "--set=max-request-bytes=10MB";
        let quota = format!("--set=quota-backend-bytes={size}");
        run_when_unlocked(m, &["cluster", "settings", "new", request, &quota, "--yes"]);
        run_when_unlocked(m, &["cluster", "restart", "new", "--yes"]);
    };

    let mut bytes = std::fs::read(&whole).unwrap();
    bytes[5000] ^= 1;
    let damaged = dir.path().join("damaged.db");
    std::fs::write(&damaged, bytes).unwrap();
    let refused = load(&damaged);
    assert_ne!(refused.code, 0, "{refused:?}");
    assert!(format!("{refused:?}").contains("checksum"), "{refused:?}");

    set_quota("1MB");
    let refused = load(&whole);
    assert!(
        format!("{refused:?}").contains("raise the setting quota-backend-bytes"),
        "{refused:?}"
    );
    let new = m.credentials("new");
    until("the cluster takes writes again", || etcdctl(&new, "http", &["put", "probe", "1"]));
    ask(&new, &["del", "probe"]);
    assert_eq!(content(&new).len(), 0);

    set_quota("1GB");
    let loaded = load(&whole);
    assert_eq!(loaded.code, 0, "{loaded:?}");
    assert!(loaded.out.contains("legacy"), "{loaded:?}");
    assert!(content(&new) == content(&old), "the keys differ");
    assert_revision_is_raised(&old, &new);
    let running = m.processes();
    assert!(running.iter().all(|(_, line)| !line.contains("migration/data")), "{running:?}");
    let legacy = Credentials { user: "legacy".into(), password: "legacy".into(), ..new };
    assert_eq!(etcdctl(&legacy, "http", &["lease", "list"]), None);
}
