//! Tests a planned switchover, then a change of passwords and the removal of a replica.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_hand_over_loses_nothing_and_everybody_follows() {
    let fixture = postgres_fixture().await;
    let started = Instant::now();
    let old = fixture.primary("hand-over").await;
    let failover = fixture.failover();
    let new = fixture.replica(&old, 2).await;
    eprintln!("primary and replica in {:?}", started.elapsed());
    let other = fixture.replica(&old, 3).await;
    client(&old)
        .await
        .batch_execute("CREATE TABLE t AS SELECT generate_series(1, 1000) n")
        .await
        .unwrap();
    eventually("the replicas stream", || async {
        let seen = fixture.probe(&new).await;
        seen.link_up == Some(true)
            && seen.lag_bytes == Some(0)
            && count(&new, "t").await == 1000
            && count(&other, "t").await == 1000
    })
    .await;
    let p = fixture.probe(&old).await;
    let r = fixture.probe(&new).await;
    assert_eq!(p.replicas, ["hand-over-2", "hand-over-3"]);
    assert_eq!(
        (
            r.role,
            r.lag_seconds,
            r.position.as_ref().unwrap().bytes_behind(p.position.as_ref().unwrap())
        ),
        (Some(NodeRole::Replica), Some(0.0), Some(0))
    );

    let started = Instant::now();
    let stopped = failover.stop_writes(&old).await.unwrap();
    assert!(stopped.stopped);
    assert_eq!(failover.position(&old).await.unwrap(), stopped.position);
    failover.wait_for_position(&new, &stopped.position, Duration::from_secs(5)).await.unwrap();
    failover.promote(&new, &[as_peer(&old), as_peer(&other)]).await.unwrap();
    eprintln!("handed over in {:?}", started.elapsed());
    failover.promote(&new, &[as_peer(&old), as_peer(&other)]).await.unwrap();
    failover.wait_for_position(&new, &stopped.position, Duration::ZERO).await.unwrap();
    assert_eq!(failover.follow(&new, &as_peer(&other)).await.unwrap_err().code, "running_primary");
    client(&new).await.batch_execute("INSERT INTO t VALUES (0)").await.unwrap();

    for _ in 0..2 {
        failover.follow(&other, &as_peer(&new)).await.unwrap();
        failover.follow(&old, &as_peer(&new)).await.unwrap();
    }
    fixture.start(&old).await;
    eprintln!("followed in {:?}", started.elapsed());
    eventually("all follow the new primary", || async {
        count(&old, "t").await == 1001 && count(&other, "t").await == 1001
    })
    .await;
    eprintln!("caught up in {:?}", started.elapsed());
    eventually("all are seen", || async {
        fixture.probe(&new).await.replicas == ["hand-over-1", "hand-over-3"]
    })
    .await;
    let p = fixture.probe(&new).await;
    let r = fixture.probe(&old).await;
    assert_eq!(r.position.unwrap().bytes_behind(&p.position.unwrap()), Some(0));
    let held: i64 = admin(&old)
        .await
        .query_one("SELECT count(*) FROM pg_replication_slots", &[])
        .await
        .unwrap()
        .get(0);
    assert_eq!(held, 0, "a replica holds no slots of others");

    // A rotated replication password reaches the replicas' files before it is needed.
    rotate_passwords_and_remove_replica(&fixture, &new, &old, &other).await;
}

async fn rotate_passwords_and_remove_replica(
    fixture: &Fixture,
    primary: &Node,
    remaining: &Node,
    leaving: &Node,
) {
    let before = client(leaving).await;
    let mut primary = primary.clone();
    let mut remaining = remaining.clone();
    for node in [&mut primary, &mut remaining] {
        node.plan.accounts.replication = Secret::new("another");
        node.plan.accounts.user.password = Secret::new("new-one");
    }
    fixture.engine.capabilities().accounts.unwrap().ensure(&primary).await.unwrap();
    eventually("the new password came with the log", || async {
        login(&remaining, "hand_over", "new-one", "hand_over").await.is_ok()
    })
    .await;
    fixture.engine.capabilities().accounts.unwrap().ensure(&remaining).await.unwrap();
    before.query_one("SELECT 1", &[]).await.expect("open sessions stay");
    fixture.stop(&remaining).await;
    fixture.start(&remaining).await;
    eventually("it streams with the new password", || async {
        fixture.probe(&remaining).await.link_up == Some(true)
    })
    .await;

    fixture.stop(leaving).await;
    for _ in 0..2 {
        fixture
            .engine
            .replicas()
            .unwrap()
            .remove_replica(&primary, &as_peer(leaving))
            .await
            .unwrap();
    }
    let slots = "SELECT string_agg(slot_name, ',') FROM pg_replication_slots";
    assert_eq!(
        admin(&primary).await.query_one(slots, &[]).await.unwrap().get::<_, &str>(0),
        "hand_over_1"
    );
}
