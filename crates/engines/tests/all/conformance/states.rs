//! Tests the probe's result in each state of an instance, and that it reports nothing that it has
//! not observed.

use crate::conformance::fixture::*;
use mainstay_drivers::engine::Node;
use mainstay_model::node::{EngineState, NodeObservation, NodeRole};
use rustix::process::Signal;
use std::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_tells_every_state_apart() {
    on_newest(async |fixture| {
        let node = fixture.node("states");
        fixture.create_dirs(&node).await;
        fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
        assert_only_state(&fixture.observe(&node).await, EngineState::Stopped);
        assert_starts(fixture, &node).await;
        fixture.account_manager().ensure(&node).await.unwrap();

        let observed = fixture.observe(&node).await;
        assert_eq!(
            (observed.state, observed.role, observed.link_up),
            (EngineState::Ready, Some(NodeRole::Primary), None)
        );
        assert!(observed.replicas.is_empty(), "{observed:?}");
        assert!(observed.detail.is_none(), "{observed:?}");
        let two = [fixture.client(&node).await, fixture.client(&node).await];
        eventually("two clients are seen", async || {
            fixture.observe(&node).await.connections == Some(2)
        })
        .await;
        drop(two);
        assert_position_advances(fixture, &node).await;

        assert_frozen_is_unknown(fixture, &node).await;
        assert_crashes_are_handled(fixture, &node).await;
        fixture.stop(&node).await;
        assert_only_state(&fixture.observe(&node).await, EngineState::Stopped);
    })
    .await;
}

/// Starts the node, and checks that it is reported as starting until it is ready.
async fn assert_starts(fixture: &Fixture, node: &Node) {
    fixture.launch(node, &served_instance(node), None).await;
    let started = Instant::now();
    loop {
        let observed = fixture.observe(node).await;
        if observed.state == EngineState::Ready {
            break;
        }
        assert_only_state(&observed, EngineState::Starting);
        assert!(
            started.elapsed() < fixture.engine.server().unwrap().service(node).ready_within,
            "{observed:?}"
        );
    }
    fixture.engine.after_start(node).await.unwrap();
}

async fn assert_position_advances(fixture: &Fixture, node: &Node) {
    let mut client = fixture.client(node).await;
    client.set_up().await.unwrap();
    client.fill(1).await.unwrap();
    let before = fixture.observe(node).await.position.expect("a primary knows its position");
    client.fill(1).await.unwrap();
    let after = fixture.observe(node).await.position.unwrap();
    assert_eq!((after.history == before.history, before.bytes_behind(&before)), (true, Some(0)));
    assert!(after.bytes >= before.bytes);
}

/// Checks that the state of a frozen process is unknown, and that a probe gets the reply of one
/// that is only slow.
async fn assert_frozen_is_unknown(fixture: &Fixture, node: &Node) {
    fixture.signal(node, Signal::STOP).await;
    let wake = async {
        let observed = [fixture.observe(node).await, fixture.observe(node).await];
        fixture.signal(node, Signal::CONT).await;
        observed
    };
    let (late, meanwhile) =
        tokio::join!(fixture.engine.probe(node, mainstay_model::Time::default()), wake);
    meanwhile.iter().for_each(|observed| assert_only_state(observed, EngineState::Unknown));
    assert!(is_primary(&late), "{late:?}");
}

/// Checks that the runtime restarts a crashed server, and that the crash is reported if it may not.
async fn assert_crashes_are_handled(fixture: &Fixture, node: &Node) {
    fixture.client(node).await.write(1).await.unwrap();
    tokio::time::sleep(DURABLE_AFTER).await;
    fixture.signal(node, Signal::KILL).await;
    eventually("it comes back by itself", async || is_primary(&fixture.observe(node).await)).await;
    assert_eq!(fixture.numbers(node).await.len(), 1);
    fixture.stop(node).await;

    fixture.launch(node, &served_instance(node), Some(0)).await;
    fixture.wait_for(node, &served_instance(node), is_ready).await;
    fixture.signal(node, Signal::KILL).await;
    eventually("the crash is seen", async || {
        fixture.observe(node).await.state == EngineState::Crashed
    })
    .await;
    let observed = fixture.observe(node).await;
    assert_only_state(&observed, EngineState::Crashed);
    assert!(observed.detail.is_some());
    fixture.stop(node).await;
    fixture.start_until(node, is_primary).await;
    assert_eq!(fixture.numbers(node).await.len(), 1);
}

fn assert_only_state(observed: &NodeObservation, state: EngineState) {
    assert_eq!(observed.state, state, "{observed:?}");
    assert!(observed.position.is_none(), "{observed:?}");
    assert!(observed.connections.is_none(), "{observed:?}");
    assert!(observed.link_up.is_none(), "{observed:?}");
    assert!(observed.replicas.is_empty(), "{observed:?}");
}
