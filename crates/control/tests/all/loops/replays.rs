//! Restore tests and restores that replay WAL, and the gaps that they find.

use crate::loops::pitr::{shop_with_a_moment, stored};
use mainstay_control::{
    requests::{
        backups::{self, pitr},
        restores::{self, RestoreRequest},
    },
    tasks::backups::{overdue, restore_tests},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time,
    alert::AlertKind,
    backup::{Backup, BackupKind, Verification},
    cluster::Cluster,
    restore_test::RestoreTestOutcome::{self, Failed, NotDone, Passed},
};
use mainstay_operations::{Clock, OperationFilter};
use mainstay_store::{self as store, Paging};
use mainstay_testkit::{now, set_now};
use mainstay_world::{ControlPlane, World, await_end, cluster, project, test_actor};
use std::sync::Arc;

/// Gives the control plane the agent's clock, which [`set_now`] moves.
struct SharedClock;

impl Clock for SharedClock {
    fn now(&self) -> Time {
        now()
    }
}

struct Scene {
    world: World,
    control: ControlPlane,
    shop: Cluster,
    base: Backup,
}

impl Scene {
    async fn open() -> Scene {
        let world = World::new().await.unwrap();
        world.set_clock(Arc::new(SharedClock));
        world.clients.set_idle(true);
        let (control, _) = shop_with_a_moment(&world).await;
        let shop = cluster(&control.app, "shop").await.unwrap();
        let backups = world.backups().await.unwrap();
        let base = backups.into_iter().find(|b| b.kind == BackupKind::Scheduled).unwrap();
        Scene { world, control, shop, base }
    }

    /// Writes and archives a row, and returns a moment after it.
    async fn write(&self, row: &str) -> Time {
        self.world.write(&self.shop, row).unwrap();
        stored(&self.control.app).await.unwrap();
        let moment = now();
        stored(&self.control.app).await.unwrap();
        moment
    }

    async fn view(&self) -> pitr::View {
        pitr::view(&self.control.app, &self.shop).await.unwrap()
    }

    async fn test(&self, backup: &Backup) -> Option<Error> {
        let app = &self.control.app;
        let id = backups::start_restore_test(app, &test_actor(), backup).await.unwrap();
        await_end(&app.runner, &id).await.unwrap().error
    }

    /// Lets the task start a test, and returns whether it did.
    async fn test_what_is_due(&self) -> bool {
        let runner = &self.control.app.runner;
        let filter = OperationFilter { kind: Some("drill".into()), ..OperationFilter::default() };
        let tests = async || runner.list(filter.clone(), None, 100).await.unwrap().items;
        let before = tests().await.len();
        restore_tests::start_next_test(&self.control.app).await.unwrap();
        let after = tests().await;
        for test in &after {
            await_end(runner, &test.id).await.unwrap();
        }
        after.len() > before
    }

    /// The results of tests, newest first, each with whether it is only about WAL.
    async fn results(&self) -> Vec<(RestoreTestOutcome, bool)> {
        let app = &self.control.app;
        let tests =
            backups::restore_tests::list(app, &self.shop, &Paging::default()).await.unwrap();
        tests.items.iter().map(|test| (test.result, test.is_about_wal)).collect()
    }

    async fn has_alert(&self, kind: AlertKind) -> bool {
        overdue::all(&self.control.app).await.unwrap();
        let mut conn = self.control.app.store.read().await.unwrap();
        let alerts = store::alerts::all_open(&mut conn).await.unwrap();
        alerts.iter().any(|alert| alert.condition.kind == kind)
    }

    async fn base(&self) -> Backup {
        let mut conn = self.control.app.store.read().await.unwrap();
        store::backups::get(&mut conn, &self.base.id).await.unwrap()
    }

    /// Fails if the plan is refused, and otherwise returns the error of the operation.
    async fn restore(&self, until: Time) -> Result<Option<Error>> {
        let app = &self.control.app;
        let request = RestoreRequest {
            until: Some(until.to_string()),
            to: Some("shop".into()),
            confirm: Some("shop".into()),
            ..RestoreRequest::default()
        };
        let project = project(app).await?.id;
        let hash = restores::plan(app, &project, &request).await?.hash;
        let (_, id) = restores::run(app, &test_actor(), &project, &request, &hash).await?;
        Ok(await_end(&app.runner, &id).await?.error)
    }
}

#[tokio::test]
async fn new_wal_is_replayed_daily_and_a_failure_opens_a_new_window() {
    let scene = Scene::open().await;
    set_now(now().plus_seconds(7200));
    assert!(scene.test_what_is_due().await);
    assert!(scene.view().await.replayed_to.is_some());
    set_now(now().plus_days(1));
    stored(&scene.control.app).await.unwrap();
    assert!(!scene.test_what_is_due().await, "nothing was written");
    let good = scene.write("e").await;
    assert!(scene.test_what_is_due().await);
    assert!(scene.view().await.replayed_to >= Some(good));
    let bad = scene.write("unreplayable").await;
    assert!(!scene.test_what_is_due().await, "one replay a day");

    set_now(now().plus_days(1));
    assert!(scene.test_what_is_due().await);
    let end = scene.view().await.window().unwrap().to;
    assert!(good <= end && end < bad, "{end}");
    let expected = [(Failed, true), (Passed, false), (Passed, true), (Passed, false)];
    assert_eq!(scene.results().await, expected);
    assert!(scene.base().await.is_good());
    assert!(scene.has_alert(AlertKind::ReplayFailed).await);
    assert!(!scene.has_alert(AlertKind::DrillFailed).await);
    assert_eq!(scene.restore(bad).await.unwrap_err().code, ErrorCode::UntilInGap);

    // Archiving makes the backup that the new window needs.
    scene.write("f").await;
    scene.write("g").await;
    let view = scene.view().await;
    assert_eq!((view.gaps().len(), view.gaps()[0].from, view.breaks[0].at), (1, end, end));
    assert!(!scene.test_what_is_due().await, "the new backup is too young");
    assert!(scene.has_alert(AlertKind::ReplayFailed).await);
    set_now(now().plus_seconds(7200));
    assert!(scene.test_what_is_due().await);
    assert!(!scene.has_alert(AlertKind::ReplayFailed).await);
    assert!(!scene.test_what_is_due().await);
    scene.control.close().await;
}

#[tokio::test]
async fn a_restore_records_the_gap_and_names_the_last_good_moment() {
    let scene = Scene::open().await;
    let bad = scene.write("unreplayable").await;
    let e = scene.restore(bad).await.unwrap().unwrap();
    let end = scene.view().await.window().unwrap().to;
    assert_eq!(e.code, ErrorCode::ReplayFailed, "{e}");
    assert!(e.message.contains(&format!("the last good moment is {end}")), "{e}");
    assert!(scene.base().await.is_good());
    assert_eq!(scene.restore(bad).await.unwrap_err().code, ErrorCode::UntilInGap);
    assert_eq!(scene.restore(end).await.unwrap(), None);
    scene.control.close().await;
}

#[tokio::test]
async fn a_replay_that_could_not_run_leaves_no_gap() {
    let scene = Scene::open().await;
    let windows = scene.view().await.spans;
    for e in [
        Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, "the disk is full"),
        Error::failed(ErrorCode::ToolFailed, "the tool was killed"),
        Error::timed_out("too slow"),
    ] {
        scene.world.fakes.faults.fail("engine.replay", 1000, e.clone());
        assert_eq!(scene.test(&scene.base).await.map(|e| e.code), Some(e.code));
        scene.world.fakes.faults.clear();
        assert_eq!(scene.results().await[..2], [(NotDone, true), (Passed, false)]);
        let view = scene.view().await;
        assert_eq!((view.spans.len(), view.replayed_to), (1, None));
        assert!(view.spans[0].to >= windows[0].to);
    }
    assert_eq!(scene.base().await.verification, Verification::Drilled);
    scene.control.close().await;
}

#[tokio::test]
async fn a_later_test_closes_the_gap() {
    let scene = Scene::open().await;
    let windows = scene.view().await.spans;
    let missing = Error::integrity("a file is missing").with_code(ErrorCode::LogMissing);
    scene.world.fakes.faults.fail("engine.replay", 1, missing);
    assert_eq!(scene.test(&scene.base).await.unwrap().code, ErrorCode::ReplayFailed);
    assert!(scene.view().await.spans.is_empty());
    assert_eq!(scene.test(&scene.base).await, None);
    assert!(scene.view().await.spans[0].to >= windows[0].to);
    assert!(!scene.has_alert(AlertKind::ReplayFailed).await);
    scene.control.close().await;
}
