//! A database moves to a new cluster: from a running server, and from a dump on standard input.

use crate::support::{Credentials, Load, Mainstay, decode_output, redis_load, sql_load};
use mainstay_testkit::until;
use std::process::{Command, Stdio};

/// The source is another cluster, reached at its endpoint like any server.
#[test]
fn a_database_moves_with_every_acknowledged_row() {
    let m = Mainstay::start();
    for name in ["old", "new"] {
        m.cli(&["cluster", "create", name, "--engine", "postgres"]);
    }
    m.psql(
        "old",
        "CREATE TABLE w (n bigint PRIMARY KEY); CREATE TABLE t (id serial PRIMARY KEY, a text)",
    );
    m.psql("old", "INSERT INTO t (a) SELECT 'row ' || n FROM generate_series(1, 100) n");
    let old = m.credentials("old");
    let password = m.data().join("pw");
    std::fs::write(&password, &old.password).unwrap();
    let from = format!("postgresql://{}@{}:{}/{}", old.user, old.host, old.port, old.database);
    let access = [
        "--from",
        &from,
        "--password-file",
        password.to_str().unwrap(),
        "--tls",
        "off",
        "--trust-source",
    ];
    let checked = m.cli(&[&["migration", "check", "new"][..], &access].concat());
    assert_eq!(checked["possible"], true, "{checked}");

    let load: Load = sql_load(old.clone());
    std::thread::sleep(std::time::Duration::from_millis(500));
    let done = m.cli(&[&["migration", "start", "new", "--yes"][..], &access].concat());
    let acked = load.end();
    assert!(!acked.is_empty(), "{done}");
    assert!(done["to_allow_writes"].as_str().unwrap().contains("RESET"), "{done}");
    let there = m.psql("new", "SELECT n FROM w");
    let there: std::collections::BTreeSet<u64> =
        there.lines().map(|n| n.parse().unwrap()).collect();
    let lost: Vec<_> = acked.iter().filter(|n| !there.contains(n)).collect();
    assert!(lost.is_empty(), "lost {lost:?}");
    assert_eq!(m.psql("new", "INSERT INTO t (a) VALUES ('next') RETURNING id"), "101");
    let refused = old.psql("INSERT INTO t (a) VALUES ('late')");
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("read-only"), "{}", refused.err);

    // The cluster has data now, and keeps it.
    let again = m.try_cli(&[&["migration", "start", "new", "--yes"][..], &access].concat());
    assert!(again.code == 1, "{}", again.err);
    assert!(m.psql("new", "SELECT count(*) FROM t") == "101", "{}", again.err);
    assert!(!m.log().contains(&old.password), "a password in the log");
}

#[test]
fn a_dump_is_read_from_standard_input() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    let mut start =
        m.command(&["migration", "start", "shop", "--file", "-", "--yes", "--output", "json"]);
    let mut child =
        start.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let rows: String = (0..200_000).map(|n| format!("{n}\n")).collect();
    let dump = format!("CREATE TABLE t (n int);\nCOPY t (n) FROM stdin;\n{rows}\\.\n");
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), dump.as_bytes()).unwrap();
    let output = decode_output(child.wait_with_output().unwrap());
    assert_eq!(output.code, 0, "{}", output.err);
    assert_eq!(m.psql("shop", "SELECT count(*) FROM t"), "200000");
    assert!(!m.data().join("agent/dumps").exists(), "the dump is gone");
}

/// Ends with the test.
struct Server(std::process::Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn keys_move_under_a_writer_although_mainstay_is_killed() {
    let mut m = Mainstay::start();
    let port = mainstay_testkit::reserve_port([127, 0, 0, 1]);
    let mut server = Command::new("redis-server");
    server
        .args([
            "--bind",
            "127.0.0.1",
            "--port",
            &port.to_string(),
            "--requirepass",
            "old",
            "--save",
            "",
        ])
        .stdout(Stdio::null());
    let Ok(_server) = server.spawn().map(Server) else {
        return mainstay_testkit::missing("a migration of keys: no redis-server");
    };
    let old = Credentials {
        user: "default".into(),
        password: "old".into(),
        database: String::new(),
        host: "127.0.0.1".into(),
        port,
    };
    m.cli(&["cluster", "create", "new", "--engine", m.redis_engine(), "--replicas", "1"]);
    let load = redis_load(old.clone());
    let from = format!("redis://127.0.0.1:{port}");
    let password = m.dir.join("pw");
    std::fs::write(&password, "old\n").unwrap();
    let access = ["--from", &from, "--password-file", password.to_str().unwrap(), "--tls", "off"];
    let begun =
        m.cli(&[&["migration", "start", "new", "--yes", "--no-wait"][..], &access].concat());
    let show = ["migration", "show", "new"];
    assert_eq!(m.cli(&show)["id"], begun["id"]);
    until("it follows", || m.cli(&show)["step"] == "wait_for_cutover");
    assert_eq!(m.cli(&["migration", "cancel", "new"])["status"], "cancelled");
    m.cli(&[&["migration", "start", "new", "--yes", "--no-wait"][..], &access].concat());
    until("it follows again", || m.cli(&show)["step"] == "wait_for_cutover");
    m.kill();
    m.up();
    load.wait_for_writes(10);
    let done = m.cli(&["migration", "cutover", "new", "--yes"]);
    let acked = load.end();
    assert!(done["paused_seconds"].is_number(), "{done}");
    let keys = m.redis("new", &["keys", "w:*"]);
    crate::faults::nodes::assert_none_lost(
        &acked,
        &keys.lines().filter_map(|l| l.strip_prefix("w:")?.parse().ok()).collect(),
    );
    assert!(old.redis(&["set", "late", "1"]).out.contains("NOREPLICAS"));
    old.redis(&done["to_allow_writes"].as_str().unwrap().split(' ').collect::<Vec<_>>());
    assert_eq!(old.redis(&["set", "late", "1"]).out.trim(), "OK");
}
