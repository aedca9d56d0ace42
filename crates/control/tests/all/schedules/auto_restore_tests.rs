//! Automatic restore tests: when they are due, which backup they use, that one runs at a time, and
//! their history.

use crate::schedules::plan::at;
use mainstay_control::{
    plan::backups::test_schedule::{
        Rules, choose_backup, choose_copy, describe_space_shortage, due_reason,
    },
    requests::restores::reconcile::{self, Origin},
    tasks::backups::restore_tests,
};
use mainstay_drivers::storage::{DiscoveredBackup, Snapshot, SnapshotDescription, StorageLocation};
use mainstay_model::{
    BackupId, ClusterId, Error, ProjectId, RestoreId, RestoreTestId, Result, StorageId, Time,
    backup::{Backup, BackupStatus, Verification},
    cluster::Cluster,
    restore::{Restore, RestoreStatus},
    restore_test::{RestoreTestOutcome, RestoreTestRecord},
};
use mainstay_operations::{OperationFilter, OperationView};
use mainstay_store::{self as store, Paging};
use mainstay_world::{ControlPlane, World, await_end};

const RULES: Rules =
    Rules { interval_days: 7, min_backup_age_seconds: 3600, retry_seconds: 86_400 };
const DAY: i64 = 86_400;

struct Scene {
    world: World,
    control: ControlPlane,
    cluster: Cluster,
}

impl Scene {
    /// A cluster with a backup that is some hours old.
    async fn open() -> Scene {
        let world = World::new().await.unwrap();
        let control = world.start_control().await.unwrap();
        let cluster = control.deploy("shop", "ledger", 0).await.unwrap();
        world.write(&cluster, "a").unwrap();
        control.back_up(&cluster).await.unwrap();
        let scene = Scene { world, control, cluster };
        scene.change(|b| b.finished_at = Some(b.created_at.plus_seconds(-9_000))).await;
        scene
    }

    async fn change(&self, change: impl Fn(&mut Backup)) {
        let mut backup = self.world.backups().await.unwrap().pop().unwrap();
        change(&mut backup);
        let mut tx = self.control.app.store.begin_write().await.unwrap();
        store::backups::update(&mut tx, &backup).await.unwrap();
        store::commit(tx).await.unwrap();
    }

    /// What the task begins.
    async fn once(&self) -> Option<OperationView> {
        let before = self.drills().await;
        restore_tests::start_next_test(&self.control.app).await.unwrap();
        let id = self.drills().await.into_iter().find(|id| !before.contains(id))?;
        Some(await_end(&self.control.app.runner, &id).await.unwrap())
    }

    async fn drills(&self) -> Vec<mainstay_model::OperationId> {
        let filter = OperationFilter { kind: Some("drill".into()), ..OperationFilter::default() };
        self.control
            .app
            .runner
            .list(filter, None, 100)
            .await
            .unwrap()
            .items
            .into_iter()
            .map(|v| v.id)
            .collect()
    }

    async fn history(&self) -> Vec<RestoreTestRecord> {
        let mut conn = self.control.app.store.read().await.unwrap();
        store::restore_test_results::list(&mut conn, &self.cluster.id, &Paging::default())
            .await
            .unwrap()
            .items
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_backup_is_tried_once_and_remembered() {
    let scene = Scene::open().await;
    let drill = scene.once().await.expect("it is due");
    assert_eq!(
        (drill.status, drill.requested_by.as_str()),
        (mainstay_operations::ExecutionStatus::Succeeded, "mainstay")
    );
    let history = scene.history().await;
    let backup = scene.world.backups().await.unwrap().pop().unwrap();
    assert_eq!(
        (history.len(), history[0].result, &history[0].backup),
        (1, RestoreTestOutcome::Passed, &backup.id)
    );
    assert_eq!(
        (history[0].seconds, backup.verification),
        (backup.restore_test.map(|d| d.seconds), Verification::Drilled)
    );
    assert!(scene.once().await.is_none(), "and not again at once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_finds_damage_and_one_that_has_no_room() {
    let scene = Scene::open().await;
    scene.change(|b| b.data_bytes = Some(u64::MAX / 4)).await;
    assert!(scene.once().await.is_none());
    let history = scene.history().await;
    assert_eq!((history.len(), history[0].result), (1, RestoreTestOutcome::NotDone));
    let why = history[0].reason.clone().unwrap();
    assert!(why.contains("not enough disk space"), "{why}");
    assert!(why.contains("no restore test of this cluster has passed yet"), "{why}");
    assert!(scene.once().await.is_none(), "it is said once a day");
    assert!(scene.history().await.len() == 1, "it is said once a day");
}

fn backup() -> Backup {
    let now = at("2026-11-20T12:00:00Z");
    let copy = serde_json::json!({ "storage": StorageId::new(), "storage_name": "local", "status": "completed", "snapshot": "abc",
        "added_bytes": 1, "verified_at": now, "error": null });
    let backup = serde_json::json!({
        "id": BackupId::new(), "project": ProjectId::new(), "cluster": ClusterId::new(), "cluster_name": "shop", "kind": "manual",
        "status": "completed", "proof": "verified", "description": "", "engine": "memo", "engine_version": "15.4", "created_at": now,
        "finished_at": now, "expires_at": null, "pinned": false, "data_bytes": 1, "facts": null, "checks": [], "drill": null,
        "error": null, "copies": [copy],
    });
    serde_json::from_value(backup).unwrap()
}

fn record(when: Time, result: RestoreTestOutcome, version: &str) -> RestoreTestRecord {
    let b = backup();
    let id = RestoreTestId::new();
    RestoreTestRecord {
        id,
        project: b.project,
        cluster: b.cluster,
        backup: b.id,
        storage: None,
        engine_version: version.into(),
        at: when,
        result,
        seconds: None,
        reason: None,
        checks: vec![],
        is_about_wal: false,
    }
}

#[test]
fn when_it_is_due() {
    use RestoreTestOutcome::*;
    let now = at("2026-11-20T12:00:00Z");
    let b = backup();
    let is_due =
        |history: &[RestoreTestRecord]| due_reason(now, &b, history, None, RULES).is_some();
    let ago = |days: i64, result, version| record(now.plus_seconds(-days * DAY), result, version);
    assert!(is_due(&[]), "the first");
    assert!(!is_due(&[ago(6, Passed, "15.4")]), "weekly");
    assert!(is_due(&[ago(7, Passed, "15.4")]), "weekly");
    assert!(is_due(&[ago(2, Passed, "15.3")]), "after an upgrade");
    assert!(!is_due(&[ago(0, Passed, "15.3")]), "after an upgrade");
    assert!(!is_due(&[ago(0, NotDone, "15.4")]), "tried again the next day");
    assert!(is_due(&[ago(1, NotDone, "15.4"), ago(2, Passed, "15.4")]), "tried again the next day");
    assert!(is_due(&[ago(1, Failed, "15.4")]), "until one passes nothing is known");
    assert!(!is_due(&[ago(0, Failed, "15.4")]), "until one passes nothing is known");
    assert!(
        is_due(&[ago(-400, Passed, "15.4"), ago(8, Passed, "15.4")]),
        "what a wrong clock dated is not believed"
    );
    assert_eq!(
        due_reason(now, &b, &[], None, Rules { interval_days: 0, ..RULES }),
        None,
        "switched off"
    );
    let keys = |hours: i64, last: RestoreTestRecord| {
        due_reason(now, &b, &[last], Some(now.plus_seconds(-hours * 3600)), RULES).is_some()
    };
    assert!(keys(1, ago(1, Passed, "15.4")), "after other keys, once");
    assert!(!keys(30, ago(1, Passed, "15.4")), "after other keys, once");
    assert!(keys(1, record(now.plus_seconds(-7200), Passed, "15.4")), "and at once");
}

#[test]
fn a_suspicious_one_is_due_at_once_and_tried_again_the_next_day() {
    let now = at("2026-11-20T12:00:00Z");
    let b = Backup { verification: Verification::Suspicious, ..backup() };
    let of = |hours: i64, result| RestoreTestRecord {
        backup: b.id.clone(),
        ..record(now.plus_seconds(-hours * 3600), result, "15.4")
    };
    let is_due =
        |history: &[RestoreTestRecord]| due_reason(now, &b, history, None, RULES).is_some();
    assert!(is_due(&[]), "whatever was drilled before");
    assert!(
        is_due(&[record(now.plus_seconds(-60), RestoreTestOutcome::Passed, "15.4")]),
        "whatever was drilled before"
    );
    assert!(!is_due(&[of(1, RestoreTestOutcome::NotDone)]));
    assert!(is_due(&[of(24, RestoreTestOutcome::NotDone)]));
    assert_eq!(
        due_reason(now, &b, &[], None, Rules { interval_days: 0, ..RULES }),
        None,
        "switched off"
    );
}

/// Most of the data was deleted on purpose. The doubt ends with a drill, by itself, and what comes
/// after is measured by what there is now.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspicious_backup_is_drilled_and_becomes_the_measure() {
    let scene = Scene::open().await;
    scene.change(|b| b.data_bytes = Some(1 << 40)).await;
    for _ in 0..2 {
        scene.control.back_up(&scene.cluster).await.unwrap();
    }
    let proofs = async || {
        scene.world.backups().await.unwrap().iter().map(|b| b.verification).collect::<Vec<_>>()
    };
    assert_eq!(
        proofs().await,
        [Verification::Verified, Verification::Suspicious, Verification::Suspicious]
    );
    let drill = scene.once().await.expect("it is due at once");
    assert_eq!(drill.status, mainstay_operations::ExecutionStatus::Succeeded);
    assert_eq!(
        proofs().await,
        [Verification::Verified, Verification::Suspicious, Verification::Drilled],
        "the newest"
    );
    scene.control.back_up(&scene.cluster).await.unwrap();
    assert_eq!(proofs().await[3], Verification::Verified);
    assert!(scene.once().await.is_none());
}

fn found(
    snapshot: &Snapshot,
    described: Result<SnapshotDescription>,
    _: &ClusterId,
    _: Time,
) -> DiscoveredBackup {
    let label = snapshot.label.clone();
    let described = described.unwrap();
    DiscoveredBackup {
        snapshot: snapshot.id.clone(),
        backup: label.backup,
        kind: label.kind,
        description: label.description,
        created_at: label.created_at,
        data_bytes: described.data_bytes,
        facts: described.facts,
        error: None,
        unchecked: false,
        tested: None,
    }
}

fn mark_running(backup: &mut Backup) {
    backup.status = BackupStatus::Running;
    backup.verification = Verification::None;
    backup.metadata = None;
    backup.checks.clear();
    backup.copies[0].status = BackupStatus::Running;
    backup.copies[0].snapshot = None;
}

/// Creates the folder, as a missing one would be an empty storage.
fn storage_folder(scene: &Scene) -> std::path::PathBuf {
    let folder = scene.world.fakes.scratch().join("storage");
    std::fs::create_dir_all(&folder).unwrap();
    folder
}

/// Mainstay's own database comes from the moment in which the suspicious backup was made, before a
/// restore.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_forgets_no_suspicion() {
    let scene = Scene::open().await;
    scene.change(|b| b.data_bytes = Some(1 << 40)).await;
    let small = scene.control.back_up(&scene.cluster).await.unwrap();
    scene.change(mark_running).await;
    let folder = storage_folder(&scene);
    let store = &scene.control.app.store;
    let now = scene.control.app.now();
    let restore = Restore {
        id: RestoreId::new(),
        project: small.project.clone(),
        backup: small.id.clone(),
        target: scene.cluster.id.clone(),
        target_name: "shop".into(),
        in_place: true,
        status: RestoreStatus::Completed,
        started_at: now,
        finished_at: Some(now),
        previous_label: None,
        previous_node: None,
        previous_voters: vec![],
        previous_backup: None,
        previous_until: None,
        safety_backup: None,
        differences: vec![],
        undoes: None,
        skipped_safety_backup: false,
        error: None,
        until: None,
        error_actions: vec![],
    };
    let mut tx = store.begin_write().await.unwrap();
    store::restores::insert(&mut tx, &restore).await.unwrap();
    store::commit(tx).await.unwrap();
    let origin = Origin {
        storage: None,
        secret: None,
        place: &StorageLocation::Local { path: folder.clone() },
        local: &folder,
    };
    reconcile::reconcile_database(store, &*scene.world.fakes.storages, &origin, found, now)
        .await
        .unwrap();
    let proofs: Vec<Verification> =
        scene.world.backups().await.unwrap().iter().map(|b| b.verification).collect();
    assert_eq!(proofs, [Verification::Verified, Verification::Suspicious]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_a_recovery_cannot_read_is_not_damaged_and_is_found_later() {
    let scene = Scene::open().await;
    scene.change(mark_running).await;
    let folder = storage_folder(&scene);
    let store = &scene.control.app.store;
    let storages = &*scene.world.fakes.storages;
    let now = scene.control.app.now();
    let origin = Origin {
        storage: None,
        secret: None,
        place: &StorageLocation::Local { path: folder.clone() },
        local: &folder,
    };
    scene.world.fakes.faults.fail("storage.facts", 1, Error::timed_out("no answer"));
    let gaps =
        reconcile::reconcile_database(store, storages, &origin, found, now).await.unwrap().gaps;
    assert_eq!((gaps.unread.len(), gaps.damage.len()), (1, 0), "{gaps:?}");
    reconcile::search_again(store, storages, &folder, found, now).await.unwrap();
    assert!(scene.world.backups().await.unwrap()[0].is_good());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_does_not_take_unreadable_test_results_for_none() {
    let scene = Scene::open().await;
    scene.once().await.unwrap();
    let app = &scene.control.app;
    mainstay_control::tasks::backups::store_test_results::all(app).await.unwrap();
    let folder = storage_folder(&scene);
    let storages = &*scene.world.fakes.storages;
    let origin = Origin {
        storage: None,
        secret: None,
        place: &StorageLocation::Local { path: folder.clone() },
        local: &folder,
    };
    // The only backup is known, so only the test results are read.
    scene.world.fakes.faults.fail("storage.facts", 1, Error::timed_out("no answer"));
    let report = reconcile::reconcile_database(&app.store, storages, &origin, found, app.now())
        .await
        .unwrap();
    assert_eq!(report.gaps.unread.len(), 1, "{:?}", report.gaps);
}

#[test]
fn which_backup_and_whether_there_is_room() {
    let now = at("2026-11-20T12:00:00Z");
    let of = |hours: i64, verification| Backup {
        finished_at: Some(now.plus_seconds(-hours * 3600)),
        verification,
        ..backup()
    };
    let all = [
        of(0, Verification::Verified),
        of(1, Verification::Suspicious),
        of(2, Verification::Verified),
        of(3, Verification::Drilled),
    ];
    assert_eq!(
        choose_backup(now, &all, RULES),
        Some(&all[2]),
        "a doubt that a newer good one ended is none"
    );
    assert_eq!(
        choose_backup(now, &all[1..], RULES),
        Some(&all[1]),
        "suspicious, and none that counts is newer"
    );
    assert_eq!(
        choose_backup(now, &[of(0, Verification::Suspicious)], RULES).map(|b| b.verification),
        Some(Verification::Suspicious),
        "at once"
    );
    assert_eq!(choose_backup(now, &all[..1], RULES), None, "left in peace for a while");
    let failed = Backup { status: BackupStatus::Failed, ..of(1, Verification::Suspicious) };
    assert_eq!(choose_backup(now, &[failed, all[2].clone()], RULES), Some(&all[2]));
    let b = Backup { data_bytes: Some(10 << 30), ..backup() };
    assert_eq!(describe_space_shortage(now, &b, 12 << 30, &[]), None);
    let passed = record(now.plus_days(-9), RestoreTestOutcome::Passed, "15.4");
    assert!(
        describe_space_shortage(now, &b, 10 << 30, &[passed])
            .unwrap()
            .ends_with("the last successful restore test was 9 days ago")
    );
}

#[test]
fn each_copy_is_tried_in_turn() {
    let mut b = backup();
    let two = mainstay_model::backup::StoredCopy {
        storage: StorageId::new(),
        storage_name: "far".into(),
        ..b.copies[0].clone()
    };
    b.copies.push(two);
    let mut history: Vec<RestoreTestRecord> = vec![];
    let mut names = vec![];
    for _ in 0..4 {
        let copy = choose_copy(&b, &history).unwrap();
        names.push(copy.storage_name.clone());
        let storage = Some((copy.storage.clone(), copy.storage_name.clone()));
        history.insert(
            0,
            RestoreTestRecord {
                storage,
                ..record(b.created_at, RestoreTestOutcome::Passed, "15.4")
            },
        );
    }
    assert_eq!(names, ["local", "far", "local", "far"]);
    b.copies[1].verified_at = None;
    assert_eq!(
        choose_copy(&b, &history).unwrap().storage_name,
        "local",
        "only those that are good"
    );
    b.copies.clear();
    assert_eq!(choose_copy(&b, &history), None);
}
