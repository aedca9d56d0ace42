//! Operations that run operations.

use crate::{
    support::{Bench, Store, on_both, quick},
    toys::Act,
};
use mainstay_model::Error;
use mainstay_operations::{ExecutionStatus, OperationFilter, RunnerOptions};
use std::sync::Arc;

on_both!(
    children_work_under_their_parents_lock,
    a_failed_child_is_the_steps_error,
    a_cancelled_parent_cancels_its_children,
);

async fn one_at_a_time(store: &Arc<Store>) -> Bench {
    Bench::with(store, Arc::default(), RunnerOptions { max_parallel: 1, ..quick() }).await
}

async fn children_work_under_their_parents_lock(store: Arc<Store>) {
    let bench = one_at_a_time(&store).await;
    let view = bench.play("family").await;
    assert_eq!(view.status, ExecutionStatus::Succeeded, "{:?}", view.error);
    assert!(bench.world.saw("got \"one\""));
    assert!(bench.world.saw("got \"two\""));
    let children = bench
        .runner
        .list(
            OperationFilter { kind: Some("draft".into()), ..OperationFilter::default() },
            None,
            10,
        )
        .await
        .unwrap()
        .items;
    assert_eq!(children.len(), 2);
    for child in children {
        assert_eq!(
            (child.parent, child.cluster, child.requested_by),
            (Some(view.id.clone()), view.cluster.clone(), "ann".into())
        );
    }
}

async fn a_failed_child_is_the_steps_error(store: Arc<Store>) {
    let bench = one_at_a_time(&store).await;
    bench.world.when("switch", Act::Fail(Error::unavailable("away".into(), "the toy is away")));
    let view = bench.play("family").await;
    let error = view.error.unwrap();
    assert_eq!((view.status, error.code.as_str()), (ExecutionStatus::Failed, "away"));
    assert_eq!(error.message, "draft failed: the toy is away");
    assert_eq!(bench.world.times("children"), 1, "the child had its own retries");
    assert_eq!(bench.world.times("raze"), 1, "an undo may run a child too");
    assert!(store.toys().await.is_empty());
    assert!(bench.world.things().is_empty());
}

async fn a_cancelled_parent_cancels_its_children(store: Arc<Store>) {
    let bench = one_at_a_time(&store).await;
    bench.world.when("make", Act::Hang);
    let parent = bench.submit("family").await;
    bench.until("make", |w| w.times("make") == 2).await;
    bench.runner.cancel(&parent, "ann").await.unwrap();
    assert_eq!(bench.wait(&parent).await.status, ExecutionStatus::Cancelled);
    assert_eq!(bench.world.times("undo make"), 2);
    let children = bench
        .runner
        .list(
            OperationFilter {
                status: Some(ExecutionStatus::Cancelled),
                ..OperationFilter::default()
            },
            None,
            10,
        )
        .await
        .unwrap()
        .items;
    assert_eq!(children.len(), 3);
    assert!(store.toys().await.is_empty());
    assert!(bench.world.things().is_empty());
}
