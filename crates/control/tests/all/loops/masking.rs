//! No node of a masked copy gets data on which its script has not run, whether Mainstay is killed
//! at a step, or a user skips or abandons it.

use mainstay_control::{
    App,
    ops::restores::{
        fresh_backup::{CopyLatest, RefreshLatest},
        restore_delta::DeltaRestore,
        restore_in_place::RestoreInPlace,
        restore_new::RestoreNew,
    },
    requests::{
        clusters::test_copies::{self, NewCopy},
        restores::{self, RestoreRequest},
    },
};
use mainstay_model::{Error, ErrorCode, NodeId, OperationId, Result, backup::Backup};
use mainstay_operations::{
    ExecutionStatus, FaultAction, FaultPoint, FaultTiming, Operation, RunnerOptions, Step,
};
use mainstay_testkit::fake_engine::read_log;
use mainstay_world::{World, cluster, fast_retries, project, test_actor};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The row of the source, and the row that the fake engine adds when it runs the script.
const ORIGINAL: &str = "original";
const SCRIPT: &str = "masked";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Copy,
    Refresh,
    Delta,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Kill,
    /// The step and all undos fail, and the user skips each.
    Skip,
    /// The step and all undos fail, and the user abandons the operation.
    Abandon,
}

fn new_copy(name: &str, script: &str) -> NewCopy {
    NewCopy { name: name.into(), script: Some(script.into()), ..NewCopy::default() }
}

async fn create(app: &App, new: &NewCopy) -> Result<OperationId> {
    Ok(test_copies::create(app, &test_actor(), &cluster(app, "shop").await?, new).await?.1)
}

async fn restore(app: &App, backup: &Backup, delta: bool) -> Result<OperationId> {
    let request = RestoreRequest {
        backup: Some(backup.id.to_string()),
        to: Some("staging".into()),
        confirm: Some("staging".into()),
        delta,
        ..RestoreRequest::default()
    };
    let project = project(app).await?.id;
    let hash = restores::plan(app, &project, &request).await?.hash;
    Ok(restores::run(app, &test_actor(), &project, &request, &hash).await?.1)
}

/// Whether a node other than the source's could start on the original row without the script's.
fn has_leak(world: &World, source: &NodeId) -> bool {
    let nodes = std::fs::read_dir(world.fakes.data_dir().join("nodes")).unwrap();
    nodes.flatten().filter(|node| node.file_name() != source.as_str()).any(|node| {
        let rows = read_log(&node.path().join("data"));
        rows.iter().any(|row| row == ORIGINAL) && !rows.iter().any(|row| row == SCRIPT)
    })
}

/// Injects the fault at the step, and sets `leaked` if [`has_leak`] is true at any fault point.
fn options(
    world: &Arc<World>,
    source: &NodeId,
    leaked: &Arc<AtomicBool>,
    step: Option<&'static str>,
    fault: Fault,
) -> RunnerOptions {
    let world = world.clone();
    let source = source.clone();
    let leaked = leaked.clone();
    let inject = move |point: FaultPoint| {
        leaked.fetch_or(has_leak(&world, &source), Ordering::Relaxed);
        let is_step = step == Some(point.step.as_str());
        let is_before = point.when == FaultTiming::BeforeStep;
        match fault {
            Fault::Kill if is_step && !is_before => FaultAction::Crash,
            Fault::Skip | Fault::Abandon if is_before && (is_step || point.undo) => {
                FaultAction::Fail(Error::failed(ErrorCode::Injected, "the test let it fail"))
            }
            _ => FaultAction::Proceed,
        }
    };
    RunnerOptions { faults: Arc::new(inject), ..fast_retries() }
}

/// Without a step, it is the script that fails.
async fn never_leaks(way: Way, latest: bool, steps: &[Step]) {
    let world = Arc::new(World::new().await.unwrap());
    *world.stall_timeout.lock() = Some(Duration::from_millis(300));
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    world.write(&shop, ORIGINAL).unwrap();
    let backup = control.back_up(&shop).await.unwrap();
    let new = NewCopy { latest, ..new_copy("staging", SCRIPT) };
    if way != Way::Copy {
        control.await_success(&create(&control.app, &new).await.unwrap()).await.unwrap();
    }
    control.close().await;
    let saved = world.save().await.unwrap();
    let source = shop.primary.unwrap();

    for step in steps.iter().map(|step| Some(step.name)).chain([None]) {
        for fault in [Fault::Kill, Fault::Skip, Fault::Abandon] {
            world.reset_to(&saved).await.unwrap();
            if step.is_none() {
                let error = Error::failed(ErrorCode::ScriptFailed, "no such column");
                world.fakes.faults.fail("engine.script", 100, error);
            }
            let leaked = Arc::new(AtomicBool::new(false));
            let faulty = options(&world, &source, &leaked, step, fault);
            let mut control = world.start_control_with(faulty).await.unwrap();
            let id = match way {
                Way::Copy => create(&control.app, &new).await,
                Way::Delta => restore(&control.app, &backup, true).await,
                Way::Refresh => {
                    let staging = cluster(&control.app, "staging").await.unwrap();
                    test_copies::refresh(&control.app, &test_actor(), &staging).await
                }
            };
            let id = id.unwrap();
            loop {
                let runner = control.app.runner.clone();
                let status = tokio::select! {
                    biased;
                    _ = runner.fatal_error() => None,
                    view = runner.wait(&id) => Some(view.unwrap().status),
                    () = tokio::time::sleep(Duration::from_secs(60)) => {
                        panic!("{fault:?} at {step:?}: the operation does not end")
                    }
                };
                match status {
                    None => {
                        control.close().await;
                        world.kill_agent().await;
                        world.start_agent().await.unwrap();
                        let calm = options(&world, &source, &leaked, None, Fault::Kill);
                        control = world.start_control_with(calm).await.unwrap();
                    }
                    Some(ExecutionStatus::Stuck) => {
                        if fault != Fault::Skip || runner.skip(&id, "test").await.is_err() {
                            runner.abandon(&id, "test").await.unwrap();
                        }
                    }
                    Some(_) => break,
                }
            }
            control.close().await;
            assert!(!leaked.load(Ordering::Relaxed), "{fault:?} at {step:?}, during the operation");
            assert!(!has_leak(&world, &source), "{fault:?} at {step:?}, after the operation");
        }
    }
}

#[tokio::test]
async fn each_step_of_a_copy() {
    never_leaks(Way::Copy, false, RestoreNew::STEPS).await;
}

#[tokio::test]
async fn each_step_of_a_copy_of_the_present_data() {
    never_leaks(Way::Copy, true, CopyLatest::STEPS).await;
}

#[tokio::test]
async fn each_step_of_a_refresh() {
    never_leaks(Way::Refresh, false, RestoreInPlace::STEPS).await;
}

#[tokio::test]
async fn each_step_of_a_refresh_with_the_present_data() {
    never_leaks(Way::Refresh, true, RefreshLatest::STEPS).await;
}

#[tokio::test]
async fn each_step_of_a_delta_restore() {
    never_leaks(Way::Delta, false, DeltaRestore::STEPS).await;
}

#[tokio::test]
async fn a_skipped_script_in_a_delta_restore_serves_nothing() {
    never_leaks(Way::Delta, false, &[]).await;
}

#[tokio::test]
async fn data_that_no_script_has_changed_is_refused() {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    world.write(&shop, ORIGINAL).unwrap();
    control.back_up(&shop).await.unwrap();

    let empty = create(&control.app, &new_copy("empty", "-- nothing\n")).await.unwrap_err();
    assert_eq!(empty.field.as_deref(), Some("script"));
    let idle = create(&control.app, &new_copy("idle", "idle")).await.unwrap();
    assert_eq!(control.await_success(&idle).await.unwrap_err().code, ErrorCode::ScriptFailed);

    let allowed = NewCopy { allow_no_changes: true, ..new_copy("staging", "idle") };
    let done = control.await_success(&create(&control.app, &allowed).await.unwrap()).await.unwrap();
    let notes = done.output["notes"].to_string();
    assert!(notes.contains("line 1 of the script (INSERT) changed 0 rows"), "{notes}");

    let other = control.deploy("other", "ledger", 0).await.unwrap();
    let foreign = control.back_up(&other).await.unwrap();
    let refused = restore(&control.app, &foreign, false).await.unwrap_err();
    assert!(refused.message.contains("would not be masked"), "{refused:?}");
    control.close().await;
}

#[tokio::test]
async fn only_a_copy_with_the_same_script_passes_its_data_on() {
    let world = World::new().await.unwrap();
    world.clients.set_idle(true);
    let control = world.start_control().await.unwrap();
    let shop = control.deploy("shop", "ledger", 0).await.unwrap();
    world.write(&shop, ORIGINAL).unwrap();
    control.back_up(&shop).await.unwrap();
    for (name, script) in [("staging", SCRIPT), ("twin", SCRIPT), ("weaker", "another script")] {
        control
            .await_success(&create(&control.app, &new_copy(name, script)).await.unwrap())
            .await
            .unwrap();
    }

    let weaker = cluster(&control.app, "weaker").await.unwrap();
    let backup = control.back_up(&weaker).await.unwrap();
    let refused = restore(&control.app, &backup, false).await.unwrap_err();
    assert!(refused.message.contains("would not be masked"), "{refused:?}");

    let twin = cluster(&control.app, "twin").await.unwrap();
    world.write(&twin, "tested").unwrap();
    let backup = control.back_up(&twin).await.unwrap();
    control.await_success(&restore(&control.app, &backup, false).await.unwrap()).await.unwrap();
    let node = cluster(&control.app, "staging").await.unwrap().primary.unwrap();
    let rows = read_log(&world.fakes.data_dir().join("nodes").join(node.as_str()).join("data"));
    assert!(rows.iter().any(|row| row == "tested"), "{rows:?}");
    assert_eq!(rows.iter().filter(|row| *row == SCRIPT).count(), 1, "{rows:?}");
    control.close().await;
}
