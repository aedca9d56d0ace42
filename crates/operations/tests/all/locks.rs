//! Locks, submitting in the caller's transaction, and lists.

use crate::{
    support::{Bench, Store, on_both},
    toys::{self, Act},
};
use mainstay_model::{Error, ErrorKind};
use mainstay_operations::{
    ExecutionStatus, JournalDatabase, LockMode, OperationFilter, Submission,
};
use std::sync::Arc;

on_both!(
    an_exclusive_lock_names_its_holder,
    shared_locks_share,
    of_many_at_once_one_gets_the_lock,
    shared_and_exclusive_never_meet,
    a_lock_is_taken_when_it_is_needed,
    born_with_the_callers_row,
    bad_submits_are_refused,
    lists_are_filtered_and_paged,
);

fn broken() -> Error {
    Error::failed("broken".into(), "the toy broke")
}

async fn an_exclusive_lock_names_its_holder(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("switch", Act::Fail(broken()));
    let stuck = bench.play("build").await;
    let refused = bench.try_submit("draft", "k1", LockMode::Exclusive).await.unwrap_err();
    assert_eq!(
        (refused.kind, refused.code.as_str()),
        (ErrorKind::Conflict, "operation_in_progress")
    );
    assert_eq!(refused.operation.as_deref(), Some(stuck.id.as_str()));
    for part in ["cluster-k1", "build", stuck.id.as_str(), "is stuck", "abandon"] {
        assert!(refused.message.contains(part), "{part}: {refused}");
    }
    assert!(
        bench.try_submit("draft", "k2", LockMode::Exclusive).await.is_ok(),
        "another cluster is free"
    );
    assert!(bench.try_submit("draft", "k1", LockMode::None).await.is_ok(), "no lock asks nobody");
}

async fn shared_locks_share(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("make", Act::UntilCancelled);
    let one = bench.try_submit("draft", "k1", LockMode::Shared).await.unwrap();
    let two = bench.try_submit("draft", "k1", LockMode::Shared).await.unwrap();
    let refused = bench.try_submit("draft", "k1", LockMode::Exclusive).await.unwrap_err();
    assert_eq!(refused.operation.as_deref(), Some(one.as_str()));
    assert_eq!(bench.runner.lock_holder("k1").await.unwrap().unwrap().id, one);
    for id in [&one, &two] {
        bench.runner.cancel(id, "ann").await.unwrap();
        assert_eq!(bench.wait(id).await.status, ExecutionStatus::Cancelled);
    }
    let alone = bench.try_submit("draft", "k1", LockMode::Exclusive).await.unwrap();
    let refused = bench.try_submit("draft", "k1", LockMode::Shared).await.unwrap_err();
    assert_eq!(refused.operation.as_deref(), Some(alone.as_str()));
}

async fn of_many_at_once_one_gets_the_lock(store: Arc<Store>) {
    let bench = Bench::idle(&store, Arc::default(), crate::support::quick()).await;
    let all = futures::future::join_all(
        (0..12).map(|_| bench.try_submit("draft", "k1", LockMode::Exclusive)),
    )
    .await;
    assert_eq!(all.iter().filter(|r| r.is_ok()).count(), 1);
    for refused in all.into_iter().filter_map(|r| r.err()) {
        assert_eq!(refused.code, "operation_in_progress", "{refused:?}");
    }
}

async fn shared_and_exclusive_never_meet(store: Arc<Store>) {
    let bench = Bench::idle(&store, Arc::default(), crate::support::quick()).await;
    for round in 0..5 {
        let key = format!("k{round}");
        let locks = (0..8).map(|i| if i % 2 == 0 { LockMode::Shared } else { LockMode::Exclusive });
        let all =
            futures::future::join_all(locks.map(|lock| bench.try_submit("draft", &key, lock)))
                .await;
        let got: Vec<bool> = all.iter().map(|r| r.is_ok()).collect();
        let shared = got.iter().step_by(2).filter(|g| **g).count();
        let exclusive = got.iter().skip(1).step_by(2).filter(|g| **g).count();
        assert!(exclusive <= 1, "{shared} shared beside {exclusive} exclusive");
        assert!((exclusive == 0) == (shared > 0), "{shared} shared beside {exclusive} exclusive");
    }
}

async fn a_lock_is_taken_when_it_is_needed(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("make", Act::UntilCancelled);
    let backup = bench.try_submit("draft", "k1", LockMode::Shared).await.unwrap();
    bench.until("the first one works", |w| w.saw("make")).await;
    bench.world.when("make", Act::LockAlone);
    bench.world.when("switch", Act::UntilCancelled);
    let late = bench.try_submit("draft", "k1", LockMode::None).await.unwrap();
    bench.until("the second one wants its lock", |w| w.times("make") == 2).await;
    assert_eq!(bench.runner.lock_holder("k1").await.unwrap().unwrap().id, backup);
    assert!(!bench.world.saw("tune"), "it waits");

    bench.runner.cancel(&backup, "ann").await.unwrap();
    bench.until("it goes on", |w| w.saw("switch")).await;
    for lock in [LockMode::Shared, LockMode::Exclusive] {
        let refused = bench.try_submit("draft", "k1", lock).await.unwrap_err();
        assert_eq!(refused.operation.as_deref(), Some(late.as_str()));
    }
    bench.runner.cancel(&late, "ann").await.unwrap();
    assert_eq!(bench.wait(&late).await.status, ExecutionStatus::Cancelled);
    assert!(bench.runner.lock_holder("k1").await.unwrap().is_none());
}

async fn born_with_the_callers_row(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let submit = || Submission {
        kind: "draft",
        state: toys::state("a"),
        subject: None,
        lock: LockMode::None,
        requested_by: "ann".into(),
    };
    let mut tx = store.begin_write().await.unwrap();
    let lost = bench.runner.submit_in(&mut tx, submit()).await.unwrap();
    tx.rollback().await.unwrap();
    assert_eq!(bench.runner.get(&lost).await.unwrap_err().kind, ErrorKind::NotFound);
    let mut tx = store.begin_write().await.unwrap();
    sqlx::query("INSERT INTO notes (id) VALUES ('born')").execute(&mut *tx).await.unwrap();
    let id = bench.runner.submit_in(&mut tx, submit()).await.unwrap();
    tx.commit().await.unwrap();
    bench.runner.wake();
    assert_eq!(bench.wait(&id).await.status, ExecutionStatus::Succeeded);
    assert_eq!(store.texts("SELECT id FROM notes").await, ["born"]);
}

async fn bad_submits_are_refused(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let good = Submission {
        kind: "draft",
        state: toys::state("a"),
        subject: None,
        lock: LockMode::None,
        requested_by: "ann".into(),
    };
    let bad = [
        Submission { kind: "unheard_of", ..good.clone() },
        Submission { state: serde_json::json!({ "nom": 1 }), ..good.clone() },
        Submission { lock: LockMode::Exclusive, ..good.clone() },
    ];
    for submit in bad {
        assert_eq!(bench.runner.submit(submit).await.unwrap_err().kind, ErrorKind::Internal);
    }
    assert_eq!(bench.runner.steps("draft").unwrap().len(), 5);
    assert!(bench.runner.steps("unheard_of").is_none());
}

async fn lists_are_filtered_and_paged(store: Arc<Store>) {
    let bench = Bench::idle(&store, Arc::default(), crate::support::quick()).await;
    let mut ids = vec![];
    for i in 0..7 {
        let kind = if i % 2 == 0 { "draft" } else { "build" };
        ids.push(bench.try_submit(kind, &format!("k{}", i % 3), LockMode::None).await.unwrap());
    }
    ids.reverse();
    let list = async |filter: OperationFilter| {
        let page = bench.runner.list(filter, None, 100).await.unwrap();
        assert!(page.next.is_none());
        page.items.into_iter().map(|v| v.id).collect::<Vec<_>>()
    };
    assert_eq!(list(OperationFilter::default()).await, ids, "newest first");
    assert_eq!(
        list(OperationFilter { kind: Some("build".into()), ..OperationFilter::default() })
            .await
            .len(),
        3
    );
    assert_eq!(
        list(OperationFilter { cluster_key: Some("k0".into()), ..OperationFilter::default() })
            .await
            .len(),
        3
    );
    assert_eq!(
        list(OperationFilter {
            project: Some("shop".into()),
            active_only: true,
            ..OperationFilter::default()
        })
        .await
        .len(),
        7
    );
    assert_eq!(
        list(OperationFilter { project: Some("other".into()), ..OperationFilter::default() })
            .await
            .len(),
        0
    );
    assert_eq!(
        list(OperationFilter {
            status: Some(ExecutionStatus::Succeeded),
            ..OperationFilter::default()
        })
        .await
        .len(),
        0
    );
    let mut cursor: Option<String> = None;
    let mut seen: Vec<_> = vec![];
    loop {
        let page =
            bench.runner.list(OperationFilter::default(), cursor.as_deref(), 3).await.unwrap();
        seen.extend(page.items.into_iter().map(|v| v.id));
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(seen, ids);
    assert_eq!(
        bench.runner.list(OperationFilter::default(), Some("x"), 3).await.unwrap_err().kind,
        ErrorKind::Malformed
    );
    bench.start().await;
    for id in &ids {
        assert_eq!(bench.wait(id).await.status, ExecutionStatus::Succeeded);
    }
    assert!(
        list(OperationFilter { active_only: true, ..OperationFilter::default() }).await.is_empty()
    );
}
