//! Tests planned switchovers under write load, their cancellation, and that diverged histories are
//! told apart.

use crate::conformance::{fixture::*, load::Load};
use mainstay_drivers::{engine::Node, runtime::StopMode};
use mainstay_model::Secret;
use std::time::{Duration, Instant};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// Performs the steps of a planned switchover. The caller redirects the writers.
pub async fn hand_over(fixture: &Fixture, old: &Node, new: &Node, others: &[&Node]) {
    let failover = fixture.failover();
    let stopped = failover.stop_writes(old).await.unwrap();
    if stopped.stopped {
        assert_eq!(failover.position(old).await.unwrap(), stopped.position);
    }
    failover.wait_for_position(new, &stopped.position, CATCH_UP_TIMEOUT).await.unwrap();
    let replicas: Vec<_> =
        std::iter::once(old).chain(others.iter().copied()).map(as_peer).collect();
    for _ in 0..2 {
        failover.promote(new, &replicas).await.unwrap();
    }
    // The step may run again after the promotion, when its reply was lost.
    failover.wait_for_position(new, &stopped.position, CATCH_UP_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_under_writes_loses_nothing() {
    on_newest(async |fixture| {
        let first = fixture.primary("handed").await;
        let second = fixture.replica(&first, 2).await;
        let third = fixture.replica(&first, 3).await;
        let load = Load::start(fixture, &first, 4).await;
        load.wait_for_writes(100).await;
        let history = fixture.observe(&first).await.position.unwrap().history;
        let mut reader = fixture.client(&second).await;

        let started = Instant::now();
        hand_over(fixture, &first, &second, &[&third]).await;
        // A session from its time as a replica is ended, or writes like any other.
        let promoted = fixture.observe(&second).await.position.unwrap().history;
        let _ = reader.write(888_888).await;
        assert_eq!(fixture.observe(&second).await.position.unwrap().history, promoted);
        load.redirect_to(&second);
        load.wait_for_writes(1).await;
        eprintln!("{}: writes again after {:?}", fixture.engine.info().title, started.elapsed());
        for _ in 0..2 {
            fixture.follow(&third, &second).await;
            fixture.follow(&first, &second).await;
        }
        let copies = fixture.admin(&second).await.full_sync_count().await.unwrap();
        assert!(copies.is_none_or(|n| n == 0), "data was copied anew: {copies:?}");
        load.wait_for_writes(50).await;

        // And back again, while they go on writing.
        hand_over(fixture, &second, &first, &[&third]).await;
        load.redirect_to(&first);
        fixture.follow(&third, &first).await;
        fixture.follow(&second, &first).await;
        load.wait_for_writes(50).await;
        let acknowledged = load.finish().await;
        let stored_numbers = fixture.numbers(&first).await;
        let lost: Vec<_> = acknowledged.difference(&stored_numbers).collect();
        assert!(lost.is_empty(), "acknowledged and gone: {lost:?}");
        for replica in [&second, &third] {
            fixture.wait_for_same_numbers(replica, &first).await;
        }
        let now = fixture.observe(&first).await;
        assert_eq!(now.replicas.len(), 2, "{now:?}");
        assert_ne!(now.position.unwrap().history, history);
        for node in [&first, &second, &third] {
            fixture.restart(node).await;
        }
        fixture.wait_for(&first, &served_instance(&first), is_primary).await;
        for replica in [&second, &third] {
            fixture.wait_for(replica, &served_instance(replica), is_caught_up).await;
            assert!(fixture.client(replica).await.write(999_999).await.is_err());
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_that_is_given_up_leaves_the_primary_as_it_was() {
    on_newest(async |fixture| {
        let primary = fixture.primary("kept").await;
        let replica = fixture.replica(&primary, 2).await;
        let load = Load::start(fixture, &primary, 2).await;
        load.wait_for_writes(20).await;
        let failover = fixture.failover();
        let stopped = failover.stop_writes(&primary).await.unwrap();
        // Replies that were under way arrive.
        tokio::time::sleep(Duration::from_millis(100)).await;
        let before = load.acknowledged();
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(
            load.acknowledged().len(),
            before.len(),
            "a write was acknowledged after writes were stopped"
        );
        failover
            .wait_for_position(&replica, &stopped.position, Duration::from_secs(20))
            .await
            .unwrap();
        let stored_numbers = fixture.numbers(&replica).await;
        let lost: Vec<_> = before.difference(&stored_numbers).collect();
        assert!(lost.is_empty(), "acknowledged, and not in the position that was named: {lost:?}");
        assert_eq!(
            failover.stop_writes(&primary).await.unwrap().position,
            stopped.position,
            "twice is once"
        );
        // A position that nobody has yet is waited for, and then named.
        let mut beyond = stopped.position.clone();
        beyond.bytes += 12_345_678;
        let e = expect_error(
            failover.wait_for_position(&replica, &beyond, Duration::from_millis(50)).await,
            "waiting for what is not there",
        );
        assert!(e.is_transient(), "{e:?}");
        assert!(e.message.contains("bytes"), "{e:?}");

        fixture.start_until(&primary, is_ready).await;
        failover.resume_writes(&primary).await.unwrap();
        failover.resume_writes(&primary).await.unwrap();
        load.wait_for_writes(20).await;
        fixture.wait_for(&replica, &served_instance(&replica), is_caught_up).await;
        let acknowledged = load.finish().await;
        assert!(fixture.numbers(&primary).await.is_superset(&acknowledged));
        fixture.wait_for_same_numbers(&replica, &primary).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_history_is_told_apart() {
    on_newest(async |fixture| {
        let old = fixture.primary("apart").await;
        let new = fixture.replica(&old, 2).await;
        let mut client = fixture.client(&old).await;
        client.set_up().await.unwrap();
        client.write(1).await.unwrap();
        fixture.wait_for_same_numbers(&new, &old).await;
        let failover = fixture.failover();
        failover.promote(&new, &[as_peer(&old)]).await.unwrap();
        // Both take writes now, and neither knows the other's.
        for n in 100..120 {
            client.write(n).await.unwrap();
        }
        fixture.client(&new).await.write(2).await.unwrap();
        eventually("both have moved on", async || {
            let a = fixture.observe(&old).await.position.unwrap();
            let b = fixture.observe(&new).await.position.unwrap();
            a.history != b.history && b.bytes_behind(&a).is_none() && a.bytes_behind(&b).is_none()
        })
        .await;
        let lost = failover.position(&old).await.unwrap();
        expect_error(
            failover.wait_for_position(&new, &lost, Duration::from_millis(100)).await,
            "a position of another history",
        );

        // As a replica of the new primary, the old one discards its own writes or does not connect.
        // It never shows a mixture.
        let own = fixture.numbers(&old).await;
        fixture.stop(&old).await;
        if failover.follow(&old, &as_peer(&new)).await.is_ok() {
            fixture.launch(&old, &served_instance(&old), None).await;
            for _ in 0..40 {
                // Where the histories diverge, the link is up only for a moment.
                if is_replicating(&fixture.observe(&old).await)
                    && let Ok(observed) = fixture.client(&old).await.numbers().await
                {
                    assert!(observed == own || observed == [1, 2].into(), "{observed:?}");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        // After a new full copy, the old primary is a replica like any other.
        fixture.runtime.stop(&served_instance(&old), StopMode::Graceful).await.unwrap();
        std::fs::rename(&old.paths.data, old.paths.root.join("aside")).unwrap();
        fixture.join(&old, &new).await;
        fixture.wait_for_same_numbers(&old, &new).await;
        assert_eq!(fixture.numbers(&old).await, [1, 2].into());
    })
    .await;
}

/// PostgreSQL reports no error of its own for that, and such a replica fails at its next start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_past_the_promotion_says_that_it_cannot_follow() {
    on_newest(async |fixture| {
        if fixture.engine.info().name != "postgres" {
            return;
        }
        let old = fixture.primary("passed").await;
        let new = fixture.replica(&old, 2).await;
        let other = fixture.replica(&old, 3).await;
        let mut client = fixture.client(&old).await;
        client.set_up().await.unwrap();
        fixture.failover().promote(&new, &[as_peer(&other)]).await.unwrap();
        client.write(1).await.unwrap();
        fixture.wait_for_same_numbers(&other, &old).await;
        assert_eq!(fixture.observe(&other).await.apply_error, None);
        fixture.failover().follow(&other, &as_peer(&new)).await.unwrap();
        let instance = served_instance(&other);
        let seen = fixture.wait_for(&other, &instance, |seen| seen.apply_error.is_some()).await;
        assert_eq!(seen.link_up, Some(false));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hand_over_that_breaks_off_leaves_one_primary() {
    on_every_edition(async |fixture| {
        let old = fixture.primary("broken").await;
        let new = fixture.replica(&old, 2).await;
        fixture.client(&old).await.set_up().await.unwrap();
        let failover = fixture.failover();
        let stopped = failover.stop_writes(&old).await.unwrap();
        if stopped.stopped {
            // Such a primary starts only after it was told to follow.
            return;
        }
        failover.wait_for_position(&new, &stopped.position, CATCH_UP_TIMEOUT).await.unwrap();
        failover.promote(&new, &[as_peer(&old)]).await.unwrap();
        // Some servers are made writable in the last step, which may not have happened.
        if fixture.admin(&new).await.run("SET GLOBAL read_only = ON").await.is_ok() {
            failover.promote(&new, &[as_peer(&old)]).await.unwrap();
        }
        fixture.client(&new).await.write(1).await.unwrap();
        failover.resume_writes(&old).await.unwrap();
        fixture.client(&old).await.write(100).await.unwrap();

        // The old primary restarts while the new one is down, so it cannot compare their histories.
        fixture.stop(&new).await;
        let followed = failover.follow(&old, &as_peer(&new)).await;
        fixture.stop(&old).await;
        fixture.launch(&old, &served_instance(&old), None).await;
        // A replica of the Redis family answers, but is never ready without its primary.
        if fixture
            .try_wait_for(&old, &served_instance(&old), |observed| {
                is_ready(observed) || observed.link_up == Some(false)
            })
            .await
            .is_ok()
            && let Ok(mut client) = fixture.profile.login(&old, &old.plan.accounts.user).await
        {
            assert!(client.write(2).await.is_err(), "there are two primaries: {followed:?}");
        }
        assert_no_mixture_with_another_password(fixture, &old, &new).await;
    })
    .await;
}

/// Checks that the histories do not mix if the old primary has a write that the new one lacks, and
/// gets another replication password.
async fn assert_no_mixture_with_another_password(fixture: &Fixture, old: &Node, new: &Node) {
    fixture.start(new).await;
    for node in [new, old] {
        let mut node = node.clone();
        node.plan.accounts.replication = Secret::new("another");
        if let Err(e) = fixture.account_manager().ensure(&node).await {
            eprintln!("{}: {e}", node.plan.name);
        }
    }
    for _ in 0..40 {
        if let Ok(mut client) = fixture.profile.login(old, &old.plan.accounts.user).await
            && let Ok(observed) = client.numbers().await
        {
            assert_ne!(observed, [1, 100].into(), "two histories became one");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
