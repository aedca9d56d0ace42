//! The write queue of a storage: backups above its concurrency limit wait in order, do not block
//! other operations, and keep their order after Mainstay is killed.
use mainstay_control::{
    App,
    requests::{self, backups},
    services,
};
use mainstay_model::{
    OperationId, backup::BackupStatus, cluster::Cluster, storage_limits::StorageLimits,
};
use mainstay_operations::{ExecutionStatus, RunnerOptions};
use mainstay_world::{
    ControlPlane, World, change_password, fast_retries, kept_backup, project, test_actor,
};
use std::time::Duration;

const MANY: usize = 6;

struct Fixture {
    world: World,
    clusters: Vec<Cluster>,
}

/// Allows two operations at once, so that waiting backups would block all others.
fn two_at_once() -> RunnerOptions {
    RunnerOptions { max_parallel: 2, ..fast_retries() }
}

async fn limit(app: &App, parallel: Option<u32>) {
    let project = project(app).await.unwrap();
    let local = services::storages::resolve(app, &project.id, "local").await.unwrap();
    requests::storages::set_limits(app, &local, |now| StorageLimits { parallel, ..now })
        .await
        .unwrap();
}

async fn set_up() -> (Fixture, ControlPlane) {
    let world = World::new().await.unwrap();
    let control = world.start_control_with(two_at_once()).await.unwrap();
    world.clients.set_idle(true);
    let mut all = vec![];
    for n in 0..MANY {
        all.push(control.deploy(&format!("shop-{n}"), "memo", 0).await.unwrap());
    }
    limit(&control.app, Some(1)).await;
    world.fakes.faults.switch("storage.stalls.local", true);
    (Fixture { world, clusters: all }, control)
}

async fn start_backups(fixture: &Fixture, control: &ControlPlane) -> Vec<OperationId> {
    let mut all = vec![];
    for cluster in &fixture.clusters {
        let (_, id) =
            backups::create(&control.app, &test_actor(), cluster, kept_backup()).await.unwrap();
        // Ids of the same millisecond sort as they please.
        tokio::time::sleep(Duration::from_millis(3)).await;
        // Nobody stands before the place is taken, and whoever comes first has it.
        if all.is_empty() {
            await_sentence(control, &id, "reading").await;
        }
        all.push(id);
    }
    all
}

/// Until every operation but the first says how many come before it: as many as were asked for
/// earlier.
async fn stand_in_order(control: &ControlPlane, all: &[OperationId], ahead: usize) {
    for (n, id) in all.iter().enumerate().skip(1) {
        await_sentence(
            control,
            id,
            &format!("waiting for storage local: {} ahead in the queue", n + ahead),
        )
        .await;
    }
}

async fn await_sentence(control: &ControlPlane, id: &OperationId, wanted: &str) {
    let mut said = String::new();
    for _ in 0..3000 {
        said = control.app.runner.get(id).await.unwrap().sentence;
        if said == wanted {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(said, wanted);
}

async fn assert_all_succeed(fixture: &Fixture, control: &ControlPlane, all: &[OperationId]) {
    for id in all {
        control.await_success(id).await.unwrap();
    }
    let made = fixture.world.backups().await.unwrap();
    assert!(made.len() == MANY, "{made:?}");
    assert!(made.iter().all(|b| b.status == BackupStatus::Completed), "{made:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn they_wait_in_order_and_hold_up_nobody() {
    let (fixture, control) = set_up().await;
    let all = start_backups(&fixture, &control).await;
    stand_in_order(&control, &all, 0).await;
    // Six wait or write, two are worked on at once, and something else has its turn all the same.
    control.deploy("other", "memo", 0).await.unwrap();
    // One in the middle is given up: those behind it move up.
    control.app.runner.cancel(&all[2], "somebody").await.unwrap();
    let view = mainstay_world::await_end(&control.app.runner, &all[2]).await.unwrap();
    assert_eq!(view.status, ExecutionStatus::Cancelled);
    stand_in_order(&control, &all[2..], 1).await;
    fixture.world.fakes.faults.switch("storage.stalls.local", false);
    for id in all.iter().enumerate().filter(|(n, _)| *n != 2).map(|(_, id)| id) {
        control.await_success(id).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_cluster_does_not_fail_its_waiting_backup() {
    let (fixture, control) = set_up().await;
    let all = start_backups(&fixture, &control).await;
    stand_in_order(&control, &all, 0).await;
    control
        .await_success(&change_password(&control.app, &fixture.clusters[1]).await.unwrap())
        .await
        .unwrap();
    fixture.world.fakes.faults.switch("storage.stalls.local", false);
    assert_all_succeed(&fixture, &control, &all).await;
}

/// One of them has the place, who was the first to ask for it again, and the others stand behind it
/// in the order of before.
async fn stand_behind_one(control: &ControlPlane, all: &[OperationId]) {
    let said = async || {
        let mut said = vec![];
        for id in all {
            said.push(control.app.runner.get(id).await.unwrap().sentence);
        }
        said
    };
    let mut last = vec![];
    for _ in 0..3000 {
        last = said().await;
        let waiting: Vec<&String> = last
            .iter()
            .filter(|sentence| sentence.starts_with("waiting for storage local: "))
            .collect();
        let wanted =
            (1..all.len()).map(|n| format!("waiting for storage local: {n} ahead in the queue"));
        if waiting.len() == all.len() - 1
            && waiting.into_iter().eq(wanted.collect::<Vec<_>>().iter())
        {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{last:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_kill_they_stand_as_before() {
    let (fixture, control) = set_up().await;
    let all = start_backups(&fixture, &control).await;
    stand_in_order(&control, &all, 0).await;
    control.close().await;
    fixture.world.kill_agent().await;
    fixture.world.start_agent().await.unwrap();
    let control = fixture.world.start_control_with(two_at_once()).await.unwrap();
    stand_behind_one(&control, &all).await;
    fixture.world.fakes.faults.switch("storage.stalls.local", false);
    assert_all_succeed(&fixture, &control, &all).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_is_taken_away_lets_them_all_go() {
    let (fixture, control) = set_up().await;
    let all = start_backups(&fixture, &control).await;
    stand_in_order(&control, &all, 0).await;
    limit(&control.app, None).await;
    // Three at a time are the host's own limit.
    for (n, id) in all.iter().enumerate().skip(3) {
        await_sentence(
            &control,
            id,
            &format!("waiting for other backups on this host: {n} ahead in the queue"),
        )
        .await;
    }
    fixture.world.fakes.faults.switch("storage.stalls.local", false);
    assert_all_succeed(&fixture, &control, &all).await;
}
