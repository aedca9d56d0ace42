//! A backup whose source dies or whose data is damaged is never shown as restorable.

use crate::support::{Mainstay, files};
use mainstay_testkit::until;
use std::{os::unix::fs::FileExt, path::Path, time::Duration};

#[test]
fn damaged_bytes_fail_the_backup_and_its_restore() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql(
        "pg-one",
        "create table t as select g i, md5(g::text) v from generate_series(1, 20000) g",
    );
    let id = m.cli(&["backup", "create", "pg-one"])["id"].as_str().unwrap().to_string();
    let pack = files(&m.data().join("storages/local"))
        .into_iter()
        .filter(|f| f.to_string_lossy().contains("/data/"))
        .max_by_key(|f| f.metadata().unwrap().len())
        .unwrap();
    flip(&pack, 2000);

    let verify = m.try_cli(&["backup", "verify", &id]);
    assert_eq!(verify.code, 8, "{}", verify.err);
    let shown = m.cli(&["backup", "show", &id]);
    assert_eq!(shown["status"], "failed", "{shown}");
    assert!(shown["error"].as_str().is_some_and(|e| !e.is_empty()));
    let cluster = m.cli(&["cluster", "show", "pg-one"]);
    assert!(cluster["recoverability"]["to"].is_null(), "{cluster}");
    let file = m.dir.join("t.csv").display().to_string();
    for verb in [
        &["restore", "run", &id, "--new", "pg-two"][..],
        &["restore", "plan", &id, "--to", "pg-one"],
        &["restore", "extract", &id, "--table", "t", "--as", "before", "--to", "pg-one", "--yes"],
        &["restore", "extract", &id, "--table", "t", "--file", &file],
        &["backup", "download", &id, "--file", &file],
    ] {
        let refused = m.try_cli(verb);
        assert!(refused.code == 8, "{verb:?}: {refused:?}");
        assert!(refused.err.contains("cannot be restored"), "{verb:?}: {refused:?}");
    }
    assert_eq!(
        m.try_cli(&["cluster", "show", "pg-two"]).code,
        3,
        "nothing is left of the new cluster"
    );
    assert_eq!(m.psql("pg-one", "select count(*) from t"), "20000");
    // The next backup stores what was lost again, and is good.
    let next = m.cli(&["backup", "create", "pg-one"]);
    assert_eq!(next["status"], "completed", "{next}");
    m.cli(&["backup", "test", next["id"].as_str().unwrap()]);
}

#[test]
fn neither_a_damaged_page_nor_a_damaged_pack_reaches_the_live_data() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql("pg-one", "create table t as select g i, md5(g::text) v from generate_series(1, 20000) g; create table live (i int)");
    m.psql("pg-one", "vacuum freeze t");
    let backup =
        || m.try_cli(&["backup", "create", "pg-one"]).json()["id"].as_str().unwrap().to_string();
    let refused = |id: &str, why: &str, rows: &str| {
        m.psql("pg-one", "insert into live values (1)");
        let started = m.psql("pg-one", "select pg_postmaster_start_time()");
        // Mainstay makes a backup by itself after it has found damage.
        let restore = || {
            Some(m.try_cli(&["restore", "run", id, "--to", "pg-one", "--yes"]))
                .filter(|output| !output.err.contains("is locked by"))
        };
        let output = mainstay_testkit::until("the restore begins", restore);
        assert!(output.code != 0, "{}", output.err);
        assert!(output.err.contains(why), "{}", output.err);
        assert_eq!(
            m.psql("pg-one", "select count(*), pg_postmaster_start_time() from live"),
            format!("{rows}|{started}")
        );
    };
    let good = backup();
    let packs = files(&m.data().join("storages/local"))
        .into_iter()
        .filter(|f| f.to_string_lossy().contains("/data/"));
    let pack = packs.max_by_key(|f| f.metadata().unwrap().len()).unwrap();

    let node = m.data().join("nodes").join(m.nodes("pg-one")[0]["id"].as_str().unwrap());
    let table = node.join("data").join(m.psql("pg-one", "select pg_relation_filepath('t')"));
    flip(&table, 40 * 8192 + 5000);
    let with_damaged_page = backup();
    flip(&table, 40 * 8192 + 5000);
    refused(&with_damaged_page, "damaged pages in the restored data", "1");

    flip(&pack, pack.metadata().unwrap().len() / 2);
    refused(&good, "is damaged", "2");
    let failed = m.cli(&["restore", "list"])[0].clone();
    let safety = failed["safety_backup"].as_str().unwrap_or_else(|| panic!("{failed}"));
    let undo = m.try_cli(&["restore", "undo", failed["id"].as_str().unwrap(), "--yes"]);
    assert!(undo.code != 0, "{}", undo.err);
    assert!(undo.err.contains(&format!("it failed; backup {safety}")), "{}", undo.err);
}

#[test]
fn damage_in_one_storage_blocks_neither_the_other_copy_nor_the_next_backup() {
    // Without the task that would blame the damaged copy within seconds, as with a storage that
    // cannot tell.
    let m = Mainstay::start_with(&["--disable-task=damage"]);
    let second = m.dir.join("second");
    m.cli(&["storage", "add", "second", "--kind", "local", "--path", second.to_str().unwrap()]);
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql(
        "pg-one",
        "create table t as select g i, sha512(g::text::bytea) v from generate_series(1, 800000) g",
    );
    m.psql("pg-one", "vacuum freeze t");
    let backup = || {
        m.cli(&["backup", "create", "pg-one", "--storage", "local,second"])["id"]
            .as_str()
            .unwrap()
            .to_string()
    };
    let id = backup();
    for pack in files(&second)
        .iter()
        .filter(|f| f.to_string_lossy().contains("/data/") && f.metadata().unwrap().len() > 4 << 20)
    {
        flip(pack, 3 << 20);
    }
    assert_eq!(m.try_cli(&["restore", "run", &id, "--new", "copy", "--storage", "second"]).code, 8);
    let refused = m.try_cli(&["restore", "run", &id, "--new", "copy"]);
    assert!(refused.code == 8, "{refused:?}");
    assert!(refused.err.contains("--storage"), "{refused:?}");
    let shown =
        crate::support::decode_output(m.command(&["backup", "show", &id]).output().unwrap());
    assert!(shown.out.contains("failed at"), "{shown:?}");
    assert!(!shown.out.contains("failed in"), "{shown:?}");
    m.cli(&["restore", "run", &id, "--new", "copy", "--storage", "local"]);
    let shown = m.cli(&["backup", "show", &id]);
    let copy_in = |storage: &str| {
        shown["copies"].as_array().unwrap().iter().find(|copy| copy["storage"] == storage).unwrap()
    };
    assert!(shown["status"] == "partial", "{shown}");
    assert!(shown["proof"] == "verified", "{shown}");
    assert!(shown["drill"].is_null(), "{shown}");
    assert!(copy_in("local")["status"] == "completed", "{shown}");
    assert!(copy_in("second")["status"] == "failed", "{shown}");
    assert!(copy_in("second")["error"].as_str().unwrap().contains("damaged"), "{shown}");
    assert_eq!(
        m.try_cli(&["restore", "plan", &id, "--new", "other", "--storage", "second"]).code,
        8
    );
    assert_eq!(m.psql("copy", "select count(*) from t"), "800000");
    until("no backup runs", || {
        m.cli(&["backup", "list", "pg-one"])
            .as_array()
            .unwrap()
            .iter()
            .all(|b| b["status"] != "running")
    });
    m.cli(&["restore", "run", &backup(), "--new", "next", "--storage", "second"]);
}

fn flip(path: &Path, at: u64) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0xff], at).unwrap();
}

#[test]
fn a_source_that_dies_half_way_fails_the_backup() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "pg-one", "--engine", "postgres"]);
    m.psql("pg-one", "create table t as select g i, repeat(md5(g::text), 20) v from generate_series(1, 150000) g");
    let child = m
        .command(&["backup", "create", "pg-one", "--output", "json"])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    // As soon as packs of the cluster appear the capture is under way.
    let data = format!("{}/data/", m.cli(&["cluster", "show", "pg-one"])["id"].as_str().unwrap());
    until("packs appear", || {
        files(&m.data().join("storages/local")).iter().any(|f| f.to_string_lossy().contains(&data))
    });
    for (pid, line) in m.processes() {
        if line.contains("postgres") && line.contains("-D") {
            let _ = std::process::Command::new("kill").args(["-9", &pid.to_string()]).status();
        }
    }
    let output = crate::support::decode_output(child.wait_with_output().unwrap());
    let backups = m.cli(&["backup", "list", "pg-one"]);
    if output.code == 0 {
        // The capture was over before the engine died: then it must be whole.
        m.cli(&["backup", "test", backups[0]["id"].as_str().unwrap()]);
    } else {
        assert_eq!(output.code, 1, "{}", output.err);
        assert_eq!(backups[0]["status"], "failed", "{backups}");
        assert!(backups[0]["error"].as_str().is_some_and(|e| e.len() > 10), "{backups}");
        assert!(m.cli(&["cluster", "show", "pg-one"])["recoverability"]["to"].is_null());
    }
    until("the engine is back", || m.credentials("pg-one").psql("select 1").code == 0);
    std::thread::sleep(Duration::from_millis(100));
}
