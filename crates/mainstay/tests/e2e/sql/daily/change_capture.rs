//! Change data capture, judged by `pg_recvlogical`.

use super::{Shop, create_user, field_values};
use crate::{
    faults::local_failover::damage_and_kill_first_node,
    support::{Credentials, Mainstay, clients::repository_root, sql_load},
};
use mainstay_testkit::{saw, until};
use std::{
    collections::BTreeSet,
    process::{Child, Command, Stdio},
    time::Duration,
};

fn receiver(login: &Credentials) -> Command {
    let mut command = Command::new(
        repository_root().join(".deps/postgresql17/usr/lib/postgresql/17/bin/pg_recvlogical"),
    );
    command.args([
        "-h",
        &login.host,
        "-p",
        &login.port.to_string(),
        "-U",
        &login.user,
        "-d",
        &login.database,
        "--slot",
        "feed",
    ]);
    command.env("PGPASSWORD", &login.password).stdin(Stdio::null());
    command
}

pub(super) struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn no_change_is_missed_across_promotions() {
    let Some(shop) = Shop::create("postgres", &["--replicas", "1"]) else { return };
    let m = &shop.m;
    let file = shop.m.dir.join("changes");
    shop.sql("create table w (n bigint primary key)");
    let login = create_user(m, "feed", "replication", &["--restart"]);
    shop.assert_denied(&login, "insert into w values (-1)");
    assert!(receiver(&login).arg("--create-slot").status().unwrap().success());
    let _receiver = Running(
        receiver(&login).args(["--start", "-F", "1", "-s", "1", "-f"]).arg(&file).spawn().unwrap(),
    );
    let received = || -> BTreeSet<u64> {
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        text.lines()
            .filter_map(|line| {
                line.strip_prefix("table public.w: INSERT: n[bigint]:")?.parse().ok()
            })
            .collect()
    };

    let load = sql_load(m.credentials("shop"));
    for _ in 0..2 {
        load.wait_for_writes(30);
        let count = received().len();
        until("changes arrive", || received().len() > count);
        let replica = m.nodes("shop").into_iter().find(|node| node["role"] == "replica").unwrap();
        m.cli(&["node", "promote", "shop", replica["name"].as_str().unwrap(), "--yes"]);
    }
    load.wait_for_writes(30);
    assert!(load.end().len() >= 90);
    let stored: BTreeSet<u64> =
        shop.sql("select n from w").lines().map(|n| n.parse().unwrap()).collect();
    until("every change has arrived", || saw(stored.difference(&received()).count()) == 0);
    assert_eq!(received(), stored);

    let slots = m.cli(&["cluster", "slots", "shop"]);
    assert!(field_values(&slots, "name") == ["feed"], "{slots}");
    assert!(slots[0]["limit_bytes"].is_u64(), "{slots}");
    until("the replica has a copy again", || {
        saw(m.cli(&["cluster", "slots", "shop"]))[0]["failover"] == true
    });
    assert!(
        !field_values(&m.cli(&["alert", "list", "--state", "all"]), "kind")
            .contains(&"slot_lost".into())
    );
    let deleted = m.try_cli(&["db-user", "delete", "shop", "feed", "--yes"]);
    assert!(deleted.code == 0, "{deleted:?}");
    assert!(deleted.err.contains("slot feed is deleted"), "{deleted:?}");
    assert_eq!(field_values(&m.cli(&["cluster", "slots", "shop"]), "name").len(), 0);
}

#[test]
fn a_slot_that_holds_wal_back_raises_an_alert() {
    let Some(shop) = Shop::create("postgres", &["--set", "max_slot_wal_keep_size=64MB"]) else {
        return;
    };
    let login = create_user(&shop.m, "feed", "replication", &["--restart"]);
    assert!(receiver(&login).arg("--create-slot").status().unwrap().success());
    shop.sql("create table filler as select repeat('x', 1000) from generate_series(1, 40000)");
    let is_raised = || {
        saw(field_values(&shop.m.cli(&["alert", "list"]), "kind")).contains(&"slot_behind".into())
    };
    until("the alert is raised", is_raised);
    let metrics = Command::new("curl")
        .args(["-fsS", "--noproxy", "*"])
        .arg(format!("{}/metrics", shop.m.url))
        .output()
        .unwrap();
    let metrics = String::from_utf8(metrics.stdout).unwrap();
    let series = metrics.lines().find(|line| {
        line.starts_with("mainstay_slot_retained_bytes{") && line.contains("slot=\"feed\"")
    });
    let retained: f64 =
        series.and_then(|line| line.rsplit(' ').next()).expect(&metrics).parse().unwrap();
    assert!(retained > 32e6, "{retained}");
    let advice = || {
        let disks = shop.m.cli(&["disk", "list"]);
        let mut uses =
            disks.as_array().unwrap().iter().flat_map(|disk| disk["uses"].as_array().unwrap());
        uses.find(|found| found["kind"] == "log").unwrap()["command"].clone()
    };
    assert_eq!(advice(), "mainstay cluster slots shop --delete feed");
    shop.m.cli(&["cluster", "slots", "shop", "--delete", "feed", "--yes"]);
    until("the alert is over", || !is_raised());
    assert!(advice().is_null());
}

#[test]
fn freeing_disk_space_is_refused_if_it_would_lose_a_slot() {
    let Some(shop) = Shop::create(
        "postgres",
        &["--set", "max_slot_wal_keep_size=64MB", "--set", "max_wal_size=1GB"],
    ) else {
        return;
    };
    let login = create_user(&shop.m, "feed", "replication", &["--restart"]);
    assert!(receiver(&login).arg("--create-slot").status().unwrap().success());
    shop.sql("create table filler as select repeat('x', 1000) from generate_series(1, 120000)");
    let refused = shop.m.try_cli(&["disk", "free", "shop"]);
    assert!(refused.code == 4, "{refused:?}");
    assert!(refused.err.contains("would lose these replication slots"), "{refused:?}");
    assert_eq!(shop.m.cli(&["cluster", "slots", "shop"])[0]["lost"], false);
    shop.m.cli(&["cluster", "slots", "shop", "--delete", "feed", "--yes"]);
    shop.m.cli(&["disk", "free", "shop"]);
}

#[test]
fn a_physical_slot_of_a_user_is_listed_and_those_of_replicas_are_not() {
    let Some(shop) = Shop::create("postgres", &["--replicas", "1", "--set", "wal_level=logical"])
    else {
        return;
    };
    let login = create_user(&shop.m, "feed", "replication", &[]);
    shop.sql_as(&login, "select pg_create_physical_replication_slot('standby', true)");
    assert_eq!(field_values(&shop.m.cli(&["cluster", "slots", "shop"]), "name"), ["standby"]);
    shop.m.cli(&["cluster", "slots", "shop", "--delete", "standby", "--yes"]);
    assert_eq!(
        shop.sql(
            "select count(*) from pg_replication_slots where slot_name in ('standby', 'shop_2')"
        )
        .trim(),
        "1"
    );
}

/// Creates the slot `feed`, and returns when Mainstay has had time to notice it.
fn create_slot(m: &Mainstay, login: &Credentials) {
    assert!(receiver(login).arg("--create-slot").status().unwrap().success());
    assert_eq!(field_values(&m.cli(&["cluster", "slots", "shop"]), "name"), ["feed"]);
    std::thread::sleep(Duration::from_secs(3));
}

fn lost_slots(m: &Mainstay) -> Vec<String> {
    let alerts = m.cli(&["alert", "list", "shop"]);
    let lost = alerts.as_array().unwrap().iter().filter(|alert| alert["kind"] == "slot_lost");
    lost.map(ToString::to_string).collect()
}

#[test]
fn a_slot_that_a_failover_or_a_restore_loses_is_named() {
    let Ok(dir) = repository_root().join(".deps/postgresql17").canonicalize() else {
        return mainstay_testkit::missing("PostgreSQL 17");
    };
    let m =
        &Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap(), "--task-period=slots=1s"]);
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--version",
        "17",
        "--replicas",
        "1",
        "--set",
        "wal_level=logical",
    ]);
    // Until it restarts, the replica copies no slots.
    let login = create_user(m, "feed", "replication", &[]);
    create_slot(m, &login);
    assert_eq!(m.cli(&["cluster", "slots", "shop"])[0]["failover"], false);
    damage_and_kill_first_node(m, "shop", |name| name == "pg_control");
    let is_named = |cause: &str| {
        saw(lost_slots(m)).iter().any(|alert| alert.contains("slot feed") && alert.contains(cause))
    };
    until("the failover is named", || is_named("another node became the primary"));

    until("the failover has ended", || {
        m.cli(&["operation", "list"])
            .as_array()
            .unwrap()
            .iter()
            .all(|o| o["finished_at"].is_string())
    });
    create_slot(m, &login);
    until("the new slot ends the alert", || lost_slots(m).is_empty());
    let backups = m.cli(&["backup", "list", "shop"]);
    let backup = backups[0]["id"].as_str().unwrap();
    let plan = m.cli(&["restore", "plan", backup, "--to", "shop"]).to_string();
    assert!(plan.contains("the replication slot feed will be lost"), "{plan}");
    m.cli(&["restore", "run", backup, "--to", "shop", "--yes"]);
    until("the restore is named", || is_named("a restore replaced the data"));
    let alerts = m.cli(&["alert", "list", "shop"]);
    let alert =
        alerts.as_array().unwrap().iter().find(|alert| alert["kind"] == "slot_lost").unwrap();
    m.cli(&["alert", "acknowledge", alert["id"].as_str().unwrap()]);
    until("acknowledging ends the alert", || lost_slots(m).is_empty());
}
