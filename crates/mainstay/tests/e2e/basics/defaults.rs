//! What a cluster gets without any option, and that it is enough to get data back.

use crate::support::{Mainstay, cloud::http, lose_data_dir};
use mainstay_testkit::{saw, until, until_within};
use serde_json::{Value, json};
use std::time::Duration;

/// Creates the cluster `shop` through the API with only a name, and checks its protection.
pub fn assert_protected_by_default(m: &Mainstay, engine: &str, has_pitr: bool) {
    let token = std::fs::read_to_string(m.data().join("admin.token")).unwrap();
    let body = json!({"name": "shop", "engine": engine});
    let operation = http(&format!("{}/api/v1/clusters", m.url), token.trim(), Some(&body)).unwrap();
    let id = operation["id"].as_str().unwrap_or_else(|| panic!("{operation}"));
    m.cli(&["operation", "watch", id]);
    assert_protected(m, "shop", has_pitr);
}

/// Nothing here waits: all of it must hold when the creation has ended.
fn assert_protected(m: &Mainstay, name: &str, has_pitr: bool) {
    let cluster = m.cli(&["cluster", "show", name]);
    let backups = backups_of(m, name);
    assert_eq!(backups.len(), 1, "{backups:?}");
    assert_eq!(backups[0]["status"], "completed", "{backups:?}");
    assert_eq!(backups[0]["proof"], "verified", "{backups:?}");
    assert_eq!(cluster["point_in_time"]["on"] == true, has_pitr, "{cluster}");
    assert_eq!(cluster["point_in_time"]["from"].is_string(), has_pitr, "{cluster}");
    assert_eq!(cluster["maintenance_window"]["window"], "sun 03:00-05:00", "{cluster}");
    let engine = m.cli(&["engine", "show", cluster["engine"].as_str().unwrap()]);
    let can_patch = engine["capabilities"].as_array().unwrap().contains(&json!("auto_upgrade"));
    assert_eq!(cluster["maintenance_window"]["auto_upgrade"], can_patch, "{cluster}");
    assert_eq!(m.cli(&["schedule", "list", name])[0]["enabled"], true);
}

fn backups_of(m: &Mainstay, cluster: &str) -> Vec<Value> {
    m.cli(&["backup", "list", cluster]).as_array().unwrap().clone()
}

/// Fills a table and drops it. Returns a moment in between.
fn fill_and_drop(m: &Mainstay, cluster: &str, table: &str) -> String {
    m.psql(cluster, &format!("create table {table} as select generate_series(1, 100) id"));
    let moment = jiff::Timestamp::now().to_string();
    std::thread::sleep(Duration::from_millis(50));
    m.psql(cluster, &format!("drop table {table}"));
    until("the moment is archived", || {
        let plan = m.try_cli(&["restore", "plan", "--until", &moment, "--to", cluster]);
        (plan.code == 0).then_some(()).ok_or(plan.err)
    });
    moment
}

#[test]
fn the_first_writes_to_a_new_and_to_a_restored_cluster_come_back() {
    let m = Mainstay::start().with_default_protection();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    assert_protected(&m, "shop", true);
    let moment = fill_and_drop(&m, "shop", "orders");
    let empty = m.try_cli(&["cluster", "copy", "shop", "--new", "staging", "--yes"]);
    assert!(empty.code == 4 && empty.err.contains("--latest"), "{empty:?}");
    assert!(empty.err.contains("while the cluster was still empty"), "{empty:?}");
    let older = m.try_cli(&["restore", "extract", "latest", "--table", "orders", "--to", "shop"]);
    assert!(older.err.contains("in the backup: ") && older.err.contains("--until"), "{older:?}");
    let early = m.try_cli(&["restore", "plan", "--until", "2 days ago", "--to", "shop"]);
    assert!(early.err.contains("moves on within seconds"), "{early:?}");

    m.cli(&["cluster", "protect", "shop", "on"]);
    m.cli(&["schedule", "pause", "shop"]);
    let restored = m.try_cli(&[
        "restore",
        "run",
        "--until",
        &moment,
        "--from-cluster",
        "shop",
        "--new",
        "next",
    ]);
    // The only transaction since the backup is the one at which the replay stops.
    assert!(
        restored.code == 0 && restored.err.contains("last transaction is from"),
        "{restored:?}"
    );
    assert_protected(&m, "next", true);
    assert_eq!(m.cli(&["cluster", "show", "next"])["protected"], true);
    assert_eq!(m.psql("next", "select count(*) from orders"), "100");

    let moment = fill_and_drop(&m, "next", "carts");
    let restore = ["restore", "run", "--until", &moment, "--from-cluster", "next"];
    m.cli(&[&restore[..], &["--new", "look", "--expires", "2h"]].concat());
    assert_eq!(m.psql("look", "select count(*) from carts"), "100");
    let look = m.cli(&["cluster", "show", "look"]);
    assert!(look["copy"]["expires_at"].is_string(), "{look}");
    assert!(look["point_in_time"]["on"] != true && look["protected"] == false, "{look}");
    assert_eq!(backups_of(&m, "look"), Vec::<Value>::new());
}

#[test]
fn each_default_can_be_turned_off() {
    let m = Mainstay::start().with_default_protection();
    let off = ["--no-pitr", "--no-first-backup", "--maintenance-window", "off"];
    let cluster =
        m.cli(&[&["cluster", "create", "shop", "--engine", "postgres"], &off[..]].concat());
    assert!(cluster["point_in_time"]["on"] != true, "{cluster}");
    assert!(cluster["maintenance_window"].is_null(), "{cluster}");
    assert_eq!(backups_of(&m, "shop"), Vec::<Value>::new());
    let engine = m.redis_engine();
    let cache = m.cli(&["cluster", "create", "cache", "--engine", engine, "--auto-upgrade", "off"]);
    assert_eq!(cache["maintenance_window"]["auto_upgrade"], false, "{cache}");
    add_offsite(&m, &["--no-cover"]);
    assert_eq!(m.cli(&["cluster", "show", "shop"])["storages"], json!(["local"]));
    assert_eq!(kits(&m), Vec::<String>::new());
}

#[test]
fn a_kit_that_cannot_be_written_says_where_and_what_to_do() {
    let m = Mainstay::start().with_default_protection();
    let far = m.dir.join("far");
    let path = far.to_str().unwrap();
    let add = ["storage", "add", "far", "--kind", "local", "--offsite", "yes", "--path", path];
    // Not even root can create a file in /proc.
    let named = m.try_cli(&[&add[..], &["--save-kit", "/proc/recovery.kit"]].concat());
    assert_eq!(named.code, 2, "{named:?}");
    assert_eq!(m.try_cli(&["storage", "show", "far"]).code, 3);
    let output = m.command(&add).current_dir("/proc").output().unwrap();
    let unnamed = crate::support::decode_output(output);
    assert_eq!(unnamed.code, 0, "{unnamed:?}");
    for err in [&named.err, &unnamed.err] {
        assert!(err.contains("cannot write to /proc") && !err.contains(".mainstay-"), "{err}");
        assert!(err.contains("name a file elsewhere"), "{err}");
    }
}

fn add_offsite(m: &Mainstay, flags: &[&str]) -> Value {
    let far = m.dir.join("far");
    let add = ["storage", "add", "far", "--kind", "local", "--offsite", "yes", "--path"];
    m.cli(&[&add[..], &[far.to_str().unwrap()], flags].concat())
}

fn kits(m: &Mainstay) -> Vec<String> {
    let paths = std::fs::read_dir(&m.dir).unwrap().map(|entry| entry.unwrap().path());
    let kits = paths.filter(|path| path.extension().is_some_and(|end| end == "kit"));
    kits.map(|path| path.display().to_string()).collect()
}

#[test]
fn adding_the_first_offsite_storage_is_enough_to_survive_the_machine() {
    let mut m = Mainstay::start().with_default_protection();
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    assert_protected(&m, "cache", true);
    m.redis("cache", &["set", "written", "after the first backup"]);
    assert_eq!(add_offsite(&m, &[])["covered_clusters"], json!(["cache"]));
    let [kit] = kits(&m).try_into().unwrap();
    until("a new backup is off-site", || {
        let backups = backups_of(&m, "cache");
        backups.len() == 2 && backups[0]["status"] == "completed"
    });
    m.redis("cache", &["rpush", "archived", "only in the WAL archive"]);
    let written_at = jiff::Timestamp::now();
    until_within(Duration::from_secs(40), "the last write is off-site", || {
        let window = saw(m.cli(&["cluster", "pitr", "show", "cache"]));
        let to = window["storages"][1]["to"].as_str();
        to.is_some_and(|to| to.parse::<jiff::Timestamp>().unwrap() >= written_at)
    });
    m.cli(&["backup", "control-plane", "--now"]);

    lose_data_dir(&mut m);
    let mut recover = std::process::Command::new(crate::support::binary());
    recover.args(["recover", "--all", "--yes", "--key", &kit, "--data-dir"]).arg(m.data());
    let output = crate::support::decode_output(recover.output().unwrap());
    assert_eq!(output.code, 0, "{output:?}");
    m.up();
    until("the key is back", || {
        m.credentials("cache").redis(&["get", "written"]).out.trim() == "after the first backup"
    });
    assert_eq!(m.redis("cache", &["lrange", "archived", "0", "-1"]), "only in the WAL archive");
}

#[test]
fn no_retry_is_promised_for_a_first_backup_that_was_not_asked_for() {
    let m = Mainstay::start();
    let output = m.try_cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.err.contains("next: mainstay cluster credentials"), "{output:?}");
    assert!(!output.err.contains("tries again"), "{output:?}");
}
