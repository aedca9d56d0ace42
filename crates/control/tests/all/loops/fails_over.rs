//! Automatic failover when a primary crashes and does not start again: the promotion, its alerts,
//! and a kill in the middle.

use crate::loops::{auto_start::DiesAt, scenario::Shop};
use async_trait::async_trait;
use mainstay_control::{
    ops::nodes::promote::forced::ForcePromote,
    requests::{clusters, hosts::disk_use, nodes},
    tasks::monitoring::observe,
};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::{NodeId, OperationId, alert::AlertKind, cluster::Cluster};
use mainstay_operations::{
    FaultAction, FaultInjector, FaultPoint, FaultTiming, Operation, RunnerOptions,
};
use mainstay_rpc::verbs::RemoveNode;
use mainstay_store::{self as store, Paging, audit::AuditFilter};
use mainstay_world::{ControlPlane, World, await_end, call, cluster, fast_retries, test_actor};
use std::sync::Arc;
use tokio::sync::Semaphore;

struct Fixture {
    world: World,
    shop: Cluster,
}

impl Fixture {
    async fn new(engine: &'static str) -> Fixture {
        let world = World::new().await.unwrap();
        world.clients.set_idle(true);
        let control = world.start_control().await.unwrap();
        let (shop, _) = Shop { engine, replicas: 1 }.open(&world, &control).await.unwrap();
        world.clients.set_idle(false);
        control.close().await;
        Fixture { world, shop }
    }

    /// The primary answers, and then it crashes as often as it is started again.
    async fn lose_primary(&self, control: &ControlPlane) -> NodeId {
        observe::all(&control.app).await.unwrap();
        control.run_task("fail_over").await.unwrap();
        let lost = cluster(&control.app, "shop").await.unwrap().primary.unwrap();
        let instance = InstanceId(lost.to_string());
        while self.world.fakes.runtime.processes()[&instance].runs() {
            self.world.fakes.runtime.crash(&instance);
        }
        observe::all(&control.app).await.unwrap();
        lost
    }

    /// Waits until no operation is working on the cluster.
    async fn settled(&self, control: &ControlPlane) -> Cluster {
        while let Some(holder) =
            control.app.runner.lock_holder(self.shop.id.as_str()).await.unwrap()
        {
            control.await_success(&holder.id).await.unwrap();
        }
        control.run_task("fail_over").await.unwrap();
        cluster(&control.app, "shop").await.unwrap()
    }

    async fn resync(&self, control: &ControlPlane) {
        let now = cluster(&control.app, "shop").await.unwrap();
        control
            .await_success(
                &nodes::resync(&control.app, &test_actor(), &now, &[], Some("shop")).await.unwrap(),
            )
            .await
            .unwrap();
        control.run_task("fail_over").await.unwrap();
    }

    async fn assert_invariants(&self) {
        assert_eq!(self.world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    }
}

/// Returns the sentences of the open alerts about a lost primary.
async fn primary_lost_alerts(control: &ControlPlane) -> Vec<String> {
    let all = store::alerts::all_open(&mut control.app.store.read().await.unwrap()).await.unwrap();
    all.into_iter()
        .filter(|a| a.condition.kind == AlertKind::PrimaryLost)
        .map(|a| a.condition.sentence)
        .collect()
}

async fn events(control: &ControlPlane) -> usize {
    let filter = AuditFilter { action: Some("failover".into()), ..AuditFilter::default() };
    store::audit::list(&mut control.app.store.read().await.unwrap(), &filter, &Paging::default())
        .await
        .unwrap()
        .items
        .len()
}

#[tokio::test]
async fn a_replica_takes_over_once_and_the_old_data_stays() {
    for engine in ["memo", "ledger"] {
        let fixture = Fixture::new(engine).await;
        let control = fixture.world.start_control().await.unwrap();
        let old = fixture.lose_primary(&control).await;
        control.run_task("fail_over").await.unwrap();
        let now = fixture.settled(&control).await;
        assert_ne!(now.primary.as_ref(), Some(&old), "{engine}");
        assert!(fixture.world.rows(&old).contains(&"b".to_string()), "its data stay");
        fixture.assert_invariants().await;
        let said = primary_lost_alerts(&control).await;
        assert!(said.len() == 1, "{said:?}");
        assert!(said[0].contains("shop-2 is now the primary of shop"), "{said:?}");
        assert_eq!(events(&control).await, 1);

        // It is told of until the old primary is a replica again, and the next one is a person's to
        // decide.
        fixture.resync(&control).await;
        assert_eq!(primary_lost_alerts(&control).await, [""; 0]);
        fixture.lose_primary(&control).await;
        control.run_task("fail_over").await.unwrap();
        let said = primary_lost_alerts(&control).await;
        assert!(said.len() == 1, "{said:?}");
        assert!(said[0].contains("less than 10 minutes ago"), "{said:?}");
        assert_eq!(
            (fixture.settled(&control).await.primary, events(&control).await),
            (now.primary, 1)
        );
        control.close().await;
    }
}

#[tokio::test]
async fn the_data_of_a_fenced_primary_is_listed_with_the_command_that_frees_it() {
    let fixture = Fixture::new("ledger").await;
    let control = fixture.world.start_control().await.unwrap();
    fixture.lose_primary(&control).await;
    control.run_task("fail_over").await.unwrap();
    fixture.settled(&control).await;
    let disks = disk_use::list_disks(call(&control.app).await.unwrap()).await.unwrap();
    let uses: Vec<_> = disks.items.into_iter().flat_map(|disk| disk.uses.unwrap()).collect();
    let commands: Vec<_> =
        uses.iter().filter(|found| found.bytes > 0).map(|found| found.command.as_deref()).collect();
    assert!(commands.contains(&Some("mainstay node remove shop shop-1")), "{commands:?}");
    control.close().await;
}

#[tokio::test]
async fn switched_off_it_says_what_to_type() {
    let fixture = Fixture::new("ledger").await;
    let control = fixture.world.start_control().await.unwrap();
    clusters::update_switches(&control.app, &fixture.shop, |row| row.auto_failover = false)
        .await
        .unwrap();
    let old = fixture.lose_primary(&control).await;
    for _ in 0..2 {
        control.run_task("fail_over").await.unwrap();
    }
    let said = primary_lost_alerts(&control).await;
    assert!(said.len() == 1, "{said:?}");
    assert!(said[0].contains("`mainstay cluster repair shop`"), "{said:?}");
    assert_eq!(fixture.settled(&control).await.primary, Some(old));
    let id =
        nodes::promote(&control.app, &test_actor(), &fixture.shop, "shop-2", true, Some("shop-2"))
            .await
            .unwrap();
    control.await_success(&id).await.unwrap();
    observe::all(&control.app).await.unwrap();
    fixture.settled(&control).await;
    assert_eq!((primary_lost_alerts(&control).await, events(&control).await), (vec![], 0));
    fixture.assert_invariants().await;
    control.close().await;
}

/// A start does not get to its primary until the semaphore is closed.
struct SlowStart(Semaphore);

#[async_trait]
impl FaultInjector for SlowStart {
    async fn fault_at(&self, p: FaultPoint) -> FaultAction {
        if p.step == "start_primary" && p.when == FaultTiming::BeforeStep {
            _ = self.0.acquire().await;
        }
        FaultAction::Proceed
    }
}

#[tokio::test]
async fn an_interrupted_start_says_what_happened_to_the_primary() {
    let fixture = Fixture::new("ledger").await;
    let slow = Arc::new(SlowStart(Semaphore::new(0)));
    let control = fixture
        .world
        .start_control_with(RunnerOptions { faults: slow.clone(), ..fast_retries() })
        .await
        .unwrap();
    let start = clusters::start(&control.app, &test_actor(), &fixture.shop).await.unwrap();
    let old = fixture.lose_primary(&control).await;
    control.run_task("fail_over").await.unwrap();
    let error = await_end(&control.app.runner, &start).await.unwrap().error.unwrap();
    let expected = "shop-1 crashed and does not start again, so shop-2 takes over";
    assert!(error.message.contains(expected), "{error}");
    assert_ne!(fixture.settled(&control).await.primary, Some(old));
    slow.0.close();
    control.close().await;
}

#[tokio::test]
async fn a_stop_or_a_restart_is_no_crash() {
    let fixture = Fixture::new("memo").await;
    let control = fixture.world.start_control().await.unwrap();
    observe::all(&control.app).await.unwrap();
    for _ in 0..5 {
        control.run_task("fail_over").await.unwrap();
        control
            .await_success(
                &nodes::reboot(&control.app, &test_actor(), &fixture.shop, "shop-1").await.unwrap(),
            )
            .await
            .unwrap();
    }
    control
        .await_success(&clusters::stop(&control.app, &test_actor(), &fixture.shop).await.unwrap())
        .await
        .unwrap();
    observe::all(&control.app).await.unwrap();
    control.run_task("fail_over").await.unwrap();
    assert_eq!(
        (fixture.settled(&control).await.primary, primary_lost_alerts(&control).await),
        (fixture.shop.primary.clone(), vec![])
    );
    control.close().await;
}

/// Killed after any step, it is finished, and at no moment two nodes take writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_kill_in_the_middle_leaves_one_primary() {
    for (n, step) in
        ForcePromote::STEPS.iter().enumerate().filter(|(_, step)| step.name != "record")
    {
        let fixture = Fixture::new(if n % 2 == 0 { "ledger" } else { "memo" }).await;
        let dies = RunnerOptions {
            faults: Arc::new(DiesAt(ForcePromote::KIND, step.name)),
            ..fast_retries()
        };
        let control = fixture.world.start_control_with(dies).await.unwrap();
        let old = fixture.lose_primary(&control).await;
        control.run_task("fail_over").await.unwrap();
        control.app.runner.fatal_error().await;
        control.app.runner.stopped().await;
        fixture.world.kill_agent().await;
        fixture.world.start_agent().await.unwrap();
        let control = fixture.world.start_control().await.unwrap();
        let now = fixture.settled(&control).await;
        assert!(now.primary.as_ref() != Some(&old), "{}", step.name);
        assert_eq!(
            (primary_lost_alerts(&control).await.len(), events(&control).await),
            (1, 1),
            "{}",
            step.name
        );
        fixture.assert_invariants().await;
        control.close().await;
    }
}

#[tokio::test]
async fn a_start_leaves_a_replica_without_data_to_its_resync() {
    let Fixture { world, shop } = Fixture::new("ledger").await;
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    let stop = clusters::stop(app, &test_actor(), &shop).await.unwrap();
    control.await_success(&stop).await.unwrap();
    let topology = mainstay_world::topology(app, "shop").await.unwrap();
    let removal = RemoveNode { node: topology.replicas().next().unwrap().id.clone() };
    let generation = app.runner.last_generation().await.unwrap();
    app.agent.perform(OperationId::new().as_str(), generation, &removal, |_| {}).await.unwrap();

    let start = clusters::start(app, &test_actor(), &topology.cluster).await.unwrap();
    control.await_success(&start).await.unwrap();
    world.write(&shop, "after the start").unwrap();
    let view = clusters::show(app, &cluster(app, "shop").await.unwrap()).await.unwrap();
    let remedies = clusters::remedies::find(app, &view).await.unwrap();
    assert_eq!(remedies[0].title, "Rebuild shop-2");
    control.close().await;
}
