//! Restores, and the pruning of old ones.

use super::{Place, conflict, not_found};
use crate::support::*;
use mainstay_model::{
    ClusterId, ProjectId,
    restore::{Restore, RestoreStatus},
};
use mainstay_store::{Paging, restores};

pub(super) async fn restore_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let backup = backup(&cluster, at(0), &[]);
    let mut one = restore(&backup, at(1));
    let two = restore(&backup, at(2));
    write!(p.store, |tx| {
        restores::insert(&mut tx, &one).await.unwrap();
        restores::insert(&mut tx, &two).await.unwrap();
        one.status = RestoreStatus::Completed;
        (one.previous_label, one.previous_until) = (Some("before".into()), Some(at(10)));
        restores::update(&mut tx, &one).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(restores::get(&mut conn, &one.id).await.unwrap(), one);
    assert_eq!(restores::with_expired_replaced_data(&mut conn, at(9)).await.unwrap(), []);
    assert_eq!(
        restores::with_expired_replaced_data(&mut conn, at(10)).await.unwrap(),
        [one.clone()]
    );
    let none = restores::RestoreFilter::default;
    let filters = [
        (none(), vec![two.clone(), one.clone()]),
        (restores::RestoreFilter { project: Some(ProjectId::new()), ..none() }, vec![]),
        (
            restores::RestoreFilter { target: Some(cluster.id.clone()), ..none() },
            vec![two.clone(), one.clone()],
        ),
        (
            restores::RestoreFilter { backup: Some(backup.id.clone()), ..none() },
            vec![two.clone(), one.clone()],
        ),
        (
            restores::RestoreFilter { status: Some(RestoreStatus::Completed), ..none() },
            vec![one.clone()],
        ),
    ];
    for (filter, expected) in filters {
        assert_eq!(
            restores::list(&mut conn, &filter, &Paging::default()).await.unwrap().items,
            expected,
            "{filter:?}"
        );
    }
    drop(conn);
    write!(p.store, |tx| {
        one.previous_label = None;
        restores::update(&mut tx, &one).await.unwrap();
        assert_eq!(
            restores::with_expired_replaced_data(&mut tx, at(99)).await.unwrap(),
            [],
            "nothing stands aside any more"
        );
        not_found(restores::update(&mut tx, &restore(&backup, at(3))).await);
        not_found(restores::get(&mut tx, &mainstay_model::RestoreId::new()).await);
    });
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(restores::insert(&mut tx, &one).await, "already_exists");
}

pub(super) async fn old_restores_are_pruned(p: Place) {
    use RestoreStatus::{Completed, Failed, Running};
    let backup = backup(&stored_cluster(&p.store, "shop").await, at(0), &[]);
    let made = |seconds, status| Restore { status, ..restore(&backup, at(seconds)) };
    let with_previous_data = Restore {
        previous_label: Some("before".into()),
        previous_until: Some(at(9)),
        ..made(2, Completed)
    };
    let staying = [made(20, Failed), made(4, Completed), made(3, Running), with_previous_data];
    let going = [
        made(1, Completed),
        made(5, Failed),
        Restore { target: ClusterId::new(), ..made(6, Completed) },
    ];
    write!(p.store, |tx| {
        for restore in staying.iter().chain(&going) {
            restores::insert(&mut tx, restore).await.unwrap();
        }
        restores::prune(&mut tx, at(10)).await.unwrap();
        // Their texts have to suit both stores too; the control plane's tests show what they
        // delete.
        mainstay_store::restore_test_results::prune(&mut tx, at(10)).await.unwrap();
        mainstay_store::groups::prune_backups(&mut tx, at(10)).await.unwrap();
    });
    let left =
        restores::list(&mut p.store.read().await.unwrap(), &Default::default(), &Paging::default())
            .await
            .unwrap();
    assert_eq!(left.items, staying);
}
