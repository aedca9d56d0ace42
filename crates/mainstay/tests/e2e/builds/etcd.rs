//! The limits of etcd's users on the builds of Debian 13 and of Debian testing, and the upgrade from
//! the one to the other.

use super::{accepting, assert_refused, words};
use crate::support::{
    Credentials, Load, Mainstay,
    clients::{Client, etcdctl, repository_root, run_when_unlocked, wait_until_running},
    decode_output,
};
use mainstay_testkit::{saw, until, until_within};
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::Command, time::Duration};

/// It sorts after the prefix `/web/`.
const OTHER_KEY: &str = "/zoo/secret";
/// `OTHER_KEY` and `/web/` in Base64, as the JSON gateway has keys.
const ENCODED_OTHER_KEY: &str = "L3pvby9zZWNyZXQ=";
const ENCODED_PREFIX: &str = "L3dlYi8=";
const PERMISSION_DENIED: u64 = 7;
const UPGRADE: &str = "cluster upgrade config --to 3.5";

fn start() -> Mainstay {
    let repositories = repository_root().join("tests/repositories.json");
    Mainstay::start_with(&["--engine-repositories", repositories.to_str().unwrap()])
}

fn create_user(m: &Mainstay, name: &str, flags: &str) -> Credentials {
    let shown = m.cli(&words(&format!("db-user create config {name} {flags}")));
    let password = shown["password"].as_str().unwrap().to_string();
    Credentials { user: name.into(), password, ..m.credentials("config") }
}

/// Returns all that the JSON gateway answers within three seconds. A watch has no end.
fn post(login: &Credentials, path: &str, body: &Value) -> String {
    let send = |path: &str, token: &str, body: &Value| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--no-buffer", "--noproxy", "*", "--max-time", "3"]);
        curl.args(["-H", &format!("Authorization: {token}"), "--json", &body.to_string()]);
        curl.arg(format!("http://{}:{}/v3/{path}", login.host, login.port));
        decode_output(curl.output().unwrap()).out
    };
    let account = json!({ "name": login.user, "password": login.password });
    let token = until("the user logs in", || {
        let reply: Value = serde_json::from_str(&send("auth/authenticate", "", &account)).ok()?;
        reply["token"].as_str().map(String::from)
    });
    send(path, &token, body)
}

/// Sends `request` in a transaction within a transaction.
fn nested(login: &Credentials, request: &Value) -> Value {
    let body = json!({ "success": [{ "request_txn": { "success": [request] } }] });
    serde_json::from_str(&post(login, "kv/txn", &body)).unwrap()
}

fn finding(m: &Mainstay) -> String {
    let report = m.try_cli(&["doctor"]).json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let found = findings.find(|finding| finding["code"] == "known_vulnerability");
    found.map(Value::to_string).unwrap_or_default()
}

/// Creates a user with the prefix `/web/` and a read-only one, and returns the first.
fn assert_limits_hold(m: &Mainstay) -> Credentials {
    let flags = "--access read-write --prefixes /web/";
    let consent = "--accept-vulnerabilities CVE-2026-73499";
    assert_refused(m.try_cli(&words(&format!("db-user create config web {flags}"))), 4, consent);
    let web = create_user(m, "web", &format!("{flags} {consent}"));
    let reader = create_user(m, "reader", "--access read-only");
    let owner = m.credentials("config");
    until("the owner writes", || etcdctl(&owner, "http", &["put", OTHER_KEY, "kept"]));
    let own = json!({ "request_put": { "key": ENCODED_PREFIX } });
    assert_eq!(saw(nested(&web, &own))["succeeded"], true);

    let key = ENCODED_OTHER_KEY;
    let read = json!({ "request_range": { "key": key } });
    assert_eq!(saw(nested(&reader, &read))["succeeded"], true);
    assert_eq!(nested(&web, &read)["code"], PERMISSION_DENIED);
    for write in [
        json!({ "request_put": { "key": key } }),
        json!({ "request_put": { "key": key, "prev_kv": true } }),
        json!({ "request_delete_range": { "key": key, "prev_kv": true } }),
    ] {
        for login in [&web, &reader] {
            assert_eq!(nested(login, &write)["code"], PERMISSION_DENIED, "{}: {write}", login.user);
        }
    }

    // Whoever attaches a key to a lease can revoke it, which deletes the other keys of that lease.
    post(&owner, "lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    assert!(etcdctl(&owner, "http", &["put", "/zoo/leased", "1", "--lease=7"]).is_some());
    let attach = json!({ "request_put": { "key": ENCODED_PREFIX, "lease": 7 } });
    assert_eq!(nested(&web, &attach)["code"], PERMISSION_DENIED);

    let value = etcdctl(&owner, "http", &["get", OTHER_KEY, "--print-value-only"]);
    assert_eq!(value.as_deref(), Some("kept\n"));
    web
}

#[test]
fn a_limited_user_cannot_leave_its_prefix_by_a_transaction() {
    let m = start();
    m.cli(&words("cluster create config --engine etcd --yes"));
    assert_eq!(finding(&m), "");
    let web = assert_limits_hold(&m);

    // If this fails, Debian has fixed the watch: update the advisory and the manual.
    let from_prefix = json!({
        "key": ENCODED_PREFIX, "range_end": "AA==", "start_revision": 1,
    });
    let events = post(&web, "watch", &json!({ "create_request": from_prefix }));
    assert!(events.contains(ENCODED_OTHER_KEY), "{events}");
    until_within(Duration::from_secs(240), "the doctor names the fault of watches", || {
        saw(finding(&m)).contains("CVE-2026-73499")
    });
}

#[test]
fn limits_are_refused_until_the_cluster_leaves_debian_13() {
    let m = start();
    let create = "cluster create config --engine etcd --version 3.5.16 --replicas 2 --yes";
    let old = m.cli(&accepting(create));
    wait_until_running(&m, "config", 3);
    let jobs = create_user(&m, "jobs", "--access read-write");
    for command in [
        "create config web --access read-write --prefixes /web/",
        "create config reader --access read-only",
        "set config jobs --prefixes /jobs/",
        "set config jobs --access read-only",
    ] {
        assert_refused(m.try_cli(&words(&format!("db-user {command}"))), 4, UPGRADE);
    }
    let advice = finding(&m);
    assert!(advice.contains("CVE-2026-33343") && advice.contains(UPGRADE), "{advice}");

    let client = Client { login: jobs, ..Client::for_cluster(&m, "config") };
    let writer = client.clone();
    let load = Load::start(move |n| writer.write(n));
    load.wait_for_writes(2);
    m.cli(&words("backup create config"));
    run_when_unlocked(&m, &words(&format!("{UPGRADE} --yes")));
    wait_until_running(&m, "config", 3);
    load.wait_for_writes(2);
    client.assert_contains(&BTreeSet::from_iter(load.end()));
    assert_ne!(m.cli(&words("cluster show config"))["build"], old["build"]);
    until("the finding is gone", || saw(finding(&m)).is_empty());
    assert_limits_hold(&m);
}
