//! What the person who runs Mainstay does.

use crate::year::{
    DAY,
    scene::{S3, Scene, read_budget},
};
use mainstay_control::{
    plan::backups::pitr::consistent_at,
    requests::{
        backups::{self, pitr, retention},
        clusters,
        restores::{self, RestoreRequest},
        storages::{self, reads, repair::repair_storage},
    },
    services,
};
use mainstay_model::{
    ErrorKind, Time,
    alert::{Alert, AlertKind},
    backup::BackupStatus,
};
use mainstay_store::{self as store, storages::StorageRow};
use mainstay_testkit::now;
use mainstay_world::{await_end, call, cluster, start, test_actor};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};

async fn open_alerts(scene: &Scene) -> Vec<Alert> {
    store::alerts::all_open(&mut scene.app().store.read().await.unwrap()).await.unwrap()
}

async fn retention_warnings(scene: &Scene) -> Vec<String> {
    store::retention::notes(&mut scene.app().store.read().await.unwrap(), &scene.shop.id)
        .await
        .unwrap()
        .warnings
}

/// Once a day, unless a storage is down: does what Mainstay asks for.
pub async fn follow_advice(scene: &Scene) {
    if scene.has_outage() {
        return;
    }
    let app = scene.app();
    for stuck in
        scene.active_operations().await.iter().filter(|operation| operation.parent.is_none())
    {
        scene.log(&format!("the operator retries {}: {}", stuck.kind, stuck.sentence));
        app.runner.retry(&stuck.id, "operator").await.unwrap();
        await_end(&app.runner, &stuck.id).await.unwrap();
    }
    for alert in open_alerts(scene)
        .await
        .iter()
        .filter(|alert| alert.condition.kind == AlertKind::StorageUnwell)
    {
        let row =
            services::storages::resolve(app, &scene.shop.project, &alert.condition.object_name)
                .await
                .unwrap();
        let has_damage = storages::check(app, &row)
            .await
            .unwrap()
            .rows
            .iter()
            .any(|check| check.name == services::backups::damage::DAMAGE_CHECK);
        if has_damage && alert.raised_at.plus_days(1) <= now() {
            repair(scene, &row).await;
        }
    }
    if let Some(warning) = retention_warnings(scene).await.first() {
        scene.log(&format!("the operator applies the retention policy: {warning:.150}"));
        retention::apply(app, &scene.shop).await.unwrap();
    }
}

/// Also deletes the backups that stay lost.
async fn repair(scene: &Scene, row: &StorageRow) {
    let app = scene.app();
    let id = start(repair_storage(call(app).await.unwrap(), row.id.to_string())).await.unwrap();
    let repair = await_end(&app.runner, &id).await.unwrap();
    scene.log(&format!("the operator repairs storage {}: {:.200}", row.name, repair.sentence));
    assert!(repair.error.as_ref().is_none_or(|e| e.kind == ErrorKind::Integrity), "{repair:?}");
    for lost in scene.backups().await.iter().filter(|backup| backup.status == BackupStatus::Failed)
    {
        scene.log(&format!("the operator deletes backup {}: {:?}", lost.id, lost.error));
        scene
            .control
            .await_success(&backups::delete(app, &test_actor(), lost).await.unwrap())
            .await
            .unwrap();
    }
}

/// Restores a random moment of the recovery window, or a good backup, to a new cluster, compares it
/// and deletes it.
pub async fn restore(scene: &mut Scene, random: &mut StdRng) {
    scene.settle().await;
    if scene.has_outage() || scene.places.iter().any(|place| place.has_unreadable) {
        return;
    }
    let app = scene.app();
    let mut request = RestoreRequest { new: Some("copy".into()), ..RestoreRequest::default() };
    if scene.counts.restores % 4 == 3 {
        request.backup = scene
            .backups()
            .await
            .iter()
            .filter(|backup| backup.is_good())
            .choose(random)
            .map(|backup| backup.id.to_string());
    } else {
        let span = pitr::view(app, &scene.shop)
            .await
            .unwrap()
            .spans
            .into_iter()
            .choose(random)
            .expect("there is a recovery window");
        let moment = Time(random.random_range(span.from.micros()..=span.to.micros()));
        (request.until, request.from_cluster) = (Some(moment.to_string()), Some("shop".into()));
    }
    let hash = restores::plan(app, &scene.shop.project, &request).await.unwrap().hash;
    let (restore, id) =
        restores::run(app, &test_actor(), &scene.shop.project, &request, &hash).await.unwrap();
    scene.control.await_success(&id).await.unwrap();

    let copy = cluster(app, "copy").await.unwrap();
    let file =
        |name: &str| std::fs::read(scene.data_directory(&copy).join(name)).unwrap_or_default();
    let backed_up_at =
        consistent_at(&services::backups::get(app, &restore.backup).await.unwrap()).unwrap();
    assert!(
        file("log") == scene.data.rows_at(restore.until.unwrap_or(backed_up_at)),
        "other rows after {restore:?}"
    );
    assert!(file("tables") == scene.data.tables_at(backed_up_at), "other tables after {restore:?}");
    let how = clusters::Deletion {
        confirm: Some("copy".into()),
        skip_final_backup: true,
        delete_backups: true,
        ..Default::default()
    };
    scene
        .control
        .await_success(&clusters::delete(app, &test_actor(), &copy, how).await.unwrap())
        .await
        .unwrap();
    scene.counts.restores += 1;
}

/// Scrubs and automatic restore tests have kept to the read budget in the last month.
pub async fn assert_within_budget(scene: &Scene) {
    let row =
        services::storages::resolve(scene.app(), &scene.shop.project, scene.places[S3].name())
            .await
            .unwrap();
    let report = reads::report(scene.app(), &row).await.unwrap().expect("S3 is off-site");
    assert!(
        read_budget().is_some_and(|budget| report.last_month.len() <= budget as usize),
        "{report:?}"
    );
    let tests = backups::restore_tests::list(scene.app(), &scene.shop, &store::Paging::default())
        .await
        .unwrap()
        .items;
    let month = tests.iter().filter(|test| test.at > now().plus_days(-31));
    let from_s3 =
        month.filter(|test| test.storage.as_ref().is_some_and(|(id, _)| *id == row.id)).count();
    assert!(from_s3 <= report.last_month.len(), "{tests:?}");
}

/// After the quiet weeks at the end, all that the default policies promise is there.
pub async fn assert_healthy(scene: &Scene) {
    let backups = scene.backups().await;
    let complete = backups
        .iter()
        .filter(|backup| backup.is_good() && backup.status == BackupStatus::Completed)
        .count();
    assert!(complete >= 7, "{backups:#?}");
    let view = pitr::view(scene.app(), &scene.shop).await.unwrap();
    assert!(
        view.spans.last().is_some_and(
            |span| span.from < now().plus_days(-7) && now().seconds_since(span.to) < DAY as f64
        ),
        "{view:?}"
    );
    assert_eq!(
        (scene.active_operations().await, retention_warnings(scene).await),
        (vec![], vec![])
    );
    // Alerts about the machine are not the test's business, and Mainstay's own backups are made
    // less often here than it expects.
    let is_about_backups = |alert: &Alert| {
        use AlertKind::*;
        let kinds = [
            BackupOverdue,
            BackupFailed,
            BackupPartial,
            DrillFailed,
            DrillOverdue,
            StorageUnwell,
            CopyUnreadable,
            DataDamaged,
        ];
        kinds.contains(&alert.condition.kind)
    };
    assert_eq!(
        open_alerts(scene).await.into_iter().filter(is_about_backups).collect::<Vec<_>>(),
        []
    );
}
