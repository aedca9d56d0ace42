//! A deleted cluster comes back with everything that was acknowledged, also by its node's own port.

use crate::support::{Credentials, Load, Mainstay, redis_load, sql_load};
use std::{thread, time::Duration};

fn at_its_node(m: &Mainstay, cluster: &str) -> Credentials {
    let node = &m.nodes(cluster)[0];
    Credentials {
        host: node["address"].as_str().unwrap().into(),
        port: node["port"].as_u64().unwrap() as u16,
        ..m.credentials(cluster)
    }
}

/// Deletes the cluster under load, brings it back, and returns what was acknowledged.
fn delete_and_bring_back(m: &Mainstay, cluster: &str, load: Load) -> Vec<u64> {
    thread::sleep(Duration::from_millis(300));
    m.cli(&["cluster", "delete", cluster, "--yes"]);
    let acked = load.end();
    assert!(!acked.is_empty());
    m.cli(&["cluster", "undelete", cluster]);
    acked
}

#[test]
fn no_acknowledged_write_is_lost_with_a_deletion() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.psql("pg-one", "create table w(n int primary key)");
    let acked = delete_and_bring_back(&m, "pg-one", sql_load(at_its_node(&m, "pg-one")));
    let there = m.psql("pg-one", "select n from w");
    let there: Vec<u64> = there.lines().map(|n| n.parse().unwrap()).collect();
    assert!(acked.iter().all(|n| there.contains(n)), "{} of {} are back", there.len(), acked.len());

    let acked = delete_and_bring_back(&m, "kv-one", redis_load(at_its_node(&m, "kv-one")));
    let there: usize = m.redis("kv-one", &["dbsize"]).parse().unwrap();
    assert!(there >= acked.len(), "{there} of {} are back", acked.len());
}

/// The server goes on with its old access rules, so a final backup would miss what clients still
/// write.
#[test]
fn a_server_that_does_not_reload_is_not_deleted_and_serves_on() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    let file = m
        .data()
        .join("nodes")
        .join(m.nodes("pg-one")[0]["id"].as_str().unwrap())
        .join("data/postgresql.auto.conf");
    let sound = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("{sound}no_such_setting = 'x\n")).unwrap();
    let refused = m.try_cli(&["cluster", "delete", "pg-one", "--yes"]);
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("did not apply its access rules"), "{}", refused.err);
    assert_eq!(m.psql("pg-one", "select 1"), "1");
    std::fs::write(&file, sound).unwrap();
    m.cli(&["cluster", "delete", "pg-one", "--yes"]);
}

#[test]
fn without_a_final_backup_the_archived_writes_come_back() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    let window_end = || {
        let window = mainstay_testkit::saw(m.cli(&["cluster", "pitr", "shop"]));
        window["to"].as_str().and_then(mainstay_model::Time::parse)
    };
    mainstay_testkit::until("the window begins", || window_end().is_some());
    m.psql("shop", "create table t as select generate_series(1, 500) n");
    let written_at = Some(jiff::Timestamp::now().into());
    mainstay_testkit::until("the rows are archived", || window_end() >= written_at);
    m.cli(&["cluster", "delete", "shop", "--skip-final-backup", "--keep-backups", "--yes"]);
    m.cli(&["cluster", "undelete", "shop"]);
    assert_eq!(m.psql("shop", "select count(*) from t"), "500");
}
