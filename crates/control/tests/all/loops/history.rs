//! Pruning old operations and other history from Mainstay's own database.

use crate::loops::retention_fixture::{DAY, Stand, stand};
use mainstay_control::{
    requests::{
        backups::{self, groups},
        clusters,
    },
    services::{self, backups::new_backup::NewBackup},
    tasks::monitoring::history::{self, KEPT_DAYS, KEPT_OPERATIONS},
};
use mainstay_model::{OperationId, OptionalExtension};
use mainstay_operations::ExecutionStatus;
use mainstay_store as store;
use mainstay_world::test_actor;

async fn rows(s: &Stand, table: &str) -> i64 {
    sqlx::query_scalar(sqlx::AssertSqlSafe(format!("SELECT count(*) FROM {table}")))
        .fetch_one(s.app().store.pool())
        .await
        .unwrap()
}

async fn prune_after(s: &Stand, days: i64) {
    s.clock.pass(days * DAY);
    history::prune(s.app()).await.unwrap();
}

/// Copies of the first operation, which are older than it by their IDs. Returns the oldest.
async fn add_operations(s: &Stand, count: u32) -> OperationId {
    let sql = "INSERT INTO operations (id, kind, version, lock_kind, status, past_return, state, steps, percent, sentence, requested_by,
            created_at, finished_at, output, generation, lease_until)
        SELECT $1, kind, version, lock_kind, status, past_return, state, steps, percent, sentence, requested_by,
            created_at, finished_at, output, generation, lease_until FROM operations LIMIT 1";
    let id = |n: u32| OperationId::parse(&format!("op_{n:026}")).unwrap();
    let mut tx = s.app().store.begin_write().await.unwrap();
    for n in 0..count {
        sqlx::query(sql).bind(id(n).as_str()).execute(&mut *tx).await.unwrap();
    }
    store::kv::put(&mut tx, &format!("child/{}/final", id(0)), "a backup").await.unwrap();
    store::commit(tx).await.unwrap();
    id(0)
}

#[tokio::test]
async fn operations_are_deleted_unless_an_active_one_may_need_them() {
    let s = stand().await;
    s.world.fakes.faults.hold("engine.capture");
    let (_, backup) =
        backups::create(s.app(), &test_actor(), &s.shop, NewBackup::default()).await.unwrap();
    s.world.fakes.faults.reached("engine.capture").await;
    let oldest = add_operations(&s, 1000).await;
    prune_after(&s, KEPT_DAYS + 1).await;
    assert!(s.app().runner.get(&oldest).await.is_ok(), "it ended after the backup started");
    s.world.fakes.faults.release("engine.capture");
    s.control.await_success(&backup).await.unwrap();
    prune_after(&s, -2).await;
    assert_eq!(
        (rows(&s, "operations").await, rows(&s, "kv WHERE name LIKE 'child/%'").await),
        (1002, 1)
    );
    prune_after(&s, 2).await;
    assert_eq!(
        (rows(&s, "operations").await, rows(&s, "kv WHERE name LIKE 'child/%'").await),
        (KEPT_OPERATIONS.into(), 0)
    );
    assert!(s.app().runner.get(&backup).await.is_ok());
}

#[tokio::test]
async fn a_group_backup_is_listed_as_long_as_it_has_a_part() {
    let s = stand().await;
    s.control.deploy("store", "ledger", 0).await.unwrap();
    let group = groups::create(s.app(), &s.shop.project, "both", &["shop".into(), "store".into()])
        .await
        .unwrap()
        .group;
    let (whole, id) =
        groups::back_up(s.app(), &test_actor(), &group, NewBackup::default()).await.unwrap();
    s.control.await_success(&id).await.unwrap();
    s.calm().await;
    for part in &whole.parts {
        prune_after(&s, KEPT_DAYS + 1).await;
        assert_eq!(rows(&s, "group_backups").await, 1);
        let backup = services::backups::get(s.app(), &part.backup).await.unwrap();
        s.control
            .await_success(&backups::delete(s.app(), &test_actor(), &backup).await.unwrap())
            .await
            .unwrap();
    }
    prune_after(&s, 0).await;
    assert_eq!(
        groups::resolve_backup(s.app(), &whole.project, whole.id.as_str())
            .await
            .optional()
            .unwrap()
            .map(drop),
        None
    );
}

#[tokio::test]
async fn records_of_a_deleted_cluster_changes_and_stored_answers_are_deleted() {
    let s = stand().await;
    s.drill(&s.control.back_up(&s.shop).await.unwrap(), ExecutionStatus::Succeeded).await;
    mainstay_control::tasks::backups::store_test_results::all(s.app()).await.unwrap();
    let mut tx = s.app().store.begin_write().await.unwrap();
    store::idempotency::begin(&mut tx, "key", "ann", "hash", s.app().now()).await.unwrap();
    store::commit(tx).await.unwrap();
    let of_cluster =
        async || (rows(&s, "drills").await, rows(&s, "kv WHERE name LIKE 'restore_tests/%'").await);
    prune_after(&s, KEPT_DAYS + 1).await;
    assert_eq!((of_cluster().await, rows(&s, "idempotency").await), ((1, 1), 0));
    assert!(rows(&s, "changes").await > 1, "they are kept until the next run");

    let how = clusters::Deletion {
        confirm: Some("shop".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    s.control
        .await_success(&clusters::delete(s.app(), &test_actor(), &s.shop, how).await.unwrap())
        .await
        .unwrap();
    s.look().await;
    prune_after(&s, 0).await;
    prune_after(&s, 0).await;
    let secrets = format!("secrets WHERE owner LIKE '{}%'", s.shop.id);
    assert_eq!((rows(&s, &secrets).await, rows(&s, "retention_notes").await), (0, 0));
    assert_eq!((of_cluster().await, rows(&s, "changes").await), ((0, 0), 1));
}
