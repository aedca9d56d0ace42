//! A rewind that fails, a full copy that fails after it, and the verification that follows one.

use crate::loops::{
    LEDGERS,
    nodes::{Rewind, force_promotion},
    scenario::Scenario,
};
use mainstay_control::{
    requests::{clusters, monitoring::alerts, nodes},
    services::clusters::routes::{self, RoutingMode},
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    Error, ErrorCode,
    alert::AlertKind,
    backup::Verification,
    node::{Node, NodeStatus},
    route::RouteTarget,
};
use mainstay_operations::OperationFilter;
use mainstay_store as store;
use mainstay_testkit::fake_engine::failures::DAMAGED_PAGE;
use mainstay_world::{ControlPlane, World, call, cluster, test_actor, topology};
use std::path::PathBuf;

/// The file that gives the node a damaged page.
pub fn damaged_page(world: &World, node: &Node) -> PathBuf {
    world.fakes.data_dir().join("nodes").join(node.id.as_str()).join("data").join(DAMAGED_PAGE)
}

/// `shop-1` is a rewound replica of `shop-2`, and is not verified.
async fn rewound() -> (World, ControlPlane) {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let scenario = Rewind(LEDGERS);
    scenario.prepare(&world, &control).await.unwrap();
    control.await_success(&scenario.submit(&control.app).await.unwrap()).await.unwrap();
    (world, control)
}

async fn node(control: &ControlPlane, index: usize) -> Node {
    topology(&control.app, "shop").await.unwrap().nodes[index].clone()
}

/// The status of `shop-1` after one round of the verification.
async fn verify(control: &ControlPlane) -> NodeStatus {
    for task in ["observe", "verify_rewound"] {
        control.run_task(task).await.unwrap();
    }
    let shop = cluster(&control.app, "shop").await.unwrap();
    clusters::show(&control.app, &shop).await.unwrap().nodes[0].status
}

async fn gets_reads(control: &ControlPlane) -> bool {
    let shop = topology(&control.app, "shop").await.unwrap();
    let route = routes::build_route(&shop, &RoutingMode::ByRole { without: vec![] }, 0, 0);
    route.read_only.unwrap().target == RouteTarget::To(vec![shop.nodes[0].address.clone()])
}

#[tokio::test]
async fn a_rewound_node_is_not_used_until_it_is_verified() {
    let (world, control) = rewound().await;
    let faults = &world.fakes.faults;
    faults.fail("engine.rewind.scan", 1, Error::failed(ErrorCode::ToolFailed, "it broke"));
    assert_eq!(verify(&control).await, NodeStatus::Verifying);
    assert!(node(&control, 0).await.damage().is_none());
    assert!(!gets_reads(&control).await);
    let shop = cluster(&control.app, "shop").await.unwrap();
    assert_eq!(control.back_up(&shop).await.unwrap().verification, Verification::Verified);
    let by = test_actor();
    let refused = nodes::promote(&control.app, &by, &shop, "shop-1", true, Some("shop-1")).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::CandidateUnhealthy);

    control.close().await;
    let control = world.start_control().await.unwrap();
    assert!(!node(&control, 0).await.is_verified());
    assert_eq!(verify(&control).await, NodeStatus::Running);
    assert!(gets_reads(&control).await);
    control.close().await;
}

#[tokio::test]
async fn a_damaged_page_leads_to_a_full_copy() {
    let (world, control) = rewound().await;
    let page = damaged_page(&world, &node(&control, 0).await);
    std::fs::write(&page, "").unwrap();
    assert_eq!(verify(&control).await, NodeStatus::Failed);
    assert!(!gets_reads(&control).await);
    control.run_task("bring_back").await.unwrap();
    let active = OperationFilter { active_only: true, ..OperationFilter::default() };
    for operation in control.app.runner.list(active, None, 50).await.unwrap().items {
        control.await_success(&operation.id).await.unwrap();
    }
    assert!(!page.exists());
    assert!(node(&control, 0).await.is_verified());
    assert!(gets_reads(&control).await);
    control.close().await;
}

#[tokio::test]
async fn what_is_copied_from_an_unverified_primary_is_marked() {
    let (_world, control) = rewound().await;
    let app = &control.app;
    control.await_success(&force_promotion(app, "shop-1").await.unwrap()).await.unwrap();
    let shop = cluster(app, "shop").await.unwrap();
    assert_eq!(control.back_up(&shop).await.unwrap().verification, Verification::Suspicious);
    let shop = cluster(app, "shop").await.unwrap();
    let resync = nodes::resync(app, &test_actor(), &shop, &[], Some("shop")).await.unwrap();
    control.await_success(&resync).await.unwrap();
    assert!(!node(&control, 1).await.is_verified());
    assert_eq!(verify(&control).await, NodeStatus::Verifying);
    assert!(!node(&control, 1).await.is_verified(), "it waits for its primary");

    control.run_task("health").await.unwrap();
    assert_eq!(verify(&control).await, NodeStatus::Verifying, "no node is left to compare it with");
    let open = store::alerts::all_open(&mut app.store.read().await.unwrap()).await.unwrap();
    let alert = open.iter().find(|alert| alert.condition.kind == AlertKind::DataUnverified);
    alerts::acknowledge_alert(call(app).await.unwrap(), alert.unwrap().id.to_string())
        .await
        .unwrap();
    assert_eq!(verify(&control).await, NodeStatus::Running);
    control.close().await;
}

/// The row lacks the mark as after a restore of Mainstay's own database.
#[tokio::test]
async fn the_mark_in_the_data_directory_outlasts_the_one_in_the_row() {
    let (world, control) = rewound().await;
    let row = Node { unverified: None, ..node(&control, 0).await };
    let mut tx = control.app.store.begin_write().await.unwrap();
    store::nodes::update(&mut tx, &row).await.unwrap();
    store::commit(tx).await.unwrap();
    std::fs::write(damaged_page(&world, &row), "").unwrap();
    assert_eq!(verify(&control).await, NodeStatus::Failed);
    control.close().await;
}

#[tokio::test]
async fn a_failed_rewind_ends_in_a_copy_or_leaves_the_node_fenced() {
    for point in ["engine.rewind.examine", "runtime.put_dir", "engine.rewind.verify"] {
        for copy_fails in [false, true] {
            let world = World::new().await.unwrap();
            world.clients.set_idle(true);
            let control = world.start_control().await.unwrap();
            let scenario = Rewind(LEDGERS);
            scenario.prepare(&world, &control).await.unwrap();
            let old =
                InstanceId(topology(&control.app, "shop").await.unwrap().nodes[0].id.to_string());
            let faults = &world.fakes.faults;
            let broken = || Error::failed(ErrorCode::ToolFailed, "it broke");
            faults.forget_visits();
            faults.fail(point, 1, broken());
            if copy_fails {
                faults.fail("engine.join.half", 1, broken());
                assert!(
                    control
                        .await_success(&scenario.submit(&control.app).await.unwrap())
                        .await
                        .is_err(),
                    "{point}"
                );
                scenario.check(&world, &control.app, false).await.unwrap();
                assert!(!world.fakes.runtime.processes()[&old].runs(), "{point}");
                faults.forget_visits();
            }
            control.await_success(&scenario.submit(&control.app).await.unwrap()).await.unwrap();
            scenario.check(&world, &control.app, true).await.unwrap();
            // Only files that were never changed are rewound at the second attempt.
            let is_rewound = copy_fails && point == "engine.rewind.examine";
            assert_eq!(faults.visits("engine.join") == 0, is_rewound, "{point}, {copy_fails}");
            control.close().await;
        }
    }
}
