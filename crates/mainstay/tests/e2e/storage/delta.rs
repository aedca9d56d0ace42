//! Restores in place that fetch only what differs: by reflinks, and with `--delta`.

use crate::{
    faults::killed_during_operations::wait_for_operation,
    storage::pitr,
    support::{
        Mainstay,
        clients::{self, Client},
        decode_output, files,
        fleet::Fleet,
        sql_load,
    },
};
use mainstay_testkit::{Disk, until};
use serde_json::Value;
use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

/// The table `cold` has one row in each page.
const COLD_ROWS: u64 = 4000;

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

/// Returns a backup of the new cluster `shop`.
fn shop(m: &Mainstay, cold_rows: u64, flags: &[&str]) -> Value {
    m.cli(&[&["cluster", "create", "shop", "--engine", "postgres"], flags].concat());
    m.cli(&["cluster", "backup-policy", "shop", "--from", "primary", "--yes"]);
    m.psql("shop", "create table cold(n int primary key, t text) with (fillfactor = 10, autovacuum_enabled = off)");
    m.psql("shop", &format!("insert into cold select g, repeat(md5(g::text), 14) from generate_series(1, {cold_rows}) g"));
    m.psql(
        "shop",
        "create table w(n bigint primary key); insert into w select generate_series(-5000, -1)",
    );
    m.psql("shop", "vacuum freeze cold");
    m.cli(&["backup", "create", "shop"])
}

fn change(m: &Mainstay) {
    m.psql("shop", "delete from w where n % 2 = 0; update cold set t = 'new' where n = 7; create table later as select 1 n");
}

/// It lacks the lines with the random key of `\restrict`.
fn dump(m: &Mainstay, cluster: &str) -> String {
    let login = m.credentials(cluster);
    let mut command = Command::new("pg_dump");
    command.args([
        "-O",
        "-x",
        "-h",
        &login.host,
        "-p",
        &login.port.to_string(),
        "-U",
        &login.user,
        &login.database,
    ]);
    let dumped = decode_output(command.env("PGPASSWORD", &login.password).output().unwrap());
    assert_eq!(dumped.code, 0, "{}", dumped.err);
    dumped.out.lines().filter(|line| !line.contains("restrict ")).collect()
}

fn full_restore(m: &Mainstay, backup: &Value) -> String {
    m.cli(&["restore", "run", id(backup), "--new", "full"]);
    dump(m, "full")
}

/// A restore test runs `pg_amcheck` on a backup of the primary's files.
fn assert_sound(m: &Mainstay, wanted: &str) {
    assert!(dump(m, "shop") == wanted, "the dumps differ");
    // An automatic start follows an abandoned restore.
    clients::run_when_unlocked(m, &["backup", "create", "shop"]);
    let backup = m.cli(&["backup", "list", "shop"])[0].clone();
    let test = m.cli(&["backup", "test", id(&backup)]);
    let checks = test["checks"].as_array().unwrap_or_else(|| panic!("{test}"));
    assert!(checks.iter().any(|check| check["name"] == "amcheck" && check["ok"] == true), "{test}");
}

fn root(m: &Mainstay, node: usize) -> PathBuf {
    m.data().join("nodes").join(id(&m.nodes("shop")[node]))
}

/// The file keeps its size and its time.
fn damage(m: &Mainstay, node: usize) {
    let path =
        root(m, node).join("data").join(m.psql("shop", "select pg_relation_filepath('cold')"));
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"damage", 1000 * 8192 - 50).unwrap();
    file.set_modified(modified).unwrap();
}

fn begin(m: &Mainstay, what: &str, flags: &[&str]) -> String {
    id(&m.cli(&[&["restore", "run", what, "--to", "shop", "--yes", "--no-wait"], flags].concat()))
        .into()
}

fn output(m: &Mainstay, operation: &str) -> Value {
    let operation = wait_for_operation(m, operation);
    assert_eq!(operation["status"], "succeeded", "{operation}");
    operation["output"].clone()
}

fn restore(m: &Mainstay, what: &str, flags: &[&str]) -> Value {
    output(m, &begin(m, what, flags))
}

fn undo(m: &Mainstay, restored: &Value) -> Value {
    m.cli(&["restore", "undo", restored["restore"].as_str().unwrap(), "--yes"])
}

/// A segment of WAL has 16 MiB, and is always fetched.
fn assert_small(restored: &Value, pointer: &str) {
    let bytes = |name: &str| {
        restored
            .pointer(&format!("{pointer}/{name}"))
            .and_then(Value::as_u64)
            .unwrap_or_else(|| panic!("{restored}"))
    };
    assert!(bytes("fetched_bytes") < 24 << 20, "{restored}");
    assert!(bytes("kept_bytes") > COLD_ROWS * 8192, "{restored}");
}

/// Asserts that the table `cold` was not read in the outage, and that its repair was fetched
/// before.
fn assert_done_ahead(restored: &Value, pointer: &str) {
    let delta = restored.pointer(pointer).unwrap_or_else(|| panic!("{restored}"));
    assert!(delta["compared_ahead_bytes"].as_u64() > Some(COLD_ROWS * 8192), "{restored}");
    assert!(delta["prefetched_bytes"].as_u64() > Some(0), "{restored}");
}

/// The time of a file that has just changed is not trusted.
fn settle(changed: Instant) {
    until("the files are old enough", || changed.elapsed() > Duration::from_secs(3));
}

fn refused(m: &Mainstay, backup: &Value, flags: &[&str], words: &str) {
    let outcome =
        m.try_cli(&[&["restore", "run", id(backup), "--to", "shop", "--yes"], flags].concat());
    assert!(outcome.code != 0, "{outcome:?}");
    assert!(outcome.err.contains(words), "{outcome:?}");
}

fn with_reflinks(kind: &str, flags: &[&str]) {
    let Some(disk) = Disk::mount(kind, 4096) else { return };
    let m = Mainstay::start_in(&disk.path());
    let backup = shop(&m, COLD_ROWS, flags);
    let wanted = full_restore(&m, &backup);
    change(&m);
    damage(&m, 0);
    let restored = restore(&m, id(&backup), &[]);
    assert_small(&restored, "/delta");
    assert_sound(&m, &wanted);
    if flags.is_empty() {
        undo(&m, &restored);
        assert_eq!(m.psql("shop", "select t from cold, later where cold.n = 7"), "new");
    } else {
        assert_small(&restored, "/replica_deltas/shop-2");
    }
}

#[test]
fn xfs_is_restored_by_its_differences_with_its_replica() {
    with_reflinks("xfs", &["--replicas", "1"]);
}

#[test]
fn btrfs_is_restored_by_its_differences_and_back() {
    with_reflinks("btrfs", &[]);
}

#[test]
fn an_undo_has_every_acknowledged_write() {
    let m = Mainstay::start();
    let backup = shop(&m, COLD_ROWS, &[]);
    change(&m);
    let load = sql_load(m.credentials("shop"));
    load.wait_for_writes(20);
    let restored = restore(&m, id(&backup), &["--delta"]);
    let acknowledged = load.end();
    assert_small(&restored, "/delta");
    let after = dump(&m, "shop");
    assert!(!after.contains("later"));
    let newer = m.psql("shop", "select n from w where n >= 0");
    let plan =
        m.cli(&["restore", "undo", restored["restore"].as_str().unwrap(), "--dry-run"]).to_string();
    assert!(plan.contains("unlogged tables"), "{plan}");
    assert!(!plan.contains("MEMORY"), "{plan}");
    assert!(!plan.contains("all changes to"), "{plan}");
    assert_eq!(undo(&m, &restored)["status"], "undone");
    let newest = &m.cli(&["restore", "list"])[0];
    assert_eq!(newest["undoes"], restored["restore"]);
    // The first backup after a restore reads everything, so it must not be the safety backup.
    let backups = m.cli(&["backup", "list", "shop"]);
    let is_base = |backup: &&Value| backup["description"].to_string().contains("to shorten");
    assert_eq!(backups.as_array().unwrap().iter().filter(is_base).count(), 1, "{backups}");
    assert_eq!(m.cli(&["restore", "plan", "latest", "--to", "shop"])["action"], "in_place");
    let older = m.psql("shop", "select w.n from w, later where w.n >= 0");
    let all: Vec<u64> = older.lines().chain(newer.lines()).map(|n| n.parse().unwrap()).collect();
    assert!(acknowledged.iter().all(|n| all.contains(n)), "a write is lost");
    assert_eq!(undo(&m, &restored)["status"], "completed");
    assert_sound(&m, &after);
}

#[test]
fn silent_damage_is_repaired_on_every_node() {
    let m = Mainstay::start();
    let backup = shop(&m, COLD_ROWS, &["--replicas", "1"]);
    let wanted = full_restore(&m, &backup);
    // The restart writes all pages on both nodes. The change after it makes the safety backup read
    // the damaged file.
    m.cli(&["cluster", "restart", "shop", "--yes"]);
    change(&m);
    (0..2).for_each(|node| damage(&m, node));
    refused(&m, &backup, &["--delta"], "an undo could not restore the safety backup");
    m.psql("shop", "insert into later values (2)");
    m.cli(&["cluster", "stop", "shop", "--yes"]);
    refused(&m, &backup, &["--delta"], "no safety backup can be made");
    let restored = restore(&m, id(&backup), &["--delta", "--skip-safety-backup"]);
    let no_undo = m.try_cli(&["restore", "undo", restored["restore"].as_str().unwrap(), "--yes"]);
    assert!(no_undo.err.contains("without a safety backup"), "{no_undo:?}");
    let (replica, _) = restored["replica_deltas"]
        .as_object()
        .and_then(|all| all.iter().next())
        .unwrap_or_else(|| panic!("{restored}"));
    assert_small(&restored, "/delta");
    assert_small(&restored, &format!("/replica_deltas/{replica}"));
    assert_sound(&m, &wanted);
    m.cli(&["node", "promote", "shop", replica, "--yes"]);
    assert_sound(&m, &wanted);
}

#[test]
fn only_files_that_changed_after_the_comparison_are_read_in_the_outage() {
    // The times of files count only on a file system that is known to keep them.
    let Some(disk) = Disk::mount("ext4", 4096) else { return };
    let m = Mainstay::start_in(&disk.path());
    let backup = shop(&m, COLD_ROWS, &["--replicas", "1"]);
    // The restart writes all pages on both nodes.
    m.cli(&["cluster", "restart", "shop", "--yes"]);
    (0..2).for_each(|node| damage(&m, node));
    let damaged = Instant::now();
    let wanted = full_restore(&m, &backup);
    settle(damaged);
    // The changed pages stay in memory, so the comparison does not see them. Without a safety
    // backup, it is the shutdown checkpoint that writes them.
    m.psql("shop", "delete from w where n % 2 = 0");
    let plan = m.cli(&["restore", "plan", id(&backup), "--to", "shop", "--delta"]);
    assert!(plan["expected_outage_seconds"].as_u64() > Some(0), "{plan}");
    let restored = restore(&m, id(&backup), &["--delta", "--skip-safety-backup"]);
    let (replica, _) = restored["replica_deltas"]
        .as_object()
        .and_then(|all| all.iter().next())
        .unwrap_or_else(|| panic!("{restored}"));
    assert_done_ahead(&restored, "/delta");
    assert_done_ahead(&restored, &format!("/replica_deltas/{replica}"));
    assert_sound(&m, &wanted);
    m.cli(&["node", "promote", "shop", replica, "--yes"]);
    assert!(dump(&m, "shop") == wanted, "the replica's dump differs");
}

#[test]
fn a_point_in_time_is_restored_twice() {
    let m = Mainstay::start();
    shop(&m, COLD_ROWS, &["--replicas", "1"]);
    m.cli(&["cluster", "pitr", "on", "shop"]);
    let now = || jiff::Timestamp::now().as_microsecond();
    for round in 0..2 {
        pitr::wait_until_restorable(&m, "shop", now());
        m.psql("shop", &format!("insert into w values ({round})"));
        let wanted = dump(&m, "shop");
        let moment = now();
        change(&m);
        pitr::wait_until_restorable(&m, "shop", moment);
        let restored =
            restore(&m, &format!("--until={}", pitr::format_micros(moment)), &["--delta"]);
        assert_small(&restored, "/replica_deltas/shop-2");
        assert!(dump(&m, "shop") == wanted, "the dumps differ in round {round}");
    }
}

#[test]
fn it_goes_on_after_power_cuts() {
    let mut m = Mainstay::start();
    let backup = shop(&m, COLD_ROWS, &["--replicas", "1"]);
    let wanted = dump(&m, "shop");
    change(&m);
    let primary = root(&m, 0);
    let operation = begin(&m, id(&backup), &["--delta"]);
    let has_backups = |m: &Mainstay, count: usize| {
        m.cli(&["backup", "list", "shop"]).as_array().unwrap().len() >= count
    };
    until("the safety backup begins", || has_backups(&m, 2));
    m.cut_power();
    m.up();
    until("files are overwritten", || primary.join("overwritten").exists());
    m.cut_power();
    assert!(!primary.join("data").exists());
    m.up();
    until("the replica is rebuilt", || has_backups(&m, 3));
    m.cut_power();
    m.up();
    assert_small(&output(&m, &operation), "/delta");
    assert_sound(&m, &wanted);
}

#[test]
fn a_disk_without_room_for_a_second_copy() {
    let Some(disk) = Disk::mount("ext4", 800) else { return };
    let m = Mainstay::start_in(&disk.path());
    let backup = shop(&m, 30_000, &[]);
    let wanted = dump(&m, "shop");
    let filler = File::create(disk.path().join("filler")).unwrap();
    let fill = |bytes: u64| {
        rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap()
    };
    change(&m);
    fill(disk.free() - backup["data_bytes"].as_u64().unwrap() * 3 / 7);
    refused(&m, &backup, &[], "restore run --delta");
    assert_small(&restore(&m, id(&backup), &["--delta"]), "/delta");
    assert!(dump(&m, "shop") == wanted, "the dumps differ");

    // Something else takes the space after the plan was made.
    filler.set_len(0).unwrap();
    m.psql("shop", "drop table cold");
    let primary = root(&m, 0);
    let free = disk.free();
    let operation = begin(&m, id(&backup), &["--delta", "--skip-safety-backup"]);
    fill(free - (40 << 20));
    until("the restore has failed", || {
        m.log().to_lowercase().contains("no space") || is_stuck(&m, &operation)
    });
    assert!(!primary.join("data").exists());
    filler.set_len(0).unwrap();
    until("the restore goes on", || {
        if is_stuck(&m, &operation) {
            m.cli(&["operation", "retry", &operation]);
        }
        m.cli(&["operation", "show", &operation])["status"] == "succeeded"
    });
    assert!(dump(&m, "shop") == wanted, "the dumps differ");
}

fn is_stuck(m: &Mainstay, operation: &str) -> bool {
    let shown = m.try_cli(&["operation", "show", operation]);
    shown.code == 0 && shown.json()["status"] == "stuck"
}

#[test]
fn a_damaged_chunk_that_the_restore_does_not_need_stops_it_before_the_outage() {
    let m = Mainstay::start_with(&[]);
    shop(&m, COLD_ROWS, &[]);
    let place = m.dir.join("other");
    m.cli(&["storage", "add", "other", "--kind", "local", "--path", place.to_str().unwrap()]);
    let backup = m.cli(&["backup", "create", "shop", "--storage", "other"]);
    change(&m);
    let wanted = dump(&m, "shop");
    let started_at = m.psql("shop", "select pg_postmaster_start_time()");
    let pack = files(&place).into_iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
    refused(&m, &backup, &["--delta"], "no data was changed");
    assert_eq!(m.psql("shop", "select pg_postmaster_start_time()"), started_at);
    assert_eq!(dump(&m, "shop"), wanted);
}

#[test]
fn the_safety_backup_is_the_way_out_of_a_damaged_backup() {
    let pauses = tempfile::tempdir().unwrap();
    let mut m = Mainstay::start_with(&["--pause-dir", pauses.path().to_str().unwrap()]);
    shop(&m, COLD_ROWS, &[]);
    let place = m.dir.join("other");
    m.cli(&["storage", "add", "other", "--kind", "local", "--path", place.to_str().unwrap()]);
    m.psql(
        "shop",
        "create table noise as select sha512(g::text::bytea) from generate_series(1, 200000) g",
    );
    let backup = m.cli(&["backup", "create", "shop", "--storage", "other"]);
    m.psql("shop", "drop table noise");
    let wanted = dump(&m, "shop");
    fs::write(pauses.path().join("restore_delta.overwrite"), "").unwrap();
    let operation = begin(&m, id(&backup), &["--delta"]);
    until("the nodes are stopped", || pauses.path().join("paused").exists());
    // What was fetched ahead is lost with the process, so the restore needs the damaged pack.
    m.kill();
    let pack = files(&place).into_iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    let length = bytes.len();
    bytes[length / 2..length * 3 / 4].fill(0);
    fs::write(pack, bytes).unwrap();
    m.up();
    until("the restore is stuck", || is_stuck(&m, &operation));
    m.cli(&["operation", "abandon", &operation, "--yes"]);
    assert_ne!(m.try_cli(&["cluster", "start", "shop"]).code, 0, "half-changed files were started");
    let failed = m.cli(&["restore", "list", "shop"]);
    assert_small(
        &restore(
            &m,
            failed[0]["safety_backup"].as_str().unwrap(),
            &["--delta", "--skip-safety-backup"],
        ),
        "/delta",
    );
    assert_sound(&m, &wanted);
}

#[test]
fn borg_sends_everything() {
    let m = Mainstay::start();
    shop(&m, COLD_ROWS, &[]);
    m.cli(&[
        "storage",
        "add",
        "vault",
        "--kind",
        "borg",
        "--repository",
        m.dir.join("vault").to_str().unwrap(),
    ]);
    let backup = m.cli(&["backup", "create", "shop", "--storage", "vault"]);
    let wanted = dump(&m, "shop");
    change(&m);
    damage(&m, 0);
    assert_eq!(
        restore(&m, id(&backup), &["--delta", "--skip-safety-backup"])["delta"]["kept_bytes"],
        0
    );
    assert_sound(&m, &wanted);
}

#[test]
fn on_other_hosts() {
    let Some(Fleet { m, .. }) = &Fleet::start(&[]) else { return };
    let backup = shop(m, COLD_ROWS, &["--replicas", "1", "--host", "b,c"]);
    let wanted = dump(m, "shop");
    change(m);
    let restored = restore(m, id(&backup), &["--delta"]);
    assert!(restored["delta"]["prefetched_bytes"].as_u64() > Some(0), "{restored}");
    assert_small(&restored, "/delta");
    assert_small(&restored, "/replica_deltas/shop-2");
    m.cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    assert!(dump(m, "shop") == wanted, "the dumps differ");
}

fn of_the_mysql_family(engine: &str, dumper: &str) -> Option<Value> {
    let m = clients::start_with_engine(engine)?;
    m.cli(&["cluster", "create", "shop", "--engine", engine]);
    let client = Client::for_cluster(&m, "shop");
    let dump = || {
        let login = &client.login;
        let mut command = Command::new(
            clients::repository_root().join(".deps").join(engine).join("usr/bin").join(dumper),
        );
        command.args([
            "--no-defaults",
            "--compact",
            "--no-tablespaces",
            "-h",
            &login.host,
            "-P",
            &login.port.to_string(),
            "-u",
            &login.user,
        ]);
        command.args((engine == "mysql").then_some("--set-gtid-purged=OFF")).arg(&login.database);
        let dumped = decode_output(command.env("MYSQL_PWD", &login.password).output().unwrap());
        assert_eq!(dumped.code, 0, "{}", dumped.err);
        dumped.out
    };
    client.mysql("create table t(n int primary key); insert into t values (1), (2)").unwrap();
    let backup = m.cli(&["backup", "create", "shop"]);
    let wanted = dump();
    client.mysql("delete from t where n = 1; create table later(n int primary key)").unwrap();
    let changed = dump();
    let plan = m.cli(&["restore", "plan", id(&backup), "--to", "shop", "--delta"]);
    assert!(plan["notes"].to_string().contains("while the cluster serves"), "{plan}");
    let restored = restore(&m, id(&backup), &["--delta"]);
    assert_eq!(dump(), wanted);
    undo(&m, &restored);
    assert_eq!(dump(), changed);
    Some(restored)
}

#[test]
fn mysql_compares_its_files() {
    let Some(restored) = of_the_mysql_family("mysql", "mysqldump") else { return };
    assert!(restored["delta"]["kept_bytes"].as_u64() > Some(20 << 20), "{restored}");
    assert!(restored["delta"]["prefetched_bytes"].as_u64() > Some(0), "{restored}");
}

#[test]
fn mariadb_replaces_its_files() {
    assert!(
        of_the_mysql_family("mariadb", "mariadb-dump")
            .is_none_or(|restored| restored["delta"].is_null())
    );
}

#[test]
fn mariadb_without_room_deletes_its_files_first() {
    let Some(disk) = Disk::mount("ext4", 2048) else { return };
    let Some(m) = clients::start_with_engine_in(&disk.path(), "mariadb") else { return };
    m.cli(&["cluster", "create", "shop", "--engine", "mariadb"]);
    let client = Client::for_cluster(&m, "shop");
    client.mysql("create table t(n int primary key); insert into t values (1), (2)").unwrap();
    let rows = || client.mysql("select n from t order by n").unwrap();
    let wanted = rows();
    let backup = m.cli(&["backup", "create", "shop"]);
    client.mysql("delete from t where n = 1").unwrap();
    // Of the free space, 128 MiB are kept for the running database.
    let filler = File::create(disk.path().join("filler")).unwrap();
    let bytes = disk.free() - (200 << 20);
    rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    let plan = m.cli(&["restore", "plan", id(&backup), "--to", "shop", "--delta"]);
    assert!(plan["notes"].to_string().contains("while clients wait"), "{plan}");
    restore(&m, id(&backup), &["--delta"]);
    assert_eq!(rows(), wanted);
}
