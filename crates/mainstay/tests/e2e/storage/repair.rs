//! Known damage in a storage is remembered after a restart and a recovery, and `storage repair`
//! repairs it where possible.

use crate::{
    storage::{
        pitr::{format_micros, wait_until_restorable},
        recover::RecoveryStorage,
    },
    support::{Mainstay, files, lose_data_dir},
};
use mainstay_testkit::until;
use std::{
    fs,
    path::{Path, PathBuf},
};

const SUM: &str = "select count(*), md5(string_agg(v, '' order by i)) from t";

fn with_cold_table(m: &Mainstay) -> String {
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.psql(
        "shop",
        "create table t as select g i, md5(g::text) v from generate_series(1, 100000) g",
    );
    m.psql("shop", "vacuum freeze t");
    m.psql("shop", SUM)
}

fn back_up(m: &Mainstay, storages: &str) -> String {
    m.cli(&["backup", "create", "shop", "--storage", storages])["id"].as_str().unwrap().into()
}

/// The cluster's files in one directory of its repository, largest first.
fn stored(m: &Mainstay, storage: &Path, dir: &str) -> Vec<PathBuf> {
    let below = format!("{}/{dir}/", m.cli(&["cluster", "show", "shop"])["id"].as_str().unwrap());
    let mut found: Vec<PathBuf> =
        files(storage).into_iter().filter(|file| file.to_string_lossy().contains(&below)).collect();
    found.sort_by_key(|file| std::cmp::Reverse(file.metadata().map_or(0, |meta| meta.len())));
    found
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn status(m: &Mainstay, backup: &str) -> String {
    m.cli(&["backup", "show", backup])["status"].as_str().unwrap().into()
}

fn is_healthy(m: &Mainstay) -> bool {
    m.cli(&["storage", "show", "second"])["last_check"]["ok"] == true
}

#[test]
fn damage_outlasts_a_restart_and_a_recovery() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let sum = with_cold_table(&m);
    let first = back_up(&m, "second");
    let second = back_up(&m, "second");
    flip(&stored(&m, &kept.storage, "data")[0]);
    let download = |backup: &str| {
        m.try_cli(&["backup", "download", backup, "--file", m.dir.join("out").to_str().unwrap()])
    };
    let broken = download(&first);
    assert!(broken.code != 0, "{broken:?}");
    assert!(broken.err.contains("backup verify"), "{broken:?}");
    until("all backups that use the pack have failed", || {
        [&first, &second].iter().all(|backup| status(&m, backup) == "failed")
    });
    assert!(!is_healthy(&m));
    assert!(download(&second).code == 8);
    let listed = kept.recovered(&m.dir.join("empty"), &[]).json();
    let backups = listed
        .as_array()
        .unwrap()
        .iter()
        .find(|found| found["holds"] == "cluster")
        .unwrap()["backups"]
        .as_array()
        .unwrap();
    assert!(backups.len() == 2, "{listed}");
    assert!(backups.iter().all(|backup| backup["error"].is_string()), "{listed}");

    m.kill();
    m.up();
    let new = back_up(&m, "second");
    lose_data_dir(&mut m);
    let recovered = kept.recovered(&m.data(), &["--cluster", "shop", "--as", "again"]);
    assert_eq!(recovered.code, 0, "{new}: {recovered:?}");
    m.up();
    until("the cluster runs", || m.cli(&["cluster", "show", "again"])["status"] == "running");
    assert_eq!(m.psql("again", SUM), sum);
}

#[test]
fn a_repair_takes_data_from_another_storage_and_lists_what_is_lost() {
    let m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let sum = with_cold_table(&m);
    let twice = back_up(&m, "local,second");
    let shared = stored(&m, &kept.storage, "data").remove(0);
    let index = stored(&m, &kept.storage, "index").remove(0);
    let record = stored(&m, &kept.storage, "snapshots").remove(0);
    let sharing = back_up(&m, "second");
    let older = stored(&m, &kept.storage, "data");
    m.psql(
        "shop",
        "create table gone as select md5(g::text) from generate_series(200000, 300000) g",
    );
    let alone = back_up(&m, "second");
    let own =
        stored(&m, &kept.storage, "data").into_iter().find(|pack| !older.contains(pack)).unwrap();
    [&shared, &index, &record, &own].into_iter().for_each(|file| flip(file));

    let repair = m.try_cli(&["storage", "repair", "second"]);
    assert!(repair.code == 8, "{repair:?}");
    assert!(repair.err.contains(&alone), "{repair:?}");
    assert!(!repair.err.contains(&twice), "{repair:?}");
    assert_eq!(
        [&twice, &sharing, &alone].map(|backup| status(&m, backup)),
        ["completed", "completed", "failed"]
    );
    m.cli(&["restore", "run", &sharing, "--new", "copy"]);
    assert_eq!(m.psql("copy", SUM), sum);
    m.cli(&["backup", "delete", &alone, "--yes"]);
    until("the storage is healthy", || is_healthy(&m));
    assert_eq!(
        m.cli(&["storage", "repair", "second"]),
        serde_json::json!({ "damaged_files": [], "repaired": [], "repaired_wal_parts": 0 })
    );
    let mut restic = std::process::Command::new("restic");
    restic
        .args(["check", "--read-data", "--no-cache", "--password-file"])
        .arg(&kept.key)
        .arg("-r")
        .arg(shared.ancestors().nth(3).unwrap());
    let checked = crate::support::decode_output(restic.output().unwrap());
    assert_eq!(checked.code, 0, "{checked:?}");
}

#[test]
fn a_damaged_part_of_the_archive_is_taken_from_another_storage() {
    let m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    with_cold_table(&m);
    m.cli(&["cluster", "pitr", "on", "shop", "--storage", "local,second"]);
    let older = stored(&m, &kept.storage, "data");
    m.psql("shop", "insert into t select g, md5(g::text) from generate_series(200000, 300000) g");
    let sum = m.psql("shop", SUM);
    let moment = jiff::Timestamp::now().as_microsecond();
    wait_until_restorable(&m, "shop", moment + 2_000_000);
    let is_in_both = |place: &serde_json::Value| {
        place["to"].as_str().and_then(|to| to.parse().ok())
            > format_micros(moment + 2_000_000).parse::<jiff::Timestamp>().ok()
    };
    until("both storages have it", || {
        m.cli(&["cluster", "pitr", "show", "shop"])["storages"]
            .as_array()
            .unwrap()
            .iter()
            .all(is_in_both)
    });
    m.cli(&["cluster", "stop", "shop", "--yes"]);
    flip(
        &stored(&m, &kept.storage, "data").into_iter().find(|pack| !older.contains(pack)).unwrap(),
    );
    assert!(m.cli(&["storage", "repair", "second"])["repaired_wal_parts"].as_u64() > Some(0));

    // Now the repaired storage has the only good archive.
    stored(&m, &m.data().join("storages/local"), "data")
        .iter()
        .for_each(|pack| fs::remove_file(pack).unwrap());
    m.cli(&["storage", "repair", "local"]);
    let base = m.cli(&["backup", "list", "shop"])[0]["id"].as_str().unwrap().to_string();
    m.cli(&["restore", "run", &base, "--new", "copy", "--until", &format_micros(moment)]);
    assert_eq!(m.psql("copy", SUM), sum);
}

#[test]
fn a_restore_that_fails_on_one_copy_leaves_the_other_in_use() {
    let m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let sum = with_cold_table(&m);
    let backup = back_up(&m, "local,second");
    flip(&stored(&m, &kept.storage, "data")[0]);
    assert_eq!(
        m.try_cli(&["restore", "run", &backup, "--new", "copy", "--storage", "second"]).code,
        8
    );
    until("the damaged copy is blamed", || status(&m, &backup) == "partial");
    m.cli(&["restore", "run", &backup, "--new", "copy"]);
    assert_eq!(m.psql("copy", SUM), sum);
}

#[test]
fn without_any_good_key_file_no_backup_counts() {
    let m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    with_cold_table(&m);
    let backups = [back_up(&m, "local,second"), back_up(&m, "local,second")];
    let keys = stored(&m, &kept.storage, "keys");
    let repository = keys[0].ancestors().nth(2).unwrap();
    keys.iter().chain([&repository.join("config")]).for_each(|file| flip(file));
    assert_eq!(m.try_cli(&["backup", "verify", &backups[0]]).code, 8);
    until("both copies have failed", || {
        backups.iter().all(|backup| status(&m, backup) == "partial")
    });
    let repair = m.try_cli(&["storage", "repair", "second"]);
    assert!(repair.code == 8, "{repair:?}");
    assert!(repair.err.contains("move the repository away"), "{repair:?}");
    fs::rename(repository, repository.with_file_name("moved")).unwrap();
    fs::create_dir(repository).unwrap();
    m.cli(&["storage", "repair", "second"]);
    assert!(is_healthy(&m));
    assert!(backups.iter().all(|backup| status(&m, backup) == "completed"));
}
