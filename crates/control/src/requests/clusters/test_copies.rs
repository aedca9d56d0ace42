//! Copies of a cluster for tests: made from its newest backup or a new one, changed by a script, and refreshed.

use crate::{
    Actor, App,
    ops::backups::child_backup,
    plan::backups::schedule,
    requests::{
        backups::{may_create, schedules},
        restores::{self, Planned, Prepared, RestoreRequest, planning},
    },
    state::{
        backups::{self, copies},
        clusters::running,
        storages,
    },
};
use mainstay_drivers::storage::SNAPSHOT;
use mainstay_model::{
    ClusterId, Error, ErrorCode, OperationId, Result, Time,
    backup::{Backup, BackupKind},
    cluster::{Cluster, CopyOf},
    error::shown,
    schedule::Timing,
};
use mainstay_store as store;
use mainstay_store::storages::StorageRow;

/// The copy to make.
#[derive(Debug, Clone, Default)]
pub struct NewCopy {
    pub name: String,
    /// Whether the copy gets the present data.
    pub latest: bool,
    pub script: Option<String>,
    pub keep_databases: Vec<String>,
    /// `daily`, `weekly`, or days with times.
    pub refresh: Option<String>,
}

/// How `refresh` says that a copy keeps its data.
const OFF: &str = "off";
/// How long the backup is kept that gives a copy the present data.
const BACKUP_DAYS: i64 = 1;

/// `None` if the copy is refreshed only on request.
fn timing(refresh: Option<&str>) -> Result<Option<Timing>> {
    let Some(text) = refresh.filter(|text| *text != OFF) else { return Ok(None) };
    let bad = |_| {
        let examples = "daily, weekly, mon-fri 06:00, off";
        Error::invalid("refresh", format!("\"{}\" is not a valid time to refresh a copy; examples: {examples}", shown(text)))
    };
    Timing::parse(text, &schedules::default_timing().time_zone).map(Some).map_err(bad)
}

fn next(timing: Option<&Timing>, now: Time) -> Result<Option<Time>> {
    Ok(timing.map(|timing| schedule::upcoming(timing, now, 1)).transpose()?.and_then(|all| all.into_iter().next()))
}

async fn newest_backup(app: &App, source: &Cluster) -> Result<Backup> {
    let good = store::backups::last_good(&mut *app.store.read().await?, &source.id).await?;
    let name = &source.name;
    let sentence = format!("cluster {name} has no backup to copy; run `mainstay backup create {name}` first, or make a copy with --latest");
    good.ok_or_else(|| Error::conflict(ErrorCode::NoBackup, sentence))
}

/// Chooses among the usual storages of the source and its reflink snapshots. One that has the last backup needs only what has changed
/// since, but a snapshot reads all data again.
async fn storage_for_latest(app: &App, source: &Cluster) -> Result<StorageRow> {
    let last = store::backups::last_good(&mut *app.store.read().await?, &source.id).await?;
    let has_last = |row: &StorageRow| last.iter().flat_map(|backup| &backup.copies).any(|copy| copy.storage == row.id && copy.is_good());
    let is_down = |row: &StorageRow| row.last_check.as_ref().is_some_and(|check| !check.ok);
    let mut rows = copies::first_places(app, &source.id).await?;
    rows.extend(storages::list(app, &source.project).await?.into_iter().filter(|row| row.kind == SNAPSHOT && has_last(row)));
    let usable = rows.into_iter().filter(|row| storages::takes_backups(row).is_ok()).min_by_key(|row| (is_down(row), !has_last(row)));
    usable
        .ok_or_else(|| Error::conflict(ErrorCode::NoStorage, "no storage is available for the backup; add one with `mainstay storage add`"))
}

/// Plans to restore the newest backup of the source to the copy `name`, or with `latest` a backup that [`submit`] starts.
async fn plan_restore(app: &App, source: &Cluster, name: &str, latest: bool, request: RestoreRequest) -> Result<Planned> {
    if !latest {
        let backup = Some(newest_backup(app, source).await?.id.to_string());
        return restores::plan(app, &source.project, &RestoreRequest { backup, ..request }).await;
    }
    may_create(app, source).await?;
    let copies = vec![backups::copy(&storage_for_latest(app, source).await?)];
    let backup = backups::row(app, source, BackupKind::Scheduled, format!("for the copy {name}"), Some(BACKUP_DAYS), copies);
    let shards = Some(source.setup.shards.len() as u32);
    planning::plan_ahead(app, backup, &RestoreRequest { shards, ..request }).await
}

/// Starts the restore, together with the new backup that it needs.
async fn submit(app: &App, by: &Actor, source: &Cluster, new_backup: Option<Backup>, prepared: Prepared) -> Result<OperationId> {
    let mut tx = app.store.begin_write().await?;
    let prepared = match new_backup {
        Some(backup) => prepared.after_backup(child_backup::begin(app, &mut tx, source, &backup, &by.name).await?)?,
        None => prepared,
    };
    let operation = prepared.write(app, &mut tx).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

/// What the copy would be, and a plan of its restore.
pub async fn plan(app: &App, source: &Cluster, new: &NewCopy) -> Result<(Planned, CopyOf)> {
    let engine = crate::state::hosts::engines::get(app, &source.engine).await?;
    if new.script.is_some() && !engine.capabilities.iter().any(|c| c == "scripts") {
        return Err(Error::conflict(
            ErrorCode::NoScripts,
            format!("{} does not support scripts on a copy; create it without one", engine.title),
        ));
    }
    if new.script.is_none() && !new.keep_databases.is_empty() {
        return Err(Error::invalid("keep_databases", "a copy without a script has all databases; give a script, or name no database"));
    }
    let refresh = timing(new.refresh.as_deref())?;
    let next_at = next(refresh.as_ref(), app.now())?;
    let copy = CopyOf {
        source: source.id.clone(),
        latest: new.latest,
        script: new.script.clone(),
        keep_databases: new.keep_databases.clone(),
        refresh,
        next_at,
        problem: None,
    };
    let request = RestoreRequest { new: Some(new.name.clone()), is_copy: true, ..RestoreRequest::default() };
    Ok((plan_restore(app, source, &new.name, new.latest, request).await?, copy))
}

pub async fn create(app: &App, by: &Actor, source: &Cluster, new: &NewCopy) -> Result<(ClusterId, OperationId)> {
    let (planned, copy) = plan(app, source, new).await?;
    let new_backup = new.latest.then(|| planned.backup.clone());
    let prepared = restores::prepare(app, by, &source.project, planned, None).await?.into_copy(copy);
    let target = prepared.row.target.clone();
    Ok((target, submit(app, by, source, new_backup, prepared).await?))
}

/// The cluster that this one is a copy of.
pub async fn source(app: &App, cluster: &Cluster) -> Result<Cluster> {
    let name = &cluster.name;
    let none = || Error::conflict(ErrorCode::NoCopy, format!("cluster {name} is not a copy; `mainstay cluster copy` makes one"));
    let copy = cluster.setup.copy.as_ref().ok_or_else(none)?;
    store::clusters::get(&mut *app.store.read().await?, &copy.source).await
}

/// Gives the copy the newest data of its source, and the version that this data needs.
pub async fn refresh(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    running(cluster)?;
    let source = source(app, cluster).await?;
    let latest = cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest);
    let request = RestoreRequest { to: Some(cluster.id.to_string()), follow_version: true, ..RestoreRequest::default() };
    let planned = plan_restore(app, &source, cluster.name.as_str(), latest, request).await?;
    let new_backup = latest.then(|| planned.backup.clone());
    let target = planned.target.clone().unwrap_or_else(|| cluster.clone());
    let prepared = restores::prepare_into(app, by, planned, target, None, true)?;
    let operation = submit(app, by, &source, new_backup, prepared).await?;
    tell(app, cluster, None).await?;
    Ok(operation)
}

/// Shows why the data of the copy is older than it should be.
pub(crate) async fn tell(app: &App, cluster: &Cluster, problem: Option<String>) -> Result<()> {
    change(app, cluster, |copy| copy.problem = problem).await.map(drop)
}

/// Changes when the copy is refreshed.
pub async fn set_refresh(app: &App, cluster: &Cluster, wanted: &str) -> Result<Cluster> {
    source(app, cluster).await?;
    let refresh = timing(Some(wanted))?;
    let next_at = next(refresh.as_ref(), app.now())?;
    change(app, cluster, |copy| (copy.refresh, copy.next_at) = (refresh, next_at)).await
}

/// Notes that a refresh was due now, whatever comes of it.
pub(crate) async fn pass(app: &App, cluster: &Cluster) -> Result<()> {
    let next_at = next(cluster.setup.copy.as_ref().and_then(|copy| copy.refresh.as_ref()), app.now())?;
    change(app, cluster, |copy| copy.next_at = next_at).await.map(drop)
}

async fn change(app: &App, cluster: &Cluster, change: impl FnOnce(&mut CopyOf)) -> Result<Cluster> {
    let mut tx = app.store.begin_write().await?;
    let mut row = store::clusters::get(&mut tx, &cluster.id).await?;
    if let Some(copy) = &mut row.setup.copy {
        change(copy);
    }
    store::clusters::update(&mut tx, &row).await?;
    store::commit(tx).await?;
    Ok(row)
}
