//! A background task that panics, keeps failing or hangs.

use super::{health::ShiftedClock, *};
use mainstay_control::{
    requests::monitoring::doctor,
    services::monitoring::alerts,
    tasks::{
        backups::self_backup,
        supervisor::{run_supervised, settle_alerts},
    },
};
use mainstay_model::{
    Error, ErrorCode, Result,
    alert::{AlertCondition, AlertKind},
    notification::NotificationKind::{AlertCleared, AlertRaised},
};
use mainstay_world::World;
use std::sync::atomic::Ordering;

async fn panics() -> Result<()> {
    panic!("a bug")
}

#[tokio::test]
async fn a_panic_is_an_alert_until_the_task_has_worked_again() {
    let world = World::new().await.unwrap();
    let clock = Arc::new(ShiftedClock::default());
    world.set_clock(clock.clone());
    let control = world.start_control().await.unwrap();
    let app = &control.app;
    notifier(app, "ops", "ok", &["alert_raised", "alert_cleared"]).await;
    let after_hours = async |hours: i64| {
        clock.0.fetch_add(hours * 3600, Ordering::SeqCst);
        settle_alerts(app).await.unwrap();
        delivered_kinds(&world, &control, "ops").await
    };
    let last_run = || app.task_results.all()["schedule"].last_run.map(|(_, succeeded)| succeeded);

    assert_eq!(
        run_supervised(app, "schedule", async { Err::<(), _>(Error::timed_out("busy")) }).await,
        None
    );
    assert_eq!((last_run(), after_hours(0).await), (Some(false), vec![]), "an error is no crash");

    for _ in 0..2 {
        assert_eq!(run_supervised(app, "schedule", panics()).await, None);
    }
    assert_eq!(
        (delivered_kinds(&world, &control, "ops").await, app.task_results.all()["schedule"].panics),
        (vec![AlertRaised], 2)
    );
    assert_eq!(after_hours(2).await, [AlertRaised], "it has not worked since");

    run_supervised(app, "schedule", panics()).await;
    clock.0.fetch_add(1, Ordering::SeqCst);
    assert_eq!(run_supervised(app, "schedule", async { Ok(7) }).await, Some(7));
    assert_eq!(
        (last_run(), after_hours(0).await),
        (Some(true), vec![AlertRaised]),
        "the alert stays long enough to be seen"
    );
    assert_eq!(after_hours(1).await, [AlertRaised, AlertCleared]);
}

/// A control plane that backs itself up, with a clock that the test moves.
struct Scene {
    world: World,
    control: ControlPlane,
    clock: Arc<ShiftedClock>,
}

impl Scene {
    async fn start() -> Scene {
        let world = World::new().await.unwrap();
        let clock = Arc::new(ShiftedClock::default());
        world.set_clock(clock.clone());
        world.backs_itself_up.store(true, Ordering::Relaxed);
        let control = world.start_control().await.unwrap();
        notifier(&control.app, "ops", "ok", &["alert_raised", "alert_cleared"]).await;
        Scene { world, control, clock }
    }

    async fn back_up(&self, is_requested: bool) {
        let app = &self.control.app;
        let dir = app.options.self_backup_dir.clone().unwrap();
        let mut changes = None;
        let check = self_backup::check(app, &dir, &mut changes, is_requested);
        run_supervised(app, "self_backup", check).await;
    }

    /// Lets the time pass, and returns the titles of all notifications so far.
    async fn after_minutes(&self, minutes: u32) -> Vec<String> {
        for _ in 0..minutes * 2 {
            self.clock.0.fetch_add(30, Ordering::SeqCst);
            self.control.run_task("task_alerts").await.unwrap();
        }
        self.control.deliver().await.unwrap();
        self.world.notifiers.sent("ops").into_iter().map(|notice| notice.title).collect()
    }

    async fn finding(&self) -> Option<String> {
        let report = doctor::run_doctor(call(&self.control.app).await.unwrap()).await.unwrap();
        let finding = report.findings.into_iter().find(|finding| finding.code == "task_stalled");
        finding.map(|finding| finding.objects[0].detail.clone())
    }
}

const STALLED: &str = "self_backup: task stalled";
const RESOLVED: &str = "self_backup: task stalled (resolved)";

#[tokio::test]
async fn own_backups_that_a_lock_keeps_out_are_an_alert_also_after_a_restart() {
    let mut scene = Scene::start().await;
    let locked = Error::unavailable(ErrorCode::RepositoryInUse, "the repository is in use");
    scene.world.fakes.faults.fail("storage.put", 100, locked);
    for minute in 0..17 {
        // Most runs only wait for the next attempt.
        scene.back_up(minute % 5 == 0).await;
        let titles = scene.after_minutes(1).await;
        assert!(minute >= 15 || titles.is_empty(), "{minute}: {titles:?}");
    }
    assert_eq!(scene.after_minutes(0).await, [STALLED]);
    let finding = scene.finding().await.unwrap();
    assert!(finding.contains("storage local: the repository is in use"), "{finding}");

    scene.control.stop().await;
    scene.control = scene.world.start_control().await.unwrap();
    scene.after_minutes(1).await;
    scene.back_up(true).await;
    assert_eq!(scene.after_minutes(5).await, [STALLED]);

    scene.world.fakes.faults.clear();
    scene.back_up(true).await;
    assert_eq!(scene.after_minutes(2).await, [STALLED, RESOLVED]);
    assert_eq!(scene.finding().await, None);
}

#[tokio::test]
async fn a_task_that_hangs_is_an_alert_until_it_goes_on() {
    let scene = Scene::start().await;
    let faults = &scene.world.fakes.faults;
    faults.hold("storage.put");
    let watch = async {
        faults.reached("storage.put").await;
        assert!(scene.after_minutes(14).await.is_empty());
        assert_eq!(scene.after_minutes(17).await, [STALLED]);
        assert!(scene.finding().await.unwrap().contains("has made no progress since"));
        faults.release("storage.put");
    };
    tokio::join!(scene.back_up(true), watch);
    assert_eq!(scene.after_minutes(2).await, [STALLED, RESOLVED]);
}

#[tokio::test]
async fn a_slow_task_that_makes_progress_is_no_alert() {
    let scene = Scene::start().await;
    let app = &scene.control.app;
    let slow = async {
        for _ in 0..4 {
            app.agent.call(&mainstay_rpc::verbs::DescribeAgent {}).await?;
            assert!(scene.after_minutes(10).await.is_empty());
        }
        Ok(())
    };
    assert_eq!(run_supervised(app, "scrub", slow).await, Some(()));
}

#[tokio::test]
async fn failures_that_an_unhealthy_storage_explains_are_no_second_alert() {
    let scene = Scene::start().await;
    let app = &scene.control.app;
    let kind = AlertKind::StorageUnwell;
    let project = project(app).await.unwrap().id;
    let unhealthy = AlertCondition::for_object(&project, kind, ("storage", "st", "far"), "down");
    alerts::settle(app, &[kind], &[unhealthy]).await.unwrap();
    for _ in 0..3 {
        run_supervised(app, "prune", async { Err::<(), _>(Error::timed_out("no answer")) }).await;
        assert!(scene.after_minutes(10).await.is_empty());
    }
    alerts::settle(app, &[kind], &[]).await.unwrap();
    assert!(scene.after_minutes(1).await.contains(&"prune: task stalled".into()));
}
