//! Pruning old operations and other history from Mainstay's own database.

use crate::loops::retention_fixture::{DAY, Fixture, set_up};
use mainstay_control::{
    requests::{
        backups::{self, groups},
        clusters,
    },
    services,
    tasks::monitoring::history::{self, KEPT_DAYS, KEPT_OPERATIONS},
};
use mainstay_model::{OperationId, OptionalExtension};
use mainstay_operations::ExecutionStatus;
use mainstay_store as store;
use mainstay_world::{kept_backup, test_actor};

async fn rows(fixture: &Fixture, table: &str) -> i64 {
    sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}")))
        .fetch_one(fixture.app().store.pool())
        .await
        .unwrap()
}

async fn prune_after(fixture: &Fixture, days: i64) {
    fixture.clock.advance(days * DAY);
    history::prune(fixture.app()).await.unwrap();
}

/// Copies of the first operation, which are older than it by their IDs. Returns the oldest.
async fn add_operations(fixture: &Fixture, count: u32) -> OperationId {
    let sql = "INSERT INTO operations (id, kind, version, lock_kind, status, past_return, state, steps, percent, sentence, requested_by,
            created_at, finished_at, output, generation, lease_until)
        SELECT $1, kind, version, lock_kind, status, past_return, state, steps, percent, sentence, requested_by,
            created_at, finished_at, output, generation, lease_until FROM operations LIMIT 1";
    let id = |n: u32| OperationId::parse(&format!("op_{n:026}")).unwrap();
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    for n in 0..count {
        sqlx::query(sql).bind(id(n).as_str()).execute(&mut *tx).await.unwrap();
    }
    store::kv::put(&mut tx, &format!("child/{}/final", id(0)), "a backup").await.unwrap();
    store::commit(tx).await.unwrap();
    id(0)
}

#[tokio::test]
async fn operations_are_deleted_unless_an_active_one_may_need_them() {
    let fixture = set_up().await;
    fixture.world.fakes.faults.hold("engine.capture");
    let (_, backup) =
        backups::create(fixture.app(), &test_actor(), &fixture.shop, kept_backup()).await.unwrap();
    fixture.world.fakes.faults.reached("engine.capture").await;
    let oldest = add_operations(&fixture, 1000).await;
    prune_after(&fixture, KEPT_DAYS + 1).await;
    assert!(fixture.app().runner.get(&oldest).await.is_ok(), "it ended after the backup started");
    fixture.world.fakes.faults.release("engine.capture");
    fixture.control.await_success(&backup).await.unwrap();
    prune_after(&fixture, -2).await;
    assert_eq!(
        (rows(&fixture, "operations").await, rows(&fixture, "kv WHERE name LIKE 'child/%'").await),
        (1002, 1)
    );
    prune_after(&fixture, 2).await;
    assert_eq!(
        (rows(&fixture, "operations").await, rows(&fixture, "kv WHERE name LIKE 'child/%'").await),
        (KEPT_OPERATIONS.into(), 0)
    );
    assert!(fixture.app().runner.get(&backup).await.is_ok());
}

#[tokio::test]
async fn a_group_backup_is_listed_as_long_as_it_has_a_part() {
    let fixture = set_up().await;
    fixture.control.deploy("store", "ledger", 0).await.unwrap();
    let group = groups::create(
        fixture.app(),
        &fixture.shop.project,
        "both",
        &["shop".into(), "store".into()],
    )
    .await
    .unwrap();
    let (whole, id) =
        groups::back_up(fixture.app(), &test_actor(), &group, kept_backup()).await.unwrap();
    fixture.control.await_success(&id).await.unwrap();
    fixture.await_idle().await;
    for part in &whole.parts {
        prune_after(&fixture, KEPT_DAYS + 1).await;
        assert_eq!(rows(&fixture, "group_backups").await, 1);
        let backup = services::backups::get(fixture.app(), &part.backup).await.unwrap();
        fixture
            .control
            .await_success(&backups::delete(fixture.app(), &test_actor(), &backup).await.unwrap())
            .await
            .unwrap();
    }
    prune_after(&fixture, 0).await;
    assert_eq!(
        groups::resolve_backup(fixture.app(), &whole.project, whole.id.as_str())
            .await
            .optional()
            .unwrap()
            .map(drop),
        None
    );
}

#[tokio::test]
async fn records_of_a_deleted_cluster_changes_and_stored_answers_are_deleted() {
    let fixture = set_up().await;
    fixture
        .drill(&fixture.control.back_up(&fixture.shop).await.unwrap(), ExecutionStatus::Succeeded)
        .await;
    mainstay_control::tasks::backups::store_test_results::all(fixture.app()).await.unwrap();
    let mut tx = fixture.app().store.begin_write().await.unwrap();
    store::idempotency::begin(&mut tx, "key", "ann", "hash", fixture.app().now()).await.unwrap();
    store::commit(tx).await.unwrap();
    let of_cluster = async || {
        (
            rows(&fixture, "drills").await,
            rows(&fixture, "kv WHERE name LIKE 'restore_tests/%'").await,
        )
    };
    prune_after(&fixture, KEPT_DAYS + 1).await;
    assert_eq!((of_cluster().await, rows(&fixture, "idempotency").await), ((1, 1), 0));
    assert!(rows(&fixture, "changes").await > 1, "they are kept until the next run");

    let how = clusters::Deletion {
        confirm: Some("shop".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    fixture
        .control
        .await_success(
            &clusters::delete(fixture.app(), &test_actor(), &fixture.shop, how).await.unwrap(),
        )
        .await
        .unwrap();
    fixture.run_expiry().await;
    prune_after(&fixture, 0).await;
    prune_after(&fixture, 0).await;
    let secrets = format!("secrets WHERE owner LIKE '{}%'", fixture.shop.id);
    assert_eq!((rows(&fixture, &secrets).await, rows(&fixture, "retention_notes").await), (0, 0));
    assert_eq!((of_cluster().await, rows(&fixture, "changes").await), ((0, 0), 1));
}
