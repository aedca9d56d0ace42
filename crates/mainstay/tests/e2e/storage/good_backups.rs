//! Which backups count as good, and which one a recovery uses: never damaged data, and never an
//! older backup unless the user chooses it.

use crate::{
    storage::recover::RecoveryStorage,
    support::{CommandOutput, Mainstay, lose_data_dir},
};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

fn id(backup: &Value) -> String {
    backup["id"].as_str().unwrap_or_else(|| panic!("{backup}")).to_string()
}

/// The storage `local` as it is now, where the loss of the machine does not reach it.
fn put_away(m: &Mainstay, name: &str, key: &Path) -> RecoveryStorage {
    let storage = m.dir.join(name);
    let copied = Command::new("cp")
        .arg("-a")
        .arg(m.data().join("storages/local"))
        .arg(&storage)
        .status()
        .unwrap();
    assert!(copied.success());
    RecoveryStorage { storage, key: key.to_owned() }
}

fn key(m: &Mainstay) -> PathBuf {
    let key = m.dir.join("recovery.key");
    m.cli(&["project", "recovery-key", "default", "--file", key.to_str().unwrap()]);
    key
}

/// What stands on the screen after `typed` was answered to the question that is asked.
fn at_a_terminal(command: &Command, typed: &str) -> String {
    let words = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|w| w.to_str().unwrap())
        .collect::<Vec<_>>();
    let mut terminal = Command::new("script");
    terminal
        .args(["-qec", &words.join(" "), "/dev/null"])
        .env_remove("MAINSTAY_SERVER")
        .env_remove("MAINSTAY_TOKEN")
        .env("SHELL", "/bin/sh");
    let mut child = terminal
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script is installed (util-linux)");
    let mut keyboard = child.stdin.take().unwrap();
    let mut screen = child.stdout.take().unwrap();
    let mut shown = Vec::new();
    let mut some = [0u8; 4096];
    let mut answered = false;
    loop {
        let n = screen.read(&mut some).unwrap_or(0);
        shown.extend_from_slice(&some[..n]);
        if n == 0 {
            break;
        }
        if !answered && String::from_utf8_lossy(&shown).contains("Type 1 for") {
            keyboard.write_all(typed.as_bytes()).unwrap();
            answered = true;
        }
    }
    assert!(child.wait().unwrap().success(), "{}", String::from_utf8_lossy(&shown));
    assert!(answered, "{}", String::from_utf8_lossy(&shown));
    String::from_utf8_lossy(&shown).into_owned()
}

const VALUES: &str = "select v, count(*) from t group by 1 order by 1";

#[test]
fn after_a_restore_in_place_and_a_lost_machine_the_good_rows_are_there() {
    let mut m = Mainstay::start();
    let key = key(&m);
    m.cli(&["cluster", "create", "books", "--engine", "postgres"]);
    m.psql("books", "create table t(i int primary key, v text); insert into t select g, 'good' from generate_series(1, 5000) g");
    let first = m.cli(&["backup", "create", "books"]);
    m.psql("books", "update t set v = 'DAMAGED'");
    let restored = m.cli(&["restore", "run", &id(&first), "--to", "books", "--yes"]);
    let safety =
        restored["safety_backup"].as_str().unwrap_or_else(|| panic!("{restored}")).to_string();
    let shown = m.cli(&["cluster", "show", "books"]);
    assert_eq!(
        shown["recoverability"]["to"], first["data_as_of"],
        "not to what the restore replaced: {shown}"
    );
    let right_after = put_away(&m, "right-after", &key);

    m.psql("books", "insert into t values (5001, 'good')");
    let second = m.cli(&["backup", "create", "books"]);
    assert_eq!(
        (&second["status"], &second["proof"]),
        (&"completed".into(), &"verified".into()),
        "{second}"
    );
    assert_eq!(m.cli(&["cluster", "show", "books"])["recoverability"]["to"], second["data_as_of"]);
    let later = put_away(&m, "later", &key);
    lose_data_dir(&mut m);

    // The latest one is the safety backup, which is never chosen by default.
    let asked = right_after.recovered(&m.data(), &["--cluster", "books"]);
    assert_eq!(asked.code, 4, "{} {}", asked.out, asked.err);
    for choice in [&safety, &id(&first)] {
        assert!(asked.err.contains(&format!("--backup {choice}")), "{}", asked.err);
    }
    assert!(
        m.processes().is_empty(),
        "nothing came back, and nothing goes on: {:?}",
        m.processes()
    );

    let back = later.recovered(&m.data(), &["--cluster", "books", "--as", "books-again"]);
    assert_eq!(back.code, 0, "{}", back.err);
    // At a terminal the second of the two is chosen.
    let screen = at_a_terminal(
        &right_after.recover(&m.data(), &["--cluster", "books", "--as", "books-then"]),
        "2\r",
    );
    assert!(screen.contains(&safety), "{screen}");
    assert!(screen.contains("books-then"), "{screen}");
    m.up();
    assert_eq!(m.psql("books-again", VALUES), "good|5001");
    assert_eq!(m.psql("books-then", VALUES), "good|5000");
}

/// What a storage says of the newest backup of the one cluster in it.
fn doubt(kept: &RecoveryStorage, m: &Mainstay) -> Value {
    let found = kept.recovered(&m.dir.join("nowhere"), &[]).json();
    let cluster = found
        .as_array()
        .unwrap()
        .iter()
        .find(|f| f["holds"] == "cluster")
        .unwrap_or_else(|| panic!("{found}"));
    assert!(
        cluster["backups"].as_array().unwrap().iter().all(|b| b["error"].is_null()),
        "{cluster}"
    );
    cluster["backups"][0]["doubt"].clone()
}

#[test]
fn a_passed_restore_test_is_known_to_whoever_has_only_storage_and_key() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "books", "--engine", "postgres"]);
    let tables = |verb: &str| {
        (1..=8)
            .map(|n| format!("{verb} table t{n}{}", if verb == "create" { "(i int)" } else { "" }))
            .collect::<Vec<_>>()
    };
    m.psql(
        "books",
        &format!(
            "create table t(i int, v text); insert into t values (1, 'good'); {}",
            tables("create").join(";")
        ),
    );
    let first = m.cli(&["backup", "create", "books", "--storage", "second"]);
    m.psql("books", &tables("drop").join(";"));
    let second = id(&m.cli(&["backup", "create", "books", "--storage", "second"]));
    // It is tested by itself, at once; a test that is asked for meanwhile has to wait for that one.
    until("its restore test has passed", || {
        m.cli(&["backup", "show", &second])["proof"] == "drilled"
    });
    until("the storage knows it", || doubt(&kept, &m).is_null());
    m.cli(&["backup", "verify", &id(&first)]);
    let elsewhere = without_its_engine(&m, &kept);
    lose_data_dir(&mut m);

    // Whether the engine is here is looked at before anything is read or begun.
    let missing = elsewhere.recovered(&m.data(), &["--cluster", "books"]);
    assert!(missing.code == 4, "{} {}", missing.code, missing.err);
    assert!(
        missing.err.contains("99 is not installed on this host"),
        "{} {}",
        missing.code,
        missing.err
    );
    assert!(!m.data().exists());
    assert!(m.processes().is_empty());
    let back = kept.recovered(&m.data(), &["--cluster", "books"]);
    assert_eq!(back.code, 0, "{}", back.err);
    m.up();
    assert_eq!(m.psql("books", "select count(*) from pg_tables where schemaname = 'public'"), "1");
}

/// A recovery kit of a cluster whose engine no machine has.
fn without_its_engine(m: &Mainstay, kept: &RecoveryStorage) -> RecoveryStorage {
    let kit = m.dir.join("recovery.kit");
    m.cli(&[
        "project",
        "recovery-key",
        "default",
        "--file",
        kit.to_str().unwrap(),
        "--with-storages",
    ]);
    let mut whole: Value = serde_json::from_slice(&std::fs::read(&kit).unwrap()).unwrap();
    assert_eq!(whole["by_hand"][0]["engine"], "postgres");
    whole["by_hand"][0]["engine_version"] = "99.1".into();
    std::fs::write(&kit, whole.to_string()).unwrap();
    RecoveryStorage { storage: kept.storage.clone(), key: kit }
}

fn check<'a>(backup: &'a Value, name: &str) -> &'a Value {
    let all = backup["checks"].as_array().unwrap();
    all.iter().find(|c| c["name"] == name).unwrap_or_else(|| panic!("no check {name}: {backup}"))
}

/// What an owner keeps with a database, a role or a function is no damage, and does not reach the
/// tools.
#[test]
fn a_restore_test_passes_whatever_settings_the_owner_keeps() {
    let m = Mainstay::start();
    // Later versions do not let a role change when it expires itself.
    m.cli(&["cluster", "create", "books", "--engine", "postgres", "--version", "15"]);
    let login = m.credentials("books");
    m.psql("books", "create table t as select g a, repeat('x', 500) b from generate_series(1, 40000) g; create index on t(a, b)");
    // An index on a function that names another one without its schema.
    m.psql("books", "create function inner_one(t text) returns text language sql immutable as 'select upper($1)'");
    m.psql("books", "create function outer_one(t text) returns text language sql immutable as 'select public.inner_one($1)'");
    m.psql("books", "create table people(name text); insert into people values ('Zoë'); create index on people(outer_one(name))");
    m.psql("books", "create or replace function outer_one(t text) returns text language sql immutable as 'select inner_one($1)'");
    m.cli(&[
        "cluster",
        "assertions",
        "books",
        "--add",
        "rows",
        "--query",
        "select count(*) from t",
        "--expect",
        "equals 40000",
    ]);
    for set in ["statement_timeout = '20ms'", "default_transaction_read_only = on"] {
        m.psql("books", &format!("alter database {} set {set}", login.database));
    }
    let expired = login.psql(&format!(
        "set transaction_read_only = off; alter role {} valid until '2001-01-01'",
        login.user
    ));
    assert_eq!(expired.code, 0, "{}", expired.err);
    let backup = id(&m.cli(&["backup", "create", "books"]));
    let tested = m.cli(&["backup", "test", &backup]);
    assert_eq!(
        (&tested["status"], &tested["proof"]),
        (&"completed".into(), &"drilled".into()),
        "{tested}"
    );
    assert_eq!(check(&tested, "assertion:rows")["ok"], true, "{tested}");
    assert!(
        !check(&tested, "amcheck")["detail"].as_str().unwrap().contains("found damage"),
        "{tested}"
    );

    // What cannot be evaluated changes nothing about the backup, and is told.
    m.cli(&[
        "cluster",
        "assertions",
        "books",
        "--set",
        "rows",
        "--query",
        "select no_such_function()",
        "--expect",
        "not empty",
    ]);
    let open: CommandOutput = m.try_cli(&["backup", "test", &backup]);
    assert!(open.code == 1, "{} {}", open.code, open.err);
    assert!(
        open.err.contains("was not checked: no damage was found"),
        "{} {}",
        open.code,
        open.err
    );
    let shown = m.cli(&["backup", "show", &backup]);
    assert_eq!(
        (&shown["status"], &shown["proof"]),
        (&"completed".into(), &"drilled".into()),
        "{shown}"
    );
    let history = m.cli(&["backup", "tests", "books"]);
    assert_eq!(
        (&history[0]["result"], &history[1]["result"]),
        (&"not_done".into(), &"passed".into()),
        "{history}"
    );
    assert!(history[0]["reason"].as_str().unwrap().contains("no_such_function"), "{history}");
}

#[test]
fn a_backup_whose_restore_is_refused_for_damage_counts_no_more() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "books", "--engine", "postgres"]);
    m.psql(
        "books",
        "create table t as select g i, md5(g::text) b from generate_series(1, 60000) g",
    );
    m.psql("books", "vacuum freeze t");
    // It writes all pages, so that no later one is written over what is damaged here.
    m.cli(&["cluster", "restart", "books"]);
    let file = m.psql("books", "select pg_relation_filepath('t')");
    let node = std::fs::read_dir(m.data().join("nodes")).unwrap().next().unwrap().unwrap().path();
    flip(&node.join("data").join(file), 8192 * 40 + 5000);
    let backup = m.cli(&["backup", "create", "books"]);
    let refused = m.try_cli(&["restore", "run", &id(&backup), "--new", "copy", "--yes"]);
    assert_eq!(refused.code, 8, "{} {}", refused.out, refused.err);
    let shown = m.cli(&["backup", "show", &id(&backup)]);
    assert_eq!((&shown["status"], &shown["proof"]), (&"failed".into(), &"none".into()), "{shown}");
    assert!(shown["error"].as_str().unwrap().contains("the restore was refused"), "{shown}");
    until("an alert names it", || {
        m.cli(&["alert", "list"]).as_array().unwrap().iter().any(|a| a["kind"] == "drill_failed")
    });
    let cluster = m.cli(&["cluster", "show", "books"]);
    assert!(cluster["recoverability"]["to"] != backup["data_as_of"], "{cluster}");
}

fn flip(file: &Path, at: u64) {
    use std::os::unix::fs::FileExt;
    let file = std::fs::File::options().read(true).write(true).open(file).unwrap();
    let mut byte = [0u8; 1];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 8], at).unwrap();
}

/// Mainstay's copy of itself is older than its newest backups: one was under way, one begun later.
#[test]
fn a_recovered_mainstay_has_the_backups_that_ended_after_its_own_copy() {
    let mut m = Mainstay::start();
    let kept = RecoveryStorage::create(&m);
    m.cli(&["cluster", "create", "books", "--engine", "postgres"]);
    m.cli(&["backup", "create", "books", "--storage", "second"]);
    m.cli(&["storage", "set", "second", "--bandwidth", "2MB/s"]);
    m.psql("books", "create table t as select g i, md5(g::text || random()::text) v from generate_series(1, 200000) g");
    let under_way = m
        .command(&["backup", "create", "books", "--storage", "second", "--output", "json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    until("it runs", || m.cli(&["backup", "list", "books"])[0]["status"] == "running");
    m.cli(&["backup", "control-plane", "--now"]);
    let under_way =
        id(&crate::support::decode_output(under_way.wait_with_output().unwrap()).json());
    m.cli(&["storage", "set", "second", "--bandwidth", "none"]);
    m.psql("books", "insert into t values (0, 'last')");
    let later = id(&m.cli(&["backup", "create", "books", "--storage", "second"]));
    lose_data_dir(&mut m);

    let back = kept.recovered(&m.data(), &["--control-plane"]);
    assert_eq!(back.code, 0, "{}", back.err);
    assert_eq!(back.json()["found_backups"], 2, "{}", back.out);
    m.up();
    for backup in [&under_way, &later] {
        let shown = m.cli(&["backup", "show", backup]);
        assert_eq!(
            (&shown["status"], &shown["proof"]),
            (&"completed".into(), &"verified".into()),
            "{shown}"
        );
        m.cli(&["backup", "verify", backup]);
    }
    assert_eq!(
        m.cli(&["cluster", "show", "books"])["recoverability"]["to"],
        m.cli(&["backup", "show", &later])["data_as_of"]
    );
    m.cli(&["restore", "run", &later, "--to", "books", "--yes"]);
    assert_eq!(m.psql("books", "select v from t where i = 0"), "last");
}
