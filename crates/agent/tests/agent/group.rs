//! Group backups: all members are captured at the same point in time.

use crate::{host::Host, restore::only_copy};
use mainstay_drivers::{engine::NodePlan, storage::StoredSnapshot};
use mainstay_model::{ClusterId, Error, Result};
use mainstay_rpc::verbs::*;
use std::time::Duration;

/// Creates a primary of each engine, each in its own cluster and with one row.
async fn create_primaries(host: &Host) -> [NodePlan; 2] {
    let mut plans = [
        host.world.plan("memo", &host.cluster, 1),
        host.world.plan("ledger", &ClusterId::new(), 2),
    ];
    for plan in &mut plans {
        plan.cluster_name = mainstay_model::ClusterName::parse(if plan.engine == "memo" {
            "shop"
        } else {
            "store"
        })
        .unwrap();
        host.perform(PrepareNode { plan: plan.clone() }).await.unwrap();
        host.perform(BootstrapNode { plan: plan.clone() }).await.unwrap();
        host.world.engine(&plan.engine).write(&plan.id, "a").unwrap();
    }
    plans
}

fn member_capture(host: &Host, plan: &NodePlan) -> CaptureBackup {
    let barrier =
        Some(GroupBarrier { id: "gb_1".into(), members: 2, gather_ms: 2_000, hold_ms: 10_000 });
    let repositories = vec![host.world.repository(&plan.cluster)];
    CaptureBackup {
        provenance: None,
        plan: plan.clone(),
        repositories,
        label: host.world.label(&plan.cluster),
        barrier,
        base: None,
        lag_limits: None,
        expected: vec![],
        shards: Default::default(),
        cold: None,
    }
}

async fn capture(host: &Host, operation: &str, verb: &CaptureBackup) -> Result<StoredSnapshot> {
    only_copy(host.client().perform(operation, 1, verb, |_| {}).await?)
}

async fn capture_both(
    host: &Host,
    verbs: &[CaptureBackup; 2],
) -> [Result<StoredSnapshot, Error>; 2] {
    let (first, second) =
        tokio::join!(capture(host, "op_1", &verbs[0]), capture(host, "op_2", &verbs[1]));
    [first, second]
}

/// Asserts that the nodes take writes long before a hold would end by itself. It has to wait, as a
/// member learns of another's failure while the holds are being released.
fn assert_takes_writes(host: &Host, plans: &[NodePlan; 2]) {
    for plan in plans {
        let write = || host.world.engine(&plan.engine).write(&plan.id, "after");
        mainstay_testkit::wait::until_within(
            Duration::from_secs(2),
            &format!("{} takes writes", plan.name),
            write,
        );
    }
}

fn published_count(host: &Host) -> usize {
    host.world.snapshot().repositories.values().map(Vec::len).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_meet_and_writes_go_on() {
    let host = Host::new().await;
    let plans = create_primaries(&host).await;
    let verbs = [member_capture(&host, &plans[0]), member_capture(&host, &plans[1])];
    for result in capture_both(&host, &verbs).await {
        assert_eq!(result.unwrap().facts.exact["rows"], 1);
    }
    assert_eq!(host.world.faults.visits("engine.confirm"), 2);
    assert_takes_writes(&host, &plans);
    // A repeated call returns the same results without a new barrier.
    for result in capture_both(&host, &verbs).await {
        assert_eq!(result.unwrap().facts.exact["rows"], 1);
    }
    assert_eq!(host.world.faults.visits("engine.hold"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn when_one_fails_none_is_published_and_no_write_waits() {
    for point in ["engine.capture", "source.next", "engine.hold", "engine.confirm", "source.finish"]
    {
        let host = Host::new().await;
        let plans = create_primaries(&host).await;
        let verbs = [member_capture(&host, &plans[0]), member_capture(&host, &plans[1])];
        host.world.faults.fail(point, 1, Error::failed("fault".into(), "a fault"));
        let results = capture_both(&host, &verbs).await;
        let failed = results.iter().filter(|r| r.is_err()).count();
        // A source that fails after its point in time was confirmed fails only its own backup.
        let expected = if point == "source.finish" { 1..=2 } else { 2..=2 };
        assert!(expected.contains(&failed), "{point}: {results:?}");
        assert_eq!(published_count(&host), 2 - failed, "{point}");
        assert_takes_writes(&host, &plans);
        if failed == 2 {
            // The next attempt uses a new barrier.
            for result in capture_both(&host, &verbs).await {
                assert_eq!(
                    result.unwrap_or_else(|e| panic!("{point}: {e:?}")).facts.exact["rows"],
                    2
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_dies_at_the_meeting_leaves_nothing_held() {
    for point in ["engine.hold", "engine.confirm", "engine.release"] {
        let mut host = Host::new().await;
        let plans = create_primaries(&host).await;
        let verbs = [member_capture(&host, &plans[0]), member_capture(&host, &plans[1])];
        host.world.faults.hold(point);
        tokio::select! {
            _ = capture_both(&host, &verbs) => panic!("{point} was not visited"),
            () = host.world.faults.reached(point) => {}
        }
        host.kill().await;
        host.world.faults.clear();
        assert_takes_writes(&host, &plans);
        host.start().await.unwrap();
        for result in capture_both(&host, &verbs).await {
            result.unwrap_or_else(|e| panic!("{point}: {e:?}"));
        }
        assert_eq!(published_count(&host), 2);
    }
}
