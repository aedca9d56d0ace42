//! What is stuck does nothing, and holds up nothing that it need not.

use crate::{
    support::{Bench, Store, on_both},
    toys::Act,
};
use mainstay_model::Error;
use mainstay_operations::{ExecutionStatus, LockMode, OperationFilter, OperationView};
use std::sync::Arc;

on_both!(
    sharers_go_on_beside_it,
    it_is_abandoned_for_the_next_where_it_gives_way,
    it_is_interrupted_past_its_point_of_no_return_and_can_be_retried,
    an_undo_that_hangs_is_interrupted_with_its_parent,
    a_parent_is_stuck_with_its_child,
    a_parent_goes_on_when_its_child_does,
    a_choice_is_heard_while_the_parent_looks,
    a_parent_turns_back_when_its_child_is_given_up,
    what_is_stuck_below_is_abandoned_too,
);

fn broken() -> Error {
    Error::failed("broken".into(), "the toy broke")
}

/// A draft whose undo does not work.
fn jam(bench: &Bench) {
    bench.world.when("switch", Act::Fail(broken()));
    bench.world.when("undo make", Act::Fail(Error::failed("jammed".into(), "the toy jammed")));
}

async fn sharers_go_on_beside_it(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("switch", Act::Fail(broken()));
    let stuck = bench.play("build").await;
    bench.world.when("make", Act::UntilCancelled);
    let beside = bench.try_submit("draft", "k1", LockMode::Shared).await.unwrap();
    bench.until("make", |w| w.times("make") == 2).await;
    let refused = bench.runner.retry(&stuck.id, "ann").await.unwrap_err();
    assert_eq!(
        refused.operation.as_deref(),
        Some(beside.as_str()),
        "it has the lock for itself again, or does not go on"
    );
    bench.runner.cancel(&beside, "ann").await.unwrap();
    assert_eq!(bench.wait(&beside).await.status, ExecutionStatus::Cancelled);
    bench.world.calm();
    bench.runner.retry(&stuck.id, "ann").await.unwrap();
    assert_eq!(bench.wait(&stuck.id).await.status, ExecutionStatus::Succeeded);
}

async fn it_is_abandoned_for_the_next_where_it_gives_way(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    jam(&bench);
    let stuck = bench.play("draft").await;
    assert_eq!(stuck.status, ExecutionStatus::Stuck);
    bench.world.calm();
    let next = bench.play("build").await;
    assert_eq!(next.status, ExecutionStatus::Succeeded);
    let gone = bench.runner.get(&stuck.id).await.unwrap();
    assert_eq!(
        (gone.status, gone.error.unwrap().code.as_str()),
        (ExecutionStatus::Failed, "abandoned")
    );
    assert!(gone.sentence.contains(next.id.as_str()), "{}", gone.sentence);
}

async fn it_is_interrupted_past_its_point_of_no_return_and_can_be_retried(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("switch", Act::Hang);
    let id = bench.submit("build").await;
    bench.until("switch", |w| w.saw("switch")).await;
    assert!(bench.runner.cancel(&id, "ann").await.is_err());
    assert_eq!(bench.runner.force_cancel(&id, "ann").await.unwrap().status, ExecutionStatus::Stuck);
    bench.world.calm();
    bench.runner.retry(&id, "ann").await.unwrap();
    assert_eq!(bench.wait(&id).await.status, ExecutionStatus::Succeeded);
    assert!(bench.runner.force_cancel(&id, "ann").await.is_err(), "it has ended");
}

async fn an_undo_that_hangs_is_interrupted_with_its_parent(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    bench.world.when("switch", Act::Fail(broken()));
    bench.world.when("undo make", Act::Hang);
    let id = bench.submit("family").await;
    bench.until("undo make", |w| w.saw("undo make")).await;
    bench.runner.force_cancel(&id, "ann").await.unwrap();
    assert!(!stuck_drafts(&bench).await.is_empty());
    assert_eq!(bench.runner.abandon(&id, "ann").await.unwrap().status, ExecutionStatus::Failed);
    assert!(stuck_drafts(&bench).await.is_empty());
}

/// A family whose two children are stuck, and those.
async fn stuck_family(bench: &Bench) -> (OperationView, Vec<OperationView>) {
    jam(bench);
    let parent = bench.play("family").await;
    (parent, stuck_drafts(bench).await)
}

async fn stuck_drafts(bench: &Bench) -> Vec<OperationView> {
    let stuck = OperationFilter {
        kind: Some("draft".into()),
        status: Some(ExecutionStatus::Stuck),
        ..OperationFilter::default()
    };
    bench.runner.list(stuck, None, 10).await.unwrap().items
}

async fn a_parent_is_stuck_with_its_child(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let (parent, children) = stuck_family(&bench).await;
    assert_eq!((parent.status, children.len()), (ExecutionStatus::Stuck, 2));
    let error = parent.error.unwrap();
    assert_eq!(
        (error.code.as_str(), bench.world.times("children")),
        ("child_stuck", 1),
        "nothing is tried again"
    );
    let named =
        children.iter().find(|c| error.operation.as_deref() == Some(c.id.as_str())).unwrap();
    for part in ["draft", named.id.as_str(), "Makes the thing", "the toy jammed"] {
        assert!(error.message.contains(part), "{part}: {error}");
    }
    assert!(
        parent.sentence.contains(&format!("operation retry {}", parent.id)),
        "{}",
        parent.sentence
    );
    bench.world.calm();
    bench.runner.retry(&parent.id, "ann").await.unwrap();
    // They were being undone, and are now; so is the parent, whichever ends first.
    let end = bench.wait(&parent.id).await;
    let left = (store.toys().await.len(), bench.world.things().len());
    assert_eq!((end.status, left), (ExecutionStatus::Failed, (0, 0)));
    assert!(end.error.unwrap().message.contains("the toy broke"), "{}", end.sentence);
}

async fn a_parent_goes_on_when_its_child_does(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let (parent, children) = stuck_family(&bench).await;
    bench.world.calm();
    for child in &children {
        bench.runner.retry(&child.id, "ann").await.unwrap();
    }
    let mut end = bench.wait(&parent.id).await;
    for _ in 0..1000 {
        if end.status != ExecutionStatus::Stuck {
            break;
        }
        // It looked again between the two.
        tokio::time::sleep(crate::support::MS(10)).await;
        end = bench.wait(&parent.id).await;
    }
    assert_eq!(end.status, ExecutionStatus::Failed, "{}", end.sentence);
    assert!(store.toys().await.is_empty());
    assert!(bench.world.things().is_empty());
}

/// Between hearing of its stuck children and noting that it is stuck with them.
async fn a_choice_is_heard_while_the_parent_looks(store: Arc<Store>) {
    for given_up in [false, true] {
        let bench = Bench::new(&store).await;
        jam(&bench);
        bench.world.when("heard of them", Act::Talk(100));
        let parent = bench.submit("family").await;
        bench.until("heard of them", |w| w.times("heard of them") == 1).await;
        bench.world.calm();
        for child in stuck_drafts(&bench).await {
            match given_up {
                true => bench.runner.abandon(&child.id, "ann").await.unwrap(),
                false => bench.runner.retry(&child.id, "ann").await.unwrap(),
            };
        }
        let view = bench.wait(&parent).await;
        let code = if given_up { "child_abandoned" } else { "broken" };
        assert_eq!(
            (view.status, view.error.unwrap().code.as_str()),
            (ExecutionStatus::Failed, code),
            "{}",
            view.sentence
        );
    }
}

async fn a_parent_turns_back_when_its_child_is_given_up(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let (parent, children) = stuck_family(&bench).await;
    bench.world.calm();
    bench.runner.abandon(&children[0].id, "ann").await.unwrap();
    let view = bench.wait(&parent.id).await;
    assert_eq!(view.status, ExecutionStatus::Stuck, "the other one is still to be chosen for");
    bench.runner.abandon(&children[1].id, "ann").await.unwrap();
    let view = bench.wait(&parent.id).await;
    assert_eq!(
        (view.status, view.error.unwrap().code.as_str()),
        (ExecutionStatus::Failed, "child_abandoned")
    );
}

async fn what_is_stuck_below_is_abandoned_too(store: Arc<Store>) {
    let bench = Bench::new(&store).await;
    let (parent, children) = stuck_family(&bench).await;
    assert_eq!(
        bench.runner.abandon(&parent.id, "ann").await.unwrap().status,
        ExecutionStatus::Failed
    );
    for child in children {
        assert_eq!(bench.runner.get(&child.id).await.unwrap().status, ExecutionStatus::Failed);
    }
    assert!(bench.runner.lock_holder("k1").await.unwrap().is_none());
}
