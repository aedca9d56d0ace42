//! Multi-primary clusters: the other modules' scenarios in this mode, and tests that are specific
//! to it.

use crate::loops::{
    THREE,
    auto_start::DiesAt,
    clusters::{Backups, Delete, State},
    restores::InPlace,
    scenario::Scenario,
};
use async_trait::async_trait;
use mainstay_api_types as dto;
use mainstay_control::{
    App,
    requests::{backups::pitr, clusters, nodes},
    tasks::{clusters::keep_running, monitoring::observe},
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{
    Error, ErrorCode, NodeId, OperationId, Result, backup::BackupKind, cluster::Cluster,
    node::NodeRole,
};
use mainstay_operations::{ExecutionStatus, OperationView, RunnerOptions};
use mainstay_testkit::fake_engine::voters::VOTES;
use mainstay_world::{
    Ack, ControlPlane, World, await_end, cluster, fast_retries, many_retries, test_actor, topology,
};
use std::sync::{Arc, atomic::Ordering};

/// The same scenario with nodes that all take writes.
#[derive(Clone)]
pub struct MultiPrimary<S>(S, bool);

#[async_trait(?Send)]
impl<S: Scenario> Scenario for MultiPrimary<S> {
    fn kind(&self) -> &'static str {
        self.0.kind()
    }
    async fn prepare(&self, world: &World, control: &ControlPlane) -> Result<()> {
        control.multi_primary.store(true, Ordering::Relaxed);
        world.fakes.faults.switch(VOTES, self.1);
        self.0.prepare(world, control).await
    }
    async fn submit(&self, app: &App) -> Result<OperationId> {
        self.0.submit(app).await
    }
    fn kept_backup_kind(&self) -> Option<BackupKind> {
        self.0.kept_backup_kind()
    }
    fn may_lose(&self, world: &World, ack: &Ack) -> bool {
        self.0.may_lose(world, ack)
    }
    async fn check(&self, world: &World, app: &App, succeeded: bool) -> Result<()> {
        self.0.check(world, app, succeeded).await
    }
}

/// The same scenario with nodes that vote.
pub fn voting<S: Scenario>(scenario: S) -> MultiPrimary<S> {
    MultiPrimary(scenario, true)
}

pub fn equals<S: Scenario>(scenario: S) -> MultiPrimary<S> {
    MultiPrimary(scenario, false)
}

struct Fixture {
    world: World,
    control: ControlPlane,
    shop: Cluster,
    nodes: Vec<NodeId>,
}

impl Fixture {
    async fn new() -> Fixture {
        Fixture::with_voting(false).await
    }

    async fn with_voting(votes: bool) -> Fixture {
        let world = World::new().await.unwrap();
        world.fakes.faults.switch(VOTES, votes);
        world.clients.set_idle(true);
        let control = world.start_control().await.unwrap();
        control.multi_primary.store(true, Ordering::Relaxed);
        let (shop, _) = THREE.open(&world, &control).await.unwrap();
        let nodes =
            topology(&control.app, "shop").await.unwrap().nodes.into_iter().map(|n| n.id).collect();
        Fixture { world, control, shop, nodes }
    }

    fn app(&self) -> &App {
        &self.control.app
    }

    fn rows(&self, node: usize) -> Vec<String> {
        self.world.fakes.memo.read(&self.nodes[node]).unwrap()
    }

    /// It crashes as often as it is started again.
    fn lose(&self, node: &NodeId) {
        let instance = InstanceId(node.to_string());
        while self.world.fakes.runtime.processes()[&instance].runs() {
            self.world.fakes.runtime.crash(&instance);
        }
    }

    async fn now(&self) -> Cluster {
        cluster(self.app(), "shop").await.unwrap()
    }

    /// Waits until no operation is working on the cluster.
    async fn settled(&self) -> Cluster {
        while let Some(holder) = self.app().runner.lock_holder(self.shop.id.as_str()).await.unwrap()
        {
            self.control.await_success(&holder.id).await.unwrap();
        }
        self.now().await
    }

    async fn assert_invariants(&self) {
        assert_eq!(self.world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    }
}

#[tokio::test]
async fn each_takes_writes_and_all_have_them() {
    let fixture = Fixture::new().await;
    for (n, node) in fixture.nodes.iter().enumerate() {
        fixture.world.fakes.memo.write(node, &format!("from {n}")).unwrap();
    }
    for node in 0..3 {
        assert_eq!(fixture.rows(node), ["a", "b", "from 0", "from 1", "from 2"]);
    }
    let view = clusters::show(fixture.app(), &fixture.shop).await.unwrap();
    assert!(
        view.nodes.iter().all(|n| n.role == NodeRole::Primary && n.observed.replicas.len() == 2),
        "{view:?}"
    );
    fixture.assert_invariants().await;
    fixture.control.close().await;
}

#[tokio::test]
async fn clients_go_to_another_node_at_once() {
    let fixture = Fixture::new().await;
    observe::all(fixture.app()).await.unwrap();
    let first = fixture.shop.primary.clone().unwrap();
    fixture.lose(&first);
    // Before anybody noticed: the endpoint knows the others.
    fixture.world.clients.set_idle(false);
    fixture.world.clients.run_round("a crash");
    assert_eq!(fixture.world.clients.acks(&fixture.shop.id).len(), 1);
    observe::all(fixture.app()).await.unwrap();
    fixture.control.run_task("fail_over").await.unwrap();
    let now = fixture.settled().await;
    assert_ne!(now.primary, Some(first));
    fixture.assert_invariants().await;
    fixture.control.close().await;
}

/// After a power failure the node that has most begins, wherever clients were sent before.
#[tokio::test]
async fn the_newest_data_starts_first() {
    let fixture = Fixture::new().await;
    let last = &fixture.nodes[2];
    for (n, node) in fixture.nodes.iter().enumerate() {
        fixture.world.fakes.memo.write(last, &format!("while {} run", 3 - n)).unwrap();
        if node != last {
            fixture.lose(node);
        }
    }
    fixture.world.fakes.runtime.reboot();
    observe::all(fixture.app()).await.unwrap();
    keep_running::once(fixture.app()).await.unwrap();
    fixture.settled().await;
    for node in 0..3 {
        assert_eq!(fixture.rows(node).last().map(String::as_str), Some("while 1 run"), "{node}");
    }
    fixture.assert_invariants().await;
    fixture.control.close().await;
}

#[tokio::test]
async fn a_node_that_cannot_be_asked_is_named() {
    let fixture = Fixture::new().await;
    fixture
        .control
        .await_success(&clusters::stop(fixture.app(), &test_actor(), &fixture.shop).await.unwrap())
        .await
        .unwrap();
    fixture.world.fakes.faults.fail(
        "engine.last_position",
        1,
        Error::failed(ErrorCode::Io, "its disk is missing"),
    );
    let id = clusters::start(fixture.app(), &test_actor(), &fixture.now().await).await.unwrap();
    let refused = fixture.control.await_success(&id).await.unwrap_err();
    assert!(refused.message.contains("its disk is missing"), "{refused}");
    assert!(refused.message.contains("shop-1"), "{refused}");
    let unasked =
        nodes::remove(fixture.app(), &test_actor(), &fixture.now().await, "shop-1", Some("shop-1"))
            .await
            .unwrap_err();
    assert_eq!(unasked.code, ErrorCode::CoverageUnknown);
    let how = nodes::Removal { confirm: Some("shop-1"), allow_data_loss: true, machines: None };
    let id = nodes::remove_with(fixture.app(), &test_actor(), &fixture.now().await, "shop-1", how)
        .await
        .unwrap();
    fixture.control.await_success(&id).await.unwrap();
    fixture
        .control
        .await_success(
            &clusters::start(fixture.app(), &test_actor(), &fixture.now().await).await.unwrap(),
        )
        .await
        .unwrap();
    assert_eq!(fixture.rows(1), fixture.rows(2));
    fixture.assert_invariants().await;
    fixture.control.close().await;
}

#[tokio::test]
async fn what_does_not_apply_says_what_to_do() {
    let fixture = Fixture::new().await;
    let refused = nodes::promote(
        fixture.app(),
        &test_actor(),
        &fixture.shop,
        "shop-2",
        false,
        Some("shop-2"),
    )
    .await
    .unwrap_err();
    assert!(refused.code == "multi_primary", "{refused}");
    assert!(refused.message.contains("`mainstay node remove shop NODE`"), "{refused}");
    let wanted = dto::SetPointInTime { on: true, ..dto::SetPointInTime::default() };
    assert_eq!(
        pitr::resolve_config(fixture.app(), &fixture.shop, &wanted).await.unwrap_err().code,
        "no_point_in_time"
    );
    let all = ["shop-1", "shop-2", "shop-3"].map(String::from);
    let refused = nodes::resync(fixture.app(), &test_actor(), &fixture.shop, &all, Some("shop"))
        .await
        .unwrap_err();
    assert_eq!(refused.code, "nothing_to_copy", "{refused}");
    // The one that clients are sent to may go as well.
    let id = nodes::remove(fixture.app(), &test_actor(), &fixture.shop, "shop-1", Some("shop-1"))
        .await
        .unwrap();
    fixture.control.await_success(&id).await.unwrap();
    assert_eq!(fixture.now().await.primary.as_ref(), Some(&fixture.nodes[1]));
    fixture.assert_invariants().await;
    fixture.control.close().await;
}

/// What is running may be a restore, which has the others copy the node that clients are sent to.
#[tokio::test]
async fn a_refused_request_sends_clients_nowhere_else() {
    let Fixture { world, control, shop, .. } = Fixture::new().await;
    control.close().await;
    let app = world.open(fast_retries()).await.unwrap();
    // It stays in the queue, as nobody works.
    clusters::restart(&app, &test_actor(), &shop).await.unwrap();
    for refused in [
        nodes::remove(&app, &test_actor(), &shop, "shop-1", Some("shop-1")).await,
        nodes::resync(&app, &test_actor(), &shop, &["shop-1".into()], Some("shop")).await,
    ] {
        assert_eq!(refused.unwrap_err().code, "operation_in_progress");
    }
    assert_eq!(cluster(&app, "shop").await.unwrap().primary, shop.primary);
}

/// All power goes in this step of the scenario's operation. Returns how that ends after the next
/// start.
async fn after_a_power_cut(
    world: &World,
    scenario: impl Scenario,
    step: &'static str,
) -> OperationView {
    let dies = RunnerOptions { faults: Arc::new(DiesAt(scenario.kind(), step)), ..fast_retries() };
    let control = world.start_control_with(dies).await.unwrap();
    let id = scenario.submit(&control.app).await.unwrap();
    control.app.runner.fatal_error().await;
    control.app.runner.stopped().await;
    world.kill_agent().await;
    world.fakes.runtime.reboot();
    world.start_agent().await.unwrap();
    let control = world.start_control_with(many_retries()).await.unwrap();
    tokio::spawn(keep_running::run(control.app.clone(), Default::default()));
    await_end(&control.app.runner, &id).await.unwrap()
}

/// The others have not copied the restored data yet, and their old data has more rows.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_outlives_a_power_cut() {
    for (votes, step) in [
        (false, "serve"),
        (false, "reseed"),
        (true, "swap"),
        (true, "start"),
        (true, "serve"),
        (true, "reseed"),
    ] {
        let Fixture { world, control, nodes, .. } = Fixture::with_voting(votes).await;
        control.close().await;
        let end = after_a_power_cut(&world, InPlace(THREE, "shop"), step).await;
        assert_eq!(end.status, ExecutionStatus::Succeeded, "{step}: {end:?}");
        for node in &nodes {
            assert_eq!(world.rows(node), ["a"], "{step}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_outlives_a_power_cut() {
    let Fixture { world, control, .. } = Fixture::new().await;
    control.close().await;
    let end =
        after_a_power_cut(&world, Delete(THREE, State::Running, Backups::Final), "final_backup")
            .await;
    assert_eq!(end.status, ExecutionStatus::Succeeded, "{end:?}");
}

/// One of two has no majority to remove the other, and a stopped cluster has none at all.
#[tokio::test]
async fn nodes_that_vote_leave_until_one_is_left() {
    let fixture = Fixture::with_voting(true).await;
    fixture
        .control
        .await_success(&clusters::stop(fixture.app(), &test_actor(), &fixture.shop).await.unwrap())
        .await
        .unwrap();
    let refused =
        nodes::remove(fixture.app(), &test_actor(), &fixture.now().await, "shop-1", Some("shop-1"))
            .await
            .unwrap_err();
    assert!(refused.message.contains("a majority of the nodes must run"), "{refused}");
    fixture
        .control
        .await_success(
            &clusters::start(fixture.app(), &test_actor(), &fixture.now().await).await.unwrap(),
        )
        .await
        .unwrap();
    for node in ["shop-1", "shop-3"] {
        fixture
            .control
            .await_success(
                &nodes::remove(
                    fixture.app(),
                    &test_actor(),
                    &fixture.now().await,
                    node,
                    Some(node),
                )
                .await
                .unwrap(),
            )
            .await
            .unwrap();
    }
    fixture.world.fakes.memo.write(&fixture.nodes[1], "alone").unwrap();
    fixture.assert_invariants().await;
    fixture.control.close().await;
}
