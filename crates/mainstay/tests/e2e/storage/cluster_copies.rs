//! Copies of clusters: they share blocks where the disk has reflinks, and `--latest` gives them the
//! present data.

use crate::{
    faults::killed_during_operations::wait_for_operation,
    sql::rewind::{DEBIAN_BIN, Server, damage},
    support::{Mainstay, binary, clients::Client, files, fleet::Fleet, unpacked_dir},
};
use mainstay_testkit::{Disk, until};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

const PAGE: u64 = 8192;
/// The table `cold` has one row in each page.
const COLD_PAGES: u64 = 12_000;
const HOT: &str = "select string_agg(t, ',' order by t) from hot";
const NO_VERIFICATION: &str = "--disable-task=verify_copies";

fn create_shop(m: &Mainstay, cold_pages: u64, flags: &[&str]) {
    m.cli(
        &[&["cluster", "create", "shop", "--engine", "postgres", "--version", "15"], flags]
            .concat(),
    );
    fill_shop(m, cold_pages);
}

fn fill_shop(m: &Mainstay, cold_pages: u64) {
    m.psql("shop", "create table cold(n int primary key, t text) with (fillfactor = 10, autovacuum_enabled = off)");
    m.psql("shop", &format!("insert into cold select g, repeat(md5(g::text), 14) from generate_series(1, {cold_pages}) g"));
    m.psql("shop", "create table hot as select 'a' t");
}

fn data(m: &Mainstay, cluster: &str) -> PathBuf {
    m.data().join("nodes").join(m.nodes(cluster)[0]["id"].as_str().unwrap()).join("data")
}

/// The file is complete on the disk, and old enough for an incremental backup to skip it.
fn cold_file(m: &Mainstay) -> PathBuf {
    m.cli(&["cluster", "restart", "shop", "--yes"]);
    let file = data(m, "shop").join(m.psql("shop", "select pg_relation_filepath('cold')"));
    until("the file has aged", || {
        file.metadata()
            .unwrap()
            .modified()
            .unwrap()
            .elapsed()
            .is_ok_and(|age| age > Duration::from_secs(3))
    });
    file
}

/// Runs a verb of `cluster`, and returns how many bytes the copy shares.
fn shared_bytes(m: &Mainstay, line: &str) -> u64 {
    let words: Vec<&str> =
        ["cluster"].into_iter().chain(line.split(' ')).chain(["--yes", "--no-wait"]).collect();
    let operation = wait_for_operation(m, m.cli(&words)["id"].as_str().unwrap());
    assert_eq!(operation["status"], "succeeded", "{operation}");
    operation["output"]["delta"]["kept_bytes"].as_u64().unwrap_or(0)
}

/// Stops the cluster, and returns its dump if `pg_amcheck` passes.
fn checked_dump(m: &Mainstay, cluster: &str) -> String {
    m.cli(&["cluster", "stop", cluster, "--yes"]);
    let server = Server::start(Path::new(DEBIAN_BIN), data(m, cluster));
    let dump = server.output("pg_dump", &["--no-owner", "--no-acl", cluster]);
    server.output("pg_amcheck", &["--install-missing", "--heapallindexed", cluster]);
    dump.lines().filter(|line| !line.contains("restrict ")).collect()
}

fn assert_equals_full_restore(m: &Mainstay, copy: &str, backup: &Value) {
    let full = format!("full{copy}");
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", &full]);
    assert!(checked_dump(m, copy) == checked_dump(m, &full), "the dump of {copy} differs");
}

fn verification(m: &Mainstay, copy: &str) -> Value {
    m.cli(&["cluster", "show", copy])["copy"]["verification"].clone()
}

/// Returns what `cluster show` says about the copy then.
fn until_verification_ends(m: &Mainstay, copy: &str) -> Value {
    until("the verification ends", || verification(m, copy) != "pending");
    m.cli(&["cluster", "show", copy])["copy"].clone()
}

/// Where the copy keeps the files that it started from.
fn unverified(m: &Mainstay, copy: &str) -> PathBuf {
    data(m, copy).with_file_name("unverified")
}

fn shares_blocks_but_no_damage(kind: &str) {
    let Some(disk) = Disk::mount(kind, 4096) else { return };
    let m = Mainstay::start_in(&disk.path());
    create_shop(&m, COLD_PAGES, &[]);
    let file = cold_file(&m);
    let backup = m.cli(&["backup", "create", "shop"]);
    m.psql("shop", "insert into hot values ('b')");
    damage(&file, 100 * PAGE - 50, b"damage");
    // PostgreSQL's own checksums accept a page of zeros.
    damage(&file, 200 * PAGE, &[0; PAGE as usize]);

    for (line, copy, rows) in [
        ("copy shop --new older", "older", "a"),
        ("copy shop --new newer --latest", "newer", "a,b"),
    ] {
        let free = disk.free();
        assert!(shared_bytes(&m, line) > COLD_PAGES * PAGE, "{line}");
        let used = free.saturating_sub(disk.free());
        assert!(used < COLD_PAGES * PAGE, "{line} took {used} bytes");
        assert_eq!(m.psql(copy, HOT), rows);
    }
    let copy = until_verification_ends(&m, "newer");
    let damaged = format!("wrong checksum at byte {}", 99 * PAGE);
    assert!(copy["verification_detail"].as_str().unwrap().contains(&damaged), "{copy}");
    m.psql("shop", "insert into hot values ('c')");
    m.psql("newer", "truncate cold");
    assert!(
        shared_bytes(&m, "refresh newer") > COLD_PAGES * PAGE,
        "a refresh shares the blocks of the source"
    );
    assert_eq!(verification(&m, "newer"), Value::Null);
    assert_eq!(m.psql("newer", HOT), "a,b,c");
    assert_eq!(m.psql("newer", "select count(*) from cold"), COLD_PAGES.to_string());
    assert_equals_full_restore(&m, "older", &backup);
    assert_equals_full_restore(&m, "newer", &m.cli(&["backup", "create", "shop"]));
}

#[test]
fn xfs_shares_blocks_but_no_damage() {
    shares_blocks_but_no_damage("xfs");
}

#[test]
fn btrfs_shares_blocks_but_no_damage() {
    shares_blocks_but_no_damage("btrfs");
}

#[test]
fn the_present_data_is_masked_without_reflinks_and_without_a_backup() {
    let Some(disk) = Disk::mount("ext4", 4096) else { return };
    let m = Mainstay::start_in(&disk.path());
    create_shop(&m, 10, &[]);
    let script = m.dir.join("mask.sql");
    std::fs::write(&script, "update hot set t = upper(t);").unwrap();
    assert_eq!(
        m.try_cli(&["cluster", "copy", "shop", "--new", "masked", "--latest", "--dry-run"]).code,
        0
    );
    assert_eq!(m.try_cli(&["cluster", "copy", "shop", "--new", "shop", "--latest"]).code, 4);
    assert_eq!(
        m.try_cli(&["cluster", "copy", "shop", "--new", "masked"]).code,
        4,
        "neither has made a backup"
    );
    assert_eq!(
        shared_bytes(&m, &format!("copy shop --new masked --latest --run {}", script.display())),
        0
    );
    assert_eq!(m.psql("masked", HOT), "A");
    m.psql("shop", "insert into hot values ('b')");
    m.psql("shop", "create unlogged table carts as select 1 i");
    let plan = m.cli(&["cluster", "refresh", "masked", "--dry-run"]);
    assert!(
        plan["steps"].as_array().unwrap().iter().all(|step| step["name"] != "safety_backup"),
        "{plan}"
    );
    let refreshed = m.try_cli(&["cluster", "refresh", "masked", "--yes"]);
    assert!(refreshed.code == 0, "{refreshed:?}");
    assert!(refreshed.err.contains("public.carts"), "{refreshed:?}");
    assert_eq!([m.psql("masked", HOT), m.psql("shop", HOT)], ["A,B", "a,b"]);
}

#[test]
fn damage_without_a_sound_backup_gives_no_copy() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    let m = Mainstay::start_in(&disk.path());
    m.cli(&["storage", "add", "quick", "--kind", "snapshot"]);
    create_shop(&m, 10, &[]);
    let live = cold_file(&m);
    m.cli(&["backup", "create", "shop", "--storage", "quick"]);
    m.cli(&["cluster", "copy", "shop", "--new", "sound"]);
    assert_eq!(m.psql("sound", "select count(*) from cold"), "10");
    let kept = files(&m.data().join("storages/quick"))
        .into_iter()
        .find(|file| file.file_name() == live.file_name())
        .unwrap();

    damage(&live, PAGE - 50, b"damage");
    // A reflink snapshot has no hashes to compare with, so this copy is made from a new backup.
    let output = m.try_cli(&["cluster", "copy", "shop", "--new", "never", "--latest"]);
    assert!(output.code != 0, "{output:?}");
    assert!(format!("{output:?}").contains("table shop.public.cold"), "{output:?}");
    damage(&kept, PAGE, &[0; PAGE as usize]);
    let output = m.try_cli(&["cluster", "copy", "shop", "--new", "never"]);
    assert_eq!(output.code, 8, "{output:?}");
    assert_eq!(m.try_cli(&["cluster", "show", "never"]).code, 3);
}

#[test]
fn a_clone_is_verified_whatever_has_happened_to_it() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    // The comparison of files that have changed needs the WAL summaries of this version.
    let Some(dir) = unpacked_dir("postgresql17") else { return };
    let flags = [NO_VERIFICATION, "--engine-dir", dir.to_str().unwrap()];
    let mut m = Mainstay::start_in_with(&disk.path(), &flags);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "17"]);
    fill_shop(&m, 300);
    let [zeroed, stale, _] = ["zeroed", "stale", "cut"].map(|table| {
        let options = "fillfactor = 10, autovacuum_enabled = off";
        m.psql("shop", &format!("create table {table} with ({options}) as table cold"));
        data(&m, "shop").join(m.psql("shop", &format!("select pg_relation_filepath('{table}')")))
    });
    let file = cold_file(&m);
    m.cli(&["backup", "create", "shop"]);
    for sql in [
        // A scan would change the hint bits of all pages.
        "set enable_seqscan = off; delete from zeroed where ctid = '(0,1)'",
        "set enable_seqscan = off; delete from stale where ctid = '(0,1)'",
        // A table that was truncated and has grown again is sound.
        "delete from cut where n > 100",
        "vacuum cut",
        "insert into cut select * from cut limit 50",
    ] {
        m.psql("shop", sql);
    }
    m.cli(&["cluster", "copy", "shop", "--new", "sound", "--latest"]);
    // Only the comparison with the backup finds these pages, also in a file that has changed. The
    // same page of another table has a right checksum and an old position, as a stale page has.
    let older = std::fs::read(&file).unwrap();
    damage(&stale, 100 * PAGE, older.chunks(PAGE as usize).nth(100).unwrap());
    damage(&zeroed, 299 * PAGE, &[0; PAGE as usize]);
    damage(&file, 200 * PAGE, &[0; PAGE as usize]);
    m.cli(&["cluster", "copy", "shop", "--new", "bad", "--latest"]);
    m.psql("bad", "truncate cold");
    m.psql("sound", "update cold set t = upper(t)");
    m.cli(&["cluster", "restart", "sound", "--yes"]);
    let backup = m.cli(&["backup", "create", "sound", "--no-wait"]);
    let backup = backup["id"].as_str().unwrap();
    until("the backup waits", || {
        m.cli(&["operation", "show", backup]).to_string().contains("sound is verified")
    });
    assert_eq!(verification(&m, "bad"), "pending");

    m.kill();
    m.flags.retain(|flag| flag != NO_VERIFICATION);
    m.up();
    assert_eq!(wait_for_operation(&m, backup)["status"], "succeeded");
    assert_eq!(verification(&m, "sound"), Value::Null);
    assert!(!unverified(&m, "sound").exists());
    let bad = until_verification_ends(&m, "bad");
    assert_eq!(bad["verification"], "damaged");
    for path in [&file, &zeroed, &stale] {
        let found = format!("/{} differs from its backup", path.file_name().unwrap().display());
        assert!(bad.to_string().contains(&found), "{bad}");
    }
    let has_alert =
        |cluster: &str| m.cli(&["alert", "list", cluster]).to_string().contains("data_damaged");
    assert_eq!(["shop", "bad", "sound"].map(has_alert), [true, true, false]);
    for verb in [["backup", "create", "bad"], ["node", "add", "bad"]] {
        let output = m.try_cli(&verb);
        assert_ne!(output.code, 0, "{output:?}");
        assert!(format!("{output:?}").contains("its data is damaged"), "{output:?}");
    }
    m.cli(&["cluster", "delete", "bad", "--skip-final-backup", "--yes"]);
    assert!(has_alert("shop"), "the alert of the source outlives the copy");
}

#[test]
fn an_unverified_clone_of_a_replica_is_refreshed_or_deleted() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    let m = Mainstay::start_in_with(&disk.path(), &[NO_VERIFICATION]);
    create_shop(&m, 10, &["--replicas", "1"]);
    m.cli(&["backup", "create", "shop"]);
    m.psql("shop", "insert into hot values ('b')");
    for copy in ["kept", "gone"] {
        m.cli(&["cluster", "copy", "shop", "--new", copy, "--latest"]);
        assert_eq!(verification(&m, copy), "pending");
        assert_eq!(m.psql(copy, HOT), "a,b");
    }
    m.cli(&["cluster", "refresh", "kept", "--yes"]);
    assert_eq!(verification(&m, "kept"), Value::Null);
    assert!(!unverified(&m, "kept").exists());

    assert_equals_full_restore(&m, "gone", &m.cli(&["backup", "create", "shop"]));
    let files = unverified(&m, "gone");
    assert!(files.exists());
    m.cli(&["cluster", "delete", "gone", "--skip-final-backup", "--yes"]);
    assert!(!files.exists());
}

#[test]
fn a_copy_is_placed_next_to_its_source() {
    let Some(disk) = Disk::mount("xfs", 4096) else { return };
    let Some(fleet) = Fleet::start_program(binary(), &[], &[], Some(disk.path())) else { return };
    let m = &fleet.m;
    create_shop(m, 10, &["--host", "b"]);
    assert!(shared_bytes(m, "copy shop --new near --latest") > 0);
    assert_eq!(m.nodes("near")[0]["host"], "b");
    assert_eq!(m.psql("near", HOT), "a");
}

/// Returns how many bytes the copy shares on XFS.
fn copy_and_refresh(engine: &str) -> Option<u64> {
    let disk = Disk::mount("xfs", 4096)?;
    let m =
        Mainstay::start_in_with(&disk.path(), &["--engine-dir", unpacked_dir(engine)?.to_str()?]);
    m.cli(&["cluster", "create", "shop", "--engine", engine]);
    let shop = Client::for_cluster(&m, "shop");
    assert!(shop.write(1));
    let shared = shared_bytes(&m, "copy shop --new other --latest");
    let copy = Client::for_cluster(&m, "other");
    assert_eq!(copy.numbers(), Some([1].into()));
    assert!(shop.write(2));
    assert!(copy.write(3));
    m.cli(&["cluster", "refresh", "other", "--yes"]);
    assert_eq!([shop.numbers(), copy.numbers()], [Some([1, 2].into()), Some([1, 2].into())]);
    Some(shared)
}

#[test]
fn mysql_gets_the_present_data() {
    assert_ne!(copy_and_refresh("mysql"), Some(0));
}

#[test]
fn etcd_gets_the_present_data() {
    copy_and_refresh("etcd");
}

#[test]
fn shards_get_the_present_data() {
    let m = Mainstay::start();
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        m.redis_engine(),
        "--shards",
        "2",
        "--replicas",
        "0",
    ]);
    for (value, line) in [("old", "copy shop --new other --latest"), ("new", "refresh other")] {
        // These keys are in different shards.
        let keys = ["a", "b"];
        assert_eq!(keys.map(|key| m.redis("shop", &["-c", "set", key, value])), ["OK"; 2]);
        shared_bytes(&m, line);
        assert_eq!(keys.map(|key| m.redis("other", &["-c", "get", key])), [value; 2]);
        assert_eq!(m.nodes("other").len(), 2);
    }
}
