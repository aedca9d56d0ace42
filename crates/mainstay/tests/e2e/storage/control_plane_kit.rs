//! Only administrators reach Mainstay's own backups.

use crate::{
    basics::doctor,
    storage::recover::{RecoveryStorage, back_up_control_plane},
    support::{CommandOutput, Mainstay, binary, decode_output, files, lose_data_dir, unpacked_dir},
};
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The storage `second`, and the recovery key of the project.
fn with_storage(m: &Mainstay) -> RecoveryStorage {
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
    kept
}

fn save_kit(m: &Mainstay, name: &str, flags: &[&str]) -> PathBuf {
    let file = m.dir.join(name);
    m.cli(&[&["backup", "control-plane", "--save-kit", file.to_str().unwrap()], flags].concat());
    file
}

fn is_reminded(m: &Mainstay) -> bool {
    m.cli(&["status"])["alerts"]
        .as_array()
        .unwrap()
        .iter()
        .any(|alert| alert["kind"] == "control_plane_key_unsaved")
}

fn recover(kept: &RecoveryStorage, key: &Path, data: &Path) -> CommandOutput {
    decode_output(kept.recover_with(key, data, &["--control-plane"]).output().unwrap())
}

/// The storage has no other repository.
fn restic_opens(kept: &RecoveryStorage, password: &str) -> bool {
    let config = files(&kept.storage).into_iter().find(|file| file.ends_with("config")).unwrap();
    let mut restic = Command::new("restic");
    restic
        .args(["--no-cache", "--no-lock", "snapshots", "-r"])
        .arg(config.parent().unwrap())
        .env("RESTIC_PASSWORD", password.trim());
    restic.output().unwrap().status.success()
}

fn key_in(kit: &Path) -> String {
    let kit: Value = serde_json::from_slice(&std::fs::read(kit).unwrap()).unwrap();
    kit["key"].as_str().unwrap().into()
}

#[test]
fn no_key_of_an_owner_opens_mainstays_own_backups() {
    let m = Mainstay::start();
    let kept = with_storage(&m);
    back_up_control_plane(&m);
    let token = m.cli(&["token", "create", "owner", "--role", "owner"])["token"]
        .as_str()
        .unwrap()
        .to_string();
    let as_owner = |args: &[&str]| {
        decode_output(m.command(args).env("MAINSTAY_TOKEN", &token).output().unwrap()).code
    };
    let [added, kit, denied] =
        ["added.key", "owner.kit", "denied.kit"].map(|name| m.dir.join(name));
    assert_eq!(
        as_owner(&[
            "project",
            "recovery-key",
            "default",
            "--add",
            "mine",
            "--file",
            added.to_str().unwrap()
        ]),
        0
    );
    assert_eq!(
        as_owner(&[
            "project",
            "recovery-key",
            "default",
            "--with-storages",
            "--file",
            kit.to_str().unwrap()
        ]),
        0
    );
    assert_eq!(as_owner(&["backup", "control-plane", "--save-kit", denied.to_str().unwrap()]), 5);
    back_up_control_plane(&m);

    for key in [&kept.key, &added, &kit] {
        let refused = recover(&kept, key, &m.dir.join("taken"));
        assert!(refused.code == 3, "{refused:?}");
        assert!(refused.err.contains("--save-kit"), "{refused:?}");
        assert!(refused.err.contains("--cluster"), "{refused:?}");
    }
    assert!(!restic_opens(&kept, &key_in(&kit)));
    assert!(!restic_opens(&kept, &std::fs::read_to_string(&added).unwrap()));
    assert!(restic_opens(&kept, &key_in(&save_kit(&m, "control-plane.kit", &[]))));
}

#[test]
fn a_new_backup_opens_with_the_kit_although_its_repository_lacked_the_key() {
    let m = Mainstay::start();
    let kept = with_storage(&m);
    let key = key_in(&save_kit(&m, "control-plane.kit", &[]));
    back_up_control_plane(&m);
    let key_files: Vec<PathBuf> = files(&kept.storage)
        .into_iter()
        .filter(|file| file.parent().unwrap().ends_with("keys"))
        .collect();
    assert_eq!(key_files.len(), 2, "{key_files:?}");
    for file in key_files {
        std::fs::remove_file(file).unwrap();
    }
    back_up_control_plane(&m);
    assert!(restic_opens(&kept, &key));
}

#[test]
fn the_newest_kit_recovers_and_an_alert_asks_for_it() {
    let mut m = Mainstay::start();
    let kept = with_storage(&m);
    m.cli(&["project", "create", "lab"]);
    back_up_control_plane(&m);
    until("the administrator is told", || is_reminded(&m));
    assert_ne!(
        m.try_cli(&["backup", "control-plane", "--save-kit", "/nowhere/control-plane.kit"]).code,
        0
    );
    assert!(is_reminded(&m), "a kit that was not written is not saved");
    let old = save_kit(&m, "old.kit", &[]);
    until("the alert ends", || !is_reminded(&m));
    let new = save_kit(&m, "new.kit", &["--rotate-key", "--project", "lab"]);
    lose_data_dir(&mut m);

    let refused = recover(&kept, &old, &m.data());
    assert!(refused.code == 3, "{refused:?}");
    assert!(refused.err.contains("newest kit"), "{refused:?}");
    let back = recover(&kept, &new, &m.data());
    assert!(back.code == 0, "{back:?}");
    assert!(!back.err.contains("forged"), "{back:?}");
    m.up();
    assert_eq!(m.cli(&["project", "show", "lab"])["name"], "lab");
    assert!(
        !m.try_cli(&["backup", "control-plane"]).err.contains("--save-kit"),
        "the key that has recovered it counts as saved"
    );
    assert_eq!(
        key_in(&save_kit(&m, "again.kit", &[])),
        key_in(&new),
        "the backup was older than this key"
    );
}

#[test]
#[ignore = "soak"]
fn an_earlier_key_recovers_only_what_its_release_stored() {
    let Some(dir) = unpacked_dir("third-release") else { return };
    let mut m =
        Mainstay::start_through(&[], dir.join("usr/lib/mainstay/mainstay").to_str().unwrap(), &[]);
    let kept = with_storage(&m);
    back_up_control_plane(&m);
    m.kill();
    crate::hosts::gateway_upgrade::end_gateway(&m);
    m.program = binary().into();
    m.up();
    until("the administrator is told", || is_reminded(&m));
    m.cli(&["project", "create", "later"]);
    let kit = save_kit(&m, "control-plane.kit", &[]);
    back_up_control_plane(&m);

    for (key, is_earlier) in [(&kit, false), (&kept.key, true)] {
        lose_data_dir(&mut m);
        let back = recover(&kept, key, &m.data());
        assert!(back.code == 0, "{back:?}");
        assert!(back.err.contains("also has backups of a newer version") == is_earlier, "{back:?}");
        m.up();
        assert_eq!(m.try_cli(&["project", "show", "later"]).code != 0, is_earlier);
    }
}

#[test]
#[ignore = "soak"]
fn an_earlier_backup_is_a_finding_until_it_is_deleted() {
    const CODE: &str = "earlier_control_plane_backups";
    let Some(dir) = unpacked_dir("third-release") else { return };
    let mut m =
        Mainstay::start_through(&[], dir.join("usr/lib/mainstay/mainstay").to_str().unwrap(), &[]);
    with_storage(&m);
    back_up_control_plane(&m);
    m.kill();
    crate::hosts::gateway_upgrade::end_gateway(&m);
    m.program = binary().into();
    m.up();
    // The first remedy saves the kit, and the second one deletes the backups.
    doctor::run_remedy(&m, CODE);
    back_up_control_plane(&m);
    doctor::run_remedy(&m, CODE);
    assert_eq!(doctor::open_finding(&m, CODE), None);
}
