//! The findings of `mainstay doctor` go when the commands that it prints are run.

use crate::support::{Mainstay, decode_output};
use serde_json::Value;

fn findings(m: &Mainstay) -> Vec<Value> {
    let report = m.try_cli(&["doctor"]);
    assert_eq!(report.code, 9, "{report:?}");
    report.json()["findings"].as_array().unwrap().clone()
}

/// Returns the finding with this code, if it is open.
pub fn open_finding(m: &Mainstay, code: &str) -> Option<Value> {
    findings(m).into_iter().find(|finding| finding["code"] == code && finding["state"] == "open")
}

/// Runs the printed command in a shell, in a new directory, with a value for the placeholder
/// `URL_SETTING`.
pub fn run_remedy(m: &Mainstay, code: &str) {
    let finding = open_finding(m, code).unwrap_or_else(|| panic!("{code} is not open"));
    let command = finding["objects"][0]["command"].as_str().unwrap();
    let printed = decode_output(m.command(&["doctor"]).output().unwrap());
    assert!(printed.out.lines().any(|line| line.trim() == command), "{command}: {printed:?}");
    let section = format!("/docs/run/doctor#{code}");
    let is_link = |line: &str| line.starts_with("  manual: http") && line.ends_with(&section);
    assert!(printed.out.lines().any(is_link), "{section}: {printed:?}");
    let mainstay = m.command(&[]);
    let line = command.replacen("mainstay", "\"$0\"", 1).replace("URL", "http://127.0.0.1:9/hook");
    let dir = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", &line]).arg(mainstay.get_program()).current_dir(dir.path());
    shell.envs(mainstay.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let ran = decode_output(shell.output().unwrap());
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}

fn mend(m: &Mainstay, code: &str) {
    run_remedy(m, code);
    assert_eq!(open_finding(m, code), None);
}

#[test]
fn the_printed_remedies_end_their_findings() {
    let m = Mainstay::start();
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    m.cli(&["schedule", "pause", "cache"]);
    m.redis("cache", &["SET", "a", "1"]);
    m.cli(&["backup", "create", "cache"]);
    assert_eq!(open_finding(&m, "recovery_kit_not_saved"), None, "an administrator needs one kit");
    let kit = "control_plane_kit_not_saved";
    for code in [
        kit,
        "restore_not_tested",
        "no_schedule",
        "no_maintenance_window",
        "no_notification_channel",
        "no_heartbeat",
    ] {
        mend(&m, code);
    }

    m.cli(&[
        "storage",
        "add",
        "second",
        "--kind",
        "local",
        "--path",
        m.dir.join("second").to_str().unwrap(),
    ]);
    assert!(open_finding(&m, "no_offsite_storage").is_some(), "a directory is on this machine");
    let finding = open_finding(&m, kit).expect("the kit does not name the new storage");
    assert!(finding["objects"][0]["detail"].as_str().unwrap().ends_with("second"), "{finding}");
    mend(&m, kit);

    // What is left needs a second machine, or depends on the one of this test.
    for finding in findings(&m) {
        let mut accept = vec!["doctor", "accept", finding["code"].as_str().unwrap()];
        let has_name = finding["object_kind"] == "cluster" || finding["object_kind"] == "host";
        accept.extend(finding["objects"][0]["name"].as_str().filter(|_| has_name));
        m.cli(&accept);
    }
    assert_eq!(m.cli(&["doctor"])["ready"], true);
    m.cli(&["doctor", "reopen", "no_offsite_storage"]);
    assert!(open_finding(&m, "no_offsite_storage").is_some());
    assert!(
        decode_output(m.command(&["status"]).output().unwrap()).out.contains("mainstay doctor")
    );
}
