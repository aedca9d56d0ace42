//! The choice among the sources of a build, and the consent to a vulnerable one.

use super::{assert_refused, directories, words};
use crate::support::{Mainstay, clients};
use serde_json::{Value, json};
use std::fs;

/// Starts Mainstay with the tests' repositories, in which Debian's rolling suites have this address.
fn start_with_rolling_suites_at(url: Option<&str>) -> (Mainstay, tempfile::NamedTempFile) {
    let text = fs::read(clients::repository_root().join("tests/repositories.json")).unwrap();
    let mut config: Value = serde_json::from_slice(&text).unwrap();
    config["recipes"] = json!([]);
    for repository in config["repositories"].as_array_mut().unwrap() {
        if let Some(url) = url.filter(|_| repository["check_valid_until"] == false) {
            repository["url"] = json!(url);
        }
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config.to_string()).unwrap();
    (Mainstay::start_with(&["--engine-repositories", file.path().to_str().unwrap()]), file)
}

/// Returns the build that `engine install` chooses, as its plan names it.
fn planned_install(m: &Mainstay, engine: &str) -> String {
    m.cli(&["engine", "install", engine, "--dry-run"])["summary"].to_string()
}

#[test]
fn no_default_build_has_a_known_hole() {
    let (m, _config) = start_with_rolling_suites_at(None);
    for (engine, expected) in [
        ("postgres", "PostgreSQL "),
        ("timescaledb", "TimescaleDB "),
        ("mariadb", "MariaDB 11.8."),
        ("mysql", "MySQL 9.7."),
        ("valkey", "Valkey "),
        ("redis", "Redis 8."),
        ("rabbitmq", "RabbitMQ 4.3."),
        ("etcd", "etcd 3.5.3"),
    ] {
        let planned = planned_install(&m, engine);
        assert!(planned.contains(expected), "{planned}");
        let create = m.try_cli(&["cluster", "create", "one", "--engine", engine, "--dry-run"]);
        assert_eq!(create.code, 0, "{create:?}");
    }
    // Only a cluster with shards has this hole.
    let sharded = "cluster create one --engine valkey --version 9.1 --shards 3 --yes";
    assert_refused(m.try_cli(&words(sharded)), 4, "--accept-vulnerabilities CVE-2026-136156");
    assert_eq!(directories(&m.data()), [""; 0]);
}

#[test]
fn without_a_fixed_source_a_cluster_needs_consent_by_name() {
    let closed = format!("http://127.0.0.1:{}", mainstay_testkit::reserve_port([127, 0, 0, 1]));
    let (m, _config) = start_with_rolling_suites_at(Some(&closed));
    // The faults of this build are in extensions, which its configuration closes.
    assert!(planned_install(&m, "postgres").contains("PostgreSQL 17."));

    let create = "cluster create shop --engine mysql --yes";
    let refused = m.try_cli(&words(create));
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(refused.err.contains("cannot use the repository debian-unstable"), "{refused:?}");
    let wrong = m.try_cli(&words(&format!("{create} --accept-vulnerabilities CVE-1999-0001")));
    assert_eq!(wrong.code, 4, "{wrong:?}");
    assert_eq!(directories(&m.data()), [""; 0]);

    let (_, advice) = refused.err.split_once("--accept-vulnerabilities ").unwrap();
    let ids = advice.split(|c: char| c.is_whitespace() || c == '"').next().unwrap();
    let cluster = m.cli(&words(&format!("{create} --accept-vulnerabilities {ids}")));
    assert!(cluster["version"].as_str().unwrap().starts_with("9.6."), "{cluster}");
    // That the build is installed now is no consent for the next cluster.
    assert_eq!(m.try_cli(&words("cluster create next --engine mysql --yes")).code, 4);

    let backup = m.cli(&words("backup create shop"));
    let copy = m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"]);
    assert_eq!(copy["status"], "completed");
}
