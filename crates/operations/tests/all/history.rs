//! Operations that ended long ago are deleted.

use crate::{
    support::{Bench, Store, on_both},
    toys::Act,
};
use mainstay_model::{Error, OperationId};
use mainstay_operations::{Clock, ExecutionStatus, OperationFilter};
use std::sync::Arc;

on_both!(old_ones_are_deleted_but_not_the_newest_or_the_active,);

async fn listed(bench: &Bench, filter: OperationFilter) -> Vec<OperationId> {
    bench
        .runner
        .list(filter, None, 10)
        .await
        .unwrap()
        .items
        .into_iter()
        .map(|view| view.id)
        .collect()
}

async fn old_ones_are_deleted_but_not_the_newest_or_the_active(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("switch", Act::Fail(Error::failed("broken".into(), "the toy broke")));
    let first = bench.play("draft").await;
    let second = bench.play("draft").await;
    let third = bench.play("draft").await;
    assert_eq!(bench.runner.active_since().await, Ok(None));
    bench.world.when("undo make", Act::Fail(Error::failed("jammed".into(), "the toy jammed")));
    let stuck = bench.play("draft").await;
    assert_eq!(bench.runner.active_since().await, Ok(Some(stuck.created_at)));
    assert_eq!(
        listed(
            &bench,
            OperationFilter { status: Some(ExecutionStatus::Stuck), ..OperationFilter::default() }
        )
        .await,
        std::slice::from_ref(&stuck.id)
    );

    let later = bench.clock.now().plus_days(1);
    let newest_first = [stuck.id, third.id, second.id, first.id];
    for (before, keep, left) in
        [(later, 4, 4), (second.finished_at.unwrap(), 0, 3), (later, 2, 2), (later, 0, 1)]
    {
        bench.runner.delete_ended(before, keep).await.unwrap();
        assert_eq!(listed(&bench, OperationFilter::default()).await, newest_first[..left]);
    }
}
