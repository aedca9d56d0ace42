//! `sync` and `strict` for MariaDB and MySQL, whose replicas need grants to acknowledge writes.

use super::lag::{Lag, prepare_lag, run_sql};
use crate::support::{
    Mainstay,
    clients::run_when_unlocked,
    durability::{CheckedLoad, signal, start_fleet, wait_for_candidates},
    files,
    fleet::{Fleet, placement},
    lease,
};
use mainstay_testkit::{saw, until};
use rustix::process::Signal;
use std::thread::sleep;

fn in_force(m: &Mainstay, cluster: &str) -> String {
    let shown = saw(m.cli(&["cluster", "show", cluster]));
    shown["host_failover"]["replication_in_force"].as_str().unwrap_or_default().into()
}

fn loses_nothing_with_lagging_replicas(engine: &'static str) {
    let Some(fleet) = start_fleet(&[engine], None) else { return };
    let checked = CheckedLoad::start(&fleet, engine, true);
    let Fleet { m, b, .. } = &fleet;
    let feed = prepare_lag(&fleet, engine);
    wait_for_candidates(m, engine, 2);
    let mut lag = [Lag::start(&fleet, engine, &feed)];
    Lag::grow(&mut lag);
    wait_for_candidates(m, engine, 2);

    checked.expect_takeover("the primary's host is cut off", || b.set_link_up(false));
    drop(lag);
    b.set_link_up(true);
    let alerts = || saw(m.cli(&["alert", "list"]).to_string());
    until("it is told", || alerts().contains("No acknowledged write was lost"));
    wait_for_candidates(m, engine, 2);
    assert_eq!(checked.assert_passes().lost, 0);
}

#[test]
fn mariadb_loses_nothing_with_lagging_replicas() {
    loses_nothing_with_lagging_replicas("mariadb");
}

#[test]
fn mysql_loses_nothing_with_lagging_replicas() {
    loses_nothing_with_lagging_replicas("mysql");
}

/// MySQL lets nobody log in while a change of an account waits for a replica.
#[test]
fn a_change_of_an_account_outlasts_the_loss_of_the_only_replica() {
    let Some(fleet) = start_fleet(&["mysql"], None) else { return };
    let Fleet { m, c, .. } = &fleet;
    m.cli(&["node", "remove", "mysql", "mysql-3", "--yes"]);
    wait_for_candidates(m, "mysql", 1);
    let login = m.credentials("mysql");
    let server = fleet.b.pids_by_name("mysqld");
    c.set_link_up(false);
    let change = format!("set password = '{}'", login.password);
    let waiting = std::thread::spawn(move || run_sql("mysql", &login, &change));
    until("the change ends", || waiting.is_finished());
    assert!(waiting.join().unwrap());
    assert!(run_sql("mysql", &m.credentials("mysql"), "create table w (id serial primary key)"));
    assert_eq!(fleet.b.pids_by_name("mysqld"), server);
    c.set_link_up(true);
    wait_for_candidates(m, "mysql", 1);
}

#[test]
fn no_takeover_follows_after_a_replica_has_lost_its_relay_log() {
    let Some(mut fleet) = start_fleet(&["mariadb"], None) else { return };
    let checked = CheckedLoad::start(&fleet, "mariadb", false);
    let Fleet { m, b, c, .. } = &mut fleet;
    wait_for_candidates(m, "mariadb", 2);
    checked.load.note_fault("the primary is cut off, and a replica crashes");
    b.set_link_up(false);
    signal(&c.pids_by_name("mariadbd"), Signal::KILL);
    sleep(lease() * 4);
    assert!(placement(m, "mariadb").contains("mariadb-1@b*"), "{}", placement(m, "mariadb"));
    b.set_link_up(true);
    checked.primary();
    wait_for_candidates(m, "mariadb", 2);
    assert_eq!(checked.assert_passes().lost, 0);
}

/// The checker's clients send several statements in one request.
#[test]
fn writes_that_wait_for_a_new_grant_get_their_whole_answer() {
    let Some(fleet) = start_fleet(&["mariadb"], None) else { return };
    let m = &fleet.m;
    let checked = CheckedLoad::start(&fleet, "mariadb", false);
    for mode in ["async", "sync"].repeat(6) {
        m.cli(&["cluster", "replication", "mariadb", mode]);
        until("the mode is in force", || in_force(m, "mariadb") == mode);
        checked.primary();
    }
    assert_eq!(checked.assert_passes().unknown, 0);
}

fn modes_hold_through_operations(engine: &'static str) {
    let Some(mut fleet) = start_fleet(&[engine], None) else { return };
    let Fleet { m, c, .. } = &mut fleet;
    let [first, second, third] = [1, 2, 3].map(|number| format!("{engine}-{number}"));
    m.cli(&["node", "remove", engine, &third, "--yes"]);
    until("sync is in force", || in_force(m, engine) == "sync");
    let write = |m: &Mainstay| run_sql(engine, &m.credentials(engine), "insert into w values ()");
    assert!(run_sql(engine, &m.credentials(engine), "create table w (id serial primary key)"));
    let alerts = |m: &Mainstay| saw(m.cli(&["alert", "list"]).to_string());
    c.set_link_up(false);
    assert!(write(m));
    until("it is told", || alerts(m).contains("single_copy") && in_force(m, engine) == "async");
    c.set_link_up(true);
    wait_for_candidates(m, engine, 1);

    m.cli(&["cluster", "replication", engine, "strict"]);
    let backup = m.cli(&["backup", "create", engine]);
    for command in [
        &["node", "promote", engine, &second, "--yes"][..],
        &["node", "promote", engine, &first, "--yes"],
        &["cluster", "restart", engine, "--yes"],
        &["cluster", "rotate", engine, "--yes"],
        &["restore", "run", backup["id"].as_str().unwrap(), "--to", engine, "--yes"],
    ] {
        run_when_unlocked(m, command);
        assert!(write(m), "{command:?}");
        until("strict is in force", || in_force(m, engine) == "strict");
    }
    m.cli(&["cluster", "stop", engine, "--yes"]);
    m.cli(&["cluster", "start", engine]);
    if !placement(m, engine).contains("@b*") {
        run_when_unlocked(m, &["node", "promote", engine, &first, "--yes"]);
    }
    wait_for_candidates(m, engine, 1);

    c.set_link_up(false);
    let login = m.credentials(engine);
    let waiting = std::thread::spawn(move || run_sql(engine, &login, "insert into w values ()"));
    until("it is told", || alerts(m).contains("writes are waiting"));
    assert!(!waiting.is_finished(), "a write ended without any replica");
    c.set_link_up(true);
    assert!(waiting.join().unwrap());

    m.cli(&["cluster", "replication", engine, "async"]);
    until("async is in force", || in_force(m, engine) == "async");
    wait_for_candidates(m, engine, 1);
}

#[test]
fn the_modes_of_mariadb_hold_through_operations() {
    modes_hold_through_operations("mariadb");
}

#[test]
fn the_modes_of_mysql_hold_through_operations() {
    modes_hold_through_operations("mysql");
}

/// The start after an abandoned operation writes the accounts.
fn starts_in_strict_mode_without_a_replica(engine: &'static str, program: &str) {
    let Some(fleet) = start_fleet(&[engine], None) else { return };
    let Fleet { m, c, .. } = &fleet;
    m.cli(&["node", "remove", engine, &format!("{engine}-3"), "--yes"]);
    m.cli(&["cluster", "replication", engine, "strict"]);
    until("strict is in force", || in_force(m, engine) == "strict");
    let servers = c.pids_by_name(program);
    signal(&servers, Signal::STOP);
    let creation = m.cli(&["db-user", "create", engine, "late", "--access=read-only", "--no-wait"]);
    let id = creation["id"].as_str().unwrap();
    until("the user is stored", || {
        saw(m.cli(&["db-user", "list", engine]).to_string()).contains("late")
    });
    m.cli(&["operation", "cancel", id, "--force", "--yes"]);
    until("it is stuck", || saw(m.cli(&["operation", "show", id]))["status"] == "stuck");
    for node in std::fs::read_dir(c.data.join("nodes")).unwrap().flatten() {
        files(&node.path().join("data"))
            .iter()
            .for_each(|file| std::fs::remove_file(file).unwrap());
    }
    signal(&servers, Signal::KILL);
    m.cli(&["operation", "abandon", id, "--yes"]);

    run_when_unlocked(m, &["cluster", "start", engine]);
    until("strict is in force again", || in_force(m, engine) == "strict");
    assert_eq!(m.cli(&["cluster", "repair", engine, "--yes"])["status"], "running");
    assert!(run_sql(engine, &m.credentials(engine), "create table w (id serial primary key)"));
}

#[test]
fn mariadb_starts_in_strict_mode_without_a_replica() {
    starts_in_strict_mode_without_a_replica("mariadb", "mariadbd");
}

#[test]
fn mysql_starts_in_strict_mode_without_a_replica() {
    starts_in_strict_mode_without_a_replica("mysql", "mysqld");
}
