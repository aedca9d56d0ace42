//! Tests the temporary instance of a restore test: assertion queries, the engine's own checks, and
//! network isolation.

use crate::conformance::fixture::*;
use mainstay_drivers::{
    engine::{MAX_RESULT_BYTES, Node},
    runtime::{InstanceId, StopMode},
};
use mainstay_model::ErrorKind;
use std::{net::TcpListener, time::Duration};

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);

async fn run_query(
    fixture: &Fixture,
    node: &Node,
    question: &str,
) -> mainstay_model::Result<String> {
    fixture
        .engine
        .capabilities()
        .assertion_queries
        .expect("every engine here can be asked")
        .run_query(node, question, QUERY_TIMEOUT)
        .await
}

/// Checks the assertion queries, which behave the same on a served node and on an isolated one.
async fn assert_queries(fixture: &Fixture, node: &Node) {
    for (question, answer) in fixture.profile.queries {
        assert_eq!(run_query(fixture, node, question).await.as_deref(), Ok(*answer), "{question}");
    }
    for question in fixture.profile.refused_queries {
        let e = run_query(fixture, node, question).await.expect_err(question);
        assert!(matches!(e.kind, ErrorKind::Failed | ErrorKind::Invalid), "{question}: {e:?}");
        assert!(!e.message.is_empty(), "{question}");
        assert!(e.message.len() < MAX_RESULT_BYTES, "{question}");
    }
    for (question, answer) in fixture.profile.queries {
        assert_eq!(
            run_query(fixture, node, question).await.as_deref(),
            Ok(*answer),
            "{question}, after all that"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn questions_are_answered_and_change_nothing() {
    on_all_engines(Range::All, async |fixture| {
        let node = fixture.primary("asked").await;
        let mut client = fixture.client(&node).await;
        client.set_up().await.unwrap();
        for n in 1..=3 {
            client.write(n).await.unwrap();
        }
        assert_queries(fixture, &node).await;
        let stored = fixture.backup(&node).await;
        let (isolated, instance) = start_isolated(fixture, &node, &stored.snapshot).await;
        assert_queries(fixture, &isolated).await;
        let proof = fixture.backups().run_test_checks(&isolated, &stored.facts).await.unwrap();
        assert!(!proof.is_empty(), "{proof:?}");
        assert!(proof.iter().all(|c| !c.failed()), "{proof:?}");
        let log = fixture.runtime.logs(&instance, 10_000).await.unwrap();
        let alarms: Vec<_> =
            log.iter().filter(|line| fixture.backups().is_damage_report(line)).collect();
        assert!(!log.is_empty(), "{alarms:?}");
        assert!(alarms.is_empty(), "{alarms:?}");
        assert_offline(fixture, &isolated, &instance).await;
        fixture.runtime.stop(&instance, StopMode::Kill).await.unwrap();
        fixture.runtime.remove(&instance).await.unwrap();
    })
    .await;
}

/// Restores a backup beside the node, starts it as an isolated instance, and checks it like every
/// restore.
async fn start_isolated(fixture: &Fixture, node: &Node, snapshot: &str) -> (Node, InstanceId) {
    let isolated = fixture.isolated_node(node, "drill").await;
    let metadata = fixture.fetch(&isolated, snapshot).await.unwrap();
    fixture.backups().prepare_restore(&isolated, &metadata).await.unwrap();
    let instance = InstanceId(format!("{}.drill", node.plan.id));
    fixture.launch(&isolated, &instance, Some(0)).await;
    fixture.wait_for(&isolated, &instance, is_ready).await;
    let checks = fixture.backups().check_restore(&isolated, &metadata).await.unwrap();
    assert!(checks.iter().all(|c| c.ok), "{checks:?}");
    (isolated, instance)
}

/// Checks that even the administrator cannot make the isolated instance connect to another server.
async fn assert_offline(fixture: &Fixture, isolated: &Node, instance: &InstanceId) {
    if !rustix::process::geteuid().is_root() {
        return skipped("a network of its own for a throw-away instance: that needs root");
    }
    assert!(fixture.runtime.inspect(instance).await.unwrap().is_offline);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    if (fixture.profile.outbound_statements)(1).is_empty() {
        return;
    }
    let mut node = isolated.clone();
    node.plan.port = 1;
    let mut admin = fixture.admin(&node).await;
    for statement in (fixture.profile.outbound_statements)(listener.local_addr().unwrap().port()) {
        // A failure proves little. The proof is that no connection arrives.
        if let Err(e) = admin.run(&statement).await {
            eprintln!("{statement}: {e}");
        }
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(listener.accept().is_err(), "it called out");
}
