//! Tests backups under load and their restores, interrupted backups, and damaged data.

use super::*;

/// Inserts pairs of rows until told to stop; returns how many pairs were acknowledged.
async fn write_pairs(client: Client, stop: Arc<AtomicBool>) -> i64 {
    let mut pairs = 0;
    while !stop.load(Ordering::Relaxed) {
        client
            .batch_execute(&format!("BEGIN; INSERT INTO a VALUES ({pairs}, repeat('x', 500)); INSERT INTO b VALUES ({pairs}); COMMIT"))
            .await
            .unwrap();
        pairs += 1;
    }
    pairs
}

/// Backs up `from` while a client writes to `primary`, and restores the backup to a node of the
/// cluster `target`.
async fn back_up_and_restore(fixture: &Fixture, primary: &Node, from: &Node, target: &str) {
    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged: i64 = count(primary, "b").await;
    let writer = tokio::spawn(write_pairs(client(primary).await, stop.clone()));
    while count(primary, "b").await == acknowledged {}
    client(primary).await.batch_execute("ANALYZE a").await.unwrap();

    let backups = fixture.backups();
    let started = Instant::now();
    let mut node = fixture.node(target, 1);
    let source = backups.capture(from, &Progress::default()).await.unwrap();
    assert!(source.expected_bytes().unwrap() > 1 << 20);
    let metadata = fixture.store_backup(source, &node.paths.data).await.unwrap();
    eprintln!("captured in {:?}", started.elapsed());
    stop.store(true, Ordering::Relaxed);
    let written = acknowledged + writer.await.unwrap();
    assert!(metadata.stop.as_ref().unwrap().bytes > metadata.start.as_ref().unwrap().bytes);
    assert_eq!((metadata.exact["tables.source"], metadata.names["role"].as_str()), (3, "source"));
    assert!(
        metadata.estimates.contains_key("live_rows.source.public.a"),
        "{:?}",
        metadata.estimates
    );
    assert_eq!(metadata.damaged, [], "pages that were written meanwhile are no damage");

    let started = Instant::now();
    node.exposure = Exposure::Isolated;
    for _ in 0..2 {
        assert_checks_pass(&backups.prepare_restore(&node, &metadata).await.unwrap());
    }
    fixture.start(&node).await;
    for _ in 0..2 {
        let checks = backups.check_restore(&node, &metadata).await.unwrap();
        assert_checks_pass(&checks);
        assert!(checks[0].detail.contains("timeline 2"), "{checks:?}");
    }
    assert!(std::net::TcpStream::connect((node.plan.address, node.plan.port)).is_err());
    fixture.stop(&node).await;
    backups.finish_restore(&node).await.unwrap();
    eprintln!("restored in {:?}", started.elapsed());

    node.exposure = Exposure::Served;
    fixture.start(&node).await;
    assert_eq!(fixture.probe(&node).await.role, Some(NodeRole::Primary));
    let a = count(&node, "a").await;
    let b = count(&node, "b").await;
    assert!(a == b, "{a} {b} of {written}");
    assert!(a > acknowledged, "{a} {b} of {written}");
    assert!(a <= written, "{a} {b} of {written}");
    assert_eq!(count(&node, "u").await, 0, "an unlogged table comes back empty");
    assert_eq!(
        admin(&node)
            .await
            .query_one("SELECT count(*) FROM pg_database WHERE datname = 'source'", &[])
            .await
            .unwrap()
            .get::<_, i64>(0),
        0
    );
    // The restored node is a full primary: a replica can join it.
    let replica = fixture.replica(&node, 2).await;
    eventually("a replica of the restored primary has its rows", || async {
        count(&replica, "a").await == a
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_comes_back_under_another_name() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    back_up_and_restore(&fixture, &node, &node, "target").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_a_replica_comes_back_too() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    let replica = fixture.replica(&node, 2).await;
    back_up_and_restore(&fixture, &node, &replica, "target").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replicas_backup_lacks_the_wal_of_a_bulk_load() {
    const LOAD: &str =
        "CREATE TABLE bulk AS SELECT repeat('x', 1000) FROM generate_series(1, 80000)";
    let fixture = postgres_fixture().await;
    let primary = primary_with_tables(&fixture).await;
    let replica = fixture.replica(&primary, 2).await;
    let backups = fixture.backups();
    assert_eq!(backups.shorten_replica_backup(&primary).await.unwrap(), None, "the WAL is short");
    client(&primary).await.batch_execute(LOAD).await.unwrap();
    let position = backups.shorten_replica_backup(&primary).await.unwrap().unwrap();
    let timeout = Duration::from_secs(60);
    fixture.failover().wait_for_position(&replica, &position, timeout).await.unwrap();
    assert_eq!(backups.shorten_replica_backup(&primary).await.unwrap(), None, "it is short again");
    client(&primary).await.batch_execute("DROP TABLE bulk").await.unwrap();
    back_up_and_restore(&fixture, &primary, &replica, "target").await;
    let query = "SELECT (redo_lsn - '0/0')::bigint FROM pg_control_checkpoint()";
    let start: i64 = admin(&replica).await.query_one(query, &[]).await.unwrap().get(0);
    assert!(start.unsigned_abs() + (1 << 20) > position.bytes, "the backup began at {start}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_whose_server_dies_or_is_given_up_fails_and_leaves_nothing() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    let backups = fixture.backups();
    let slots = async || {
        admin(&node)
            .await
            .query_one("SELECT count(*) FROM pg_replication_slots", &[])
            .await
            .unwrap()
            .get::<_, i64>(0)
    };

    let mut given_up = backups.capture(&node, &Progress::default()).await.unwrap();
    assert!(given_up.next().unwrap().is_ok());
    assert_eq!(slots().await, 1);
    drop(given_up);
    eventually("the server forgot the backup", || async { slots().await == 0 }).await;

    let elsewhere = fixture.dir.path().join("elsewhere");
    fixture.runtime.put_dir(node.installed.user.as_deref(), &elsewhere, 0o700).await.unwrap();
    let create = format!("CREATE TABLESPACE aside LOCATION '{}'", elsewhere.display());
    admin(&node).await.batch_execute(&create).await.unwrap();
    let e = backups.capture(&node, &Progress::default()).await.err().unwrap();
    assert!(e.code == "tablespaces", "{e:?}");
    assert!(e.message.contains("aside"), "{e:?}");
    admin(&node).await.batch_execute("DROP TABLESPACE aside").await.unwrap();

    // A file that the storage did not read fails the whole backup.
    let mut skipped = backups.capture(&node, &Progress::default()).await.unwrap();
    let skipped = tokio::task::spawn_blocking(move || {
        loop {
            match skipped.next() {
                Some(Ok(_)) => {}
                Some(Err(e)) => {
                    return (
                        e,
                        skipped.next().is_some_and(|e| e.is_err()),
                        skipped.finish().is_err(),
                    );
                }
                None => panic!("a backup without its files"),
            }
        }
    });
    let (e, again, at_the_end) = skipped.await.unwrap();
    assert!(e.code == "capture_incomplete", "{e:?}");
    assert!(again, "{e:?}");
    assert!(at_the_end, "{e:?}");

    let source = backups.capture(&node, &Progress::default()).await.unwrap();
    fixture.runtime.kill(&instance_id(&node)).await;
    let e = fixture.store_backup(source, &fixture.dir.path().join("lost")).await.unwrap_err();
    assert_eq!(e.code, "engine_lost");
    assert!(matches!(fixture.probe(&node).await.state, EngineState::Crashed));
    assert_eq!(fixture.failover().position(&node).await.unwrap_err().code, "not_clean");
    assert!(backups.capture(&node, &Progress::default()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_before_a_restored_server_serves() {
    let fixture = postgres_fixture().await;
    let node = primary_with_tables(&fixture).await;
    client(&node)
        .await
        .batch_execute("INSERT INTO a SELECT n, repeat('y', 100) FROM generate_series(-5000, -1) n")
        .await
        .unwrap();
    client(&node).await.batch_execute("CREATE DATABASE taken").await.unwrap();
    let backups = fixture.backups();
    let mut target = fixture.node("target", 1);
    target.exposure = Exposure::Isolated;
    let metadata = fixture
        .store_backup(
            backups.capture(&node, &Progress::default()).await.unwrap(),
            &target.paths.data,
        )
        .await
        .unwrap();
    let path: String = client(&node)
        .await
        .query_one("SELECT pg_relation_filepath('a')", &[])
        .await
        .unwrap()
        .get(0);
    let file = target.paths.data.join(path);
    let good = std::fs::read(&file).unwrap();
    let mut bad = good.clone();
    bad[9000] ^= 1;
    std::fs::write(&file, &bad).unwrap();
    let checks = backups.prepare_restore(&target, &metadata).await.unwrap();
    assert!(!checks[0].ok, "{checks:?}");
    assert!(checks[0].detail.contains("checksum mismatch"), "{checks:?}");

    // Damage that was in the source already shows in the pages' own checksums.
    std::fs::write(&file, &good).unwrap();
    assert_checks_pass(&backups.prepare_restore(&target, &metadata).await.unwrap());
    fixture.start(&target).await;
    let mut clash = target.clone();
    clash.plan.accounts.user.database = Some("taken".into());
    assert_eq!(backups.check_restore(&clash, &metadata).await.unwrap_err().code, "name_taken");
    assert_checks_pass(&backups.check_restore(&target, &metadata).await.unwrap());
    fixture.stop(&target).await;
    let mut bad = std::fs::read(&file).unwrap();
    bad[9000] ^= 1;
    std::fs::write(&file, bad).unwrap();
    assert_eq!(backups.finish_restore(&target).await.unwrap_err().code, "integrity");

    std::fs::remove_file(target.paths.data.join("backup_label")).ok();
    assert_eq!(backups.prepare_restore(&target, &metadata).await.unwrap_err().code, "integrity");
}
