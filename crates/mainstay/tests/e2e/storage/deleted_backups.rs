//! Somebody with the storage's own key deletes or overwrites everything in a bucket with object
//! lock.

use crate::support::{CommandOutput, Mainstay, binary, decode_output, lose_data_dir, minio::Minio};
use mainstay_testkit::until;
use serde_json::Value;
use std::process::{Command, Stdio};

const ROWS: &str = "select count(*) || ' ' || md5(string_agg(i || s, ',' order by i)) from t";

fn words(text: &str) -> Vec<&str> {
    text.split(' ').collect()
}

fn with<'a>(text: &'a str, flags: &'a [String]) -> Vec<&'a str> {
    text.split(' ').chain(flags.iter().map(String::as_str)).collect()
}

/// A cluster with rows, and the ID of its locked backup.
fn shop(flags: &[String]) -> (Mainstay, String) {
    let m = Mainstay::start();
    m.cli(&with("storage add vault", flags));
    m.cli(&words("cluster create shop --engine postgres"));
    m.psql("shop", "create table t as select i, md5(i::text) s from generate_series(1, 20000) i");
    let backup = m.cli(&words("backup create shop --storage vault --retention-days 3"))["id"]
        .as_str()
        .unwrap()
        .to_owned();
    until("the backup is locked", || {
        m.cli(&["backup", "show", &backup])["copies"][0]["locked_until"].is_string()
    });
    m.cli(&[
        "project",
        "recovery-key",
        "default",
        "--file",
        m.dir.join("kit").to_str().unwrap(),
        "--with-storages",
    ]);
    (m, backup)
}

/// On a machine without Mainstay.
fn recover(m: &Mainstay, args: &str) -> CommandOutput {
    let kit = if args.contains("--control-plane") { "control-plane.kit" } else { "kit" };
    let mut command = Command::new(binary());
    command
        .args(["recover", "--output", "json", "--from", "vault", "--data-dir"])
        .arg(m.data())
        .arg("--key")
        .arg(m.dir.join(kit));
    command
        .args(args.split_whitespace())
        .env_remove("MAINSTAY_SERVER")
        .env_remove("MAINSTAY_TOKEN")
        .stdin(Stdio::null());
    decode_output(command.output().unwrap())
}

fn suggested(text: &str) -> &str {
    text.split_once("--as-of ")
        .unwrap_or_else(|| panic!("no time is suggested: {text}"))
        .1
        .split_whitespace()
        .next()
        .unwrap()
}

fn is_calm(m: &Mainstay) -> bool {
    let report = m.cli(&words("storage check vault"));
    report["rows"]
        .as_array()
        .unwrap()
        .iter()
        .any(|row| row["name"] == "deleted_backups" && row["ok"] == true)
}

/// Adds a row, and returns a moment after it that the WAL archive has.
fn archived_moment(m: &Mainstay) -> String {
    m.psql("shop", "insert into t select max(i) + 1, 'later' from t");
    let moment = jiff::Timestamp::now();
    m.psql("shop", "select pg_sleep(0.3); create table if not exists marks(i int); insert into marks values (1)");
    let reaches = |window: Value| {
        window["to"].as_str().is_some_and(|to| to.parse::<jiff::Timestamp>().unwrap() >= moment)
    };
    until("the archive reaches the moment", || reaches(m.cli(&words("cluster pitr show shop"))));
    moment.to_string()
}

#[test]
fn the_rows_come_back_on_an_empty_machine() {
    let Some(bucket) = Minio::start() else { return };
    let (mut m, _) = shop(&bucket.flags());
    m.cli(&words("cluster pitr on shop --keep-days 3 --storage vault"));
    let base =
        m.cli(&words("backup create shop --storage vault"))["id"].as_str().unwrap().to_owned();
    archived_moment(&m);
    m.cli(&[
        "backup",
        "control-plane",
        "--save-kit",
        m.dir.join("control-plane.kit").to_str().unwrap(),
    ]);
    m.cli(&words("backup control-plane --now"));
    let moment = archived_moment(&m);
    let latest = m.psql("shop", ROWS);
    assert!(is_calm(&m), "Mainstay's own deletions raise no alarm");
    assert!(
        bucket.versions().len() > bucket.keys().len(),
        "Mainstay's own deletions raise no alarm"
    );
    lose_data_dir(&mut m);
    assert!(!recover(&m, "").err.contains("--as-of"));

    bucket.keys().iter().for_each(|key| bucket.delete(key));
    let versions = bucket.versions();
    let nothing = recover(&m, "--cluster shop");
    assert!(nothing.code != 0, "{}", nothing.err);
    assert!(bucket.keys().is_empty(), "{}", nothing.err);
    let time = suggested(&nothing.err);
    assert_eq!(
        recover(&m, &format!("--as-of {time}")).json().as_array().unwrap().len(),
        2,
        "the cluster and Mainstay itself"
    );

    let back = recover(&m, &format!("--cluster shop --as-of {time}"));
    assert_eq!(back.code, 0, "{}", back.err);
    m.up();
    assert_eq!(m.psql("shop", ROWS), latest, "the WAL after the backup is replayed");
    m.cli(&["backup", "verify", &base]);
    m.cli(&["restore", "run", &base, "--until", &moment, "--new", "later"]);
    assert_eq!(m.psql("later", ROWS), latest);

    lose_data_dir(&mut m);
    let back = recover(&m, &format!("--control-plane --as-of {time}"));
    assert!(back.code == 0, "{} {}", back.out, back.err);
    assert!(back.json()["lost_copies"] == 0, "{} {}", back.out, back.err);
    m.up();
    m.cli(&["restore", "run", "--until", &moment, "--from-cluster", "shop", "--new", "again"]);
    assert_eq!(m.psql("again", ROWS), latest);
    assert!(
        m.try_cli(&words("backup create again --storage vault"))
            .err
            .contains("storage undelete vault")
    );
    assert_eq!(bucket.versions(), versions, "nothing was written");

    m.cli(&words("storage undelete vault"));
    m.cli(&["backup", "verify", &base]);
    m.cli(&words("backup create again --storage vault"));
    assert!(is_calm(&m));
}

#[test]
fn the_policy_in_the_manual_is_enough() {
    let Some(bucket) = Minio::start() else { return };
    let (m, backup) = shop(&bucket.documented_flags());
    let check = m.cli(&words("storage check vault")).to_string();
    assert!(!check.contains("no permission"), "{check}");
    for key in bucket.keys() {
        if key.contains("/index/") { bucket.delete(&key) } else { bucket.overwrite(&key) }
    }
    let alarm = m.try_cli(&words("storage check vault"));
    m.cli(&["storage", "undelete", "vault", "--as-of", suggested(&alarm.err)]);
    m.cli(&["backup", "verify", &backup]);
}

#[test]
fn overwritten_objects_come_back_with_temporary_credentials() {
    let Some(bucket) = Minio::start() else { return };
    let flags = bucket.temporary_flags();
    let (mut m, backup) = shop(&flags);
    let rows = m.psql("shop", ROWS);
    // Those that are not overwritten are deleted.
    bucket.keys().iter().for_each(|key| {
        if key.contains("/index/") { bucket.delete(key) } else { bucket.overwrite(key) }
    });
    let alarm = m.try_cli(&words("storage check vault"));
    assert!(alarm.code == 1, "{}", alarm.err);
    assert!(alarm.err.contains("overwritten"), "{}", alarm.err);
    let time = suggested(&alarm.err);
    let new = bucket.temporary_flags();
    assert_eq!(
        m.cli(&with("storage set vault", &new[new.len() - 6..]))["last_check"]["ok"],
        false,
        "a new key does not end the alarm"
    );

    let kit = m.dir.join("kit").display().to_string();
    m.cli(&words(&format!(
        "recover --key {kit} --from vault --as-of {time} --cluster shop --as then"
    )));
    assert_eq!(m.psql("then", ROWS), rows);

    m.cli(&["storage", "undelete", "vault", "--as-of", time]);
    m.cli(&["restore", "run", &backup, "--new", "again", "--storage", "vault"]);
    assert_eq!(m.psql("again", ROWS), rows);
    let token = std::fs::read_to_string(flags.last().unwrap()).unwrap();
    assert!(!m.log().contains(&token));
    assert!(!m.cli(&words("audit list")).to_string().contains(&token));

    let sent = |m: &Mainstay| {
        m.cli(&words("storage show vault"))["traffic"]["sent_bytes"].as_u64().unwrap()
    };
    let before = sent(&m);
    m.kill();
    m.up();
    assert!(before > 1_000_000, "the traffic survives a restart");
    assert!(sent(&m) >= before, "the traffic survives a restart");
    assert!(is_calm(&m));
}

/// A merge or a prune replaces locked index files by others that are not locked.
#[test]
fn the_rows_come_back_from_locked_versions_alone() {
    let Some(bucket) = Minio::start() else { return };
    let (mut m, _) = shop(&bucket.flags());
    let rows = m.psql("shop", ROWS);
    let key = m.dir.join("recovery.key");
    m.cli(&["project", "recovery-key", "default", "--file", key.to_str().unwrap()]);
    let locked = bucket.keys().into_iter().find(|key| key.contains("/index/")).unwrap();
    lose_data_dir(&mut m);
    let rebuilt = decode_output(
        bucket
            .restic(&locked)
            .args(["rebuild-index", "--read-all-packs", "--password-file"])
            .arg(key)
            .output()
            .unwrap(),
    );
    assert!(rebuilt.code == 0, "{rebuilt:?}");
    assert!(!bucket.keys().contains(&locked), "{rebuilt:?}");
    std::thread::sleep(std::time::Duration::from_secs(2));
    bucket.destroy();

    let nothing = recover(&m, "--cluster shop");
    let back = recover(&m, &format!("--cluster shop --as-of {}", suggested(&nothing.err)));
    assert_eq!(back.code, 0, "{}", back.err);
    m.up();
    assert_eq!(m.psql("shop", ROWS), rows);
}
