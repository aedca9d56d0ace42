//! A backup from another host sends only the chunks that its storages lack.

use crate::{
    faults::killed_during_operations::wait_for_operation,
    sql::rewind::{DEBIAN_BIN, Server, damage},
    storage::pitr::{format_micros, wait_until_restorable, window},
    support::{Mainstay, decode_output, files, fleet::Fleet, unpacked_dir},
};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
};

const CHANGE: &str = "update big set v = sha512(v) where n % 4000 = 7";

fn with_shop() -> Option<Fleet> {
    let fleet = Fleet::start(&[])?;
    let m = &fleet.m;
    m.cli(&[
        "storage",
        "add",
        "second",
        "--kind",
        "local",
        "--path",
        m.dir.join("second").to_str().unwrap(),
    ]);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "15", "--host", "b"]);
    m.psql("shop", "create table big as select n, sha512(n::text::bytea) v from generate_series(1, 200000) n; create index on big (n)");
    m.psql("shop", "vacuum freeze analyze big");
    Some(fleet)
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

fn added_bytes(backup: &Value) -> u64 {
    backup["copies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|copy| copy["added_bytes"].as_u64().unwrap())
        .sum()
}

/// Makes a backup, which may put 1.3 times what it stores on the link.
fn back_up(fleet: &Fleet, storages: &str) -> Value {
    let before = fleet.b.link_bytes();
    let backup = fleet.m.cli(&["backup", "create", "shop", "--storage", storages]);
    let sent = fleet.b.link_bytes() - before;
    let stored = added_bytes(&backup);
    println!("{storages}: {sent} bytes on the link for {stored} stored");
    assert!(backup["status"] == "completed", "{backup}");
    assert!((stored / 2..stored * 13 / 10).contains(&sent), "{backup}");
    backup
}

fn dump(m: &Mainstay, cluster: &str) -> Vec<String> {
    let login = m.credentials(cluster);
    let mut command = Command::new("pg_dump");
    command.args([
        "-h",
        &login.host,
        "-p",
        &login.port.to_string(),
        "-U",
        &login.user,
        "--no-owner",
        "--no-acl",
        &login.database,
    ]);
    let dumped = decode_output(command.env("PGPASSWORD", &login.password).output().unwrap());
    assert_eq!(dumped.code, 0, "{}", dumped.err);
    // The lines with a backslash have a random key.
    dumped.out.lines().filter(|line| !line.starts_with('\\')).map(String::from).collect()
}

fn data(fleet: &Fleet, cluster: &str) -> PathBuf {
    let below = format!("nodes/{}/data", id(&fleet.m.nodes(cluster)[0]));
    [&fleet.m.data(), &fleet.b.data, &fleet.c.data]
        .iter()
        .map(|dir| dir.join(&below))
        .find(|dir| dir.exists())
        .unwrap()
}

fn assert_restores(fleet: &Fleet, backup: &Value, storage: &str) {
    let m = &fleet.m;
    let copy = format!("from-{storage}");
    m.cli(&["restore", "run", id(backup), "--new", &copy, "--storage", storage]);
    assert!(dump(m, &copy) == dump(m, "shop"), "the copy in {storage} has other data");
    m.cli(&["cluster", "stop", &copy, "--yes"]);
    Server::start(Path::new(DEBIAN_BIN), data(fleet, &copy))
        .output("pg_amcheck", &["--all", "--install-missing", "--heapallindexed"]);
}

#[test]
fn each_storage_gets_what_it_lacks() {
    let Some(fleet) = &with_shop() else { return };
    let m = &fleet.m;
    let first = back_up(fleet, "local");
    m.psql("shop", CHANGE);
    assert!(added_bytes(&back_up(fleet, "local")) < added_bytes(&first) / 3);
    m.psql("shop", CHANGE);
    back_up(fleet, "local,second");
    m.psql("shop", "delete from big where n % 4000 = 2007");
    back_up(fleet, "local,second");

    // A backup that stores next to nothing misses the ratio, as the lists of files cross the link
    // all the same.
    let before = fleet.b.link_bytes();
    let last = m.cli(&["backup", "create", "shop", "--storage", "local,second"]);
    let sent = fleet.b.link_bytes() - before;
    assert!(sent < added_bytes(&last) + 400_000, "{sent} bytes on the link for {last}");
    assert_restores(fleet, &last, "local");
    assert_restores(fleet, &last, "second");
}

#[test]
fn borg_gets_all_data_beside_a_storage_that_does_not() {
    let Some(fleet) = &with_shop() else { return };
    let m = &fleet.m;
    m.cli(&[
        "storage",
        "add",
        "vault",
        "--kind",
        "borg",
        "--repository",
        m.dir.join("vault").to_str().unwrap(),
    ]);
    back_up(fleet, "local");
    m.psql("shop", CHANGE);
    let both = back_up(fleet, "local,vault");
    assert_restores(fleet, &both, "local");
    assert_restores(fleet, &both, "vault");
}

#[test]
fn a_damaged_pack_is_sent_again() {
    let Some(fleet) = &with_shop() else { return };
    let m = &fleet.m;
    let first = back_up(fleet, "second");
    let packs = files(&m.dir.join("second"))
        .into_iter()
        .filter(|file| file.to_string_lossy().contains("/data/"));
    let pack = packs.max_by_key(|pack| pack.metadata().unwrap().len()).unwrap();
    damage(&pack, 8 << 20, b"damaged");
    assert_eq!(m.try_cli(&["backup", "verify", id(&first)]).code, 8);
    let next = back_up(fleet, "second");
    assert!(added_bytes(&next) > 8 << 20, "{next}");
    assert_restores(fleet, &next, "second");
}

#[test]
fn a_damaged_live_file_is_noticed_and_spoils_no_stored_chunk() {
    let Some(fleet) = &with_shop() else { return };
    let m = &fleet.m;
    let rows = dump(m, "shop");
    let first = back_up(fleet, "local");
    let file = data(fleet, "shop").join(m.psql("shop", "select pg_relation_filepath('big')"));
    damage(&file, 100 * 8192 + 4000, b"damaged");
    // A change of another page makes the next backup read the file.
    m.psql("shop", "delete from big where n = 1");
    let next = m.try_cli(&["backup", "create", "shop"]).json();
    let refused = m.try_cli(&["restore", "run", id(&next), "--new", "bad"]);
    assert!(refused.code != 0, "{refused:?}");
    assert!(refused.err.contains("damaged pages"), "{refused:?}");
    m.cli(&["restore", "run", id(&first), "--new", "copy"]);
    assert!(dump(m, "copy") == rows);
}

#[test]
fn a_backup_goes_on_after_its_link_was_lost() {
    let Some(fleet) = &with_shop() else { return };
    let Fleet { m, b, .. } = fleet;
    let nft = |rules: &str| assert!(b.command("nft").arg(rules).status().unwrap().success());
    nft(
        "table inet cut { chain c { type filter hook output priority 0; oifname eth0 quota over 6 mbytes drop; }; }",
    );
    let begun = m.cli(&["backup", "create", "shop", "--storage", "second", "--no-wait"]);
    until("the host is missed", || {
        m.cli(&["alert", "list"]).to_string().contains("host_unreachable")
    });
    until("its calls have ended", || m.log().contains("a backup from another host ended early"));
    nft("delete table inet cut");
    let end = wait_for_operation(m, id(&begun));
    assert_eq!(end["status"], "succeeded", "{end}");
    until("the host is back", || b.show(m)["status"] == "ready");
    assert_restores(fleet, &m.cli(&["backup", "list", "shop"])[0], "second");
}

#[test]
fn the_wal_archive_restores() {
    let Some(Fleet { m, .. }) = &with_shop() else { return };
    m.cli(&["cluster", "pitr", "on", "shop"]);
    until("the first base", || window(m, "shop")["from"].is_string());
    let change = || {
        m.psql("shop", CHANGE);
        let moment = jiff::Timestamp::now().as_microsecond();
        m.psql("shop", "create table later(); drop table later");
        wait_until_restorable(m, "shop", moment);
        moment
    };
    change();
    m.cli(&[
        "restore",
        "run",
        "--from-cluster",
        "shop",
        "--until",
        &format_micros(change()),
        "--new",
        "copy",
    ]);
    assert!(dump(m, "copy") == dump(m, "shop"));
}

#[test]
fn mariadb_is_cut_by_content() {
    let Some(dir) = unpacked_dir("mariadb") else { return };
    let Some(fleet) = &Fleet::start(&["--engine-dir", dir.to_str().unwrap()]) else { return };
    let m = &fleet.m;
    m.cli(&["cluster", "create", "shop", "--engine", "mariadb", "--host", "b"]);
    let run = |cluster: &str, sql: &str| {
        let ran = crate::engines::terminal::run_script(m, &[cluster], sql);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.out
    };
    run(
        "shop",
        "create table big (n int primary key, v text) select seq n, sha2(seq, 512) v from seq_1_to_200000;\n",
    );
    back_up(fleet, "local");
    run("shop", "update big set v = md5(v) where n < 20000;\n");
    let next = back_up(fleet, "local");
    m.cli(&["restore", "run", id(&next), "--new", "copy"]);
    assert!(
        run(
            "copy",
            "select count(*) from big where v = if(n < 20000, md5(sha2(n, 512)), sha2(n, 512));\n"
        )
        .contains("200000")
    );
}
