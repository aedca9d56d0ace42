//! A disk that is almost full: the data from before a restore is kept, and notifications are sent
//! once while the store cannot be written.

use super::*;
use mainstay_control::requests::restores;
use mainstay_model::alert::AlertKind;
use mainstay_store as store;
use mainstay_world::{World, test_actor};

async fn execute(app: &App, statement: &'static str) {
    let mut tx = app.store.begin_write().await.unwrap();
    sqlx::query(statement).execute(&mut *tx).await.unwrap();
    store::commit(tx).await.unwrap();
}

#[tokio::test]
async fn a_message_is_sent_once_while_its_delivery_cannot_be_saved() {
    const REFUSE: &str = "CREATE TRIGGER no_space BEFORE UPDATE ON outbox BEGIN SELECT RAISE(ABORT, 'no space'); END";
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let row = notifier(&control.app, "ops", "ok", &["backup_succeeded"]).await;
    let cluster = control.deploy("shop", "memo", 0).await.unwrap();
    for _ in 0..2 {
        control.back_up(&cluster).await.unwrap();
    }
    execute(&control.app, REFUSE).await;
    for _ in 0..3 {
        assert_eq!(delivered_kinds(&world, &control, "ops").await.len(), 2);
    }
    execute(&control.app, "DROP TRIGGER no_space").await;
    assert_eq!(delivered_kinds(&world, &control, "ops").await.len(), 2);
    assert_eq!(
        store::outbox::head(&mut control.app.store.read().await.unwrap(), &row.id).await.unwrap(),
        None
    );
    control.close().await;
}

#[tokio::test]
async fn the_data_before_a_restore_stays_on_a_disk_that_fills() {
    let world = World::new().await.unwrap();
    let control = world.start_control().await.unwrap();
    let cluster = control.deploy("shop", "ledger", 0).await.unwrap();
    let backup = control.back_up(&cluster).await.unwrap();
    let project = project(&control.app).await.unwrap().id;
    let backup = Some(backup.id.to_string());
    let to = Some("shop".to_string());
    let request =
        restores::RestoreRequest { backup, confirm: to.clone(), to, ..Default::default() };
    let planned = restores::plan(&control.app, &project, &request).await.unwrap();
    let (restore, operation) =
        restores::run(&control.app, &test_actor(), &project, &request, &planned.hash)
            .await
            .unwrap();
    control.await_success(&operation).await.unwrap();
    for free_bytes in [3 << 30, 1 << 30] {
        world.fakes.runtime.set_disk_free(free_bytes);
        control.run_task("disk_use").await.unwrap();
        let mut conn = control.app.store.read().await.unwrap();
        assert!(
            store::restores::get(&mut conn, &restore.id).await.unwrap().previous_label.is_some()
        );
        let open = store::alerts::all_open(&mut conn).await.unwrap();
        assert!(
            open.iter().all(|alert| alert.condition.kind != AlertKind::SpaceReclaimed),
            "{open:?}"
        );
    }
    control.close().await;
}
