//! Conformance tests for every installed version of every engine, with real servers, the real
//! runtime and a real repository. The shared cases name no engine: `probes.rs` defines how each one
//! writes and reads a number.
//!
//! Where versions of an engine do not differ, a case runs with the newest one; `make soak` runs all
//! with every version.
//!
//! Each case calls the engine in the same order as the agent and the control plane.
#![allow(clippy::disallowed_methods, reason = "tests own their files")]

mod accounts;
mod backups;
mod bed;
mod by_hand;
mod clickhouse;
mod clone;
mod damage;
mod drill;
mod edition;
mod extract;
mod group;
mod handover;
mod incremental;
mod kafka;
mod life;
mod limits;
mod load;
mod mask;
mod migration;
mod mysql;
mod mysql_defaults;
mod mysql_dumps;
mod mysql_migration;
mod ordinary;
mod peers;
mod probes;
mod rabbitmq;
mod ranges;
mod redis;
mod replicas;
mod restore;
mod settings;
mod states;
mod tripwire;
mod upgrade;
mod voting;
mod voting_probes;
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
        bed::engines()
            .map(|engine| engine.info().name)
            .chain(bed::LATER.map(|later| later.0))
            .collect(),
        "`engines` in tests/tiers.toml"
    );
}
