//! Tests replicas: seeding from an empty or a filled primary, lag and catch-up, disconnection, and
//! removal.

use crate::conformance::{fixture::*, load::Load};
use mainstay_model::node::{EngineState, NodeRole};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_join_empty_and_full_and_under_load_and_leave() {
    on_newest(async |fixture| {
        let primary = fixture.primary("joined").await;
        let first = fixture.replica(&primary, 2).await;
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.fill(8).await.unwrap();
        let load = Load::start(fixture, &primary, 2).await;
        load.wait_for_writes(20).await;
        let second = fixture.replica(&primary, 3).await;
        load.wait_for_writes(20).await;
        let written = load.finish().await;
        for replica in [&first, &second] {
            fixture.wait_for_same_numbers(replica, &primary).await;
            eventually("it is in step", async || {
                let p = fixture.observe(&primary).await.position;
                let r = fixture.observe(replica).await.position;
                p.zip(r).is_some_and(|(p, r)| r.bytes_behind(&p) == Some(0))
            })
            .await;
            let observed = fixture.observe(replica).await;
            assert_eq!(
                (observed.state, observed.role, observed.link_up, observed.detail),
                (EngineState::Ready, Some(NodeRole::Replica), Some(true), None)
            );
            assert!(observed.lag_bytes.is_none_or(|b| b == 0));
            // MySQL tells the time of the last transaction for a moment after it was applied.
            eventually("it is not late", async || {
                fixture.observe(replica).await.lag_seconds.is_none_or(|s| s < 1.0)
            })
            .await;
        }
        assert!(fixture.numbers(&primary).await.is_superset(&written));
        eventually("both are seen", async || fixture.observe(&primary).await.replicas.len() == 2)
            .await;

        // Remove the replica as the control plane does: first the node, then what it left on the
        // primary.
        fixture.stop(&second).await;
        for _ in 0..2 {
            fixture
                .engine
                .replicas()
                .unwrap()
                .remove_replica(&primary, &as_peer(&second))
                .await
                .unwrap();
        }
        eventually("the primary forgot it", async || {
            fixture.observe(&primary).await.replicas.len() == 1
        })
        .await;
        eventually("nothing of it is kept", async || {
            fixture.admin(&primary).await.replica_resources().await.unwrap().len() == 1
        })
        .await;
        // A node of the same name may come again.
        let again = fixture.replica(&primary, 3).await;
        fixture.wait_for_same_numbers(&again, &primary).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_is_cut_off_says_so_and_catches_up() {
    on_newest(async |fixture| {
        let primary = fixture.primary("cut").await;
        let replica = fixture.replica(&primary, 2).await;
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.write(1).await.unwrap();
        fixture.wait_for_same_numbers(&replica, &primary).await;

        // The replica is frozen while its primary continues.
        fixture.signal(&replica, rustix::process::Signal::STOP).await;
        let mut client = fixture.client(&primary).await;
        for n in 2..50 {
            client.write(n).await.expect("a primary does not wait for its replica");
        }
        fixture.signal(&replica, rustix::process::Signal::CONT).await;
        fixture.wait_for_same_numbers(&replica, &primary).await;

        // A stop is prepared, and then abandoned.
        fixture.engine.server().unwrap().before_stop(&primary).await.unwrap();
        fixture.start(&primary).await;
        fixture.client(&primary).await.write(50).await.expect("it serves again");
        fixture.wait_for_same_numbers(&replica, &primary).await;

        fixture.stop(&primary).await;
        eventually("it notices", async || fixture.observe(&replica).await.link_up == Some(false))
            .await;
        let alone = fixture.observe(&replica).await;
        assert_eq!(
            (alone.state, alone.role),
            (EngineState::Ready, Some(NodeRole::Replica)),
            "it has all data and may be promoted"
        );
        assert!(alone.detail.is_some());
        assert!(alone.lag_bytes.is_none());
        assert_eq!(fixture.numbers(&replica).await.len(), 50);
        let held = fixture.failover().position(&replica).await.unwrap();
        fixture.start_until(&primary, is_primary).await;
        fixture.wait_for(&replica, &served_instance(&replica), is_caught_up).await;
        fixture.failover().wait_for_position(&primary, &held, Duration::ZERO).await.ok();

        // The replica is down for a while, and comes back.
        fixture.stop(&replica).await;
        for n in 51..80 {
            fixture.client(&primary).await.write(n).await.unwrap();
        }
        fixture.start_until(&replica, is_caught_up).await;
        fixture.wait_for_same_numbers(&replica, &primary).await;
    })
    .await;
}
