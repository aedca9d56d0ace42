//! A second thing goes wrong during the recovery.

use super::{add_offsite, kit, now, recover, recover_command, row, time, wait_for_wal};
use crate::support::{Mainstay, files, lose_data_dir};
use mainstay_testkit::until;
use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

#[test]
fn damage_and_a_missing_backup_stop_no_other_cluster() {
    let mut m = Mainstay::start();
    add_offsite(&m, None);
    for cluster in ["damaged", "fine", "unsaved"] {
        m.cli(&["cluster", "create", cluster, "--engine", m.redis_engine()]);
        m.redis(cluster, &["SET", "version", "1"]);
    }
    m.cli(&["backup", "create", "unsaved", "--storage", "local"]);
    m.cli(&["backup", "create", "fine"]);
    m.cli(&["backup", "create", "damaged"]);
    let made_at = now();
    until("the next backup has a later time", || now() > made_at.plus_seconds(1));
    m.redis("damaged", &["SET", "version", "2"]);
    let old_files = files(&m.dir.join("cloud"));
    m.cli(&["backup", "create", "damaged"]);
    let is_new_pack = |file: &std::path::PathBuf| {
        !old_files.contains(file) && file.to_string_lossy().contains("/data/")
    };
    let packs: Vec<_> = files(&m.dir.join("cloud")).into_iter().filter(is_new_pack).collect();
    m.cli(&["backup", "control-plane", "--now"]);
    let logins = ["damaged", "fine", "unsaved"].map(|cluster| m.credentials(cluster));
    lose_data_dir(&mut m);
    packs.iter().for_each(|pack| std::fs::remove_file(pack).unwrap());

    std::fs::rename(m.dir.join("cloud"), m.dir.join("unmounted")).unwrap();
    let unread = recover(&m, &["--yes"]);
    assert!(unread.code != 0, "{unread:?}");
    assert!(unread.err.contains("cloud"), "{unread:?}");
    assert!(!m.data().join("mainstay.db").exists(), "{unread:?}");
    std::fs::rename(m.dir.join("unmounted"), m.dir.join("cloud")).unwrap();

    let first = recover(&m, &["--yes"]);
    assert_eq!((first.code, &row(&first, "fine")["result"]), (1, &"restored".into()), "{first:?}");
    assert!(
        row(&first, "damaged")["reason"].to_string().contains("--allow-data-loss damaged"),
        "{first:?}"
    );
    assert!(
        row(&first, "unsaved")["reason"].to_string().contains("cluster start unsaved --empty"),
        "{first:?}"
    );
    logins[1].redis(&["SET", "version", "3"]);
    let repeated = recover(&m, &["--yes"]);
    assert_eq!(row(&repeated, "damaged")["result"], "failed", "{repeated:?}");
    let second = recover(&m, &["--yes", "--allow-data-loss", "damaged"]);
    assert_eq!(
        (second.code, &row(&second, "damaged")["result"]),
        (1, &"restored".into()),
        "{second:?}"
    );
    m.up();
    assert_eq!(recover(&m, &["--yes"]).code, 4, "Mainstay is running there");
    assert_eq!(m.try_cli(&["cluster", "start", "fine", "--empty", "--yes"]).code, 4);
    m.cli(&["cluster", "start", "unsaved", "--empty", "--yes"]);
    assert_eq!(
        logins.map(|login| login.redis(&["GET", "version"]).out.trim().to_string()),
        ["1", "3", ""]
    );
}

#[test]
fn a_killed_recovery_continues_and_a_group_matches() {
    let mut m = Mainstay::start();
    add_offsite(&m, None);
    for cluster in ["orders", "stock"] {
        m.cli(&["cluster", "create", cluster, "--engine", "postgres", "--pitr"]);
    }
    m.cli(&["group", "create", "store", "orders", "stock"]);
    m.cli(&["backup", "control-plane", "--now"]);
    wait_for_wal(&m, "stock");
    wait_for_wal(&m, "orders");
    m.psql("orders", "create table t as select 1 n");
    let second = |at: mainstay_model::Time| at.micros() / 1_000_000;
    let written_at = now();
    until("the next second has begun", || second(now()) > second(written_at) + 1);
    let wanted = now();
    m.psql("orders", "insert into t values (2)");
    // The member without writes must not hold the group back.
    wait_for_wal(&m, "orders");
    let orders = m.credentials("orders");
    lose_data_dir(&mut m);

    let newest = recover(&m, &["--dry-run"]);
    assert!(time(&row(&newest, "orders")["data_as_of"]) > Some(wanted), "{newest:?}");
    assert!(!m.data().exists(), "{newest:?}");
    let flags = ["--yes", "--until", &wanted.to_string()].map(String::from);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    for moment in ["Mainstay's own data", "Restore next to the current data", "Start the primary"] {
        let mut child = recover_command(&m, &flags)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let is_reached = BufReader::new(child.stderr.take().unwrap())
            .lines()
            .any(|line| line.unwrap().contains(moment));
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(is_reached, "{moment}");
    }
    let back = recover(&m, &flags);
    assert_eq!(
        (back.code, &row(&back, "orders")["data_as_of"]),
        (0, &row(&back, "stock")["data_as_of"]),
        "{back:?}"
    );
    assert_eq!(orders.psql("select count(*) from t").out.trim(), "1");
}

#[test]
fn no_run_takes_other_data_than_was_asked_for() {
    let mut m = Mainstay::start_with(&["--disable-task=drill"]);
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.redis("cache", &["EVAL", "for i = 1, 2000 do redis.call('SET', i, i) end", "0"]);
    let before_backup = now().plus_seconds(-2).format_for_flag();
    m.cli(&["backup", "create", "cache"]);
    m.redis("cache", &["FLUSHALL"]);
    let suspicious = m.try_cli(&["backup", "create", "cache"]).json()["id"].clone();
    m.cli(&["backup", "control-plane", "--now"]);
    let login = m.credentials("cache");
    lose_data_dir(&mut m);

    let asked = recover(&m, &["--yes"]);
    assert_eq!(asked.code, 1, "{asked:?}");
    let reason = row(&asked, "cache")["reason"].to_string();
    assert!(reason.contains(suspicious.as_str().unwrap()), "{asked:?}");
    let allowed = recover(&m, &["--yes", "--allow-data-loss", "cache"]);
    assert_eq!(allowed.code, 0, "{allowed:?}");
    assert_eq!(recover(&m, &["--yes", "--until", &before_backup]).code, 1);
    assert_eq!(recover(&m, &["--yes", "--backup", suspicious.as_str().unwrap()]).code, 4);
    assert_eq!(login.redis(&["DBSIZE"]).out.trim(), "2000");
}

#[test]
fn a_named_backup_gets_its_wal_on_request() {
    let mut m = Mainstay::start();
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    m.cli(&["backup", "control-plane", "--now"]);
    m.psql("shop", "create table t as select 1 n");
    wait_for_wal(&m, "shop");
    let backup = m.cli(&["backup", "create", "shop"])["id"].as_str().unwrap().to_string();
    m.psql("shop", "insert into t values (2)");
    wait_for_wal(&m, "shop");
    let key = m.dir.join("project.kit").display().to_string();
    m.cli(&["project", "recovery-key", "default", "--with-storages", "--file", &key]);
    lose_data_dir(&mut m);

    m.up();
    let recover = ["recover", "--key", &key, "--cluster", "shop", "--backup", &backup];
    m.cli(&[&recover[..], &["--replay-wal"]].concat());
    assert_eq!(m.psql("shop", "select count(*) from t"), "2");
}

#[test]
fn a_wrong_kit_is_named() {
    let m = Mainstay::start();
    add_offsite(&m, None);
    m.cli(&["backup", "control-plane", "--now"]);
    let newer = m.dir.join("newer.kit");
    m.cli(&["backup", "control-plane", "--save-kit", newer.to_str().unwrap(), "--rotate-key"]);
    let replaced = recover(&m, &["--rehearse"]);
    assert!(replaced.code == 1, "{replaced:?}");
    assert!(replaced.err.contains("use the newest kit"), "{replaced:?}");
    std::fs::remove_file(kit(&m)).unwrap();
    m.cli(&[
        "project",
        "recovery-key",
        "default",
        "--with-storages",
        "--file",
        kit(&m).to_str().unwrap(),
    ]);
    let of_project = recover(&m, &["--yes"]);
    assert!(of_project.code == 2, "{of_project:?}");
    assert!(of_project.err.contains("--cluster NAME"), "{of_project:?}");
}

#[test]
fn a_lost_off_site_storage_fails_nothing_that_did_not_name_it_and_can_be_retired() {
    let m = Mainstay::start();
    add_offsite(&m, None);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.redis("cache", &["SET", "version", "1"]);
    let first = m.cli(&["backup", "create", "cache"])["id"].as_str().unwrap().to_string();
    std::fs::remove_dir_all(m.dir.join("cloud")).unwrap();

    let unnamed = m.try_cli(&["backup", "create", "cache"]);
    assert!(unnamed.code == 0, "{unnamed:?}");
    assert!(unnamed.json()["status"] == "partial", "{unnamed:?}");
    assert!(unnamed.err.contains("will be retried"), "{unnamed:?}");
    assert_eq!(m.try_cli(&["backup", "create", "cache", "--storage", "local,cloud"]).code, 1);
    m.cli(&["restore", "run", &first, "--to", "cache", "--yes"]);
    until("the missing copy is an alert", || {
        m.cli(&["alert", "list"]).to_string().contains("cloud")
    });

    assert_eq!(m.try_cli(&["storage", "remove", "cloud", "--yes"]).code, 4);
    until("the storage is retired", || {
        m.try_cli(&["storage", "retire", "cloud", "--yes"]).code == 0
    });
    let shown = m.cli(&["cluster", "storages", "cache"]);
    assert_eq!(
        (&shown["storages"], &shown["offsite"]["obstacle"]),
        (&serde_json::json!(["local"]), &"no_storage".into())
    );
    assert_eq!(m.cli(&["backup", "show", &first])["status"], "completed");
    assert_eq!(m.cli(&["backup", "create", "cache"])["status"], "completed");
}
