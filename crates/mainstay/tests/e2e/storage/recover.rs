//! Disaster recovery: the machine's data is gone, and only a storage and a recovery key are left.

use crate::support::{CommandOutput, Mainstay, binary, decode_output, lose_data_dir};
use mainstay_testkit::until;
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SUM: &str = "select count(*), md5(string_agg(v, ',' order by i)) from t";

/// The storage `second` outside the data directory, and its recovery key. Both survive the loss of
/// that directory.
pub struct RecoveryStorage {
    pub storage: PathBuf,
    pub key: PathBuf,
}

impl RecoveryStorage {
    pub fn create(m: &Mainstay) -> RecoveryStorage {
        let kept =
            RecoveryStorage { storage: m.dir.join("elsewhere"), key: m.dir.join("recovery.key") };
        m.cli(&[
            "storage",
            "add",
            "second",
            "--kind",
            "local",
            "--path",
            kept.storage.to_str().unwrap(),
        ]);
        m.cli(&["project", "recovery-key", "default", "--file", kept.key.to_str().unwrap()]);
        m.cli(&[
            "backup",
            "control-plane",
            "--save-kit",
            kept.control_plane_kit().to_str().unwrap(),
        ]);
        kept
    }

    fn control_plane_kit(&self) -> PathBuf {
        self.key.with_file_name("control-plane.kit")
    }

    /// Returns the `recover` command for this storage, without a server or a token in its
    /// environment.
    pub fn recover(&self, data: &Path, args: &[&str]) -> Command {
        let key = if args.contains(&"--control-plane") {
            self.control_plane_kit()
        } else {
            self.key.clone()
        };
        self.recover_with(&key, data, args)
    }

    pub fn recover_with(&self, key: &Path, data: &Path, args: &[&str]) -> Command {
        let mut c = Command::new(binary());
        c.arg("recover")
            .arg("--from")
            .arg(&self.storage)
            .arg("--key")
            .arg(key)
            .arg("--data-dir")
            .arg(data)
            .args(args);
        c.args(["--output", "json"])
            .env_remove("MAINSTAY_SERVER")
            .env_remove("MAINSTAY_TOKEN")
            .stdin(Stdio::null());
        c
    }

    /// Runs `recover`, which may fail.
    pub fn recovered(&self, data: &Path, args: &[&str]) -> CommandOutput {
        decode_output(self.recover(data, args).output().unwrap())
    }
}

/// Backs up the control plane, and asserts that its copy in the storage `second` is current.
pub fn back_up_control_plane(m: &Mainstay) {
    let all = m.cli(&["backup", "control-plane", "--now"]);
    let second = all
        .as_array()
        .unwrap()
        .iter()
        .find(|s| s["storage"] == "second")
        .unwrap_or_else(|| panic!("{all}"));
    assert!(second["last_at"].is_string(), "{second}");
    assert!(second["error"].is_null(), "{second}");
    assert!(second["late"] == false, "{second}");
}

/// Two clusters with data, and a backup of each in the storage that will be left.
fn filled(m: &Mainstay) -> (String, [String; 2]) {
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres", "--replicas", "1"]);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.psql("pg-one", "create table t(i int primary key, v text); insert into t select g, md5(g::text) from generate_series(1, 5000) g");
    for i in 0..20 {
        m.redis("kv-one", &["set", &format!("k{i}"), &format!("v{i}")]);
    }
    let backups = ["pg-one", "kv-one"].map(|name| {
        let backup = m.cli(&[
            "backup",
            "create",
            name,
            "--storage",
            "second",
            "--description",
            "before it all went",
        ]);
        backup["id"].as_str().unwrap().to_string()
    });
    (m.psql("pg-one", SUM), backups)
}

#[test]
fn everything_from_a_storage_and_a_key() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let (before, [pg, kv]) = filled(&m);
    back_up_control_plane(&m);
    lose_data_dir(&mut m);

    let planned = kept.recovered(&m.data(), &["--control-plane", "--dry-run"]);
    assert!(planned.code == 0, "{planned:?}");
    assert!(!m.data().exists(), "{planned:?}");
    let found = kept.recovered(&m.data(), &[]);
    assert_eq!(found.code, 0, "{}", found.err);
    let found = found.json();
    let held =
        |holds: &str| found.as_array().unwrap().iter().filter(|f| f["holds"] == holds).count();
    assert_eq!((held("cluster"), held("control_plane")), (2, 1), "{found}");
    let shop = found.as_array().unwrap().iter().find(|f| f["cluster"] == "pg-one").unwrap();
    assert!(shop["opens"] == true, "{shop}");
    assert!(shop["engine"] == "postgres", "{shop}");
    assert!(shop["backups"][0]["data_bytes"].as_u64().unwrap() > 1_000_000, "{shop}");

    // Killed in the middle it has done nothing, and can be done again.
    let mut half = kept
        .recover(&m.data(), &["--control-plane"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    std::thread::sleep(std::time::Duration::from_millis(700));
    let _ = half.kill();
    half.wait().unwrap();
    if !m.data().join("mainstay.db").exists() {
        let back = kept.recovered(&m.data(), &["--control-plane"]);
        assert_eq!(back.code, 0, "{}", back.err);
        assert_eq!(back.json()["clusters"], serde_json::json!(["kv-one", "pg-one"]));
    }
    let again = kept.recovered(&m.data(), &["--control-plane"]);
    assert!(again.code == 4, "{}", again.err);
    assert!(again.err.contains("not overwritten"), "{}", again.err);

    m.up();
    until("what is lost is said", || {
        m.cli(&["cluster", "show", "pg-one"])["status"] == "unreachable"
    });
    let lost = m.cli(&["cluster", "show", "pg-one"]);
    assert!(lost["status_reason"].as_str().unwrap().contains("cluster repair pg-one"), "{lost}");
    until("the restore is offered", || {
        m.cli(&["cluster", "repair", "pg-one"])["remedies"].to_string().contains("--to pg-one")
    });
    until("nothing is under way", || {
        m.cli(&["operation", "list"])
            .as_array()
            .unwrap()
            .iter()
            .all(|o| !o["finished_at"].is_null())
    });
    for (name, backup) in [("pg-one", &pg), ("kv-one", &kv)] {
        let restored = m.cli(&["restore", "run", backup, "--to", name, "--yes"]);
        assert_eq!(restored["status"], "completed", "{restored}");
    }
    assert_eq!(m.psql("pg-one", SUM), before);
    assert_eq!(m.redis("kv-one", &["get", "k19"]), "v19");
    assert!(m.nodes("pg-one").iter().all(|n| n["status"] == "running"));
    let history = m.cli(&["backup", "list"]);
    assert!(
        history
            .as_array()
            .unwrap()
            .iter()
            .any(|b| b["id"] == pg.as_str() && b["description"] == "before it all went"),
        "{history}"
    );
}

/// Databases outlive their files. What is restored has to be what clients reach.
#[test]
fn nothing_is_recovered_beside_databases_of_a_deleted_directory() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.redis("kv-one", &["set", "a", "1"]);
    let backup = m.cli(&["backup", "create", "kv-one", "--storage", "second"])["id"]
        .as_str()
        .unwrap()
        .to_string();
    m.cli(&["backup", "create", "kv-one"]);
    back_up_control_plane(&m);
    let kv = m.credentials("kv-one");
    until("the data directory is gone", || std::fs::remove_dir_all(m.data()).is_ok());
    m.wait_for_exit();

    let data = m.data();
    let alone = |args: &[&str]| {
        decode_output(
            Command::new(binary())
                .args(args)
                .arg("--data-dir")
                .arg(&data)
                .stdin(Stdio::null())
                .output()
                .unwrap(),
        )
    };
    let status = alone(&["status"]);
    assert!(status.code != 0, "{}", status.err);
    assert!(status.err.contains("mainstay recover"), "{}", status.err);
    for refused in
        [kept.recovered(&data, &["--control-plane"]), alone(&["up", "--listen", "127.0.0.1:0"])]
    {
        let wanted = ["-server (process ", "mainstay down --engines --data-dir"];
        assert!(refused.code == 4, "{}", refused.err);
        assert!(wanted.iter().all(|part| refused.err.contains(part)), "{}", refused.err);
    }
    assert_eq!(kv.redis(&["set", "late", "1"]).out.trim(), "OK", "nobody has ended it");
    assert_eq!(alone(&["down", "--engines"]).code, 0);
    assert!(m.processes().is_empty());

    let back = kept.recovered(&data, &["--control-plane"]);
    assert_eq!(back.code, 0, "{}", back.err);
    m.up();
    // Mainstay tries to start it first.
    until("a backup is refused with the way out", || {
        let empty = m.try_cli(&["backup", "create", "kv-one"]);
        empty.code != 0 && mainstay_testkit::saw(empty.err).contains("--to kv-one")
    });
    m.cli(&["restore", "run", &backup, "--to", "kv-one", "--yes"]);
    assert_eq!(
        (m.redis("kv-one", &["get", "a"]), m.redis("kv-one", &["get", "late"])),
        ("1".into(), String::new())
    );
    assert_eq!(
        m.cli(&["backup", "create", "kv-one"])["status"],
        "completed",
        "the new storage `local` takes it"
    );

    // The disk of the other storage is lost too.
    std::fs::remove_dir_all(&kept.storage).unwrap();
    assert!(m.try_cli(&["storage", "check", "second"]).out.contains("storage rekey second"));
    m.cli(&["storage", "rekey", "second", "--yes"]);
    assert_eq!(
        m.cli(&["backup", "create", "kv-one", "--storage", "second"])["status"],
        "completed"
    );
}

#[test]
fn keys_come_and_go() {
    let m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.cli(&["backup", "create", "kv-one", "--storage", "second"]);
    let safe = m.dir.join("safe.key");
    let first = m.dir.join("first.key");
    let opens = |key: &Path| {
        let found = m.cli(&[
            "recover",
            "--from",
            kept.storage.to_str().unwrap(),
            "--key",
            key.to_str().unwrap(),
        ]);
        let clusters: Vec<bool> = found
            .as_array()
            .unwrap()
            .iter()
            .filter(|f| f["holds"] != "control_plane")
            .map(|f| f["opens"] == true)
            .collect();
        clusters.iter().all(|o| *o)
    };
    m.cli(&[
        "project",
        "recovery-key",
        "default",
        "--add",
        "safe",
        "--file",
        safe.to_str().unwrap(),
    ]);
    m.cli(&["project", "recovery-key", "default", "--rotate", "--file", first.to_str().unwrap()]);
    assert!(opens(&safe));
    assert!(opens(&first));
    assert!(!opens(&kept.key));
    let keys = m.cli(&["project", "recovery-key", "default", "--list"]);
    assert_eq!(
        (&keys["in_place"], keys["items"].as_array().unwrap().len()),
        (&true.into(), 2),
        "{keys}"
    );
    m.cli(&["project", "recovery-key", "default", "--remove", "safe"]);
    assert!(!opens(&safe));
    assert!(opens(&first));
    assert_ne!(m.try_cli(&["project", "recovery-key", "default", "--remove", "default"]).code, 0);
}

#[test]
fn one_cluster_without_anybodys_memory() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    let (before, [pg, _]) = filled(&m);
    lose_data_dir(&mut m);

    let args = ["--cluster", "pg-one", "--as", "pg-again"];
    let mut half =
        kept.recover(&m.data(), &args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("it is under way", || {
        m.data().join("nodes").exists() || half.try_wait().unwrap().is_some()
    });
    let _ = half.kill();
    half.wait().unwrap();
    let back = kept.recovered(&m.data(), &args);
    assert_eq!(back.code, 0, "{}", back.err);
    assert_eq!(back.json()["name"], "pg-again", "{}", back.out);

    m.up();
    assert_eq!(m.psql("pg-again", SUM), before);
    let history = m.cli(&["backup", "list", "pg-again"]);
    let known = history
        .as_array()
        .unwrap()
        .iter()
        .find(|b| b["id"] == pg.as_str())
        .unwrap_or_else(|| panic!("{history}"));
    assert_eq!(
        (&known["status"], &known["proof"], &known["cluster"]),
        (&"completed".into(), &"none".into(), &"pg-one".into())
    );
    m.cli(&["backup", "verify", &pg]);
    assert_eq!(m.cli(&["backup", "show", &pg])["proof"], "verified");
    // The same through the server.
    let storage = kept.storage.to_str().unwrap();
    let key = kept.key.to_str().unwrap();
    let other = m.cli(&["recover", "--from", storage, "--key", key, "--cluster", "kv-one"]);
    assert_eq!(other["name"], "kv-one");
    assert_eq!(m.redis("kv-one", &["get", "k7"]), "v7");
    let wrong = m.dir.join("wrong.key");
    std::fs::write(&wrong, "notthekey\n").unwrap();
    let closed = m.cli(&["recover", "--from", storage, "--key", wrong.to_str().unwrap()]);
    assert!(
        closed.as_array().unwrap().iter().all(|f| f["opens"] == false && f["cluster"].is_null()),
        "{closed}"
    );
}

/// The log lies with the backups: a Mainstay that never heard of the cluster finds both.
#[test]
fn a_moment_of_a_cluster_that_nobody_remembers() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql("pg-one", "create table t(i int primary key)");
    m.cli(&["cluster", "pitr", "on", "pg-one", "--storage", "second"]);
    m.psql("pg-one", "insert into t values (1)");
    let now = || jiff::Timestamp::now();
    std::thread::sleep(std::time::Duration::from_millis(500));
    let moment = now();
    std::thread::sleep(std::time::Duration::from_millis(500));
    m.psql("pg-one", "insert into t values (2)");
    until("the window reaches beyond it", || {
        let to = m.cli(&["cluster", "pitr", "show", "pg-one"])["to"]
            .as_str()
            .map(|t| t.parse::<jiff::Timestamp>().unwrap());
        to.is_some_and(|to| to > moment + jiff::SignedDuration::from_secs(2))
    });
    lose_data_dir(&mut m);
    let back = kept.recovered(&m.data(), &["--cluster", "pg-one", "--as", "pg-again"]);
    assert_eq!(back.code, 0, "{}", back.err);
    m.up();
    let history = m.cli(&["backup", "list"]);
    let base = history.as_array().unwrap().iter().find(|b| b["cluster"] == "pg-one").unwrap()["id"]
        .as_str()
        .unwrap()
        .to_string();
    let moment = moment.to_string();
    assert_eq!(m.psql("pg-again", "select count(*) from t"), "2", "the WAL is replayed to its end");
    let verb = ["restore", "run", &base, "--until", &moment, "--new", "pg-then"];
    let unproven = m.try_cli(&verb);
    assert!(unproven.code != 0, "{}", unproven.err);
    assert!(unproven.err.contains("cannot be used"), "{}", unproven.err);
    m.cli(&["backup", "verify", &base]);
    m.cli(&verb);
    assert_eq!(m.psql("pg-then", "select string_agg(i::text, ',') from t"), "1");
}

/// Under `strace`, which kills it right before the `n`th of the calls that make something count.
fn killed_before(kept: &RecoveryStorage, data: &Path, calls: &str, n: usize) -> CommandOutput {
    let recover = kept.recover(data, &["--control-plane"]);
    let mut traced = Command::new("strace");
    traced.args([
        "-f",
        "-qq",
        "-o",
        "/dev/null",
        "-e",
        &format!("trace={calls}"),
        "-e",
        &format!("inject={calls}:signal=KILL:when={n}"),
    ]);
    traced.arg(recover.get_program()).args(recover.get_args());
    traced.env_remove("MAINSTAY_SERVER").env_remove("MAINSTAY_TOKEN").stdin(Stdio::null());
    decode_output(traced.output().expect("strace is installed"))
}

#[test]
fn killed_before_anything_that_counts_a_recovery_is_none_or_whole() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "kv-one", "--engine", m.redis_engine()]);
    m.cli(&["backup", "create", "kv-one", "--storage", "second"]);
    back_up_control_plane(&m);
    lose_data_dir(&mut m);
    let mut fired = 0;
    for calls in ["rename,renameat,renameat2", "fsync,fdatasync", "unlink,unlinkat,rmdir"] {
        for n in 1.. {
            let data = m.dir.join(format!("data-{}-{n}", &calls[..6]));
            let first = killed_before(&kept, &data, calls, n);
            if first.code == 0 {
                break;
            }
            fired += 1;
            let there = data.join("mainstay.db").exists();
            let again = kept.recovered(&data, &["--control-plane"]);
            match there {
                // Whole: it is not done again, and everything is in it.
                true => assert!(
                    again.code == 4 && again.err.contains("not overwritten"),
                    "{calls} {n}: {}",
                    again.err
                ),
                false => assert_eq!(again.code, 0, "{calls} {n}: {}", again.err),
            }
            std::fs::rename(&data, m.data()).unwrap();
            m.up();
            let seen = m.cli(&["cluster", "list"]);
            assert_eq!(seen[0]["name"], "kv-one", "{calls} {n}: {seen}");
            // An empty directory may be the user's, so it stays.
            let left = std::fs::read_dir(m.data().join("recovering")).into_iter().flatten();
            assert_eq!(left.count(), 0, "{calls} {n}: what was on its way in is left over");
            lose_data_dir(&mut m);
        }
    }
    assert!(fired >= 4, "it was killed {fired} times");
}

#[test]
fn a_kit_recovers_from_the_default_storage_of_another_data_directory() {
    let old = Mainstay::start();
    let new = Mainstay::start();
    old.cli(&["cluster", "create", "kv-one", "--engine", old.redis_engine()]);
    old.redis("kv-one", &["set", "a", "kept"]);
    old.cli(&["backup", "create", "kv-one"]);
    let kit = old.dir.join("recovery.kit");
    old.cli(&[
        "project",
        "recovery-key",
        "default",
        "--with-storages",
        "--file",
        kit.to_str().unwrap(),
    ]);
    new.cli(&["recover", "--key", kit.to_str().unwrap(), "--cluster", "kv-one"]);
    assert_eq!(new.redis("kv-one", &["get", "a"]), "kept");
}
