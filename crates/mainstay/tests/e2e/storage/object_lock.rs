//! A bucket with object lock: a backup is locked until it expires, says so, and is not deleted
//! before.

use crate::support::Mainstay;
use mainstay_testkit::servers::Moto;
use mainstay_testkit::until;
use serde_json::Value;

#[test]
fn a_backup_is_locked_until_it_expires() {
    let Some(server) = Moto::start() else { return };
    server.bucket("vault", true);
    let m = Mainstay::start();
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
