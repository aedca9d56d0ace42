//! The builds of RabbitMQ from Debian testing and of MySQL from Debian unstable, and the upgrades to
//! them from the vulnerable builds of conda-forge.

use super::{assert_refused, survives_restore, with_space, words};
use crate::support::{
    Load, Mainstay,
    clients::{Client, repository_root, restore, run_when_unlocked, wait_until_running},
};
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{collections::BTreeSet, fs};

/// Starts Mainstay below a path with a space. The directory must outlive it.
fn start() -> (tempfile::TempDir, Mainstay) {
    let parent = with_space();
    let repositories = repository_root().join("tests/repositories.json");
    let flags = ["--engine-repositories", repositories.to_str().unwrap()];
    let m = Mainstay::start_in_with(parent.path(), &flags);
    (parent, m)
}

/// Creates the cluster `shop`.
fn create(m: &Mainstay, nodes: usize, flags: &str) {
    let replicas = nodes - 1;
    m.cli(&words(&format!("cluster create shop --yes --replicas {replicas} {flags}")));
    wait_until_running(m, "shop", nodes);
}

/// Creates `shop` with a build of conda-forge, and accepts its vulnerabilities.
fn create_vulnerable(m: &Mainstay, nodes: usize, engine: &str, version: &str) {
    let builds = m.cli(&words("engine list --available"));
    let is_wanted = |build: &&Value| build["name"] == engine && build["version"] == version;
    let build = builds.as_array().unwrap().iter().find(is_wanted).unwrap();
    let mut flags = format!("--engine {engine} --version {version}");
    for vulnerability in build["vulnerabilities"].as_array().unwrap() {
        flags += &format!(" --accept-vulnerabilities {}", vulnerability["id"].as_str().unwrap());
    }
    create(m, nodes, &flags);
}

/// Asserts that `nodes` processes run the `program` of the cluster's build, which is from `source`,
/// and that they have loaded no library from elsewhere.
#[track_caller]
fn assert_runs_on(m: &Mainstay, source: &str, program: &str, nodes: usize) {
    let id = m.cli(&words("cluster show shop"))["build"].clone();
    let builds = m.cli(&words("engine list --available"));
    let build = builds.as_array().unwrap().iter().find(|build| build["id"] == id).unwrap();
    assert_eq!(build["source"], source, "{build}");
    let id = id.as_str().unwrap();
    let servers = until("only the nodes run", || {
        let mut servers = m.processes();
        servers.retain(|(_, line)| line.contains(program) && line.contains(id));
        (servers.len() == nodes).then_some(servers)
    });
    for (pid, _) in servers {
        let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
        let libraries = Vec::from_iter(maps.lines().filter(|line| line.contains(".so.")));
        assert!(!libraries.is_empty(), "{maps}");
        assert_eq!(libraries.iter().find(|line| !line.contains(id)), None);
    }
}

/// Returns the text of the doctor's finding on the only cluster's vulnerabilities, if there is one.
fn vulnerability(m: &Mainstay) -> Option<String> {
    let report = m.try_cli(&["doctor"]).json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["code"] == "known_vulnerability").map(Value::to_string)
}

/// Upgrades `shop` as the doctor advises, under a writer. Returns the acknowledged numbers.
fn follow_advice(m: &Mainstay, to: &str, nodes: usize) -> BTreeSet<u64> {
    let upgrade = format!("cluster upgrade shop --to {to}");
    let advice = until("the doctor names the vulnerability", || vulnerability(m));
    assert!(advice.contains(&upgrade), "{advice}");
    let client = Client::for_cluster(m, "shop");
    let load = Load::start(move |n| {
        std::thread::sleep(std::time::Duration::from_millis(500));
        client.write(n)
    });
    load.wait_for_writes(2);
    m.cli(&words("backup create shop"));
    run_when_unlocked(m, &words(&format!("{upgrade} --yes")));
    wait_until_running(m, "shop", nodes);
    load.wait_for_writes(2);
    let written = BTreeSet::from_iter(load.end());
    Client::for_cluster(m, "shop").assert_contains(&written);
    until("the finding is gone", || saw(vulnerability(m)).is_none());
    written
}

#[test]
fn rabbitmq_is_restored_with_its_messages() {
    let (_parent, m) = start();
    create(&m, 3, "--engine rabbitmq");
    assert_runs_on(&m, "Debian testing", "/beam.smp", 3);
    let client = Client::for_cluster(&m, "shop");
    until("it takes a message", || client.write(7));
    run_when_unlocked(&m, &words("backup create shop --stop-nodes"));
    let backup = m.cli(&words("backup list shop"))[0].clone();
    wait_until_running(&m, "shop", 3);
    restore(&m, &backup, "--new", "copy");
    Client::for_cluster(&m, "copy").assert_contains(&BTreeSet::from([7]));
    m.cli(&words("engine verify"));
}

#[test]
fn rabbitmq_leaves_conda_forge() {
    let (_parent, m) = start();
    create_vulnerable(&m, 3, "rabbitmq", "4.2.5");
    let written = follow_advice(&m, "4.3", 3);
    assert_runs_on(&m, "Debian testing", "/beam.smp", 3);
    run_when_unlocked(&m, &words("cluster upgrade shop --finalize --yes"));
    assert_eq!(m.cli(&words("cluster show shop"))["pending_upgrade"], Value::Null);
    Client::for_cluster(&m, "shop").assert_contains(&written);
}

#[test]
fn mysql_is_restored() {
    let (_parent, m) = start();
    create(&m, 2, "--engine mysql");
    assert_runs_on(&m, "Debian unstable", "/mysqld", 2);
    survives_restore(&m, "shop");
}

#[test]
fn a_group_of_mysql_is_restored() {
    let (_parent, m) = start();
    create(&m, 3, "--engine mysql --mode multi-primary");
    assert_runs_on(&m, "Debian unstable", "/mysqld", 3);
    survives_restore(&m, "shop");
}

fn upgrade_mysql(m: &Mainstay) {
    follow_advice(m, "9.7", 2);
    assert_runs_on(m, "Debian unstable", "/mysqld", 2);
    // Since 9.6, this function comes from a component.
    let hash = Client::for_cluster(m, "shop").mysql("SELECT MD5('')");
    assert_eq!(hash.as_deref(), Some("d41d8cd98f00b204e9800998ecf8427e\n"));
}

#[test]
fn mysql_8_4_leaves_conda_forge() {
    let (_parent, m) = start();
    create_vulnerable(&m, 2, "mysql", "8.4.2");
    let client = Client::for_cluster(&m, "shop");
    let tables = "CREATE TABLE a (s TEXT, h TEXT AS (SHA1(s)));
        CREATE TABLE b (s TEXT, h TEXT DEFAULT (MD5(s)));
        CREATE TABLE c (s TEXT, KEY ((MD5(s))));
        CREATE TABLE d (s TEXT, h TEXT, CHECK (h = MD5(s)));
        CREATE TABLE harmless (s CHAR(9) DEFAULT 'md5(s)', h TEXT AS (SHA2(s, 256)));
        CREATE VIEW hashes AS SELECT MD5(s) FROM harmless";
    // The backup comes first. With these tables, it would make the next one look too small, and the
    // rehearsal would use this one.
    m.cli(&words("backup create shop"));
    client.mysql(tables).unwrap();
    m.cli(&words("engine install mysql@9.7"));
    let dry_run = words("cluster upgrade shop --to 9.7 --dry-run");
    let names = ["a", "b", "c", "d"].map(|table| format!("{}.{table}", client.login.database));
    assert_refused(m.try_cli(&dry_run), 4, &format!("check: {};", names.join(", ")));
    client.mysql("DROP TABLE a, b, c, d").unwrap();
    assert!(saw(m.cli(&dry_run)).to_string().contains(".hashes"));
    upgrade_mysql(&m);
}

#[test]
fn mysql_9_6_leaves_conda_forge() {
    let (_parent, m) = start();
    create_vulnerable(&m, 2, "mysql", "9.6.0");
    upgrade_mysql(&m);
}
