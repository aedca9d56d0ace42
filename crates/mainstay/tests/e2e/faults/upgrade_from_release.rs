//! Upgrade from a released version: the current binary takes over its unfinished operations and its
//! nodes.

use crate::{
    basics::doctor,
    faults::killed_at_each_step::{wait_for_end, wait_for_step},
    hosts::gateway_upgrade,
    support::{Mainstay, binary, unpacked_dir},
};
use mainstay_testkit::until;

const ROWS: &str = "select count(*), sum(n) from w";

/// Each case gets a data directory of its own, as the release cannot open one that today's program
/// has changed.
fn interrupt(release: &str, command: &str, step: &str) -> Mainstay {
    let mut m = Mainstay::start_through(&[], release, &[]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    m.psql("shop", "create table w as select n, md5(n::text) from generate_series(1, 200000) n");
    let backup = m.cli(&["backup", "create", "shop"]);
    let command = command.replace("BACKUP", backup["id"].as_str().unwrap());
    let args: Vec<&str> = command.split(' ').chain(["--no-wait"]).collect();
    let begun = m.cli(&args);
    let operation = begun["id"].as_str().unwrap();
    wait_for_step(&m, operation, step);
    m.kill();

    let killed_at = jiff::Timestamp::now();
    m.program = binary().into();
    m.up();
    let ended = wait_for_end(&m, operation);
    assert_eq!(ended["status"], "succeeded", "{command}: {ended}");
    let finished_at: jiff::Timestamp = ended["finished_at"].as_str().unwrap().parse().unwrap();
    assert!(finished_at > killed_at, "the release has finished `{command}` before it was killed");
    m
}

#[test]
#[ignore = "soak"]
fn unfinished_operations_continue() {
    let Some(dir) = unpacked_dir("last-release") else { return };
    let release = dir.join("usr/lib/mainstay/mainstay");
    for (command, step, cluster) in [
        ("backup create shop", "capture", "shop"),
        ("node add shop", "seed", "shop"),
        ("node promote shop shop-2 --yes", "follow", "shop"),
        ("cluster restart shop --yes", "replicas", "shop"),
        ("restore run BACKUP --to shop --yes", "start", "shop"),
        ("restore run BACKUP --new copy --yes", "restore", "copy"),
    ] {
        let m = interrupt(release.to_str().unwrap(), command, step);
        assert_eq!(m.psql(cluster, ROWS), "200000|20000100000", "{command}");
    }
}

/// This release gave its nodes neither a user of their own nor a sandbox.
#[test]
#[ignore = "soak"]
fn its_nodes_are_a_finding_until_the_printed_restart() {
    let Some(dir) = unpacked_dir("released") else { return };
    let mut m =
        Mainstay::start_through(&[], dir.join("usr/lib/mainstay/mainstay").to_str().unwrap(), &[]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"]);
    m.psql("shop", "create table w as select n from generate_series(1, 100) n");
    m.kill();
    gateway_upgrade::end_gateway(&m);
    m.program = binary().into();
    m.up();

    let finding = || doctor::open_finding(&m, "restart_after_upgrade");
    let is_running = || m.cli(&["cluster", "show", "shop"])["status"] == "running";
    until("the cluster runs", is_running);
    let found = until("doctor asks for a restart", finding);
    let command = found["objects"][0]["command"].as_str().unwrap();
    let args: Vec<&str> = command.split(' ').skip(1).chain(["--yes"]).collect();
    m.cli(&args);
    // A node that does not answer has no finding either.
    until("the finding is gone", || is_running() && finding().is_none());
    assert_eq!(m.psql("shop", ROWS), "100|5050");
}
