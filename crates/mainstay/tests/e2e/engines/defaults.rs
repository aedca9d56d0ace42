//! Each engine gets the same protection from a request with only a name.

use crate::{basics::defaults::assert_protected_by_default, support::clients::start_with_engine};

fn check(unpacked: &str, engine: &str, has_pitr: bool) {
    let Some(m) = start_with_engine(unpacked) else { return };
    assert_protected_by_default(&m.with_default_protection(), engine, has_pitr);
}

#[test]
fn postgres() {
    check("postgresql17", "postgres", true);
}

#[test]
fn timescaledb() {
    check("postgresql17", "timescaledb", true);
}

#[test]
fn mariadb() {
    check("mariadb", "mariadb", true);
}

#[test]
fn mysql() {
    check("mysql", "mysql", true);
}

#[test]
fn valkey() {
    check("valkey", "valkey", true);
}

#[test]
fn redis() {
    check("redis8", "redis", true);
}

#[test]
fn etcd() {
    check("etcd", "etcd", false);
}

#[test]
fn rabbitmq() {
    check("rabbitmq", "rabbitmq", false);
}

#[test]
fn opensearch() {
    check("opensearch", "opensearch", false);
}

#[test]
fn kafka() {
    check("kafka", "kafka", false);
}

#[test]
fn keycloak() {
    check("keycloak", "keycloak", true);
}
