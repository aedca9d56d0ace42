//! A primary is killed, its data are damaged, and a replica takes over by itself.

use crate::{
    faults::nodes::{assert_none_lost, node_processes, signal, stored_rows},
    support::{Mainstay, files, redis_load, sql_load},
};
use mainstay_testkit::until;
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::path::PathBuf;

/// Damages these files of the first node, kills it, and returns its data directory.
pub fn damage_and_kill_first_node(
    m: &Mainstay,
    cluster: &str,
    damaged: impl Fn(&str) -> bool,
) -> PathBuf {
    let node = m.nodes(cluster)[0].clone();
    let data = m.data().join("nodes").join(node["id"].as_str().unwrap()).join("data");
    let hit: Vec<_> = files(&data)
        .into_iter()
        .filter(|f| damaged(f.file_name().unwrap().to_str().unwrap()))
        .collect();
    assert!(!hit.is_empty(), "nothing to damage in {}", data.display());
    let all = node_processes(m, &node);
    for file in hit {
        std::fs::write(file, "damaged").unwrap();
    }
    signal(&all, Signal::KILL);
    data
}

/// What receives the primary's log in the first replica.
fn wal_receiver(m: &Mainstay, cluster: &str) -> Vec<Pid> {
    let title = |pid: &Pid| {
        std::fs::read_to_string(format!("/proc/{}/cmdline", pid.as_raw_nonzero()))
            .unwrap_or_default()
    };
    let found: Vec<Pid> = node_processes(m, &m.nodes(cluster)[1])
        .into_iter()
        .filter(|pid| title(pid).contains("walreceiver"))
        .collect();
    assert_eq!(found.len(), 1, "{found:?}");
    found
}

/// One event, one alert, one new primary, and the old one as it was left.
fn took_over(m: &Mainstay, cluster: &str, data: &std::path::Path) {
    let is_told = |a: &&Value| a["kind"] == "primary_lost";
    until("one alert is raised", || {
        m.cli(&["alert", "list", cluster]).as_array().unwrap().iter().filter(is_told).count() == 1
    });
    let events = m.cli(&["audit", "list", "--action", "failover"]);
    assert_eq!(events.as_array().unwrap().len(), 1, "{events}");
    until("it has ended", || {
        m.cli(&["operation", "list"])
            .as_array()
            .unwrap()
            .iter()
            .all(|o| o["finished_at"].is_string())
    });
    let nodes = m.nodes(cluster);
    let roles: Vec<_> = nodes
        .iter()
        .map(|n| (n["role"].as_str().unwrap(), n["status"].as_str().unwrap()))
        .collect();
    assert_eq!(roles, [("replica", "fenced"), ("primary", "running")], "{nodes:?}");
    assert!(files(data).len() > 1, "the old data are gone");
}

#[test]
fn a_postgres_that_does_not_start_again_is_replaced_and_loses_nothing() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres", "--replicas", "1"]);
    m.psql("pg-one", "create table w(n bigint primary key)");
    let load = sql_load(m.credentials("pg-one"));
    until("there is load", || stored_rows(&m).len() > 50);
    // The replica is far behind: what was written last is only in the log of the lost primary.
    let receiver = wal_receiver(&m, "pg-one");
    signal(&receiver, Signal::STOP);
    m.psql("pg-one", "create table late as select g n, repeat(md5(g::text), 30) t from generate_series(1, 40000) g");
    let data = damage_and_kill_first_node(&m, "pg-one", |name| name == "pg_control");
    signal(&receiver, Signal::CONT);
    let client = m.credentials("pg-one");
    let lost = std::time::Instant::now();
    until("clients write again", || client.psql("insert into w values (1000000000)").code == 0);
    mainstay_testkit::assert_fast("a failover", lost.elapsed(), std::time::Duration::from_secs(15));
    let before = stored_rows(&m).len();
    until("the load goes on", || stored_rows(&m).len() > before + 10);
    let acked = load.end();
    assert_none_lost(&acked, &stored_rows(&m));
    assert_eq!(m.psql("pg-one", "select count(*), max(n) from late"), "40000|40000");
    took_over(&m, "pg-one", &data);
}

#[test]
fn a_key_value_store_that_does_not_start_again_is_replaced() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine(), "--replicas", "1"]);
    let load = redis_load(m.credentials("kv-one"));
    load.wait_for_writes(50);
    until("the replica is in step", || m.nodes("kv-one")[1]["lag_bytes"].is_u64());
    let data = damage_and_kill_first_node(&m, "kv-one", |name| {
        name.ends_with(".rdb") || name.ends_with(".aof")
    });
    let client = m.credentials("kv-one");
    let lost = std::time::Instant::now();
    until("clients write again", || client.redis(&["set", "after", "1"]).out.trim() == "OK");
    mainstay_testkit::assert_fast("a failover", lost.elapsed(), std::time::Duration::from_secs(15));
    load.wait_for_writes(10);
    load.end();
    took_over(&m, "kv-one", &data);
}
