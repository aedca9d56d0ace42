//! A rewind that fails, a full copy that fails after it, and the verification that follows one.

use crate::loops::{
    LEDGERS,
    nodes::{Rewind, force_promotion},
    scene::Story,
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
use mainstay_world::{Desk, World, cluster, test_actor, topology};
use std::path::PathBuf;

/// The file that gives the node a damaged page.
pub fn damaged_page(world: &World, node: &Node) -> PathBuf {
    world.outside.data_dir().join("nodes").join(node.id.as_str()).join("data").join(DAMAGED_PAGE)
}

/// `shop-1` is a rewound replica of `shop-2`, and is not verified.
async fn rewound() -> (World, Desk) {
    let world = World::new().await.unwrap();
    world.clients.stay_away(true);
    let desk = world.desk().await.unwrap();
    let story = Rewind(LEDGERS);
    story.prepare(&world, &desk).await.unwrap();
    desk.done(&story.submit(&desk.app).await.unwrap()).await.unwrap();
    (world, desk)
}

async fn node(desk: &Desk, index: usize) -> Node {
    topology(&desk.app, "shop").await.unwrap().nodes[index].clone()
}

/// The status of `shop-1` after one round of the verification.
async fn verify(desk: &Desk) -> NodeStatus {
    for task in ["observe", "verify_rewound"] {
        desk.run_task(task).await.unwrap();
    }
    let shop = cluster(&desk.app, "shop").await.unwrap();
    clusters::show(&desk.app, &shop).await.unwrap().nodes[0].status
}

async fn gets_reads(desk: &Desk) -> bool {
    let shop = topology(&desk.app, "shop").await.unwrap();
    let route = routes::route(&shop, &RoutingMode::ByRole { without: vec![] }, 0, 0);
    route.read_only.unwrap().target == RouteTarget::To(vec![shop.nodes[0].address.clone()])
}

#[tokio::test]
async fn a_rewound_node_is_not_used_until_it_is_verified() {
    let (world, desk) = rewound().await;
    let faults = &world.outside.faults;
    faults.fail("engine.rewind.scan", 1, Error::failed(ErrorCode::ToolFailed, "it broke"));
    assert_eq!(verify(&desk).await, NodeStatus::Verifying);
    assert!(node(&desk, 0).await.damage().is_none());
    assert!(!gets_reads(&desk).await);
    let shop = cluster(&desk.app, "shop").await.unwrap();
    assert_eq!(desk.back_up(&shop).await.unwrap().verification, Verification::Verified);
    let by = test_actor();
    let refused = nodes::promote(&desk.app, &by, &shop, "shop-1", true, Some("shop-1")).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::CandidateUnhealthy);

    desk.close().await;
    let desk = world.desk().await.unwrap();
    assert!(!node(&desk, 0).await.is_verified());
    assert_eq!(verify(&desk).await, NodeStatus::Running);
    assert!(gets_reads(&desk).await);
    desk.close().await;
}

#[tokio::test]
async fn a_damaged_page_leads_to_a_full_copy() {
    let (world, desk) = rewound().await;
    let page = damaged_page(&world, &node(&desk, 0).await);
    std::fs::write(&page, "").unwrap();
    assert_eq!(verify(&desk).await, NodeStatus::Failed);
    assert!(!gets_reads(&desk).await);
    desk.run_task("bring_back").await.unwrap();
    let active = OperationFilter { active_only: true, ..OperationFilter::default() };
    for operation in desk.app.runner.list(active, None, 50).await.unwrap().items {
        desk.done(&operation.id).await.unwrap();
    }
    assert!(!page.exists());
    assert!(node(&desk, 0).await.is_verified());
    assert!(gets_reads(&desk).await);
    desk.close().await;
}

#[tokio::test]
async fn what_is_copied_from_an_unverified_primary_is_marked() {
    let (_world, desk) = rewound().await;
    let app = &desk.app;
    desk.done(&force_promotion(app, "shop-1").await.unwrap()).await.unwrap();
    let shop = cluster(app, "shop").await.unwrap();
    assert_eq!(desk.back_up(&shop).await.unwrap().verification, Verification::Suspicious);
    let shop = cluster(app, "shop").await.unwrap();
    let resync = nodes::resync(app, &test_actor(), &shop, &[], Some("shop")).await.unwrap();
    desk.done(&resync).await.unwrap();
    assert!(!node(&desk, 1).await.is_verified());
    assert_eq!(verify(&desk).await, NodeStatus::Verifying);
    assert!(!node(&desk, 1).await.is_verified(), "it waits for its primary");

    desk.run_task("health").await.unwrap();
    assert_eq!(verify(&desk).await, NodeStatus::Verifying, "no node is left to compare it with");
    let open = store::alerts::all_open(&mut app.store.read().await.unwrap()).await.unwrap();
    let alert = open.iter().find(|alert| alert.condition.kind == AlertKind::DataUnverified);
    alerts::acknowledge(app, &test_actor(), alert.unwrap()).await.unwrap();
    assert_eq!(verify(&desk).await, NodeStatus::Running);
    desk.close().await;
}

/// The row lacks the mark as after a restore of Mainstay's own database.
#[tokio::test]
async fn the_mark_in_the_data_directory_outlasts_the_one_in_the_row() {
    let (world, desk) = rewound().await;
    let row = Node { unverified: None, ..node(&desk, 0).await };
    let mut tx = desk.app.store.begin_write().await.unwrap();
    store::nodes::update(&mut tx, &row).await.unwrap();
    store::commit(tx).await.unwrap();
    std::fs::write(damaged_page(&world, &row), "").unwrap();
    assert_eq!(verify(&desk).await, NodeStatus::Failed);
    desk.close().await;
}

#[tokio::test]
async fn a_failed_rewind_ends_in_a_copy_or_leaves_the_node_fenced() {
    for point in ["engine.rewind.examine", "runtime.put_dir", "engine.rewind.verify"] {
        for copy_fails in [false, true] {
            let world = World::new().await.unwrap();
            world.clients.stay_away(true);
            let desk = world.desk().await.unwrap();
            let story = Rewind(LEDGERS);
            story.prepare(&world, &desk).await.unwrap();
            let old =
                InstanceId(topology(&desk.app, "shop").await.unwrap().nodes[0].id.to_string());
            let faults = &world.outside.faults;
            let broken = || Error::failed(ErrorCode::ToolFailed, "it broke");
            faults.forget_visits();
            faults.fail(point, 1, broken());
            if copy_fails {
                faults.fail("engine.join.half", 1, broken());
                assert!(
                    desk.done(&story.submit(&desk.app).await.unwrap()).await.is_err(),
                    "{point}"
                );
                story.check(&world, &desk.app, false).await.unwrap();
                assert!(!world.outside.runtime.processes()[&old].runs(), "{point}");
                faults.forget_visits();
            }
            desk.done(&story.submit(&desk.app).await.unwrap()).await.unwrap();
            story.check(&world, &desk.app, true).await.unwrap();
            // Only files that were never changed are rewound at the second attempt.
            let is_rewound = copy_fails && point == "engine.rewind.examine";
            assert_eq!(faults.visits("engine.join") == 0, is_rewound, "{point}, {copy_fails}");
            desk.close().await;
        }
    }
}
