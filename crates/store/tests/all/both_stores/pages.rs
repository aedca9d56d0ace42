//! Lists that are read page by page.

use super::Place;
use crate::support::*;
use mainstay_model::{AuditResult, ErrorKind};
use mainstay_store::{Paging, audit, backups, clusters, restores};
use std::collections::BTreeSet;

/// Leafs through all lists while items come in on both sides of the cursor and one goes.
pub(super) async fn pages_are_stable(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    // Three a moment, so that the id has to break ties.
    let all: Vec<_> = (0..30).map(|n| backup(&cluster, at(n / 3), &[])).collect();
    write!(p.store, |tx| {
        for b in &all {
            backups::insert(&mut tx, b).await.unwrap();
        }
    });
    let filter = backups::BackupFilter { cluster: Some(cluster.id.clone()), ..Default::default() };
    let mut paging = Paging { limit: 7, cursor: None };
    let mut seen = vec![];
    loop {
        let page =
            backups::list(&mut p.store.read().await.unwrap(), &filter, &paging).await.unwrap();
        assert!(page.items.len() <= 7);
        seen.extend(page.items.into_iter().map(|b| b.id));
        write!(p.store, |tx| {
            backups::insert(&mut tx, &backup(&cluster, at(1_000), &[])).await.unwrap();
            backups::delete(&mut tx, seen.last().unwrap()).await.unwrap();
        });
        paging.cursor = page.next;
        if paging.cursor.is_none() {
            break;
        }
    }
    let expected: BTreeSet<_> = all.iter().map(|b| b.id.clone()).collect();
    assert_eq!(seen.len(), 30, "none twice");
    assert_eq!(seen.into_iter().collect::<BTreeSet<_>>(), expected, "none left out");

    other_pages(&p).await;
    for bad in ["x", "W10", "%00"] {
        let paging = Paging { cursor: Some(bad.into()), ..Paging::default() };
        let e = backups::list(&mut p.store.read().await.unwrap(), &filter, &paging)
            .await
            .expect_err(bad);
        assert_eq!(e.kind, ErrorKind::Malformed);
    }
    let e = backups::list(
        &mut p.store.read().await.unwrap(),
        &filter,
        &Paging { limit: 501, cursor: None },
    )
    .await
    .expect_err("limit");
    assert_eq!(e.field.as_deref(), Some("limit"));
}

async fn other_pages(p: &Place) {
    let project = project(&p.store).await.id;
    write!(p.store, |tx| {
        for n in 0..4 {
            clusters::insert(&mut tx, &cluster(&project, &format!("extra-{n}"), at(n)))
                .await
                .unwrap();
            audit::append(&mut tx, &entry(None, &format!("token:{n}"), AuditResult::Done))
                .await
                .unwrap();
            let source = cluster(&project, "gone", NOW);
            restores::insert(&mut tx, &restore(&backup(&source, NOW, &[]), at(n))).await.unwrap();
        }
    });
    let mut conn = p.store.read().await.unwrap();
    let mut names = vec![];
    let mut actors = vec![];
    let mut started = vec![];
    let mut a = Paging { limit: 2, cursor: None };
    let mut b = Paging { limit: 3, cursor: None };
    let mut c = Paging { limit: 3, cursor: None };
    for _ in 0..3 {
        let page = clusters::list(&mut conn, &project, false, &a).await.unwrap();
        names.extend(page.items.iter().map(|c| c.name.to_string()));
        a.cursor = page.next;
    }
    for _ in 0..2 {
        let page = audit::list(&mut conn, &Default::default(), &b).await.unwrap();
        actors.extend(page.items.iter().map(|e| e.actor.clone()));
        b.cursor = page.next;
        let page = restores::list(&mut conn, &Default::default(), &c).await.unwrap();
        started.extend(page.items.iter().map(|r| r.started_at));
        c.cursor = page.next;
    }
    assert_eq!((a.cursor, b.cursor, c.cursor), (None, None, None));
    assert_eq!(names, ["shop", "extra-0", "extra-1", "extra-2", "extra-3"]);
    assert_eq!(actors, ["token:3", "token:2", "token:1", "token:0"]);
    assert_eq!(started, [at(3), at(2), at(1), at(0)]);
}
