//! Tests the building blocks of group backups: pausing writes, and a backup whose consistency point
//! falls within the pause.

use crate::conformance::{fixture::*, load::Load};
use mainstay_drivers::{gate::CaptureGate, progress::Progress};
use mainstay_model::{Error, Result};
use std::{
    sync::{Arc, Condvar, Mutex},
    time::Duration,
};
use tokio::sync::Notify;

/// A timeout that no test here reaches.
const LONG: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_held_nothing_is_written_and_nobody_gets_an_error() {
    on_newest(async |fixture| {
        let Some(barrier) = fixture.engine.capabilities().write_barrier else { return };
        let primary = fixture.primary("held").await;
        let load = Load::start(fixture, &primary, 4).await;
        load.wait_for_writes(50).await;

        let mut held = barrier.hold_writes(&primary, LONG).await.unwrap();
        let found = fixture.numbers(&primary).await;
        assert!(
            found.is_superset(&load.acknowledged()),
            "readers go on and see all that was acknowledged"
        );
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(fixture.numbers(&primary).await, found);
        held.confirm().await.unwrap();
        let sent = load.next_number();
        held.release().await.unwrap();
        load.wait_for_writes(20).await;
        // The writers that waited got their replies: each number up to `sent` was acknowledged.
        let acknowledged = load.acknowledged();
        let lost: Vec<_> = (0..sent).filter(|n| !acknowledged.contains(n)).collect();
        assert!(lost.is_empty(), "a writer got an error: {lost:?}");

        load.finish().await;
        fixture.stop(&primary).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_that_nobody_releases_ends_by_itself() {
    on_newest(async |fixture| {
        let Some(barrier) = fixture.engine.capabilities().write_barrier else { return };
        let primary = fixture.primary("forgotten").await;
        let load = Load::start(fixture, &primary, 2).await;
        load.wait_for_writes(20).await;
        let mut held = barrier.hold_writes(&primary, Duration::from_millis(700)).await.unwrap();
        held.confirm().await.unwrap();
        load.wait_for_writes(20).await;
        assert_eq!(held.confirm().await.unwrap_err().code, "hold_lost");
        drop(held);
        // A new pause works after the expired one.
        let again = barrier.hold_writes(&primary, LONG).await.unwrap();
        again.release().await.unwrap();
        load.wait_for_writes(20).await;
        load.finish().await;
        fixture.stop(&primary).await;
    })
    .await;
}

/// A gate that tells the test when a capture has arrived and passed, and that the test opens.
#[derive(Default)]
struct TestGate {
    arrived: Notify,
    open: (Mutex<bool>, Condvar),
    passed: Notify,
}

impl TestGate {
    fn open(&self) {
        *self.open.0.lock().unwrap() = true;
        self.open.1.notify_all();
    }
}

impl CaptureGate for TestGate {
    fn wait_until_open(&self) -> Result<()> {
        self.arrived.notify_one();
        let (_open, waited) = self
            .open
            .1
            .wait_timeout_while(self.open.0.lock().unwrap(), LONG, |open| !*open)
            .unwrap();
        if waited.timed_out() { Err(Error::timed_out("nobody opened")) } else { Ok(()) }
    }
    fn report_point_fixed(&self) {
        self.passed.notify_one();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_captured_during_a_hold_is_what_was_there_then() {
    on_newest(async |fixture| {
        let Some(barrier) = fixture.engine.capabilities().write_barrier else { return };
        let primary = fixture.primary("met").await;
        let load = Load::start(fixture, &primary, 3).await;
        fixture.client(&primary).await.fill(8).await.unwrap();
        load.wait_for_writes(50).await;
        let gate = Arc::new(TestGate::default());
        let progress = Progress::default();
        let source = barrier.capture_at_gate(&primary, gate.clone(), &progress).await.unwrap();
        let meeting = async {
            gate.arrived.notified().await;
            // The capture has done everything before the gate while clients were writing.
            load.wait_for_writes(50).await;
            let mut held = barrier.hold_writes(&primary, LONG).await.unwrap();
            let found = fixture.numbers(&primary).await;
            gate.open();
            gate.passed.notified().await;
            held.confirm().await.unwrap();
            held.release().await.unwrap();
            load.wait_for_writes(50).await;
            found
        };
        let (stored, found) =
            tokio::join!(fixture.store_snapshot(&primary, source, &progress), meeting);
        let copy = fixture.restore_to_new_cluster("met-again", &stored.unwrap().snapshot).await;
        assert_eq!(fixture.numbers(&copy).await, found);
        load.finish().await;
        for node in [&copy, &primary] {
            fixture.stop(node).await;
        }
    })
    .await;
}
