//! Tests Dragonfly against its stub, and the restore of a snapshot in KeyDB's format.

use super::*;

/// Returns a fixture for the stub of Dragonfly.
pub(super) async fn dragonfly_fixture() -> Fixture {
    let dir = readable_temp_dir();
    std::fs::create_dir_all(dir.path().join("usr/bin")).unwrap();
    std::fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/stubs/dragonfly"),
        dir.path().join("usr/bin/dragonfly"),
    )
    .unwrap();
    let engine = mainstay_engines::by_name("dragonfly").unwrap();
    let found = engine.discover(&TestRuntime::default(), &[dir.path().into()]).await;
    let installed =
        found.into_iter().find(|installed| installed.bin_dir.starts_with(dir.path())).unwrap();
    Fixture::new(dir, engine, installed, OPTIONS)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dragonfly_is_reached_without_a_port() {
    let fixture = dragonfly_fixture().await;
    let node = Node { exposure: Exposure::Isolated, ..fixture.node("alone", 1) };
    fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
    fixture.start(&node).await;
    let checks = fixture.backups().check_restore(&node, &BackupMetadata::default()).await.unwrap();
    assert!(!checks.is_empty(), "{checks:?}");
    assert!(failed_checks(&checks).is_empty(), "{checks:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dragonfly_shows_a_failed_snapshot_and_keeps_clients_from_pausing_it() {
    let fixture = dragonfly_fixture().await;
    let node = fixture.primary("fails").await;
    for words in ["CLIENT PAUSE 1", "CLIENT KILL ID 1", "REPLTAKEOVER 1"] {
        let refusal = try_run::<()>(&mut client(&node).await, words).await.expect_err(words);
        assert_eq!(refusal.code(), Some("NOPERM"), "{words}");
    }
    assert_eq!(fixture.probe(&node).await.post_start_problem, None);
    let in_the_way = node.paths.data.join("part.tmp");
    std::fs::create_dir(&in_the_way).unwrap();
    assert!(fixture.backups().capture(&node, &Progress::default()).await.is_err());
    assert!(
        fixture
            .probe(&node)
            .await
            .post_start_problem
            .is_some_and(|problem| problem.contains("snapshot failed (Is a directory)"))
    );
    std::fs::remove_dir(in_the_way).unwrap();
    eventually("a later snapshot ends the trouble", async || {
        run_as_admin::<()>(&node, "SAVE DF dump").await;
        fixture.probe(&node).await.post_start_problem.is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_expire_in_keydb_do_not_stay_for_ever_in_silence() {
    let expiry = b"\xfa\x13keydb-subexpire-key\x01m\xfa\x14keydb-subexpire-when\x0d4102444800000";
    let Some(fixture) =
        redis_fixtures().await.into_iter().find(|fixture| fixture.engine.info().name == "valkey")
    else {
        return;
    };
    for (name, fields, failing) in
        [("plain", &b""[..], vec![]), ("expiring", expiry, vec!["member_expiry_counts"])]
    {
        let mut file = [b"REDIS0009\xfe\x00\x02\x01s\x01\x01m", fields, b"\xff"].concat();
        file.extend(mainstay_checksums::crc64(0, &file).to_le_bytes());
        std::fs::write(fixture.dir.path().join("dump.rdb"), file).unwrap();
        let metadata = BackupMetadata {
            engine: "keydb".into(),
            engine_version: "6.3.4".into(),
            ..BackupMetadata::default()
        };
        let (_, checks) = fixture.restore_rdb(fixture.dir.path(), &metadata, name).await;
        assert_eq!(
            failed_checks(&checks).iter().map(|check| check.name.as_str()).collect::<Vec<_>>(),
            failing,
            "{checks:?}"
        );
    }
}
