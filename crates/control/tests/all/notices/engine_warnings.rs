//! A warning of an engine reaches the status and the alerts, and blocks no work.

use crate::notices::health::ShiftedClock;
use mainstay_control::requests::clusters;
use mainstay_model::{alert::AlertKind, cluster::ClusterStatus, node::NodeObservation};
use mainstay_store as store;
use mainstay_testkit::{
    eventually,
    fake_engine::{health::TOO_FEW_COPIES, voters::VOTES},
};
use mainstay_world::{World, test_actor};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

#[tokio::test]
async fn missing_copies_degrade_a_cluster_of_primaries_and_block_nothing() {
    for votes in [false, true] {
        let world = World::new().await.unwrap();
        let clock = Arc::new(ShiftedClock::default());
        world.set_clock(clock.clone());
        world.fakes.faults.switch(VOTES, votes);
        world.fakes.faults.switch(TOO_FEW_COPIES, true);
        world.clients.set_idle(true);
        let control = world.start_control().await.unwrap();
        let app = &control.app;
        control.multi_primary.store(true, Ordering::Relaxed);
        let shop = control.deploy("shop", "memo", 2).await.unwrap();
        control.back_up(&shop).await.unwrap();
        control
            .await_success(&clusters::restart(app, &test_actor(), &shop).await.unwrap())
            .await
            .unwrap();

        let view = eventually("the status has the warning", async || {
            mainstay_control::tasks::monitoring::observe::all(app).await.unwrap();
            let view = clusters::show(app, &shop).await.unwrap();
            (view.is_operational && view.status == ClusterStatus::Degraded).then_some(view)
        })
        .await;
        assert_eq!(view.status_reason.as_deref(), Some("the queue orders has one copy"));

        for _ in 0..4 {
            clock.0.fetch_add(45, Ordering::SeqCst);
            for node in &view.nodes {
                let seen = NodeObservation { at: app.now(), ..node.observed.clone() };
                app.probes.record(node.node.id.clone(), seen, Instant::now());
            }
            control.run_task("health").await.unwrap();
        }
        let open = store::alerts::all_open(&mut app.store.read().await.unwrap()).await.unwrap();
        let sentences: Vec<&str> = open
            .iter()
            .filter(|alert| alert.condition.kind == AlertKind::TooFewCopies)
            .map(|alert| alert.condition.sentence.as_str())
            .collect();
        assert_eq!(sentences, ["in cluster shop, the queue orders has one copy"]);
        control.close().await;
    }
}
