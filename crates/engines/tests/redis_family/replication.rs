//! Replicas, promotions, and a primary that has lost its data.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_and_a_replica_are_there_at_once() {
    for bed in beds().await {
        let started = Instant::now();
        let primary = bed.primary("pair").await;
        let replica = bed.replica(&primary, 2).await;
        eprintln!(
            "{} {}: primary and replica after {:?}",
            bed.engine.info().title,
            bed.installed.version,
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
            bed.probe(&primary).await.replicas == [at.as_str()]
        })
        .await;
        let p = bed.probe(&primary).await;
        let r = bed.probe(&replica).await;
        assert_eq!((p.role, p.link_up, p.detail), (Some(NodeRole::Primary), None, None));
        assert_eq!((r.role, r.link_up, r.detail), (Some(NodeRole::Replica), Some(true), None));
        assert_eq!(
            p.position.as_ref().map(|p| &p.history),
            r.position.as_ref().map(|p| &p.history)
        );

        bed.stop(&primary).await;
        eventually("the replica notices", || async {
            bed.probe(&replica).await.link_up == Some(false)
        })
        .await;
        let alone = bed.probe(&replica).await;
        assert_eq!(
            (alone.state, bed.probe(&primary).await.state),
            (EngineState::Ready, EngineState::Stopped)
        );
        assert!(alone.detail.unwrap().contains("disconnected from the primary"));
        bed.engine.server().unwrap().bootstrap(&primary).await.unwrap();
        bed.start(&primary).await;
        assert_eq!(
            run::<String>(&primary, "GET greeting").await,
            "hello",
            "a second bootstrap changes nothing"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_under_writes_loses_nothing_and_copies_nothing_anew() {
    for bed in beds().await {
        let old = bed.primary("hand-over").await;
        let new = bed.replica(&old, 2).await;
        let other = bed.replica(&old, 3).await;
        run::<()>(&old, "SET first 1").await;
        let mut writers = vec![];
        let next = Arc::new(AtomicU64::new(0));
        for _ in 0..4 {
            let mut link = client(&old).await;
            let next = next.clone();
            writers.push(tokio::spawn(async move {
                let mut acknowledged = vec![];
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    match try_run::<()>(&mut link, &format!("SET n:{n} {n}")).await {
                        Ok(()) => acknowledged.push(n),
                        Err(e) => return (acknowledged, e.to_string()),
                    }
                }
            }));
        }
        eventually("writes happen", || async { next.load(Ordering::Relaxed) > 300 }).await;
        let full = info(&new, "sync_full").await;
        let started = Instant::now();
        let stopped = bed.failover().stop_writes(&old).await.unwrap();
        assert!(!stopped.stopped);
        let position = bed.failover().position(&old).await.unwrap();
        assert!(position.bytes_behind(&stopped.position) == Some(0), "{position:?} {stopped:?}");
        bed.failover()
            .wait_for_position(&new, &stopped.position, Duration::from_secs(5))
            .await
            .unwrap();
        bed.failover().promote(&new, &[upstream(&old), upstream(&other)]).await.unwrap();
        eprintln!("{}: writable again after {:?}", bed.engine.info().title, started.elapsed());
        // Lost replies: every verb once more.
        bed.failover()
            .wait_for_position(&new, &stopped.position, Duration::from_secs(5))
            .await
            .unwrap();
        bed.failover().promote(&new, &[upstream(&old), upstream(&other)]).await.unwrap();
        for node in [&other, &old] {
            bed.failover().follow(node, &upstream(&new)).await.unwrap();
            bed.failover().follow(node, &upstream(&new)).await.unwrap();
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
            eventually("it follows", || async { bed.probe(node).await.link_up == Some(true) })
                .await;
            eventually("new writes arrive", || async {
                run::<Option<String>>(node, "GET second").await.as_deref() == Some("2")
            })
            .await;
        }
        assert_eq!(info(&new, "sync_full").await, full, "nobody needed a copy of everything");
        assert!(info(&new, "sync_partial_ok").await.parse::<u32>().unwrap() >= 2);

        roles_outlive_restarts(&bed, &new, &old).await;
        assert_eq!(run::<u64>(&new, "GET second").await, 2);
        bed.engine.replicas().unwrap().remove_replica(&new, &upstream(&old)).await.unwrap();
    }
}

/// Also that of the promoted one, after a crash.
async fn roles_outlive_restarts(bed: &Bed, new: &Node, old: &Node) {
    bed.stop(old).await;
    // While the disk is busy a server keeps what it has to write for up to two seconds.
    eventually("the log is written", || async { info(new, "aof_buffer_length").await == "0" })
        .await;
    bed.runtime.kill(&instance(new)).await;
    bed.start(new).await;
    bed.start(old).await;
    assert_eq!(bed.probe(new).await.role, Some(NodeRole::Primary));
    assert_eq!(bed.probe(old).await.role, Some(NodeRole::Replica));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_writes_stay_stopped_until_somebody_resumes_them() {
    for bed in beds().await {
        let primary = bed.primary("pause").await;
        let replica = bed.replica(&primary, 2).await;
        bed.failover().stop_writes(&primary).await.unwrap();
        let mut link = client(&primary).await;
        let waiting = tokio::spawn(async move { try_run::<()>(&mut link, "SET waited 1").await });
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(!waiting.is_finished(), "writers wait");
        assert!(
            try_run::<()>(&mut client(&primary).await, "GET a").await.is_ok(),
            "readers do not"
        );
        bed.failover().stop_writes(&primary).await.unwrap();
        bed.failover().resume_writes(&primary).await.unwrap();
        bed.failover().resume_writes(&primary).await.unwrap();
        waiting.await.unwrap().expect("a writer that waited goes on");
        run::<()>(&primary, "SET a 1").await;

        assert_eq!(bed.failover().stop_writes(&replica).await.unwrap_err().code, "not_a_primary");
        let mut far = bed.failover().position(&primary).await.unwrap();
        far.bytes += 1_000_000;
        let late = bed
            .failover()
            .wait_for_position(&replica, &far, Duration::from_millis(50))
            .await
            .unwrap_err();
        assert!(late.kind == ErrorKind::TimedOut, "{late}");
        assert!(late.message.contains("bytes"), "{late}");
        far.history = "f".repeat(40);
        assert_eq!(
            bed.failover()
                .wait_for_position(&replica, &far, Duration::from_secs(5))
                .await
                .unwrap_err()
                .code,
            "other_history"
        );

        // A stopped node learns its role for its next start.
        bed.stop(&primary).await;
        bed.failover().promote(&replica, &[]).await.unwrap();
        bed.failover().follow(&primary, &upstream(&replica)).await.unwrap();
        bed.start(&primary).await;
        assert_eq!(bed.probe(&primary).await.role, Some(NodeRole::Replica));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_lost_its_data_does_not_come_up_empty() {
    for bed in beds().await {
        let primary = bed.primary("lost").await;
        let replica = bed.replica(&primary, 2).await;
        run::<()>(&primary, "SET precious 1").await;
        eventually("the replica has it", || async { run::<u64>(&replica, "DBSIZE").await == 1 })
            .await;
        bed.runtime.kill(&instance(&primary)).await;
        std::fs::remove_dir_all(primary.paths.data.join("appendonlydir")).unwrap();
        let _ = std::fs::remove_file(primary.paths.data.join("dump.rdb"));
        bed.launch(&primary).await;
        eventually("it refuses", || async {
            bed.probe(&primary).await.state == EngineState::Crashed
        })
        .await;
        assert!(bed.probe(&primary).await.detail.unwrap().contains("does not start empty"));
        assert_eq!(run::<u64>(&replica, "DBSIZE").await, 1, "the replica keeps its data");
        bed.failover().promote(&replica, &[]).await.unwrap();
        assert_eq!(run::<u64>(&replica, "GET precious").await, 1);
    }
}
