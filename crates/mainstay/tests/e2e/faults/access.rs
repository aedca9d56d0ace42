//! The allow-list at the endpoint, and termination protection.

use crate::support::{Mainstay, Resp, decode_output};
use std::{
    io::Read,
    net::{SocketAddr, TcpStream},
    process::Stdio,
    time::Duration,
};

#[test]
fn an_address_off_the_list_reads_why_and_nothing_else_and_open_sessions_end() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    let credentials = m.credentials("kv-one");
    let mut open = Resp::connect(&credentials).unwrap();
    assert_eq!(open.call(&["SET", "a", "1"]).unwrap(), "+OK");
    m.cli(&["cluster", "allow", "kv-one", "--set", "203.0.113.0/24", "--yes"]);
    assert!(open.call(&["PING"]).is_err(), "a session that no longer matches goes on");
    let address: SocketAddr = format!("{}:{}", credentials.host, credentials.port).parse().unwrap();
    if let Ok(mut stream) = TcpStream::connect(address) {
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let mut told = String::new();
        stream.read_to_string(&mut told).unwrap();
        assert!(told.starts_with("-ERR your address is not in the allow-list"), "{told}");
        assert!(told.lines().count() == 1, "{told}");
    }
    // Clients of the loopback block come from 127.0.0.1 unless they choose otherwise.
    m.cli(&["cluster", "allow", "kv-one", "--set", "127.0.0.0/8", "--yes"]);
    assert_eq!(m.redis("kv-one", &["get", "a"]), "1");
    let bad = m.try_cli(&["cluster", "allow", "kv-one", "--set", "10.0.0.1/8", "--yes"]);
    assert!(bad.code == 2, "{} {}", bad.code, bad.err);
    assert!(bad.err.contains("10.0.0.0/8"), "{} {}", bad.code, bad.err);
    let last = m.try_cli(&["cluster", "allow", "kv-one", "--remove", "127.0.0.0/8", "--yes"]);
    assert!(last.code == 2 && last.err.contains("--clear"), "{last:?}");
    assert_eq!(m.cli(&["cluster", "show", "kv-one"])["allow_list"][0]["cidr"], "127.0.0.0/8");
    m.cli(&["cluster", "allow", "kv-one", "--clear", "--yes"]);
    assert_eq!(m.cli(&["cluster", "show", "kv-one"])["allow_list"], serde_json::json!([]));
}

#[test]
fn a_protected_cluster_is_neither_stopped_nor_deleted() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.cli(&["cluster", "protect", "kv-one", "on"]);
    for verb in ["stop", "delete"] {
        let output = m.try_cli(&["cluster", verb, "kv-one", "--yes"]);
        assert!(output.code == 4, "{verb}: {} {}", output.code, output.err);
        assert!(output.err.contains("protect"), "{verb}: {} {}", output.code, output.err);
    }
    m.cli(&["cluster", "protect", "kv-one", "off"]);
    let deleted = m.try_cli(&["cluster", "delete", "kv-one", "--yes"]);
    assert_eq!(deleted.code, 0, "{}", deleted.err);
    let backups = m.cli(&["backup", "list"]);
    assert_eq!(
        (backups[0]["kind"].as_str(), backups[0]["status"].as_str()),
        (Some("final"), Some("completed")),
        "{backups}"
    );
    assert_eq!(m.node_and_tmp_entries(), Vec::<String>::new());
    // From the final backup it comes back.
    m.cli(&["restore", "run", backups[0]["id"].as_str().unwrap(), "--new", "kv-one"]);
    assert_eq!(m.cli(&["cluster", "show", "kv-one"])["status"], "running");
    assert_eq!(m.try_cli(&["cluster", "show", "nobody"]).code, 3);
}

#[test]
fn clusters_that_are_created_at_the_same_time_get_different_endpoints() {
    let m = Mainstay::start_with(&["--endpoint-address", "127.0.77.1"]);
    let names = ["one", "two", "three"];
    let create = |name| {
        m.command(&["cluster", "create", name, "--engine", "postgres"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    for creating in names.map(create) {
        let output = decode_output(creating.wait_with_output().unwrap());
        assert_eq!(output.code, 0, "{}", output.err);
    }
    let ports: std::collections::BTreeSet<u16> =
        names.iter().map(|name| m.credentials(name).port).collect();
    assert_eq!(ports.len(), names.len(), "{ports:?}");
    for name in names {
        assert_eq!(m.psql(name, "select current_user"), name);
    }
}
