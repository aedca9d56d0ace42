//! The kernel accepts a write and cannot bring it to the disk. Only the next sync says so, and
//! reading back from the cache does not.

use crate::support::Mainstay;
use mainstay_testkit::{Disk, until};
use std::{
    path::PathBuf,
    process::{Child, Command, Stdio},
};

/// While it lives, a system call of `up` fails with an I/O error. Programs that `up` starts are
/// left alone.
struct Failing {
    strace: Child,
    log: PathBuf,
}

impl Failing {
    fn start(m: &Mainstay, call: &str, more: &[&str]) -> Failing {
        let (pid, _) =
            m.processes().into_iter().find(|(_, line)| line.contains(" up --data-dir")).unwrap();
        let log = m.dir.join("strace.log");
        let mut strace = Command::new("strace");
        strace.args([
            "-f",
            "-qq",
            "-b",
            "execve",
            "-e",
            &format!("trace={call}"),
            "-e",
            &format!("inject={call}:error=EIO"),
        ]);
        let strace = strace
            .args(more)
            .arg("-o")
            .arg(&log)
            .args(["-p", &pid.to_string()])
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let failing = Failing { strace, log };
        until("all threads are traced", || {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
            threads
                .filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok())
                .all(|s| !s.contains("TracerPid:\t0"))
        });
        failing
    }

    fn has_failed(&self) -> bool {
        std::fs::read_to_string(&self.log).unwrap().contains("(INJECTED)")
    }
}

impl Drop for Failing {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process(
            rustix::process::Pid::from_child(&self.strace),
            rustix::process::Signal::TERM,
        );
        let _ = self.strace.wait();
    }
}

fn shop() -> Mainstay {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.psql(
        "shop",
        "create table t as select g i, sha512(g::text::bytea) v from generate_series(1, 1000) g",
    );
    m
}

/// `good` is the only backup before it.
fn backup_fails(m: &Mainstay, storage: &str, good: &serde_json::Value) {
    m.psql(
        "shop",
        "insert into t select g, sha512(g::text::bytea) from generate_series(1001, 100000) g",
    );
    let before = m.cli(&["cluster", "show", "shop"])["recoverability"]["to"].clone();
    let output = m.try_cli(&["backup", "create", "shop", "--storage", storage]);
    assert_eq!(output.code, 1, "{output:?}");
    let backups = m.cli(&["backup", "list", "shop"]);
    let failed = &backups[0];
    assert!(failed["status"] == "failed", "{failed}");
    assert!(failed["proof"] == "none", "{failed}");
    assert!(failed["copies"][0]["status"] == "failed", "{failed}");
    // The kernel reports a thin disk as full or as broken, depending on which write meets its end.
    assert!(
        ["os error", "no space left"]
            .iter()
            .any(|cause| failed["error"].as_str().unwrap().contains(cause)),
        "{failed}"
    );
    assert!(backups[1]["id"] == good["id"], "{backups}");
    assert!(backups[1]["status"] == "completed", "{backups}");
    assert_eq!(m.cli(&["cluster", "show", "shop"])["recoverability"]["to"], before);
}

#[test]
fn a_backup_fails_if_its_data_does_not_reach_the_disk() {
    let Some(disk) = Disk::thin(4096, 256) else { return };
    let m = shop();
    m.cli(&[
        "storage",
        "add",
        "thin",
        "--kind",
        "local",
        "--path",
        disk.path().join("backups").to_str().unwrap(),
    ]);
    let good = m.cli(&["backup", "create", "shop", "--storage", "thin"]);
    disk.use_up_room();
    backup_fails(&m, "thin", &good);
}

#[test]
fn a_backup_fails_if_the_name_of_its_snapshot_does_not_reach_the_disk() {
    let m = shop();
    let good = m.cli(&["backup", "create", "shop"]);
    let own = format!("{}/snapshots", m.cli(&["cluster", "show", "shop"])["id"].as_str().unwrap());
    let files = crate::support::files(&m.data().join("storages/local"));
    let snapshots =
        files.iter().filter_map(|file| file.parent()).find(|dir| dir.ends_with(&own)).unwrap();
    let failing = Failing::start(&m, "fsync", &["-P", snapshots.to_str().unwrap()]);
    backup_fails(&m, "local", &good);
    assert!(failing.has_failed());
    drop(failing);
    let next = m.cli(&["backup", "create", "shop"]);
    m.cli(&["backup", "test", next["id"].as_str().unwrap()]);
}

#[test]
fn a_restore_fails_if_its_data_does_not_reach_the_disk() {
    let m = shop();
    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    m.psql("shop", "delete from t where i > 10");
    let failing = Failing::start(&m, "syncfs", &[]);
    for target in [&["--to", "shop", "--yes"][..], &["--new", "copy"]] {
        let output = m.try_cli(&[&["restore", "run", &backup], target].concat());
        assert!(output.code == 1, "{target:?}: {output:?}");
        assert!(output.err.contains("Input/output error"), "{target:?}: {output:?}");
        assert_eq!(m.cli(&["restore", "list"])[0]["status"], "failed");
    }
    assert!(failing.has_failed());
    drop(failing);
    assert_eq!(m.psql("shop", "select count(*) from t"), "10");
    assert_eq!(m.try_cli(&["cluster", "show", "copy"]).code, 3);
    // A bad disk of this host is no damage of the backup.
    assert_eq!(m.cli(&["backup", "show", &backup])["status"], "completed");
    m.cli(&["restore", "run", &backup, "--to", "shop", "--yes"]);
    assert_eq!(m.psql("shop", "select count(*) from t"), "1000");
}
