//! A machine without other hosts is recovered elsewhere. Only the storages can tell the old one.

use super::{alert, on_node, query};
use crate::{
    faults::webhooks::Receiver,
    storage::recover::{RecoveryStorage, back_up_control_plane},
    support::{Mainstay, binary, decode_output, files, lose_data_dir, minio::Minio},
};
use mainstay_testkit::{saw, until};
use std::{
    path::{Path, PathBuf},
    process::Command,
};

const REPLACED: &str = "control_plane_replaced";

/// Another Mainstay, recovered from the kit's storages.
fn recovered(kit: &Path) -> Mainstay {
    let mut new = Mainstay::start();
    lose_data_dir(&mut new);
    let mut recover = Command::new(binary());
    recover
        .args(["recover", "--control-plane", "--key"])
        .arg(kit)
        .arg("--data-dir")
        .arg(new.data());
    let back = decode_output(recover.output().unwrap());
    assert_eq!(back.code, 0, "{back:?}");
    new.up();
    new
}

/// Both Mainstays run on this machine, so the new one would find the old one's storage `local` and
/// leave its claim there.
fn block_claims_in_local(old: &Mainstay) {
    std::fs::create_dir_all(old.data().join("storages/local")).unwrap();
    std::fs::write(old.data().join("storages/local/mainstay-claims"), "").unwrap();
}

fn listing(dir: &Path) -> Vec<PathBuf> {
    let mut all = files(dir);
    all.sort();
    all
}

#[test]
fn the_old_machine_boots_changes_nothing_and_can_take_over() {
    let mut old = Mainstay::start_with(&["--task-period=heartbeat=1s"]);
    let messages = Receiver::at("127.0.0.1", 0, false);
    block_claims_in_local(&old);
    let kept = RecoveryStorage::create(&old);
    old.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    old.cli(&["backup", "create", "shop", "--storage", "second"]);
    back_up_control_plane(&old);
    // The recovered ones have no channel, so all messages are from the old one.
    old.cli(&[
        "notifier",
        "add",
        "ops",
        "--kind",
        "webhook",
        "--url",
        &messages.url(),
        "--events",
        "all",
    ]);
    old.cli(&[
        "notifier",
        "add",
        "ping",
        "--kind",
        "webhook",
        "--url",
        &messages.url(),
        "--events",
        "heartbeat",
    ]);
    old.psql("shop", "create table late as select 7 n");
    let endpoint = old.credentials("shop");
    old.cut_power();

    // The first recovered machine is lost before it has backed itself up.
    let kit = old.dir.join("control-plane.kit");
    let mut first = recovered(&kit);
    first.cut_power();
    let mut second = recovered(&kit);
    second.cut_power();
    let before = (listing(&kept.storage), messages.count("Mainstay is running"));
    first.spawn();
    until("the first recovered one knows", || alert(&first, REPLACED));
    first.cut_power();
    for _boot in 0..2 {
        old.spawn();
        let sentence = until("the old one knows", || alert(&old, REPLACED));
        assert!(sentence.contains("storage second"), "{sentence}");
        assert!(!old.is_ready(), "{sentence}");
        assert!(old.log().contains("was replaced"), "{sentence}");
        for verb in [
            &["backup", "create", "shop", "--storage", "second"][..],
            &["cluster", "start", "shop"],
        ] {
            let refused = old.try_cli(verb);
            assert!(refused.code == 4, "{refused:?}");
            assert!(refused.err.contains("host take-over"), "{refused:?}");
        }
        until("the alert is sent", || messages.count("agent open-node") > 0);
        assert_eq!(query(&on_node(&old, "open-node", "shop-1"), "select n from late"), "7");
        assert_ne!(endpoint.psql("select 1").code, 0, "clients reach the old data");
        old.cut_power();
    }
    assert_eq!((listing(&kept.storage), messages.count("Mainstay is running")), before);

    old.spawn();
    until("the old one answers", || alert(&old, REPLACED));
    old.cli(&["host", "take-over", "--yes"]);
    assert_eq!(alert(&old, REPLACED), None);
    until("the cluster serves again", || {
        saw(endpoint.psql("select n from late")).out.trim() == "7"
    });
    until("it is backed up again", || {
        saw(old.try_cli(&["backup", "create", "shop", "--storage", "second"])).code == 0
    });
    assert_eq!(old.try_cli(&["host", "take-over", "--yes"]).code, 4);
    second.spawn();
    until("the second recovered one knows", || alert(&second, REPLACED));
}

#[test]
fn one_that_never_stopped_leaves_the_bucket_alone_and_keeps_serving() {
    let Some(minio) = Minio::start() else { return };
    let old = Mainstay::start_with(&["--task-period=archive_wal=1s", "--task-period=claims=1h"]);
    block_claims_in_local(&old);
    let flags = minio.flags();
    old.cli(
        &["storage", "add", "far"]
            .into_iter()
            .chain(flags.iter().map(String::as_str))
            .collect::<Vec<_>>(),
    );
    old.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    old.cli(&["cluster", "pitr", "on", "shop", "--storage", "far"]);
    let kit = old.dir.join("control-plane.kit");
    old.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    old.cli(&["backup", "control-plane", "--now"]);
    let endpoint = old.credentials("shop");

    // It is paused, as a machine that is cut off cannot reach the bucket.
    let pid = std::fs::read(old.data().join("server.json")).unwrap();
    let pid = serde_json::from_slice::<serde_json::Value>(&pid).unwrap()["pid"].as_i64().unwrap();
    let signal = |signal| {
        rustix::process::kill_process(rustix::process::Pid::from_raw(pid as i32).unwrap(), signal)
            .unwrap()
    };
    signal(rustix::process::Signal::STOP);
    recovered(&kit).cut_power();
    let before = minio.versions();
    assert_eq!(endpoint.psql("create table late as select 7 n").code, 0);
    signal(rustix::process::Signal::CONT);

    let sentence = until("its next upload of WAL tells it", || alert(&old, REPLACED));
    assert!(sentence.contains("storage far"), "{sentence}");
    until("it has restarted", || old.log().matches("Mainstay is running at").count() == 2);
    assert_eq!(endpoint.psql("insert into late values (8) returning n").code, 0);
    assert_eq!(minio.versions(), before);
    assert_eq!(old.cli(&["alert", "list"]).as_array().unwrap().len(), 1);
}
