//! Restores each cluster of a recovered database into a temporary instance without network access,
//! and checks it there.

use super::{
    Options, Watcher, coverage, engine,
    plan::{self, Action, ClusterPlan},
    wait_for_success,
};
use crate::{
    Actor, App,
    ops::{backups::restore_test, submit},
    plan::backups::restore_points::RestorePoint,
    services::backups::wal_archiver,
};
use mainstay_model::{
    Error, Result, Time,
    backup::Backup,
    cluster::Cluster,
    rehearsal::{RehearsalResult, RehearsedCluster},
};
use mainstay_operations::LockMode;
use mainstay_store::{self as store, Paging};
use std::time::Instant;

/// Runs a restore test of each cluster's best restore point, one after the other, and returns a
/// result for every cluster. The app must have a database that was
/// [isolated](super::prepare::isolate), a runner, and no tasks.
pub async fn rehearse_all(
    app: &App,
    options: &Options,
    started_at: Time,
    watcher: &dyn Watcher,
) -> Result<Vec<RehearsedCluster>> {
    let has_borg_wal = leave_out_growing_wal(app).await?;
    let mut results = vec![];
    // In a rehearsal, every node counts as lost.
    for plan in plan::plan(&app.store, options, &|_| true).await? {
        let mut result = initial_result(&plan);
        if has_borg_wal.contains(&plan.cluster.id) {
            result.notes.push("the newest WAL in Borg was left out, as it is being replaced; a recovery would lose less".into());
        }
        if let Some((point, backup)) = plan.best() {
            watcher.note(&format!("restoring {} to {}", plan.cluster.name, point.at));
            let test_start = Instant::now();
            let tested =
                run_restore_test(app, &plan.cluster, (point, backup), options, watcher).await;
            result.seconds = Some(test_start.elapsed().as_secs_f64());
            let tests = store::restore_test_results::list(
                &mut *app.store.read().await?,
                &plan.cluster.id,
                &Paging::default(),
            )
            .await?
            .items;
            result.checks = tests
                .into_iter()
                .next()
                .filter(|test| test.at >= started_at)
                .map(|test| test.checks)
                .unwrap_or_default();
            result.reason = tested.err().map(|e| e.to_string());
            // Newer data that is damaged fails the rehearsal, even if the older data was restored.
            if result.reason.is_none() && !plan.damage.is_empty() {
                result.reason = Some(format!(
                    "{}; the data of {} could be restored",
                    plan.damage.join("; "),
                    point.at
                ));
            }
            if result.reason.is_none() {
                result.result = RehearsalResult::Passed.into();
                result.data_as_of = Some(point.at);
                result.loss_seconds =
                    Some(options.until.unwrap_or(started_at).seconds_since(point.at).max(0.0));
            }
        }
        results.push(result);
    }
    for missing in coverage::load(&app.store, options).await?.missing {
        let project = missing.project.clone().unwrap_or_default();
        let result = blank_failure(project, missing.label(), String::new());
        results.push(RehearsedCluster { reason: Some(missing.reason()), ..result });
    }
    results.sort_by(|a, b| (&a.project, &a.cluster).cmp(&(&b.project, &b.cluster)));
    Ok(results)
}

/// Returns the result before any restore test. A cluster that can be restored counts as failed
/// until its test passes.
fn initial_result(plan: &ClusterPlan) -> RehearsedCluster {
    let no_backup = || {
        [&["no off-site storage has a good backup of it".to_string()], plan.damage.as_slice()]
            .concat()
            .join("; ")
    };
    let (result, reason) = match &plan.action {
        Action::Skip(_) if plan.cluster.setup.attached => {
            (RehearsalResult::Skipped, Some("Mainstay does not run this cluster".into()))
        }
        Action::Skip(_) if plan.cluster.setup.copy.is_some() => {
            (RehearsalResult::Skipped, Some("it is a copy without backups of its own".into()))
        }
        Action::Skip(_) => (RehearsalResult::Skipped, Some(no_backup())),
        Action::NoBackup(_) => (RehearsalResult::Failed, Some(no_backup())),
        Action::Wait(why) | Action::Refuse(why) => (RehearsalResult::Failed, Some(why.clone())),
        Action::Restore(_) | Action::Done(_) | Action::Leave => (RehearsalResult::Failed, None),
    };
    let backup = plan.best().map(|(_, backup)| backup.id.to_string());
    RehearsedCluster {
        result: result.into(),
        reason,
        backup,
        notes: plan.notes.clone(),
        ..failed_result(plan.project.clone(), &plan.cluster)
    }
}

pub(crate) fn failed_result(project: String, cluster: &Cluster) -> RehearsedCluster {
    blank_failure(project, cluster.name.to_string(), cluster.engine.clone())
}

fn blank_failure(project: String, cluster: String, engine: String) -> RehearsedCluster {
    RehearsedCluster {
        project,
        cluster,
        engine,
        result: RehearsalResult::Failed.into(),
        reason: None,
        backup: None,
        data_as_of: None,
        loss_seconds: None,
        seconds: None,
        checks: vec![],
        notes: vec![],
        reason_actions: vec![],
    }
}

/// Removes the records of the newest WAL part in each Borg storage, if that part may still grow,
/// and returns the clusters concerned. Such a part is deleted when a longer one replaces it, and
/// unlike restic, Borg cannot read a deleted archive.
async fn leave_out_growing_wal(app: &App) -> Result<Vec<mainstay_model::ClusterId>> {
    let mut tx = app.store.begin_write().await?;
    let mut clusters = vec![];
    for row in store::storages::all(&mut tx).await?.iter().filter(|row| row.kind == "borg") {
        for cluster in store::wal::clusters_in(&mut tx, &row.id).await? {
            let mut parts = store::wal::parts(&mut tx, &cluster).await?;
            parts.retain(|part| part.storage == row.id);
            let Some(newest) = parts
                .iter()
                .max_by_key(|part| part.until)
                .filter(|part| !wal_archiver::is_final(part, app.now()))
            else {
                continue;
            };
            for part in parts
                .iter()
                .filter(|part| part.chain_id == newest.chain_id && part.from == newest.from)
            {
                store::wal::remove_part(&mut tx, &part.id).await?;
            }
            clusters.push(cluster);
        }
    }
    store::commit(tx).await.map(|()| clusters)
}

/// Installs the engine if needed, and runs the restore test of this point. The backup's row gets
/// the installed version first, so that the test uses it.
async fn run_restore_test(
    app: &App,
    cluster: &Cluster,
    (point, backup): (&RestorePoint, &Backup),
    options: &Options,
    watcher: &dyn Watcher,
) -> Result<()> {
    let engine_version = engine::ensure_version(app, cluster, backup, options, watcher).await?;
    let mut tx = app.store.begin_write().await?;
    let row = store::backups::get(&mut tx, &backup.id).await?;
    store::backups::update(&mut tx, &Backup { engine_version, ..row }).await?;
    // Without its state, the WAL archive counts as ended, as it does in a recovery.
    store::wal::remove_archive_state(&mut tx, &cluster.id).await?;
    store::commit(tx).await?;
    let copy = backup
        .copies
        .iter()
        .find(|copy| copy.storage == point.storage)
        .ok_or_else(|| Error::internal("the copy is not listed"))?;
    let storage = Some((copy.storage.clone(), copy.storage_name.clone()));
    let state = restore_test::State {
        until: point.replays_wal.then_some(point.at),
        ..restore_test::State::new(backup, restore_test::Scope::Given, storage)
    };
    let subject =
        submit::subject_of(&backup.project, backup.cluster_name.as_str(), backup.id.as_str());
    let submit = submit::submission::<restore_test::Drill>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        &Actor::mainstay().name,
    )?;
    wait_for_success(app, watcher, &app.runner.submit(submit).await?).await
}
