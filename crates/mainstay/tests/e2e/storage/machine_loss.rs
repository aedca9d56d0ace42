//! The machine is lost, and `recover --all` brings everything back.

mod other_setups;
mod rehearsals;
mod second_failures;
mod shards;
mod under_writers;
mod walk;

use crate::support::{CommandOutput, Mainstay, binary, decode_output, lose_data_dir, minio::Minio};
use mainstay_model::Time;
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

fn now() -> Time {
    jiff::Timestamp::now().into()
}

fn time(value: &Value) -> Option<Time> {
    Time::parse(value.as_str()?)
}

fn kit(m: &Mainstay) -> PathBuf {
    m.dir.join("control-plane.kit")
}

/// Adds the off-site storage `cloud`, in MinIO or in a directory, and saves the kit.
fn add_offsite(m: &Mainstay, minio: Option<&Minio>) {
    let directory = || {
        ["--kind", "local", "--offsite", "yes", "--path", m.dir.join("cloud").to_str().unwrap()]
            .map(String::from)
            .to_vec()
    };
    let flags = minio.map_or_else(directory, Minio::flags);
    m.cli(
        &[&["storage", "add", "cloud"][..], &flags.iter().map(String::as_str).collect::<Vec<_>>()]
            .concat(),
    );
    m.cli(&["backup", "control-plane", "--save-kit", kit(m).to_str().unwrap()]);
}

fn offsite_point(m: &Mainstay, cluster: &str) -> Option<Time> {
    time(&saw(m.cli(&["cluster", "show", cluster])["offsite"].clone())["to"])
}

/// Waits until everything that the cluster has now would survive the machine.
fn wait_for_wal(m: &Mainstay, cluster: &str) {
    let written_at = now();
    until("the writes are off-site", || offsite_point(m, cluster) >= Some(written_at));
}

fn recover_command(m: &Mainstay, flags: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["recover", "--all", "--output", "json", "--key"])
        .arg(kit(m))
        .arg("--data-dir")
        .arg(m.data());
    command.args(flags).stdin(Stdio::null());
    command
}

fn recover(m: &Mainstay, flags: &[&str]) -> CommandOutput {
    decode_output(recover_command(m, flags).output().unwrap())
}

/// Returns the cluster's row in a plan or a report.
fn row(report: &CommandOutput, cluster: &str) -> Value {
    report.json()["clusters"]
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["cluster"] == cluster)
        .unwrap()
        .clone()
}

#[test]
fn two_commands_bring_back_the_newest_data() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.redis("cache", &["SET", "greeting", "hello"]);
    add_offsite(&m, None);
    assert_eq!(
        m.cli(&["cluster", "storages", "cache"])["storages"],
        serde_json::json!(["local"]),
        "it uploads nothing by itself"
    );
    m.cli(&["storage", "use", "cloud"]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    assert_eq!(offsite_point(&m, "shop"), None);
    m.cli(&["backup", "control-plane", "--now"]);
    wait_for_wal(&m, "shop");
    m.psql("shop", "create table t as select generate_series(1, 100) n");
    wait_for_wal(&m, "shop");
    let shop = m.credentials("shop");
    let cache = m.credentials("cache");
    let backup = m.cli(&["backup", "list", "shop"])[0]["id"].as_str().unwrap().to_string();
    assert!(
        m.cli(&["restore", "plan", &backup, "--to", "shop"])["warnings"]
            .to_string()
            .contains("newer data is available")
    );
    lose_data_dir(&mut m);

    let asked = recover(&m, &[]);
    assert!(asked.code == 2, "{asked:?}");
    assert!(asked.err.contains("--yes"), "{asked:?}");
    assert!(!m.data().join("mainstay.db").exists(), "{asked:?}");
    let back = recover(&m, &["--yes"]);
    assert_eq!(back.code, 0, "{back:?}");
    assert!(back.err.contains("shop: Restore next to"), "not side by side: {back:?}");
    m.up();
    assert_eq!(shop.psql("select count(*) from t").out.trim(), "100");
    assert_eq!(cache.redis(&["GET", "greeting"]).out.trim(), "hello");
    let storages = m.cli(&["storage", "list"]);
    assert_eq!(storages.as_array().unwrap().len(), 2, "{storages}");
    m.psql("shop", "insert into t values (101)");
    wait_for_wal(&m, "shop");
    until("the next backup of the cache is complete", || {
        saw(m.cli(&["backup", "list", "cache"]))[0]["status"] == "completed"
    });
}
