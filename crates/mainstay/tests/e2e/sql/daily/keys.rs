//! Users, activity, logs and browsing of the Redis family.

use super::{assert_refused, create_user, field_values, login};
use crate::support::{Credentials, Mainstay, Resp, clients::curl, files};
use mainstay_testkit::{saw, until};
use serde_json::json;
use std::io::Write;

fn cache(flags: &[&str]) -> Mainstay {
    let m = Mainstay::start();
    m.cli(&[&["cluster", "create", "shop", "--engine", m.redis_engine()], flags].concat());
    m
}

fn may(user: &Credentials, command: &str) -> bool {
    Resp::connect(user)
        .and_then(|mut session| session.call(&Vec::from_iter(command.split(' '))))
        .is_ok_and(|reply| !reply.starts_with('-'))
}

#[test]
fn zeros_at_the_end_of_the_append_only_file_are_removed() {
    let m = cache(&[]);
    m.redis("shop", &["SET", "kept", "1"]);
    let id = m.nodes("shop")[0]["id"].as_str().unwrap().to_string();
    let data = m.data().join("nodes").join(&id).join("data");
    let log = files(&data)
        .into_iter()
        .find(|file| file.to_string_lossy().ends_with(".incr.aof"))
        .unwrap();
    std::fs::OpenOptions::new().append(true).open(log).unwrap().write_all(&[0; 4096]).unwrap();
    crate::support::clients::kill_node(&m, &id);
    until("the repair is told", || {
        saw(m.cli(&["node", "list", "shop"]).to_string()).contains("appendonly.before-repair")
    });
    assert_eq!(m.redis("shop", &["GET", "kept"]), "1");
}

#[test]
fn a_memory_limit_below_the_data_is_warned_of() {
    let m = cache(&[]);
    m.redis("shop", &["SETRANGE", "large", "30000000", "x"]);
    let plan = |limit: &str| {
        m.cli(&["cluster", "settings", "shop", "--set", limit, "--dry-run"]).to_string()
    };
    assert!(plan("maxmemory=20MB").contains("writes are refused"));
    assert!(!plan("maxmemory=200MB").contains("writes are refused"));
    let lowered = m.try_cli(&["cluster", "settings", "shop", "--set", "maxmemory=20MB"]);
    assert!(lowered.code == 0, "{lowered:?}");
    assert!(lowered.err.contains("writes are refused"), "{lowered:?}");
}

#[test]
fn users_are_held_to_their_commands_and_keys() {
    let m = cache(&["--replicas", "1"]);
    let reader = create_user(&m, "Zoë\"'", "read-only", &[]);
    // The last word is one more pattern, and no rule that allows all commands.
    let web = create_user(&m, "web", "read-write", &["--keys", "cart:*,session:* +@all"]);
    assert_refused(&m, &["db-user", "create", "shop", "a b", "--access", "owner"], "spaces");
    let token = std::fs::read_to_string(m.data().join("admin.token")).unwrap();
    let body = json!({ "name": "x", "access": "owner", "keys": ["a* +@all"] }).to_string();
    let flags = ["--no-fail", "--oauth2-bearer", token.trim(), "--json", &body];
    let refusal = curl(&m.url, "POST", "/api/v1/clusters/shop/users", &flags).unwrap();
    assert!(refusal.to_string().contains("is not a valid key pattern"), "{refusal}");
    assert_refused(&m, &["database", "create", "shop", "x"], "databases");
    let backup = m.cli(&["backup", "create", "shop"]);
    let holds = |web: &Credentials| {
        let commands = [
            "SET session:1 a",
            "GET session:1",
            "GET other",
            "FLUSHALL",
            "CONFIG SET maxmemory 1",
            "ACL SETUSER x on",
        ];
        assert_eq!(
            commands.map(|command| may(web, command)),
            [true, true, false, false, false, false]
        );
        assert_eq!(
            commands.map(|command| may(&reader, command)),
            [false, true, true, false, false, false]
        );
    };
    holds(&web);
    m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    holds(&web);
    let rotated = login(&m.cli(&["db-user", "rotate", "shop", "web"]));
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--to", "shop", "--yes"]);
    holds(&rotated);
    assert!(!may(&web, "PING"));

    let mut open = Resp::connect(&rotated).unwrap();
    m.cli(&["db-user", "disable", "shop", "web"]);
    assert!(open.call(&["PING"]).is_err());
    assert!(!may(&rotated, "PING"));
    m.cli(&["db-user", "delete", "shop", &reader.user, "--yes"]);
    m.cli(&["cluster", "restart", "shop"]);
    assert!(!may(&reader, "PING"));
    assert!(!may(&rotated, "PING"));
}

#[test]
fn keys_sessions_and_slow_commands_are_found() {
    let m = cache(&[]);
    for command in [
        "SETRANGE huge 100000000 x",
        "SET s:<b> <i>x</i> EX 900",
        "HSET s:h f v",
        "RPUSH l a b",
        "ZADD z 1 m",
        "XADD x 1-1 f v",
    ] {
        m.redis("shop", &Vec::from_iter(command.split(' ')));
    }
    let listed = m.cli(&["cluster", "browse", "shop", "--pattern", "s:*"]);
    let before = m.peak_mib();
    assert_eq!(field_values(&listed["items"], "name"), ["s:<b>", "s:h"]);
    assert!(listed["items"][0]["ttl_seconds"].as_u64() > Some(800), "{listed}");
    assert!(listed["items"][1]["kind"] == "hash", "{listed}");
    let rows = |key: &str| m.cli(&["cluster", "browse", "shop", key])["rows"].clone();
    assert_eq!([rows("s:<b>"), rows("s:h")], [json!([["<i>x</i>"]]), json!([["f", "v"]])]);
    ["l", "z", "x", "huge"]
        .iter()
        .for_each(|key| assert!((3..1_000_000).contains(&rows(key).to_string().len()), "{key}"));
    assert!(m.peak_mib() < before + 50);
    assert_refused(&m, &["cluster", "browse", "shop", "gone"], "gone");
    assert_refused(
        &m,
        &["cluster", "browse", "shop", "gone", "--sort", "value"],
        "cannot be sorted",
    );

    m.redis(
        "shop",
        &["EVAL", "local dawdling = 0 for i = 1, 30000000 do dawdling = dawdling + 1 end", "0"],
    );
    until("it is in the log", || {
        saw(m.cli(&["node", "logs", "shop", "shop-1", "--slow", "--grep", "dawdling"]))["matches"]
            == 1
    });
    let mut open = Resp::connect(&m.credentials("shop")).unwrap();
    let id = open.call(&["CLIENT", "ID"]).unwrap();
    let shown = m.cli(&["cluster", "activity", "shop"]);
    assert_eq!(shown["largest"]["items"][0]["name"], "huge", "{shown}");
    assert!(
        field_values(&shown["top_queries"]["queries"], "query")
            .iter()
            .any(|query| query.eq_ignore_ascii_case("eval")),
        "{shown}"
    );
    m.cli(&["cluster", "activity", "shop", "--terminate", &id[1..]]);
    assert!(open.call(&["PING"]).is_err());
}

/// 1 GB in `make soak`.
#[test]
fn searching_a_large_log_keeps_memory_flat() {
    let m = cache(&[]);
    let is_log = |path: &std::path::PathBuf| {
        std::fs::read_to_string(path).is_ok_and(|text| text.contains("Ready to accept connections"))
    };
    let log = files(&m.data().join("nodes"))
        .into_iter()
        .filter(|path| path.to_string_lossy().ends_with(".log"))
        .find(is_log)
        .unwrap();
    let mut file = std::fs::File::options().append(true).open(log).unwrap();
    let line = "1:M 01 Jan 2026 10:00:00.000 * ";
    let piece = format!("{line}{}\n", "hay ".repeat(242)).repeat(1000);
    let megabytes = if mainstay_testkit::soaks() { 1000 } else { 100 };
    writeln!(file, "{line}a needle {}", "x".repeat(20_000_000)).unwrap();
    (0..megabytes).for_each(|_| file.write_all(piece.as_bytes()).unwrap());
    let peak_mib = || -> u64 {
        let status = |pid: i32| std::fs::read_to_string(format!("/proc/{pid}/status")).ok();
        let peak = |pid: i32| {
            status(pid)?.split("VmHWM:").nth(1)?.split_whitespace().next()?.parse::<u64>().ok()
        };
        m.processes()
            .iter()
            .filter(|(_, line)| line.starts_with(crate::support::binary()))
            .filter_map(|(pid, _)| peak(*pid))
            .sum::<u64>()
            >> 10
    };
    let before = peak_mib();
    let begun = std::time::Instant::now();
    assert_eq!(m.cli(&["node", "logs", "shop", "shop-1", "--grep", "NEEDLE"])["matches"], 1);
    assert_eq!(
        m.cli(&["node", "logs", "shop", "shop-1", "--grep", "hay"])["matches"],
        megabytes * 1000
    );
    println!(
        "{megabytes} MB searched twice in {:?}; peak memory {before} MiB before, {} MiB after",
        begun.elapsed(),
        peak_mib()
    );
    assert!(peak_mib() < before + 20);
}
