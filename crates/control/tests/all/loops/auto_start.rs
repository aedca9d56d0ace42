//! A cluster that should be running is started again, even if an operation was interrupted or is
//! stuck.

use crate::loops::scenario::Shop;
use async_trait::async_trait;
use mainstay_control::{
    requests::{self, clusters, nodes},
    services::{self, monitoring::probe},
    tasks::clusters::keep_running,
};
use mainstay_model::{
    Error, OperationId, backup::BackupStatus, cluster::Cluster, node::EngineState,
};
use mainstay_operations::{
    ExecutionStatus, FaultAction, FaultInjector, FaultPoint, FaultTiming, RunnerOptions,
};
use mainstay_world::{
    ControlPlane, World, await_end, fast_retries, kept_backup, many_retries, test_actor, topology,
};
use std::sync::Arc;

/// The process dies in this step of an operation of this kind.
pub struct DiesAt(pub &'static str, pub &'static str);

#[async_trait]
impl FaultInjector for DiesAt {
    async fn fault_at(&self, p: FaultPoint) -> FaultAction {
        let here = p.kind == self.0
            && p.step == self.1
            && !p.undo
            && p.when == FaultTiming::AfterEffectBeforeRecord;
        if here { FaultAction::Crash } else { FaultAction::Proceed }
    }
}

struct Fixture {
    world: World,
    cluster: Cluster,
}

impl Fixture {
    async fn new(engine: &'static str, replicas: u32) -> Fixture {
        let world = World::new().await.unwrap();
        world.clients.set_idle(true);
        let control = world.start_control().await.unwrap();
        let (cluster, _) = Shop { engine, replicas }.open(&world, &control).await.unwrap();
        world.clients.set_idle(false);
        control.close().await;
        Fixture { world, cluster }
    }

    /// What `begin` asked for is under way when all power goes, in this step of it.
    async fn power_cut(
        &self,
        kind: &'static str,
        step: &'static str,
        begin: impl AsyncFnOnce(&ControlPlane) -> OperationId,
    ) -> OperationId {
        let control = self
            .world
            .start_control_with(RunnerOptions {
                faults: Arc::new(DiesAt(kind, step)),
                ..fast_retries()
            })
            .await
            .unwrap();
        let id = begin(&control).await;
        control.app.runner.fatal_error().await;
        control.app.runner.stopped().await;
        self.world.kill_agent().await;
        self.world.fakes.runtime.reboot();
        self.world.start_agent().await.unwrap();
        id
    }

    /// Mainstay starts: its runner and the task work at the same time.
    async fn boot(&self) -> ControlPlane {
        let control = self.world.start_control_with(many_retries()).await.unwrap();
        tokio::spawn(keep_running::run(control.app.clone(), Default::default()));
        control
    }

    async fn runs(&self, control: &ControlPlane) -> bool {
        let shop = topology(&control.app, "shop").await.unwrap();
        let runs = |n: &&mainstay_model::node::Node| {
            control.app.observed(&n.id).state == EngineState::Ready
        };
        probe::probe_cluster(&control.app, &shop).await.unwrap();
        shop.nodes.iter().filter(runs).count() == shop.nodes.len()
    }

    async fn comes_up(&self, control: &ControlPlane) {
        for _ in 0..400 {
            if self.runs(control).await {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(25)).await;
        }
        panic!("it does not come up");
    }

    async fn assert_invariants(&self) {
        assert_eq!(self.world.violations(|_| false).await.unwrap(), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_a_power_cut_interrupted_finds_its_database_up() {
    for (engine, replicas) in [("ledger", 0), ("memo", 1)] {
        let fixture = Fixture::new(engine, replicas).await;
        let cluster = fixture.cluster.clone();
        let begun = async |control: &ControlPlane| {
            requests::backups::create(&control.app, &test_actor(), &cluster, kept_backup())
                .await
                .unwrap()
                .1
        };
        let id = fixture.power_cut("back_up", "choose_source", begun).await;
        let control = fixture.boot().await;
        assert_eq!(
            await_end(&control.app.runner, &id).await.unwrap().status,
            ExecutionStatus::Succeeded
        );
        fixture.comes_up(&control).await;
        fixture.assert_invariants().await;
    }
}

/// Operations that hold the cluster for themselves are no reason to keep it down either.
#[tokio::test(flavor = "multi_thread")]
async fn a_power_cut_in_the_middle_of_anything_ends_with_a_running_cluster() {
    for step in [
        "check",
        "hold",
        "stop_writes",
        "wait_for_position",
        "promote",
        "open_endpoint",
        "follow",
        "back_up",
    ] {
        for engine in ["memo", "ledger"] {
            let fixture = Fixture::new(engine, 1).await;
            let cluster = fixture.cluster.clone();
            let begun = async |control: &ControlPlane| {
                nodes::promote(
                    &control.app,
                    &test_actor(),
                    &cluster,
                    "shop-2",
                    false,
                    Some("shop-2"),
                )
                .await
                .unwrap()
            };
            let id = fixture.power_cut("promote", step, begun).await;
            let control = fixture.boot().await;
            let end = await_end(&control.app.runner, &id).await.unwrap();
            assert!(end.status.is_final(), "{engine} {step}: {end:?}");
            fixture.comes_up(&control).await;
            fixture.assert_invariants().await;
        }
    }
}

/// The replica may have been promoted, so a start of the old primary could leave two writable
/// nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_promotion_gives_way_to_no_start_and_its_retry_lets_clients_in() {
    for engine in ["memo", "ledger"] {
        let fixture = Fixture::new(engine, 1).await;
        let control = fixture.world.start_control().await.unwrap();
        fixture.world.fakes.faults.fail(
            "engine.promote",
            20,
            Error::failed("broken".into(), "it is broken"),
        );
        let id = nodes::promote(
            &control.app,
            &test_actor(),
            &fixture.cluster,
            "shop-2",
            false,
            Some("shop-2"),
        )
        .await
        .unwrap();
        assert_eq!(
            await_end(&control.app.runner, &id).await.unwrap().status,
            ExecutionStatus::Stuck
        );
        keep_running::once(&control.app).await.unwrap();
        assert_eq!(
            control.app.runner.lock_holder(fixture.cluster.id.as_str()).await.unwrap().unwrap().id,
            id
        );
        fixture.world.fakes.faults.clear();
        control.app.runner.retry(&id, "test").await.unwrap();
        control.await_success(&id).await.unwrap();
        let before = fixture.world.clients.acks(&fixture.cluster.id).len();
        fixture.world.clients.run_round("afterwards");
        assert!(
            fixture.world.clients.acks(&fixture.cluster.id).len() > before,
            "{engine}: clients write again"
        );
        fixture.comes_up(&control).await;
        fixture.assert_invariants().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_read_from_whoever_runs_whatever_is_stuck() {
    let fixture = Fixture::new("ledger", 1).await;
    let control = fixture.world.start_control().await.unwrap();
    fixture.world.fakes.faults.fail(
        "runtime.ensure",
        1_000,
        Error::failed("broken".into(), "it does not start"),
    );
    let id = nodes::reboot(&control.app, &test_actor(), &fixture.cluster, "shop-1").await.unwrap();
    assert_eq!(await_end(&control.app.runner, &id).await.unwrap().status, ExecutionStatus::Stuck);
    let (backup, made) =
        requests::backups::create(&control.app, &test_actor(), &fixture.cluster, kept_backup())
            .await
            .unwrap();
    assert_eq!(
        await_end(&control.app.runner, &made).await.unwrap().status,
        ExecutionStatus::Succeeded
    );
    let backup = services::backups::get(&control.app, &backup.id).await.unwrap();
    assert_eq!(
        (backup.status, backup.metadata.unwrap().node.as_str()),
        (BackupStatus::Completed, "shop-2")
    );
    // And so does what mends it.
    fixture.world.fakes.faults.clear();
    let id = clusters::start(&control.app, &test_actor(), &fixture.cluster).await.unwrap();
    assert_eq!(
        await_end(&control.app.runner, &id).await.unwrap().status,
        ExecutionStatus::Succeeded
    );
    fixture.assert_invariants().await;
}
