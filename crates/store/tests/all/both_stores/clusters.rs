//! Clusters, their nodes and their addresses.

use super::{Place, conflict, not_found};
use crate::support::*;
use mainstay_model::{
    BackupId, ClusterId, ErrorKind, NodeId, ProjectId,
    cluster_copy::{CopyVerification, VerificationState},
    node::NodeStatus,
};
use mainstay_store::{Page, Paging, addresses, clusters, nodes};

pub(super) async fn cluster_queries(p: Place) {
    let project = project(&p.store).await.id;
    let mut first = cluster(&project, "shop", at(0));
    let second = cluster(&project, "desk", at(1));
    write!(p.store, |tx| {
        clusters::insert(&mut tx, &second).await.unwrap();
        clusters::insert(&mut tx, &first).await.unwrap();
    });
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(clusters::insert(&mut tx, &cluster(&project, "shop", at(2))).await, "name_taken");
    drop(tx);
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(
        clusters::insert(&mut tx, &cluster(&ProjectId::new(), "lost", at(2))).await,
        "reference",
    );
    drop(tx);

    first.generation += 1;
    first.deleted_at = Some(at(5));
    write!(p.store, |tx| clusters::update(&mut tx, &first).await.unwrap());
    let reborn = cluster(&project, "shop", at(6));
    write!(p.store, |tx| clusters::insert(&mut tx, &reborn).await.unwrap());
    let mut back = first.clone();
    back.deleted_at = None;
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(clusters::update(&mut tx, &back).await, "name_taken");
    drop(tx);

    let mut conn = p.store.read().await.unwrap();
    assert_eq!(clusters::get(&mut conn, &first.id).await.unwrap(), first);
    assert_eq!(clusters::by_name(&mut conn, &project, "shop").await.unwrap(), reborn);
    not_found(clusters::by_name(&mut conn, &ProjectId::new(), "shop").await);
    assert_eq!(clusters::all_alive(&mut conn).await.unwrap(), [second.clone(), reborn.clone()]);
    let all = clusters::list(&mut conn, &project, true, &Paging::default()).await.unwrap();
    assert_eq!(all, Page { items: vec![first, second.clone(), reborn.clone()], next: None });
    let alive = clusters::list(&mut conn, &project, false, &Paging::default()).await.unwrap();
    assert_eq!(alive.items, [second, reborn.clone()]);
    drop(conn);

    let unborn = node(&reborn, 1);
    write!(p.store, |tx| {
        nodes::insert(&mut tx, &unborn).await.unwrap();
        for _ in 0..2 {
            clusters::remove_with_nodes(&mut tx, &reborn.id).await.unwrap();
        }
        not_found(clusters::get(&mut tx, &reborn.id).await);
        not_found(nodes::get(&mut tx, &unborn.id).await);
        not_found(clusters::update(&mut tx, &reborn).await);
    });
}

pub(super) async fn a_copy_needs_its_backup_until_the_verification_ends(p: Place) {
    let mut copy = stored_cluster(&p.store, "copy").await;
    let backup = BackupId::new();
    for (state, deleted_at, is_needed) in [
        (Some(VerificationState::Pending), None, true),
        (Some(VerificationState::Interrupted { reason: "no answer".into() }), None, true),
        (Some(VerificationState::Damaged { damage: "a page".into() }), None, false),
        (None, None, false),
        (Some(VerificationState::Pending), Some(at(5)), false),
    ] {
        let verification = state.map(|state| CopyVerification {
            source_node: NodeId::new(),
            backup: backup.clone(),
            state,
        });
        let config = serde_json::json!({"source": ClusterId::new(), "verification": verification});
        copy.setup.copy = Some(serde_json::from_value(config).unwrap());
        copy.deleted_at = deleted_at;
        write!(p.store, |tx| clusters::update(&mut tx, &copy).await.unwrap());
        let mut conn = p.store.read().await.unwrap();
        let needed = clusters::backups_for_verification(&mut conn).await.unwrap();
        assert_eq!(needed.contains(&backup), is_needed, "{verification:?}");
    }
}

pub(super) async fn node_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let mut one = node(&cluster, 1);
    let two = node(&cluster, 2);
    write!(p.store, |tx| {
        nodes::insert(&mut tx, &two).await.unwrap();
        nodes::insert(&mut tx, &one).await.unwrap();
        one.phase = Some(NodeStatus::Fenced);
        nodes::update(&mut tx, &one).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(nodes::get(&mut conn, &one.id).await.unwrap(), one);
    assert_eq!(
        nodes::of_cluster(&mut conn, &cluster.id).await.unwrap(),
        [one.clone(), two.clone()]
    );
    assert_eq!(nodes::all(&mut conn).await.unwrap(), [one.clone(), two.clone()]);
    drop(conn);
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(nodes::insert(&mut tx, &node(&cluster, 2)).await, "number_taken");
    drop(tx);
    write!(p.store, |tx| {
        nodes::delete(&mut tx, &one.id).await.unwrap();
        nodes::delete(&mut tx, &one.id).await.unwrap();
        not_found(nodes::get(&mut tx, &one.id).await);
        not_found(nodes::update(&mut tx, &one).await);
        assert_eq!(
            nodes::of_cluster(&mut tx, &cluster.id).await.unwrap(),
            std::slice::from_ref(&two)
        );
    });
}

pub(super) async fn address_queries(p: Place) {
    write!(p.store, |tx| {
        assert_eq!(addresses::take(&mut tx, "a", 2).await, Ok(2));
        assert_eq!(addresses::take(&mut tx, "b", 2).await, Ok(3));
        assert_eq!(
            addresses::take(&mut tx, "a", 2).await,
            Ok(2),
            "the same owner, the same number"
        );
        assert_eq!(addresses::take(&mut tx, "c", -5).await, Ok(1));
        addresses::release(&mut tx, "a").await.unwrap();
        addresses::release(&mut tx, "a").await.unwrap();
        assert_eq!(addresses::take(&mut tx, "d", 2).await, Ok(2));
        for n in (4..300).chain([addresses::MAX_HOST_NUMBER]) {
            assert_eq!(
                addresses::take(&mut tx, &format!("n{n}"), if n < 300 { 2 } else { n }).await,
                Ok(n)
            );
        }
        let e =
            addresses::take(&mut tx, "late", addresses::MAX_HOST_NUMBER).await.expect_err("full");
        assert_eq!((e.kind, e.code.as_str()), (ErrorKind::NoSpace, "no_address"));
        assert_eq!(addresses::take(&mut tx, "d", 2).await, Ok(2), "whoever has one keeps it");
    });
}
