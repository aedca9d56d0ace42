//! A background task that panics.

use super::{health::ShiftedClock, *};
use mainstay_control::tasks::supervisor::{run_supervised, settle_alerts};
use mainstay_model::{
    Error, Result,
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
