//! Copies of a cluster for tests: made from its newest backup, changed by a script, and refreshed.

use crate::{
    Actor, App,
    plan::backups::schedule,
    requests::{
        backups::schedules,
        restores::{self, RestoreRequest},
    },
    state::clusters::running,
};
use mainstay_model::{
    ClusterId, Error, ErrorCode, OperationId, Result, Time,
    backup::Backup,
    cluster::{Cluster, CopyOf},
    error::shown,
    schedule::Timing,
};
use mainstay_store as store;

/// The copy to make.
#[derive(Debug, Clone, Default)]
pub struct NewCopy {
    pub name: String,
    pub script: Option<String>,
    pub keep_databases: Vec<String>,
    /// `daily`, `weekly`, or days with times.
    pub refresh: Option<String>,
}

/// How `refresh` says that a copy keeps its data.
const OFF: &str = "off";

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
    let sentence = format!("cluster {name} has no backup to copy; run `mainstay backup create {name}` first");
    good.ok_or_else(|| Error::conflict(ErrorCode::NoBackup, sentence))
}

/// What the copy would be, and a plan of its restore.
pub async fn plan(app: &App, source: &Cluster, new: &NewCopy) -> Result<(restores::Planned, CopyOf)> {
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
        script: new.script.clone(),
        keep_databases: new.keep_databases.clone(),
        refresh,
        next_at,
        problem: None,
    };
    let backup = newest_backup(app, source).await?;
    let request = RestoreRequest { backup: Some(backup.id.to_string()), new: Some(new.name.clone()), ..RestoreRequest::default() };
    Ok((restores::plan(app, &source.project, &request).await?, copy))
}

pub async fn create(app: &App, by: &Actor, source: &Cluster, new: &NewCopy) -> Result<(ClusterId, OperationId)> {
    let (planned, copy) = plan(app, source, new).await?;
    let prepared = restores::prepare(app, by, &source.project, planned, None).await?.into_copy(copy);
    let target = prepared.row.target.clone();
    let mut tx = app.store.begin_write().await?;
    let operation = prepared.write(app, &mut tx).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok((target, operation))
}

/// The cluster that this one is a copy of.
pub async fn source(app: &App, cluster: &Cluster) -> Result<Cluster> {
    let name = &cluster.name;
    let none = || Error::conflict(ErrorCode::NoCopy, format!("cluster {name} is not a copy; `mainstay cluster copy` makes one"));
    let copy = cluster.setup.copy.as_ref().ok_or_else(none)?;
    store::clusters::get(&mut *app.store.read().await?, &copy.source).await
}

/// Replaces the data of the copy by that of the newest backup.
pub async fn refresh(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    running(cluster)?;
    let backup = newest_backup(app, &source(app, cluster).await?).await?;
    let operation = restores::refresh(app, by, cluster, &backup.id).await?;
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
