//! Recoveries from SFTP and Borg, and to a machine that differs from the lost one.

use super::{add_offsite, kit, offsite_point, recover, row, wait_for_wal};
use crate::support::{Mainstay, binary, decode_output, lose_data_dir, storage_servers::SshHost};
use mainstay_testkit::{Disk, saw, until};
use std::{os::unix::fs::PermissionsExt, process::Command};

fn add_storage(m: &Mainstay, name: &str, flags: &[String]) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    m.cli(&[&["storage", "add", name, "--offsite", "yes"][..], &flags].concat());
}

fn save_kit(m: &Mainstay) {
    m.cli(&["backup", "control-plane", "--save-kit", kit(m).to_str().unwrap()]);
}

fn rehearses_and_recovers(flags: fn(&SshHost) -> Vec<String>) {
    let Some(mut host) = SshHost::start() else { return };
    let mut m = Mainstay::start();
    add_storage(&m, "far", &flags(&host));
    save_kit(&m);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    m.psql("shop", "create table t as select generate_series(1, 100) n");
    m.cli(&["backup", "control-plane", "--now"]);
    wait_for_wal(&m, "shop");

    host.stop();
    m.psql("shop", "insert into t values (101)");
    until("no restore point is promised", || {
        saw(m.cli(&["cluster", "show", "shop"]))["offsite"]["obstacle"] == "storage_unreachable"
    });
    assert_eq!(offsite_point(&m, "shop"), None);
    assert!(m.try_cli(&["doctor"]).out.contains("storage check far"));
    assert!(host.listen());
    m.cli(&["storage", "check", "far"]);
    wait_for_wal(&m, "shop");

    let shop = m.credentials("shop");
    lose_data_dir(&mut m);
    let rehearsed = recover(&m, &["--rehearse"]);
    assert_eq!(
        (rehearsed.code, &row(&rehearsed, "shop")["result"]),
        (0, &"passed".into()),
        "{rehearsed:?}"
    );
    let back = recover(&m, &["--yes"]);
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_eq!(shop.psql("select count(*) from t").out.trim(), "101");
    m.cli(&["backup", "create", "shop", "--storage", "far"]);
}

#[test]
fn from_sftp() {
    rehearses_and_recovers(SshHost::sftp_flags);
}

#[test]
fn from_borg() {
    rehearses_and_recovers(SshHost::borg_flags);
}

#[test]
fn a_storage_is_left_out_and_the_endpoints_get_another_address() {
    let mut m = Mainstay::start_with(&["--endpoint-address", "127.0.0.3"]);
    let second = m.dir.join("second");
    add_storage(
        &m,
        "second",
        &["--kind", "local", "--path", second.to_str().unwrap()].map(String::from),
    );
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.redis("cache", &["SET", "greeting", "hello"]);
    m.cli(&["backup", "create", "cache", "--storage", "cloud,second"]);
    m.cli(&["backup", "control-plane", "--now"]);
    m.cli(&["backup", "control-plane", "--delete-earlier", "--yes"]);
    m.cli(&["storage", "retire", "second", "--dry-run"]);
    assert_eq!(m.cli(&["storage", "list"]).as_array().unwrap().len(), 3);
    lose_data_dir(&mut m);
    std::fs::remove_dir_all(second).unwrap();

    let unread = recover(&m, &["--yes"]);
    assert!(unread.code != 0, "{unread:?}");
    assert!(unread.err.contains("--without-storage second"), "{unread:?}");
    let back =
        recover(&m, &["--yes", "--without-storage", "second", "--endpoint-address", "127.0.0.2"]);
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_eq!(m.cli(&["cluster", "credentials", "cache"])["host"], "127.0.0.2");
    assert_eq!(m.redis("cache", &["GET", "greeting"]), "hello");
}

#[test]
fn a_disk_that_is_too_small_is_named_and_the_same_command_continues() {
    let Some(disk) = Disk::mount("ext4", 1200) else { return };
    std::fs::set_permissions(disk.path().parent().unwrap(), PermissionsExt::from_mode(0o711))
        .unwrap();
    let mut m = Mainstay::start();
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.psql(
        "shop",
        "create table t as select n, repeat('x', 1000) from generate_series(1, 60000) n",
    );
    m.cli(&["backup", "create", "shop"]);
    m.cli(&["backup", "control-plane", "--now"]);
    let shop = m.credentials("shop");
    lose_data_dir(&mut m);

    let data = disk.path().join("data");
    let filler = disk.path().join("filler");
    let free = rustix::fs::statvfs(disk.path()).map(|disk| disk.f_bfree * disk.f_frsize).unwrap();
    let filled = Command::new("fallocate")
        .args(["--length", &(free - (70 << 20)).to_string()])
        .arg(&filler)
        .status()
        .unwrap();
    assert!(filled.success());
    let run = |args: &[&str]| {
        decode_output(
            Command::new(binary()).args(args).arg("--data-dir").arg(&data).output().unwrap(),
        )
    };
    let key = kit(&m);
    let recover = || run(&["recover", "--all", "--yes", "--key", key.to_str().unwrap()]);
    let full = recover();
    std::fs::remove_file(filler).unwrap();
    let back = recover();
    let rows = shop.psql("select count(*) from t").out;
    run(&["down", "--engines"]);
    assert!(full.code != 0, "{full:?}");
    assert!(format!("{}{}", full.out, full.err).contains("free"), "{full:?}");
    assert_eq!((back.code, rows.trim()), (0, "60000"), "{back:?}");
}

#[test]
fn the_backup_before_a_deleted_database_is_the_newest() {
    let mut m = Mainstay::start();
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.cli(&["database", "create", "shop", "scratch"]);
    m.cli(&["backup", "create", "shop"]);
    m.psql("shop", "create table t as select generate_series(1, 500) n");
    m.cli(&["database", "delete", "shop", "scratch", "--yes"]);
    let latest = m.cli(&["backup", "show", "latest", "--from-cluster", "shop"]);
    assert_eq!(latest["kind"], "pre_restore");
    m.cli(&["backup", "control-plane", "--now"]);
    let promised = super::time(&latest["data_as_of"]);
    until("that backup is off-site", || offsite_point(&m, "shop") == promised);

    let shop = m.credentials("shop");
    lose_data_dir(&mut m);
    let back = recover(&m, &["--yes"]);
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_eq!(shop.psql("select count(*) from t").out.trim(), "500");
}
