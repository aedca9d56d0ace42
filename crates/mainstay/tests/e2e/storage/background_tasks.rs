//! The background work that all other tests turn off, and the flags that do it.

use crate::support::{Mainstay, binary, decode_output};
use mainstay_testkit::until;
use std::process::Command;

#[test]
fn automatic_backups_run_unless_they_are_disabled() {
    let mut m = Mainstay::start();
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    // Some seconds ahead, so that the minute has not begun when the schedule is saved.
    let due =
        jiff::Timestamp::from_second((jiff::Timestamp::now().as_second() + 70) / 60 * 60).unwrap();
    m.cli(&[
        "schedule",
        "set",
        "cache",
        "--hours",
        &due.strftime("%H:%M").to_string(),
        "--time-zone",
        "UTC",
    ]);
    until("the backup is due, with its jitter", || {
        jiff::Timestamp::now().as_second() > due.as_second() + 32
    });
    assert_eq!(m.cli(&["backup", "list", "cache"]), serde_json::json!([]));
    assert!(m.cli(&["backup", "control-plane"])[0]["last_at"].is_null());
    assert!(m.log().contains("the background task schedule is disabled"), "{}", m.log());

    m.kill();
    m.flags.clear();
    m.up();
    until("the backup is made", || m.cli(&["backup", "list", "cache"])[0]["status"] == "completed");
    until("Mainstay backs itself up", || {
        m.cli(&["backup", "control-plane"])[0]["last_at"].is_string()
    });
}

#[test]
fn wrong_flags_are_refused() {
    for (flag, why) in [
        ("--disable-task=shedule", "no background task \"shedule\""),
        ("--task-period=schedule=3s", "no periodic task \"schedule\""),
        ("--task-period=health=0", "expected a task and a duration"),
        ("--lease-ms=1000", "4500"),
    ] {
        let mut m = Mainstay::start();
        m.kill();
        let refused = decode_output(
            Command::new(binary())
                .args(["up", "--listen=127.0.0.1:0", flag, "--data-dir"])
                .arg(m.data())
                .output()
                .unwrap(),
        );
        assert!(refused.code == 2, "{flag}: {refused:?}");
        assert!(refused.err.contains(why), "{flag}: {refused:?}");
    }
}
