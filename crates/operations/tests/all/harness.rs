//! The loops: sound toys pass all of them, and each known fault is caught by the loop it is for.

use crate::{
    support::{Bench, Store, on_both},
    toys::{self, World},
};
use async_trait::async_trait;
use mainstay_model::{OperationId, Result};
use mainstay_operations::{
    Journal, LockMode, OperationRunner, OperationSubject, RunnerOptions, Submission,
    harness::{self, BootedRunner, FaultScenario, ScenarioEnv},
};
use std::sync::Arc;

on_both!(sound_operations_survive_everything, families_survive_everything, known_faults_are_caught);

struct Toy {
    kind: &'static str,
    store: Arc<Store>,
}

struct Set {
    kind: &'static str,
    store: Arc<Store>,
    world: Arc<World>,
}

#[async_trait(?Send)]
impl FaultScenario for Toy {
    type AppUnderTest = World;
    fn kind(&self) -> &'static str {
        self.kind
    }
    async fn set_up(&self) -> Result<Box<dyn ScenarioEnv<World>>> {
        Journal::open(self.store.clone()).await?;
        self.store.run("DELETE FROM toys").await;
        self.store.run("DELETE FROM operations").await;
        Ok(Box::new(Set { kind: self.kind, store: self.store.clone(), world: Arc::default() }))
    }
}

#[async_trait(?Send)]
impl ScenarioEnv<World> for Set {
    async fn boot(&self, options: RunnerOptions) -> Result<BootedRunner<World>> {
        let bench = Bench::idle(&self.store, self.world.clone(), options).await;
        Ok(BootedRunner { runner: bench.runner.clone(), app: self.world.clone() })
    }
    async fn submit(&self, runner: &OperationRunner<World>) -> Result<OperationId> {
        let subject =
            OperationSubject { project: "shop".into(), cluster: "one".into(), key: "k1".into() };
        let state = toys::state("a");
        runner
            .submit(Submission {
                kind: self.kind,
                state,
                subject: Some(subject),
                lock: LockMode::Exclusive,
                requested_by: "ann".into(),
            })
            .await
    }
    async fn snapshot(&self) -> Result<String> {
        Ok(format!("{:?} {:?}", self.world.things(), self.store.toys().await))
    }
}

fn toy(kind: &'static str, store: &Arc<Store>) -> Toy {
    Toy { kind, store: store.clone() }
}

async fn sound_operations_survive_everything(store: Arc<Store>) {
    for (kind, failures, undos) in [("build", 8, 3), ("draft", 8, 4)] {
        let reports = harness::run_all(&toy(kind, &store)).await.unwrap();
        let points = |check: &str| reports.iter().find(|r| r.check == check).unwrap().points;
        assert_eq!(points("fail_each_step"), failures, "{kind}");
        assert_eq!(points("undo_fails"), undos, "{kind}");
        assert!(points("crash_everywhere") > 40, "{reports:?}");
        assert!(points("lost_reply") > 20, "{reports:?}");
        assert!(points("run_twice") > 5, "{reports:?}");
    }
}

async fn families_survive_everything(store: Arc<Store>) {
    let reports = harness::run_all(&toy("family", &store)).await.unwrap();
    assert!(reports.iter().any(|r| r.check == "crash_everywhere" && r.points > 50), "{reports:?}");
}

async fn known_faults_are_caught(store: Arc<Store>) {
    let message =
        |caught: Result<harness::FaultTestReport>| caught.expect_err("the fault is caught").message;
    let forgetful = toy("draft_forgetful", &store);
    let calm = harness::run_baseline(&forgetful).await.unwrap();
    let forgetful = message(harness::fail_each_step(&forgetful, &calm).await);
    assert!(forgetful.contains("draft_forgetful"), "{forgetful}");
    assert!(forgetful.contains("make fails"), "{forgetful}");
    assert!(forgetful.contains("--- found"), "{forgetful}");

    let counting = toy("build_counting", &store);
    let calm = harness::run_baseline(&counting).await.unwrap();
    let twice = message(harness::run_twice(&counting, &calm).await);
    assert!(twice.contains("every effect twice"), "{twice}");
    assert!(twice.contains("a×2"), "{twice}");
    let crash = message(harness::crash_everywhere(&counting, &calm).await);
    assert!(crash.contains("(make AfterEffectBeforeRecord)"), "{crash}");
    let lost = message(harness::lose_each_reply(&counting, &calm).await);
    assert!(lost.contains("(make AfterEffectBeforeRecord)"), "{lost}");

    let fragile = toy("draft_fragile", &store);
    let calm = harness::run_baseline(&fragile).await.unwrap();
    assert!(message(harness::run_twice(&fragile, &calm).await).contains("every undo twice"));
    let early = message(harness::fail_each_step(&fragile, &calm).await);
    assert!(early.contains("tune fails BeforeStep"), "{early}");
}
