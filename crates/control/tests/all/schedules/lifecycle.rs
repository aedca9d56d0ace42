//! Schedules from the creation of a cluster to its deletion, with a real runner and agent and fake
//! drivers.

use crate::schedules::world::schedule_request;
use mainstay_api_types as dto;
use mainstay_control::{
    requests::{
        backups::{groups, schedules},
        clusters::{self, Deletion, create},
        restores::{self, RestoreRequest},
        storages::{self, NewStorage},
    },
    tasks::backups::schedule,
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{
    Error, Time,
    backup::{BackupKind, BackupStatus},
    cluster::Cluster,
    schedule::{OverlapPolicy, Schedule, Timing},
};
use mainstay_store as store;
use mainstay_world::{ControlPlane, World, await_end, cluster_request, project, test_actor};
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

async fn schedules_of(control: &ControlPlane, cluster: &Cluster) -> Vec<Schedule> {
    store::schedules::of_cluster(&mut control.app.store.read().await.unwrap(), &cluster.id)
        .await
        .unwrap()
}

async fn scene() -> (World, ControlPlane, Cluster) {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    world.write(&cluster, "a").unwrap();
    (world, control, cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_backup_is_a_good_one() {
    let (world, control, cluster) = scene().await;
    let hourly = Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap();
    let mut schedule =
        schedules::set(&control.app, &cluster, schedule_request("hourly", &hourly)).await.unwrap();
    // As if it had been set two hours ago.
    (schedule.done_until, schedule.next_at) =
        (control.app.now().plus_seconds(-7200), Some(control.app.now()));
    let mut tx = control.app.store.begin_write().await.unwrap();
    store::schedules::update(&mut tx, &schedule).await.unwrap();
    store::commit(tx).await.unwrap();
    schedule::tick(&control.app).await.unwrap();
    let operation =
        control.app.runner.list(Default::default(), None, 1).await.unwrap().items.remove(0);
    await_end(&control.app.runner, &operation.id).await.unwrap();
    let backup = world.backups().await.unwrap().pop().unwrap();
    assert_eq!(
        (backup.kind, backup.status, backup.schedule.as_ref()),
        (BackupKind::Scheduled, BackupStatus::Completed, Some(&schedule.id))
    );
    assert!(backup.is_good(), "{backup:?} {:?}", world.rows_in(&backup));
    assert!(
        world.rows_in(&backup).contains(&"a".into()),
        "{backup:?} {:?}",
        world.rows_in(&backup)
    );
}

/// Makes the schedule due, as if it had been set two hours ago, and runs the scheduler.
async fn make_due(control: &ControlPlane, schedule: &Schedule) {
    let mut tx = control.app.store.begin_write().await.unwrap();
    let mut row = store::schedules::get(&mut tx, &schedule.id).await.unwrap();
    (row.done_until, row.next_at) =
        (control.app.now().plus_seconds(-7200), Some(control.app.now()));
    store::schedules::update(&mut tx, &row).await.unwrap();
    store::commit(tx).await.unwrap();
    schedule::tick(&control.app).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_asked_of_a_backup_waits_for_a_verification_that_nobody_asked_for() {
    use mainstay_control::{Actor, requests::backups};
    let (world, control, cluster) = scene().await;
    let backup = control.back_up(&cluster).await.unwrap();
    let by = test_actor();
    for verb in ["verify", "test", "delete"] {
        world.fakes.faults.hold("storage.verify");
        backups::verify(&control.app, &Actor::mainstay(), &backup).await.unwrap();
        world.fakes.faults.reached("storage.verify").await;
        let let_go = async {
            tokio::time::sleep(std::time::Duration::from_millis(400)).await;
            world.fakes.faults.release("storage.verify");
        };
        let ask = async {
            match verb {
                "verify" => backups::verify(&control.app, &by, &backup).await,
                "test" => backups::start_restore_test(&control.app, &by, &backup).await,
                _ => backups::delete(&control.app, &by, &backup).await,
            }
        };
        let (asked, ()) = tokio::join!(ask, let_go);
        control.await_success(&asked.unwrap()).await.unwrap();
    }
}

/// Nobody is refused for a backup that he did not start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_for_a_backup_that_nobody_asked_for() {
    let (world, control, cluster) = scene().await;
    let hourly = Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap();
    let schedule =
        schedules::set(&control.app, &cluster, schedule_request("hourly", &hourly)).await.unwrap();
    world.fakes.faults.hold("engine.capture");
    make_due(&control, &schedule).await;
    world.fakes.faults.reached("engine.capture").await;
    let by = test_actor();
    let stopping = clusters::stop(&control.app, &by, &cluster);
    let let_go = async {
        tokio::time::sleep(std::time::Duration::from_millis(400)).await;
        assert!(
            control.app.runner.list(Default::default(), None, 1).await.unwrap().items[0]
                .kind
                .contains("back"),
            "the backup goes on"
        );
        world.fakes.faults.release("engine.capture");
    };
    let (stopped, ()) = tokio::join!(stopping, let_go);
    control.await_success(&stopped.unwrap()).await.unwrap();
    assert!(world.backups().await.unwrap().pop().unwrap().is_good());
}

struct ManualClock(AtomicI64);

impl mainstay_operations::Clock for ManualClock {
    fn now(&self) -> Time {
        Time::from_micros(self.0.load(Ordering::SeqCst))
    }
}

/// A time that waits is looked at when the backup before has ended, well or not, and not half a
/// minute later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_that_waits_begins_when_the_backup_before_has_ended() {
    let world = World::new().await.unwrap();
    let clock = Arc::new(ManualClock(AtomicI64::new(
        Time::parse("2026-11-20T12:30:00Z").unwrap().micros(),
    )));
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    let hourly = Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap();
    let queue = dto::SetSchedule {
        overlap: Some(OverlapPolicy::Queue),
        ..schedule_request("hourly", &hourly)
    };
    let schedule = schedules::set(&control.app, &cluster, queue).await.unwrap();
    let begun = async || {
        let runs =
            store::schedules::runs(&mut control.app.store.read().await.unwrap(), &schedule.id, 10)
                .await
                .unwrap();
        runs.into_iter().filter_map(|run| run.backup).collect::<Vec<_>>()
    };
    let later = async |seconds: i64| {
        clock.0.fetch_add(seconds * 1_000_000, Ordering::SeqCst);
        schedule::tick(&control.app).await.unwrap();
    };
    for breaks in [false, true] {
        let before = begun().await.len();
        world.fakes.faults.switch("storage.stalls.local", true);
        later(3600).await;
        assert_eq!(begun().await.len(), before + 1);
        later(3600).await;
        assert_eq!(begun().await.len(), before + 1, "it waits");
        world.fakes.faults.switch("storage.breaks.local", breaks);
        world.fakes.faults.switch("storage.stalls.local", false);
        for operation in control.app.runner.list(Default::default(), None, 50).await.unwrap().items
        {
            await_end(&control.app.runner, &operation.id).await.unwrap();
        }
        world.fakes.faults.switch("storage.breaks.local", false);
        later(0).await;
        let now = begun().await;
        assert_eq!(now.len(), before + 2, "breaks: {breaks}");
        for operation in control.app.runner.list(Default::default(), None, 50).await.unwrap().items
        {
            await_end(&control.app.runner, &operation.id).await.unwrap();
        }
        let all =
            store::backups::of_cluster(&mut control.app.store.read().await.unwrap(), &cluster.id)
                .await
                .unwrap();
        assert!(all.iter().find(|b| b.id == now[0]).unwrap().is_good(), "{all:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_groups_schedule_makes_one_point_of_all_members() {
    let (world, control, _) = scene().await;
    let other = control.deploy("store", "ledger", 0).await.unwrap();
    world.write(&other, "b").unwrap();
    let project = project(&control.app).await.unwrap().id;
    let group =
        groups::create(&control.app, &project, "both", &["shop".to_string(), "store".to_string()])
            .await
            .unwrap();
    let hourly = Timing::new(Timing::every_day(), Timing::every_hour(), "UTC").unwrap();
    let schedule =
        schedules::set(&control.app, &group, schedule_request("hourly", &hourly)).await.unwrap();
    make_due(&control, &schedule).await;
    let holder =
        control.app.runner.lock_holder(group.id.as_str()).await.unwrap().expect("it is begun");
    assert_eq!(
        await_end(&control.app.runner, &holder.id).await.unwrap().status,
        mainstay_operations::ExecutionStatus::Succeeded
    );
    let made =
        groups::list_backups(&control.app, &project, Some(&group.id), &store::Paging::default())
            .await
            .unwrap()
            .items
            .remove(0);
    assert!(made.is_restorable(), "{made:?}");
    assert!(made.whole.schedule.as_ref() == Some(&schedule.id), "{made:?}");
    let rows: Vec<Vec<String>> =
        made.parts.iter().map(|(_, b)| world.rows_in(b.as_ref().unwrap())).collect();
    assert!(rows[0].contains(&"a".into()), "{rows:?}");
    assert!(rows[1].contains(&"b".into()), "{rows:?}");
    // The same time is not used again.
    make_due(&control, &schedule).await;
    let runs =
        store::schedules::runs(&mut control.app.store.read().await.unwrap(), &schedule.id, 10)
            .await
            .unwrap();
    let begun = runs.iter().filter(|r| r.group_backup.is_some()).count();
    assert_eq!(begun, 1, "{runs:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_are_born_copied_and_gone_with_their_cluster() {
    let (_world, control, cluster) = scene().await;
    let app = &control.app;
    let born = schedules_of(&control, &cluster).await;
    assert_eq!(
        (born.len(), born[0].name.as_str(), born[0].enabled, born[0].retention.days),
        (1, "default", true, Some(7))
    );
    assert_eq!(
        (born[0].timing.is_every_day(), born[0].timing.hours.first(), born[0].next_at.is_some()),
        (true, Some(&3), true)
    );

    let backup = control.back_up(&cluster).await.unwrap();
    let copied = restore(&control, backup.id.as_str(), "copy").await;
    let copies = schedules_of(&control, &copied).await;
    assert_eq!((copies.len(), &copies[0].timing, copies[0].enabled), (1, &born[0].timing, true));
    assert!(copies[0].id != born[0].id);
    assert!(copies[0].owner.name() == "copy");

    let how =
        Deletion { skip_final_backup: true, confirm: Some("shop".into()), ..Deletion::default() };
    control
        .await_success(&clusters::delete(app, &test_actor(), &cluster, how).await.unwrap())
        .await
        .unwrap();
    // It rests in the bin with its cluster, and nobody wakes it there.
    let binned = schedules_of(&control, &cluster).await;
    assert_eq!((binned.len(), binned[0].next_at), (1, None));
    assert_eq!(
        schedules::set_enabled(app, &binned[0], true).await.unwrap_err().code,
        "cluster_deleted"
    );
    assert_eq!(schedules_of(&control, &copied).await.len(), 1);
    // Of a cluster that is gone there is nothing to copy, and nobody else backs its data up.
    let last = schedules_of(&control, &restore(&control, backup.id.as_str(), "last").await).await;
    assert_eq!((last.len(), last[0].enabled), (1, true));
}

async fn restore(control: &ControlPlane, backup: &str, new: &str) -> Cluster {
    let app = &control.app;
    let project = project(&control.app).await.unwrap().id;
    let request = RestoreRequest {
        backup: Some(backup.into()),
        new: Some(new.into()),
        ..RestoreRequest::default()
    };
    let hash = restores::plan(app, &project, &request).await.unwrap().hash;
    let (_, id) = restores::run(app, &test_actor(), &project, &request, &hash).await.unwrap();
    control.await_success(&id).await.unwrap();
    clusters::resolve(app, &project, new).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_never_came_to_be_leaves_none() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    world.fakes.faults.fail(
        "engine.bootstrap",
        100,
        Error::failed("broken".into(), "it does not start"),
    );
    let project = project(&control.app).await.unwrap();
    let (cluster, id) =
        create::create(&control.app, &test_actor(), &project, cluster_request("shop", "memo", 0))
            .await
            .unwrap();
    assert_eq!(schedules_of(&control, &cluster).await.len(), 1);
    assert_eq!(
        await_end(&control.app.runner, &id).await.unwrap().status,
        mainstay_operations::ExecutionStatus::Failed
    );
    assert_eq!(schedules_of(&control, &cluster).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_that_a_schedule_goes_to_stays() {
    let (world, control, cluster) = scene().await;
    let place = StorageLocation::Local { path: world.fakes.scratch().join("second") };
    let new = NewStorage {
        name: "second".into(),
        place,
        region: None,
        secret: None,
        limits: Default::default(),
        offsite: None,
    };
    let second = storages::add(&control.app, &cluster.project, new).await.unwrap().0;
    let there = dto::SetSchedule {
        storages: Some(vec!["local".into(), "second".into()]),
        ..Default::default()
    };
    schedules::set(&control.app, &cluster, there).await.unwrap();
    let refused = storages::remove(&control.app, &second).await.unwrap_err();
    assert!(refused.code == "storage_in_use", "{refused:?}");
    assert!(refused.message.contains("schedule default of cluster shop"), "{refused:?}");
    let back = dto::SetSchedule { storages: Some(vec!["local".into()]), ..Default::default() };
    schedules::set(&control.app, &cluster, back).await.unwrap();
    storages::remove(&control.app, &second).await.unwrap();
}
