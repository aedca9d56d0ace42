//! Backups, their retention and the WAL archive.

use super::{Place, conflict, not_found};
use crate::support::*;
use mainstay_model::{
    BackupId, ClusterId, ProjectId, StorageId,
    backup::{
        Backup, BackupKind, BackupStatus, PendingDeletion, ReadPreference, RestoreTest,
        Verification,
    },
    cluster::{Cluster, RecycleBinEntry},
    retention::BackupPolicy,
    wal::{WalArchiveState, WalChain, WalPart},
};
use mainstay_store::{Paging, backups, clusters, restores, retention, storages, wal};
use std::collections::BTreeSet;

pub(super) async fn backup_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let near = storage(&cluster.project, "near");
    let far = storage(&cluster.project, "far");
    let good = backup(&cluster, at(1), &[&near, &far]);
    let mut newer = backup(&cluster, at(2), &[&near]);
    (newer.status, newer.kind, newer.verification) =
        (BackupStatus::Failed, BackupKind::Scheduled, Verification::None);
    newer.copies[0].status = BackupStatus::Running;
    let suspicious = backups_proof(backup(&cluster, at(3), &[&far]), Verification::Suspicious);
    write!(p.store, |tx| {
        for b in [&good, &newer, &suspicious] {
            backups::insert(&mut tx, b).await.unwrap();
        }
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(backups::get(&mut conn, &good.id).await.unwrap(), good);
    assert_eq!(backups::last_good(&mut conn, &cluster.id).await.unwrap(), Some(good.clone()));
    let all = [suspicious.clone(), newer.clone(), good.clone()];
    assert_eq!(backups::of_cluster(&mut conn, &cluster.id).await.unwrap(), all);
    assert_eq!(backups::newest(&mut conn, &cluster.id, 2).await.unwrap(), all[..2]);
    assert_eq!(
        backups::newest_good(&mut conn, &cluster.id, 2).await.unwrap(),
        std::slice::from_ref(&good)
    );
    assert_eq!(
        backups::clusters_with_doubtful(&mut conn).await.unwrap(),
        std::slice::from_ref(&cluster.id)
    );
    let both: BTreeSet<_> = [&near.id, &far.id].into_iter().cloned().collect();
    assert_eq!(
        backups::storages_with_good(&mut conn, &cluster.id)
            .await
            .unwrap()
            .into_iter()
            .collect::<BTreeSet<_>>(),
        both
    );
    assert_eq!(
        backups::last_good_in(&mut conn, &cluster.id, &far.id).await.unwrap(),
        Some(good.clone())
    );
    assert_eq!(
        backups::last_good_in(&mut conn, &cluster.id, &StorageId::new()).await.unwrap(),
        None
    );
    assert_eq!(in_storage(&mut conn, &near.id).await, [newer.clone(), good.clone()]);
    let of_all = |found: Vec<(ClusterId, mainstay_model::Result<Backup>)>| {
        found.into_iter().map(|(c, b)| (c, b.unwrap())).collect::<Vec<_>>()
    };
    assert_eq!(
        of_all(backups::last_good_of_all(&mut conn).await.unwrap()),
        [(cluster.id.clone(), good.clone())]
    );
    assert_eq!(of_all(backups::newest_bad_of_all(&mut conn).await.unwrap()), []);
    assert_eq!(backups::clusters_with_expired(&mut conn, at(0)).await.unwrap(), BTreeSet::new());
    assert_eq!(
        backups::clusters_with_expired(&mut conn, at(1 << 30)).await.unwrap(),
        BTreeSet::from([cluster.id.clone()])
    );
    filtered_backups(&mut conn, &cluster, &far, &all).await;
    drop(conn);

    write!(p.store, |tx| {
        a_copy_that_may_go_before_its_backup(&mut tx, &good).await;
        newer.copies[0].status = BackupStatus::Failed;
        newer.restore_test = Some(RestoreTest { at: at(4), ok: true, seconds: 1.5 });
        backups::update(&mut tx, &newer).await.unwrap();
        backups::delete(&mut tx, &suspicious.id).await.unwrap();
        assert_eq!(backups::clusters_with_doubtful(&mut tx).await.unwrap(), []);
        let bad = backups::newest_bad_of_all(&mut tx).await.unwrap();
        assert_eq!(bad, [(cluster.id.clone(), Ok(newer.clone()))], "now it is the newest");
        assert_eq!(in_storage(&mut tx, &near.id).await, std::slice::from_ref(&good));
        for _ in 0..2 {
            backups::delete(&mut tx, &good.id).await.unwrap();
        }
        assert_eq!(in_storage(&mut tx, &near.id).await, []);
        assert_eq!(backups::last_good(&mut tx, &cluster.id).await.unwrap(), None);
        not_found(backups::get(&mut tx, &good.id).await);
        not_found(backups::update(&mut tx, &good).await);
    });
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(backups::insert(&mut tx, &newer).await, "already_exists");
    drop(tx);
    let mut tx = p.store.begin_write().await.unwrap();
    conflict(
        backups::insert(&mut tx, &backup(&cluster, at(9), &[&near, &near])).await,
        "copy_exists",
    );
}

async fn a_copy_that_may_go_before_its_backup(tx: &mut sqlx::AnyConnection, good: &Backup) {
    let mut short = good.clone();
    short.copies[0].expires_at = Some(at(0));
    backups::update(tx, &short).await.unwrap();
    assert_eq!(backups::get(tx, &good.id).await.unwrap(), short);
    assert_eq!(
        backups::clusters_with_expired(tx, at(0)).await.unwrap(),
        BTreeSet::from([good.cluster.clone()])
    );
    backups::update(tx, good).await.unwrap();
}

/// `all` are a suspicious one, a scheduled one that failed and a good one.
async fn filtered_backups(
    conn: &mut sqlx::AnyConnection,
    cluster: &Cluster,
    far: &storages::StorageRow,
    all: &[Backup; 3],
) {
    let [suspicious, newer, good] = all;
    let none = backups::BackupFilter::default;
    let filters = [
        (none(), all.to_vec()),
        (backups::BackupFilter { project: Some(cluster.project.clone()), ..none() }, all.to_vec()),
        (backups::BackupFilter { project: Some(ProjectId::new()), ..none() }, vec![]),
        (backups::BackupFilter { cluster: Some(cluster.id.clone()), ..none() }, all.to_vec()),
        (
            backups::BackupFilter { status: Some(BackupStatus::Failed), ..none() },
            vec![newer.clone()],
        ),
        (
            backups::BackupFilter { kind: Some(BackupKind::Manual), ..none() },
            vec![suspicious.clone(), good.clone()],
        ),
        (
            backups::BackupFilter { storage: Some(far.id.clone()), ..none() },
            vec![suspicious.clone(), good.clone()],
        ),
        (backups::BackupFilter { storage: Some(StorageId::new()), ..none() }, vec![]),
    ];
    for (filter, expected) in filters {
        assert_eq!(
            backups::list(conn, &filter, &Paging::default()).await.unwrap().items,
            expected,
            "{filter:?}"
        );
    }
}

async fn in_storage(conn: &mut sqlx::AnyConnection, storage: &StorageId) -> Vec<Backup> {
    let filter = backups::BackupFilter { storage: Some(storage.clone()), ..Default::default() };
    backups::list(conn, &filter, &Paging::default()).await.unwrap().items
}

fn backups_proof(mut backup: Backup, proof: Verification) -> Backup {
    backup.verification = proof;
    backup
}

pub(super) async fn retention_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let mut one = backup(&cluster, at(1), &[]);
    let mut two = backup(&cluster, at(2), &[]);
    let policy = BackupPolicy {
        manual_keep_last: Some(3),
        manual_limit: true,
        min_keep: 4,
        from: ReadPreference::Primary,
    };
    let notes = retention::Notes { at: at(5), warnings: vec!["a 'quoted' warning".into()] };
    write!(p.store, |tx| {
        backups::insert(&mut tx, &one).await.unwrap();
        backups::insert(&mut tx, &two).await.unwrap();
        for policy in [&BackupPolicy::default(), &policy] {
            retention::put_policy(&mut tx, &cluster.id, policy).await.unwrap();
        }
        for notes in [&retention::Notes::default(), &notes] {
            retention::put_notes(&mut tx, &cluster.id, notes).await.unwrap();
        }
        restores::insert(&mut tx, &restore(&one, at(3))).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(retention::policy(&mut conn, &cluster.id).await.unwrap(), policy);
    assert_eq!(retention::notes(&mut conn, &cluster.id).await.unwrap(), notes);
    assert_eq!(clusters::ids(&mut conn).await.unwrap(), std::slice::from_ref(&cluster.id));
    assert_eq!(retention::clusters(&mut conn).await.unwrap(), std::slice::from_ref(&cluster.id));
    assert_eq!(restores::backups_in_use(&mut conn).await.unwrap(), std::slice::from_ref(&one.id));
    assert_eq!(
        backups::manual_since(&mut conn, &cluster.id, at(0)).await.unwrap(),
        Some(two.clone())
    );
    assert_eq!(backups::manual_since(&mut conn, &cluster.id, at(2)).await.unwrap(), None);
    drop(conn);
    write!(p.store, |tx| {
        two.status = BackupStatus::Failed;
        one.status = BackupStatus::Deleting;
        one.deleting = Some(PendingDeletion {
            until: at(9),
            reason: "its time ended".into(),
            previous_status: BackupStatus::Completed,
        });
        backups::update(&mut tx, &one).await.unwrap();
        backups::update(&mut tx, &two).await.unwrap();
        assert_eq!(backups::get(&mut tx, &one.id).await.unwrap(), one);
        assert_eq!(
            backups::manual_since(&mut tx, &cluster.id, at(0)).await.unwrap(),
            None,
            "neither failed nor leaving ones count"
        );
        retention::delete_of_cluster(&mut tx, &cluster.id).await.unwrap();
        assert_eq!(retention::policy(&mut tx, &cluster.id).await.unwrap(), BackupPolicy::default());
        let mut gone = cluster.clone();
        (gone.deleted_at, gone.bin) =
            (Some(at(6)), Some(RecycleBinEntry { until: Some(at(7)), nodes: 2, shards: None }));
        clusters::update(&mut tx, &gone).await.unwrap();
        assert_eq!(clusters::in_bin(&mut tx).await.unwrap(), std::slice::from_ref(&gone));
        assert_eq!(
            clusters::deleted_by_name(&mut tx, &cluster.project, "shop").await.unwrap(),
            std::slice::from_ref(&gone)
        );
        assert_eq!(
            clusters::deleted_by_name(&mut tx, &cluster.project, "other").await.unwrap(),
            []
        );
    });
}

pub(super) async fn log_queries(p: Place) {
    let cluster = stored_cluster(&p.store, "shop").await;
    let storage = StorageId::new();
    let part = |until| WalPart {
        id: BackupId::new(),
        cluster: cluster.id.clone(),
        storage: storage.clone(),
        snapshot: "it's".into(),
        chain_id: "l".into(),
        chain_started_at: at(0),
        history: "s/1".into(),
        from: 1,
        to: u64::from(u32::MAX) << 8,
        until,
        stored_at: until,
        first: "1".into(),
        last: "2".into(),
        segments: 2,
        bytes: 32,
        lock: None,
        damage: None,
        has_changes: false,
    };
    let old = part(at(1));
    let mut new = part(at(2));
    let archive = WalArchiveState {
        chain: Some(WalChain { id: "l".into(), started_at: at(0) }),
        ..WalArchiveState::default()
    };
    write!(p.store, |tx| {
        assert_eq!(wal::archive_state(&mut tx, &cluster.id).await.unwrap(), None);
        for archive in [&WalArchiveState::default(), &archive] {
            wal::put_archive_state(&mut tx, &cluster.id, archive).await.unwrap();
        }
        for part in [&new, &old] {
            wal::put_part(&mut tx, part).await.unwrap();
        }
        new.until = at(3);
        wal::put_part(&mut tx, &new).await.unwrap();
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(wal::archive_state(&mut conn, &cluster.id).await.unwrap(), Some(archive));
    assert_eq!(
        wal::archiving_clusters(&mut conn).await.unwrap(),
        std::slice::from_ref(&cluster.id)
    );
    assert_eq!(wal::parts(&mut conn, &cluster.id).await.unwrap(), [old.clone(), new.clone()]);
    assert_eq!(
        wal::clusters_in(&mut conn, &storage).await.unwrap(),
        std::slice::from_ref(&cluster.id)
    );
    assert_eq!(wal::clusters_in(&mut conn, &StorageId::new()).await.unwrap(), []);
    drop(conn);
    write!(p.store, |tx| {
        wal::remove_part(&mut tx, &old.id).await.unwrap();
        wal::remove_part(&mut tx, &old.id).await.unwrap();
        assert_eq!(
            wal::clusters_with_parts(&mut tx).await.unwrap(),
            std::slice::from_ref(&cluster.id)
        );
        wal::remove_archive_state(&mut tx, &cluster.id).await.unwrap();
        assert_eq!(wal::archiving_clusters(&mut tx).await.unwrap(), []);
        wal::delete_of_cluster(&mut tx, &cluster.id).await.unwrap();
        assert_eq!(wal::parts(&mut tx, &cluster.id).await.unwrap(), []);
    });
}

pub(super) async fn expired_backups_need_no_build(p: Place) {
    const BUILD: &str = "3fa9c1d2e4b5";
    let cluster = stored_cluster(&p.store, "shop").await;
    let with_status = |status, seconds| Backup {
        status,
        engine_version: format!("18.6+{BUILD}"),
        ..backup(&cluster, at(seconds), &[])
    };
    let completed = with_status(BackupStatus::Completed, 1);
    // Its deletion can still be cancelled.
    let deleting = with_status(BackupStatus::Deleting, 2);
    let failed = with_status(BackupStatus::Failed, 3);
    let expired = with_status(BackupStatus::Expired, 4);
    write!(p.store, |tx| {
        for row in [&completed, &deleting, &failed, &expired] {
            backups::insert(&mut tx, row).await.unwrap();
        }
    });
    let mut conn = p.store.read().await.unwrap();
    assert_eq!(backups::made_with(&mut conn, BUILD, 10).await.unwrap(), [deleting, completed]);
}
