//! A rehearsal proves the recovery, and changes nothing.

use super::{add_offsite, recover, row, wait_for_wal};
use crate::support::{Mainstay, minio::Minio, sql_load};
use mainstay_testkit::{saw, until};
use serde_json::Value;

#[test]
fn it_changes_no_object_and_fails_without_a_pack() {
    let Some(minio) = Minio::start() else { return };
    let mut m = Mainstay::start();
    add_offsite(&m, Some(&minio));
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--pitr"]);
    m.psql("shop", "create table w (n bigint)");
    m.cli(&[
        "cluster",
        "assertions",
        "shop",
        "--add",
        "has-rows",
        "--query",
        "select count(*) from w",
        "--expect",
        "at least 1",
    ]);
    m.cli(&["cluster", "create", "cache", "--engine", m.redis_engine()]);
    let without_cache = minio.keys();
    let cache = m.cli(&["backup", "create", "cache"])["cluster_id"].as_str().unwrap().to_string();
    m.cli(&["backup", "control-plane", "--now"]);
    wait_for_wal(&m, "shop");

    // Beside a Mainstay that replaces the newest part of its WAL archive every few seconds.
    let load = sql_load(m.credentials("shop"));
    load.wait_for_writes(10);
    wait_for_wal(&m, "shop");
    m.cli(&["rehearsal", "schedule", "weekly"]);
    let report = until("the scheduled rehearsal ends", || {
        saw(m.cli(&["rehearsal", "list"]))["items"].get(0).cloned()
    });
    assert_eq!(report["passed"], true, "{report}");
    assert!(report["clusters"][1]["checks"].to_string().contains("has-rows"), "{report}");
    assert!(report["clusters"][1]["loss_seconds"].as_f64().unwrap() < 60.0, "{report}");
    let live = m.dir.join("live.md");
    m.cli(&["rehearsal", "show", "--report", live.to_str().unwrap()]);
    let live = std::fs::read_to_string(live).unwrap();
    assert!(live.contains(" UTC from 127."), "the writer's login is missing: {live}");
    let summary = &m.cli(&["cluster", "show", "shop"])["recoverability"];
    assert_eq!(summary["last_drill_seconds"], report["clusters"][1]["seconds"], "{summary}");
    assert!(summary["last_drill_at"].is_string(), "{summary}");
    load.wait_for_writes(10);
    load.end();

    m.kill();
    let before = minio.versions();
    let file = m.dir.join("report.md");
    let passed = recover(&m, &["--rehearse", "--report", file.to_str().unwrap()]);
    assert_eq!((passed.code, minio.versions()), (0, before), "{passed:?}");
    let document = std::fs::read_to_string(file).unwrap();
    for part in [
        "| default | shop | postgres | passed |",
        "from Mainstay's own backup of that time",
        "| default/local | local |",
        "| administrator | valid |",
        "### default/shop\n\n- Endpoint: ",
    ] {
        assert!(document.contains(part), "{part}: {document}");
    }
    assert!(!m.data().join("rehearsal").exists());
    assert!(m.processes().iter().all(|(_, line)| !line.contains("rehearsal")));

    let is_pack_of_cache = |key: &&String| {
        key.contains(&cache) && key.contains("/data/") && !without_cache.contains(key)
    };
    minio.delete(minio.keys().iter().find(is_pack_of_cache).unwrap());
    let read_only = minio.read_only_flags();
    let failed = recover(
        &m,
        &[&["--rehearse"][..], &read_only.iter().map(String::as_str).collect::<Vec<_>>()].concat(),
    );
    assert_eq!(
        (failed.code, &row(&failed, "cache")["result"], &row(&failed, "shop")["result"]),
        (1, &"failed".into(), &"passed".into())
    );

    m.up();
    assert_eq!(m.try_cli(&["rehearsal", "run"]).code, 1);
    assert!(m.cli(&["alert", "list"]).to_string().contains("rehearsal_failed"));
}

#[test]
fn an_interrupted_rehearsal_is_repeated_once() {
    let Some(minio) = Minio::start() else { return };
    let mut m = Mainstay::start();
    add_offsite(&m, Some(&minio));
    m.cli(&["cluster", "create", "shop", "--engine", "postgres"]);
    m.cli(&["backup", "create", "shop"]);
    m.cli(&["backup", "control-plane", "--now"]);
    for (interruptions, passes) in [(1, true), (2, false)] {
        m.cli(&["rehearsal", "run", "--no-wait"]);
        let mut started_at = Value::Null;
        for _ in 0..interruptions {
            started_at = until("the rehearsal begins", || {
                let now = m.cli(&["rehearsal", "list"])["started_at"].clone();
                (now.is_string() && now != started_at).then_some(now)
            });
            m.kill();
            m.up();
        }
        let ended = until("the rehearsal ends", || {
            Some(m.cli(&["rehearsal", "list"])).filter(|list| list["requested_at"].is_null())
        });
        assert_eq!(ended["items"][0]["passed"], passes, "{ended}");
        assert_eq!(ended["items"].as_array().unwrap().len(), interruptions, "{ended}");
    }
}
