//! A bucket with object lock: a backup is locked until it expires, says so, and is not deleted
//! before.

use crate::support::{Mainstay, binary, decode_output, lose_data_dir};
use mainstay_testkit::servers::Moto;
use mainstay_testkit::until;
use serde_json::Value;
use std::process::Command;

fn add_vault(m: &Mainstay, server: &Moto) {
    server.bucket("vault", true);
    let secret = m.dir.join("secret");
    std::fs::write(&secret, "secret").unwrap();
    let endpoint = format!("http://{}", server.address);
    let place = [
        "--endpoint",
        &endpoint,
        "--bucket",
        "vault",
        "--access-key",
        "AK",
        "--secret-key-file",
        secret.to_str().unwrap(),
    ];
    m.cli(&[&["storage", "add", "vault", "--kind", "s3"][..], &place].concat());
}

#[test]
fn a_backup_is_locked_until_it_expires() {
    let Some(server) = Moto::start() else { return };
    let m = Mainstay::start();
    add_vault(&m, &server);
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine()]);
    m.redis("memo", &["set", "a", "1"]);
    let made = m.cli(&["backup", "create", "memo", "--storage", "vault", "--retention-days", "3"]);
    let id = made["id"].as_str().unwrap();
    let kept = m.cli(&["backup", "create", "memo", "--storage", "local", "--retention-days", "3"]);
    let show = || m.cli(&["backup", "show", id]);
    let lock = |b: &Value| b["copies"][0]["locked_until"].as_str().map(str::to_owned);
    until("the backup is locked", || lock(&show()).is_some());
    let shown = show();
    assert!(shown["keep_reason"].as_str().unwrap().contains("locked until"), "{shown}");
    assert_eq!(
        (&shown["copies"][0]["lock_error"], shown["method"].as_str()),
        (&Value::Null, Some("Manual external (S3)")),
        "{shown}"
    );
    let refused = m.try_cli(&["backup", "delete", id, "--yes"]);
    assert!(refused.code == 4, "{} {}", refused.code, refused.err);
    assert!(refused.err.contains("locked until"), "{} {}", refused.code, refused.err);
    m.cli(&["backup", "verify", id]);
    m.cli(&["backup", "delete", kept["id"].as_str().unwrap(), "--yes"]);
}

#[test]
fn the_recovery_kit_opens_what_is_locked() {
    let Some(server) = Moto::start() else { return };
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "memo", "--engine", m.redis_engine()]);
    let locks = |m: &Mainstay| m.try_cli(&["doctor"]).json()["backup_locks"][0].clone();
    assert_eq!(locks(&m)["locked"], false);
    add_vault(&m, &server);
    m.redis("memo", &["set", "a", "1"]);
    let made = m.cli(&["backup", "create", "memo", "--storage", "vault"]);
    let kit = m.dir.join("recovery.kit");
    m.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    m.cli(&["backup", "control-plane", "--now"]);
    let show = || m.cli(&["backup", "show", made["id"].as_str().unwrap()]);
    until("the backup is locked", || show()["copies"][0]["locked_until"].is_string());
    assert_eq!(locks(&m)["locked"], true, "{}", locks(&m));

    lose_data_dir(&mut m);
    // The server refuses to delete the versions that are locked.
    for version in server.request("GET", "vault?versions").split("<Version>").skip(1) {
        let [key, id] = ["<Key>", "<VersionId>"]
            .map(|tag| version.split_once(tag).unwrap().1.split('<').next().unwrap());
        server.request("DELETE", &format!("vault/{key}?versionId={id}"));
    }
    let mut recover = Command::new(binary());
    recover.args(["recover", "--all", "--yes", "--key"]).arg(&kit).arg("--data-dir").arg(m.data());
    let back = decode_output(recover.output().unwrap());
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_eq!(m.redis("memo", &["get", "a"]), "1");
}
