//! Conformance tests for every installed version of every engine, with real servers, the real
//! runtime and a real repository. The shared cases name no engine: `profiles.rs` defines how each
//! one writes and reads a number.
//!
//! Where versions of an engine do not differ, a case runs with the newest one; `make soak` runs all
//! with every version.
//!
//! Each case calls the engine in the same order as the agent and the control plane.

mod accounts;
mod backups;
mod clickhouse;
mod clone;
mod common_objects;
mod damage;
mod edition;
mod extract;
mod fixture;
mod group;
mod handover;
mod incremental;
mod kafka;
mod kafka_health;
mod lifecycle;
mod limits;
mod load;
mod manual_restore;
mod mask;
mod migration;
mod multi_primary;
mod mysql;
mod mysql_defaults;
mod mysql_dumps;
mod mysql_migration;
mod profiles;
mod rabbitmq;
mod ranges;
mod redis;
mod replicas;
mod restore;
mod restore_test;
mod scoped_users;
mod settings;
mod states;
mod tripwire;
mod upgrade;
mod voting;
mod voting_profiles;
mod wal_archive;

#[test]
fn the_runner_knows_every_engine() {
    let tiers =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/tiers.toml"))
            .unwrap();
    let line = tiers.lines().find_map(|line| line.strip_prefix("engines = ")).unwrap();
    let listed: std::collections::BTreeSet<&str> = serde_json::from_str(line).unwrap();
    assert_eq!(
        listed,
        fixture::engines()
            .map(|engine| engine.info().name)
            .chain(fixture::LATER.map(|later| later.0))
            .collect(),
        "`engines` in tests/tiers.toml"
    );
}
