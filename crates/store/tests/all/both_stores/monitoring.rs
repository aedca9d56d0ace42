//! Metrics, notifiers, their outbox and alerts.

use super::{Place, conflict, key, not_found};
use crate::support::*;
use mainstay_model::{
    AlertId, NodeId, NotificationId, NotifierId, ProjectId, Secret,
    alert::{Alert, AlertCondition, AlertKind},
    metrics::{MetricValues, MetricsBucket},
    notification::{EventFilter, Notification, NotificationKind},
};
use mainstay_store::{Paging, Store, alerts, metrics, notifiers, outbox};

pub(super) async fn metrics_queries(p: Place) {
    let bucket = |at: i64, seconds: i64, used: f64| {
        let usage = MetricValues {
            average: vec![Some(used), None],
            maximum: vec![Some(f64::from(u32::MAX) * 1e6), None],
        };
        MetricsBucket { at, seconds, nodes: [(NodeId::new(), usage)].into() }
    };
    let old = bucket(300, 300, 1.25);
    let new = bucket(7200, 300, 3.0);
    let hour = bucket(0, 3600, 2.0);
    write!(p.store, |tx| {
        for one in [&new, &bucket(300, 300, 9.0), &old, &hour] {
            metrics::put(&mut tx, one).await.unwrap();
        }
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(
        metrics::since(&mut conn, 0).await.unwrap(),
        [hour.clone(), old.clone(), new.clone()]
    );
    assert_eq!(metrics::since(&mut conn, 301).await.unwrap(), std::slice::from_ref(&new));
    drop(conn);
    write!(p.store, |tx| {
        assert_eq!(metrics::take_before(&mut tx, 300, 7200).await.unwrap(), [old]);
        assert_eq!(metrics::take_before(&mut tx, 300, 7200).await.unwrap(), []);
        assert_eq!(metrics::since(&mut tx, 0).await.unwrap(), [hour, new]);
    });
}

async fn stored_notifier(store: &Store, name: &str) -> notifiers::NotifierRow {
    let row = notifiers::NotifierRow {
        id: NotifierId::new(),
        project: project(store).await.id,
        name: mainstay_model::Name::parse(name).unwrap(),
        kind: "webhook".into(),
        target: HOSTILE[0].into(),
        events: EventFilter::All,
        enabled: true,
        created_at: NOW,
        delivered_at: None,
        failing: None,
        revision: 0,
    };
    write!(store, |tx| notifiers::insert(
        &mut tx,
        &key(),
        &row,
        &Secret::new("https://hook/token")
    )
    .await
    .unwrap());
    row
}

fn notice(project: &ProjectId) -> Notification {
    Notification {
        link: None,
        manual_link: None,
        id: NotificationId::new(),
        project: project.clone(),
        kind: NotificationKind::BackupFailed,
        at: NOW,
        cluster: Some("shop".into()),
        object_kind: "backup".into(),
        object: "bk_1".into(),
        needs_no_action: false,
        title: HOSTILE[0].into(),
        text: HOSTILE[3].into(),
    }
}

pub(super) async fn notifier_queries(p: Place) {
    let mut row = stored_notifier(&p.store, "ops").await;
    let other = stored_notifier(&p.store, "boss").await;
    row.failing = Some(notifiers::FailureStreak {
        since: NOW,
        failures: 3,
        error: HOSTILE[3].into(),
        next_at: at(10),
    });
    (row.events, row.enabled) = (EventFilter::Only([NotificationKind::Failover].into()), false);
    write!(p.store, |tx| notifiers::update(&mut tx, &row).await.unwrap());
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(notifiers::get(&mut conn, &row.id).await.unwrap(), row);
    assert_eq!(notifiers::by_name(&mut conn, &row.project, "ops").await.unwrap(), row);
    assert_eq!(
        notifiers::list(&mut conn, &row.project).await.unwrap(),
        [row.clone(), other.clone()]
    );
    assert_eq!(notifiers::list(&mut conn, &ProjectId::new()).await.unwrap(), []);
    assert_eq!(
        notifiers::get_destination(&mut conn, &key(), &row.id).await.unwrap().reveal(),
        "https://hook/token"
    );
    not_found(notifiers::by_name(&mut conn, &ProjectId::new(), "ops").await);
    not_found(notifiers::get(&mut conn, &NotifierId::new()).await);
    drop(conn);
    let mut tx = p.store.begin_write().await.unwrap();
    let twin = notifiers::NotifierRow { id: NotifierId::new(), ..row.clone() };
    conflict(notifiers::insert(&mut tx, &key(), &twin, &Secret::new("x")).await, "name_taken");
    drop(tx);
    write!(p.store, |tx| {
        outbox::add(&mut tx, &row.id, &notice(&row.project)).await.unwrap();
        notifiers::delete(&mut tx, &row.id).await.unwrap();
        notifiers::delete(&mut tx, &row.id).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(notifiers::list(&mut conn, &row.project).await.unwrap(), [other]);
    assert!(
        notifiers::get_destination(&mut conn, &key(), &row.id).await.is_err(),
        "what it sent to is gone with it"
    );
    assert_eq!(outbox::head(&mut conn, &row.id).await.unwrap(), None, "and what waited for it");
}

pub(super) async fn outbox_queries(p: Place) {
    let one = stored_notifier(&p.store, "one").await;
    let two = stored_notifier(&p.store, "two").await;
    let first = notice(&one.project);
    let second = notice(&one.project);
    write!(p.store, |tx| {
        for n in [&second, &first, &first] {
            outbox::add(&mut tx, &one.id, n).await.unwrap();
        }
        outbox::add(&mut tx, &two.id, &first).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    let mut head = outbox::head(&mut conn, &one.id).await.unwrap().expect("something waits");
    assert_eq!(
        (&head.notice, head.tries, head.status),
        (&first, 0, outbox::DeliveryStatus::Pending)
    );
    assert_eq!(notifiers::waiting(&mut conn).await.unwrap(), [one.clone(), two.clone()]);
    drop(conn);
    // One notifier's end of a notice is no other's.
    (head.status, head.tries, head.ended_at) = (outbox::DeliveryStatus::Dead, 5, Some(at(1)));
    head.error = Some(HOSTILE[3].into());
    write!(p.store, |tx| outbox::update(&mut tx, &head).await.unwrap());
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(outbox::head(&mut conn, &one.id).await.unwrap().expect("the next").notice, second);
    assert_eq!(outbox::head(&mut conn, &two.id).await.unwrap().expect("still").notice, first);
    assert_eq!(
        outbox::counts(&mut conn, &one.id).await.unwrap(),
        outbox::Counts { pending: 1, dead: 1 }
    );
    assert_eq!(outbox::get(&mut conn, &one.id, &first.id).await.unwrap(), head);
    let shown: Vec<_> = outbox::undelivered(&mut conn, &one.id, 5)
        .await
        .unwrap()
        .into_iter()
        .map(|d| d.notice.id)
        .collect();
    assert_eq!(shown, [second.id.clone(), first.id.clone()]);
    drop(conn);
    // What is written again after its end stays ended.
    write!(p.store, |tx| outbox::add(&mut tx, &one.id, &first).await.unwrap());
    assert_eq!(write!(p.store, |tx| outbox::prune(&mut tx, at(1)).await.unwrap()), 0);
    assert_eq!(write!(p.store, |tx| outbox::prune(&mut tx, at(2)).await.unwrap()), 1);
    let mut tx = p.store.begin_write().await.unwrap();
    not_found(outbox::update(&mut tx, &head).await);
}

pub(super) async fn alert_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let alert = |kind, raised_at| Alert {
        id: AlertId::new(),
        condition: AlertCondition {
            project: cluster.project.clone(),
            kind,
            object_kind: "cluster".into(),
            object: cluster.id.to_string(),
            object_name: "shop".into(),
            cluster: Some(cluster.id.clone()),
            cluster_name: Some("shop".into()),
            clusters: vec![],
            sentence: HOSTILE[3].into(),
            actions: vec![],
        },
        raised_at,
        acknowledged_at: None,
        acknowledged_by: None,
        cleared_at: None,
        hold: None,
    };
    let mut first = alert(AlertKind::BackupOverdue, at(0));
    let other = alert(AlertKind::DrillOverdue, at(1));
    write!(p.store, |tx| {
        alerts::insert(&mut tx, &first).await.unwrap();
        alerts::insert(&mut tx, &other).await.unwrap();
    });
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(
        alerts::insert(&mut tx, &alert(AlertKind::BackupOverdue, at(2))).await,
        "already_raised",
    );
    drop(tx);
    first.cleared_at = Some(at(5));
    write!(p.store, |tx| alerts::update(&mut tx, &first).await.unwrap());
    let again = alert(AlertKind::BackupOverdue, at(6));
    write!(p.store, |tx| alerts::insert(&mut tx, &again).await.unwrap());

    let mut conn = p.store.read().await.unwrap();
    assert_eq!(alerts::get(&mut conn, &first.id).await.unwrap(), first);
    not_found(alerts::get(&mut conn, &AlertId::new()).await);
    assert_eq!(
        alerts::open(&mut conn, AlertKind::BackupOverdue, cluster.id.as_str()).await.unwrap(),
        Some(again.clone())
    );
    assert_eq!(
        alerts::open(&mut conn, AlertKind::RunMissed, cluster.id.as_str()).await.unwrap(),
        None
    );
    assert_eq!(alerts::all_open(&mut conn).await.unwrap(), [other.clone(), again.clone()]);
    for (open, expected) in [
        (None, vec![again.clone(), other.clone(), first.clone()]),
        (Some(true), vec![again.clone(), other.clone()]),
        (Some(false), vec![first.clone()]),
    ] {
        let filter = alerts::AlertFilter {
            project: Some(cluster.project.clone()),
            cluster: Some(cluster.id.clone()),
            open,
        };
        assert_eq!(
            alerts::list(&mut conn, &filter, &Paging::default()).await.unwrap().items,
            expected
        );
    }
    let elsewhere = alerts::AlertFilter { project: Some(ProjectId::new()), ..Default::default() };
    assert_eq!(alerts::list(&mut conn, &elsewhere, &Paging::default()).await.unwrap().items, []);
    let one = Paging { limit: 1, cursor: None };
    let page = alerts::list(&mut conn, &alerts::AlertFilter::default(), &one).await.unwrap();
    let page = alerts::list(
        &mut conn,
        &alerts::AlertFilter::default(),
        &Paging { cursor: page.next, ..one },
    )
    .await
    .unwrap();
    assert_eq!(page.items, [other]);
    drop(conn);
    assert_eq!(write!(p.store, |tx| alerts::prune(&mut tx, at(6)).await.unwrap()), 1);
}
