//! Tests replicas, promotions, and a primary that has lost its data.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_and_a_replica_are_there_at_once() {
    for fixture in redis_fixtures().await {
        let started = Instant::now();
        let primary = fixture.primary("pair").await;
        let replica = fixture.replica(&primary, 2).await;
        eprintln!(
            "{} {}: primary and replica after {:?}",
            fixture.engine.info().title,
            fixture.installed.version,
            started.elapsed()
        );
        run::<()>(&primary, "SET greeting hello").await;
        eventually("the key arrives", || async {
            run::<Option<String>>(&replica, "GET greeting").await.as_deref() == Some("hello")
        })
        .await;
        assert!(
            try_run::<()>(&mut client(&replica).await, "SET a b")
                .await
                .unwrap_err()
                .to_string()
                .contains("ReadOnly")
        );

        let at = format!("{}:{}", replica.plan.address, replica.plan.port);
        eventually("the primary sees it", || async {
            fixture.probe(&primary).await.replicas == [at.as_str()]
        })
        .await;
        let p = fixture.probe(&primary).await;
        let r = fixture.probe(&replica).await;
        assert_eq!((p.role, p.link_up, p.detail), (Some(NodeRole::Primary), None, None));
        assert_eq!((r.role, r.link_up, r.detail), (Some(NodeRole::Replica), Some(true), None));
        assert_eq!(
            p.position.as_ref().map(|p| &p.history),
            r.position.as_ref().map(|p| &p.history)
        );

        fixture.stop(&primary).await;
        eventually("the replica notices", || async {
            fixture.probe(&replica).await.link_up == Some(false)
        })
        .await;
        let alone = fixture.probe(&replica).await;
        assert_eq!(
            (alone.state, fixture.probe(&primary).await.state),
            (EngineState::Ready, EngineState::Stopped)
        );
        assert!(alone.detail.unwrap().contains("disconnected from the primary"));
        fixture.engine.server().unwrap().bootstrap(&primary).await.unwrap();
        fixture.start(&primary).await;
        assert_eq!(
            run::<String>(&primary, "GET greeting").await,
            "hello",
            "a second bootstrap changes nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_under_writes_loses_nothing_and_copies_nothing_anew() {
    for fixture in redis_fixtures().await {
        let old = fixture.primary("hand-over").await;
        let new = fixture.replica(&old, 2).await;
        let other = fixture.replica(&old, 3).await;
        run::<()>(&old, "SET first 1").await;
        let mut writers = vec![];
        let next = Arc::new(AtomicU64::new(0));
        for _ in 0..4 {
            let mut connection = client(&old).await;
            let next = next.clone();
            writers.push(tokio::spawn(async move {
                let mut acknowledged = vec![];
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    match try_run::<()>(&mut connection, &format!("SET n:{n} {n}")).await {
                        Ok(()) => acknowledged.push(n),
                        Err(e) => return (acknowledged, e.to_string()),
                    }
                }
            }));
        }
        eventually("writes happen", || async { next.load(Ordering::Relaxed) > 300 }).await;
        let full = info_field(&new, "sync_full").await;
        let started = Instant::now();
        let stopped = fixture.failover().stop_writes(&old).await.unwrap();
        assert!(!stopped.stopped);
        let position = fixture.failover().position(&old).await.unwrap();
        assert!(position.bytes_behind(&stopped.position) == Some(0), "{position:?} {stopped:?}");
        fixture
            .failover()
            .wait_for_position(&new, &stopped.position, Duration::from_secs(5))
            .await
            .unwrap();
        fixture.failover().promote(&new, &[as_peer(&old), as_peer(&other)]).await.unwrap();
        eprintln!("{}: writable again after {:?}", fixture.engine.info().title, started.elapsed());
        // Repeat each step, as the control plane does after a lost reply.
        fixture
            .failover()
            .wait_for_position(&new, &stopped.position, Duration::from_secs(5))
            .await
            .unwrap();
        fixture.failover().promote(&new, &[as_peer(&old), as_peer(&other)]).await.unwrap();
        for node in [&other, &old] {
            fixture.failover().follow(node, &as_peer(&new)).await.unwrap();
            fixture.failover().follow(node, &as_peer(&new)).await.unwrap();
        }
        let mut count = 0;
        for writer in writers {
            let (acknowledged, end) = writer.await.unwrap();
            assert!(end.contains("ReadOnly") || end.contains("UNBLOCKED"), "{end}");
            for n in acknowledged {
                assert_eq!(
                    run::<Option<u64>>(&new, &format!("GET n:{n}")).await,
                    Some(n),
                    "an acknowledged write is lost"
                );
                count += 1;
            }
        }
        assert!(count > 300);
        run::<()>(&new, "SET second 2").await;
        for node in [&old, &other] {
            eventually("it follows", || async { fixture.probe(node).await.link_up == Some(true) })
                .await;
            eventually("new writes arrive", || async {
                run::<Option<String>>(node, "GET second").await.as_deref() == Some("2")
            })
            .await;
        }
        assert_eq!(info_field(&new, "sync_full").await, full, "nobody needed a copy of everything");
        assert!(info_field(&new, "sync_partial_ok").await.parse::<u32>().unwrap() >= 2);

        assert_roles_survive_restarts(&fixture, &new, &old).await;
        assert_eq!(run::<u64>(&new, "GET second").await, 2);
        fixture.engine.replicas().unwrap().remove_replica(&new, &as_peer(&old)).await.unwrap();
    }
}

/// Checks that both nodes keep their roles after a restart, the promoted one even after a crash.
async fn assert_roles_survive_restarts(fixture: &Fixture, new: &Node, old: &Node) {
    fixture.stop(old).await;
    // While the disk is busy, a server buffers its writes for up to two seconds.
    eventually("the log is written", || async {
        info_field(new, "aof_buffer_length").await == "0"
    })
    .await;
    fixture.runtime.kill(&instance_id(new)).await;
    fixture.start(new).await;
    fixture.start(old).await;
    assert_eq!(fixture.probe(new).await.role, Some(NodeRole::Primary));
    assert_eq!(fixture.probe(old).await.role, Some(NodeRole::Replica));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_writes_stay_stopped_until_somebody_resumes_them() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("pause").await;
        let replica = fixture.replica(&primary, 2).await;
        fixture.failover().stop_writes(&primary).await.unwrap();
        let mut connection = client(&primary).await;
        let waiting =
            tokio::spawn(async move { try_run::<()>(&mut connection, "SET waited 1").await });
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(!waiting.is_finished(), "writers wait");
        assert!(
            try_run::<()>(&mut client(&primary).await, "GET a").await.is_ok(),
            "readers do not"
        );
        fixture.failover().stop_writes(&primary).await.unwrap();
        fixture.failover().resume_writes(&primary).await.unwrap();
        fixture.failover().resume_writes(&primary).await.unwrap();
        waiting.await.unwrap().expect("a writer that waited goes on");
        run::<()>(&primary, "SET a 1").await;

        assert_eq!(
            fixture.failover().stop_writes(&replica).await.unwrap_err().code,
            "not_a_primary"
        );
        let mut far = fixture.failover().position(&primary).await.unwrap();
        far.bytes += 1_000_000;
        let late = fixture
            .failover()
            .wait_for_position(&replica, &far, Duration::from_millis(50))
            .await
            .unwrap_err();
        assert!(late.kind == ErrorKind::TimedOut, "{late}");
        assert!(late.message.contains("bytes"), "{late}");
        far.history = "f".repeat(40);
        assert_eq!(
            fixture
                .failover()
                .wait_for_position(&replica, &far, Duration::from_secs(5))
                .await
                .unwrap_err()
                .code,
            "other_history"
        );

        // A stopped node learns its role for its next start.
        fixture.stop(&primary).await;
        fixture.failover().promote(&replica, &[]).await.unwrap();
        fixture.failover().follow(&primary, &as_peer(&replica)).await.unwrap();
        fixture.start(&primary).await;
        assert_eq!(fixture.probe(&primary).await.role, Some(NodeRole::Replica));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_lost_its_data_does_not_come_up_empty() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("lost").await;
        let replica = fixture.replica(&primary, 2).await;
        run::<()>(&primary, "SET precious 1").await;
        eventually("the replica has it", || async { run::<u64>(&replica, "DBSIZE").await == 1 })
            .await;
        fixture.runtime.kill(&instance_id(&primary)).await;
        std::fs::remove_dir_all(primary.paths.data.join("appendonlydir")).unwrap();
        let _ = std::fs::remove_file(primary.paths.data.join("dump.rdb"));
        fixture.launch(&primary).await;
        eventually("it refuses", || async {
            fixture.probe(&primary).await.state == EngineState::Crashed
        })
        .await;
        assert!(fixture.probe(&primary).await.detail.unwrap().contains("does not start empty"));
        assert_eq!(run::<u64>(&replica, "DBSIZE").await, 1, "the replica keeps its data");
        fixture.failover().promote(&replica, &[]).await.unwrap();
        assert_eq!(run::<u64>(&replica, "GET precious").await, 1);
    }
}
