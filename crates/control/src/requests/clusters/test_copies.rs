//! Copies of a cluster for tests: made from its newest backup or a new one, changed by a script,
//! and refreshed.

use crate::{
    Actor, App,
    ops::{
        backups::child_backup,
        restores::{
            fresh_backup::{CopyLatest, RefreshLatest},
            restore_in_place::RestoreInPlace,
            restore_new::RestoreNew,
        },
    },
    plan::backups::schedule,
    requests::{
        backups::{require_can_back_up, schedules},
        call::{Call, Plan, Preview},
        clusters::{copy_expiry, resize},
        restores::{self, PlannedRestore, PreparedRestore, RestoreRequest, planning},
    },
    services::{
        backups::{self, copies},
        clusters::{change_copy, require_copy_config, require_running},
        storages,
    },
};
use mainstay_drivers::storage::REFLINK_KIND;
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, OperationId, OptionalExtension, Result, Time,
    backup::{Backup, BackupKind},
    cluster::{Cluster, CopyConfig},
    cluster_copy::CopyScope,
    error::sanitize,
    schedule::Timing,
};
use mainstay_operations::{Operation, OperationFilter, Tx};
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
    /// Whether the data is used although the script changes no row.
    pub allow_no_changes: bool,
    /// `hourly`, `daily`, `weekly`, or days with times.
    pub refresh: Option<String>,
    /// With `None`, the copy gets the plan of its source.
    pub plan: Option<String>,
    /// With `None`, the copy does not expire.
    pub lifetime_seconds: Option<i64>,
    /// The name of the limited token that asks for it.
    pub token: Option<String>,
}

/// The value of `refresh` for a copy that keeps its data.
const REFRESH_OFF: &str = "off";
/// How long the backup is kept that gives a copy the present data.
const FRESH_BACKUP_RETENTION_DAYS: i64 = 1;

/// Parses the refresh times. Returns `None` if the copy is refreshed only on request.
fn parse_timing(refresh: Option<&str>) -> Result<Option<Timing>> {
    let Some(text) = refresh.filter(|text| *text != REFRESH_OFF) else { return Ok(None) };
    let invalid = |_| {
        let examples = "hourly, daily, weekly, mon-fri 06:00, off";
        Error::invalid(
            "refresh",
            format!(
                "\"{}\" is not a valid time to refresh a copy; examples: {examples}",
                sanitize(text)
            ),
        )
    };
    Timing::parse(text, &schedules::default_timing().time_zone).map(Some).map_err(invalid)
}

fn next_refresh(timing: Option<&Timing>, now: Time) -> Result<Option<Time>> {
    Ok(timing
        .map(|timing| schedule::upcoming(timing, now, 1))
        .transpose()?
        .and_then(|all| all.into_iter().next()))
}

async fn newest_backup(app: &App, source: &Cluster) -> Result<Backup> {
    let good = app.last_good_backup(&source.id).await?;
    let reason = if good.is_some() {
        ": its latest good backup was made while the cluster was still empty"
    } else {
        ""
    };
    let good = good.filter(|backup| source.setup.empty_backup.as_ref() != Some(&backup.id));
    let name = &source.name;
    let back_up = ActionKind::BackUp.on(name);
    let latest = ActionKind::OptionCopyLatest.on(name);
    let sentence = format!(
        "cluster {name} has no backup with data to copy{reason}; run {back_up} first, or make a copy with {}",
        latest.command
    );
    good.ok_or_else(|| {
        Error::conflict(ErrorCode::NoBackup, sentence).with_actions([back_up, latest])
    })
}

/// Chooses among the usual storages of the source and its reflink snapshots. One that has the last
/// backup needs only what has changed since, but a snapshot reads all data again.
async fn storage_for_latest(app: &App, source: &Cluster) -> Result<StorageRow> {
    let last = app.last_good_backup(&source.id).await?;
    let has_last = |row: &StorageRow| {
        last.iter()
            .flat_map(|backup| &backup.copies)
            .any(|copy| copy.storage == row.id && copy.is_good())
    };
    let is_down = |row: &StorageRow| row.last_check.as_ref().is_some_and(|check| !check.ok);
    let mut rows = copies::preferred_storages(app, &source.id).await?;
    rows.extend(
        storages::list(app, &source.project)
            .await?
            .into_iter()
            .filter(|row| row.kind == REFLINK_KIND && has_last(row)),
    );
    let usable = rows
        .into_iter()
        .filter(|row| storages::require_writable(row).is_ok())
        .min_by_key(|row| (is_down(row), !has_last(row)));
    usable.ok_or_else(|| {
        let add = ActionKind::AddStorage.action();
        let why = format!("no storage is available for the backup; add one with {add}");
        Error::conflict(ErrorCode::NoStorage, why).with_action(add)
    })
}

/// Plans to restore the newest backup of the source to the copy `name`, or with `latest` a backup
/// that [`submit`] starts.
async fn plan_restore(
    app: &App,
    source: &Cluster,
    name: &str,
    latest: bool,
    request: RestoreRequest,
) -> Result<PlannedRestore> {
    if !latest {
        let backup = Some(newest_backup(app, source).await?.id.to_string());
        return restores::plan(app, &source.project, &RestoreRequest { backup, ..request }).await;
    }
    require_can_back_up(app, source).await?;
    let copies = vec![backups::new_copy_record(&storage_for_latest(app, source).await?)];
    let backup = backups::new_backup_record(
        app,
        source,
        BackupKind::Scheduled,
        format!("for the copy {name}"),
        Some(FRESH_BACKUP_RETENTION_DAYS),
        copies,
    );
    let shards = Some(source.setup.shards.len() as u32);
    planning::plan_for_future_backup(app, backup, &RestoreRequest { shards, ..request }).await
}

/// Starts the restore, together with the new backup that it needs.
async fn submit(
    app: &App,
    by: &Actor,
    source: &Cluster,
    new_backup: Option<Backup>,
    prepared: PreparedRestore,
) -> Result<OperationId> {
    let mut tx = app.store.begin_write().await?;
    let prepared = match new_backup {
        Some(backup) => prepared
            .after_backup(child_backup::begin(app, &mut tx, source, &backup, &by.name).await?)?,
        None => prepared,
    };
    let operation = prepared.write(app, &mut tx).await?;
    if let Some(scope) = &by.copy_scope {
        require_within_quota(&mut tx, scope).await?;
    }
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

/// The new copy is counted in its own transaction, so that simultaneous requests cannot exceed the
/// limit.
async fn require_within_quota(tx: &mut Tx, scope: &CopyScope) -> Result<()> {
    let count =
        store::clusters::all_alive(tx).await?.iter().filter(|cluster| scope.owns(cluster)).count();
    if count <= scope.max_copies as usize {
        return Ok(());
    }
    let sentence = format!(
        "this token has reached its limit of copies, which is {}; delete one first",
        scope.max_copies
    );
    Err(Error::conflict(ErrorCode::TooManyCopies, sentence))
}

pub(crate) async fn require_script_support(app: &App, source: &Cluster) -> Result<()> {
    let engine = crate::services::hosts::engines::get(app, &source.engine).await?;
    if engine.capabilities.iter().any(|c| c == "scripts") {
        return Ok(());
    }
    Err(Error::conflict(
        ErrorCode::NoScripts,
        format!(
            "{} does not support scripts on a copy, so its copies cannot be masked",
            engine.title
        ),
    ))
}

/// Whether the script has nothing but comments and commands of a client. A failed export or
/// checkout leaves such a file.
pub(crate) fn is_empty_script(script: &str) -> bool {
    script
        .lines()
        .map(str::trim)
        .all(|line| line.is_empty() || line.starts_with("--") || line.starts_with(['#', '\\']))
}

/// Returns the plan of the copy's restore, and the copy's configuration.
pub async fn plan(
    app: &App,
    source: &Cluster,
    new: &NewCopy,
) -> Result<(PlannedRestore, CopyConfig)> {
    if new.script.is_some() {
        require_script_support(app, source).await?;
    }
    if !new.allow_no_changes && new.script.as_deref().is_some_and(is_empty_script) {
        return Err(Error::invalid(
            "script",
            "the masking script has no statement, so the copy would have the original data; check the file",
        ));
    }
    if new.script.is_none() && !new.keep_databases.is_empty() {
        return Err(Error::invalid(
            "keep_databases",
            "a copy without a script has all databases; give a script, or name no database",
        ));
    }
    let refresh = parse_timing(new.refresh.as_deref())?;
    let next_at = next_refresh(refresh.as_ref(), app.now())?;
    let mut copy = CopyConfig {
        source: source.id.clone(),
        latest: new.latest,
        script: new.script.clone(),
        keep_databases: new.keep_databases.clone(),
        allow_no_changes: new.allow_no_changes,
        refresh,
        next_at,
        problem: None,
        expires_at: new.lifetime_seconds.map(|seconds| app.now().plus_seconds(seconds)),
        token: new.token.clone(),
        verification: None,
        masking_revision: CopyConfig::MASKING_REVISION,
    };
    let request =
        RestoreRequest { new: Some(new.name.clone()), is_copy: true, ..RestoreRequest::default() };
    let mut planned = plan_restore(app, source, &new.name, new.latest, request).await?;
    if let Some(plan) = &new.plan {
        planned.origin = Some(Box::pin(resize::source_with_plan(app, source, plan)).await?);
    }
    // A script runs only on verified data, as a damaged page could hide rows from it.
    if new.latest && new.script.is_none() {
        copy.verification = Box::pin(restores::clones::plan(app, source, &planned)).await?;
    }
    Ok((planned, copy))
}

/// Finds the copy that the same request has made before. Only a request with an expiry can be
/// repeated.
pub async fn find_repeated(app: &App, source: &Cluster, new: &NewCopy) -> Result<Option<Cluster>> {
    let existing = app.cluster_by_name(&source.project, &new.name).await.optional()?;
    let Some(cluster) = existing.filter(|_| new.lifetime_seconds.is_some()) else {
        return Ok(None);
    };
    let has_same_data = cluster.setup.copy.as_ref().is_some_and(|copy| {
        (&copy.source, &copy.script, &copy.keep_databases, &copy.token, copy.latest)
            == (&source.id, &new.script, &new.keep_databases, &new.token, new.latest)
    });
    if has_same_data {
        require_running(&cluster)?;
        return Ok(Some(cluster));
    }
    let sentence = format!(
        "a cluster {} already exists, and was not made by the same request; choose another name",
        cluster.name
    );
    Err(Error::conflict(ErrorCode::NameTaken, sentence).with_field("new"))
}

/// Creates the copy. A repeated request extends the copy's life instead, and gets the operation of
/// the first request.
pub async fn create(
    app: &App,
    by: &Actor,
    source: &Cluster,
    new: &NewCopy,
) -> Result<(ClusterId, OperationId)> {
    if let Some(cluster) = find_repeated(app, source, new).await? {
        return extend_existing_copy(app, &cluster, new).await;
    }
    match Box::pin(create_new_copy(app, by, source, new)).await {
        // The same request may have been faster.
        Err(e) if e.code == ErrorCode::NameTaken => {
            let cluster = find_repeated(app, source, new).await?.ok_or(e)?;
            extend_existing_copy(app, &cluster, new).await
        }
        done => done,
    }
}

async fn extend_existing_copy(
    app: &App,
    cluster: &Cluster,
    new: &NewCopy,
) -> Result<(ClusterId, OperationId)> {
    copy_expiry::extend(app, cluster, new.lifetime_seconds.unwrap_or_default()).await?;
    let kind = if new.latest { CopyLatest::KIND } else { RestoreNew::KIND };
    let filter = OperationFilter {
        cluster_key: Some(cluster.id.to_string()),
        kind: Some(kind.into()),
        ..OperationFilter::default()
    };
    let Some(first) = app.runner.list(filter, None, 1).await?.items.pop() else {
        let sentence = format!(
            "the copy {} is too old for its request to be repeated; delete it, and create it again",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::NameTaken, sentence));
    };
    Ok((cluster.id.clone(), first.id))
}

async fn create_new_copy(
    app: &App,
    by: &Actor,
    source: &Cluster,
    new: &NewCopy,
) -> Result<(ClusterId, OperationId)> {
    let (mut planned, mut copy) = plan(app, source, new).await?;
    let verification = copy.verification.take();
    planned.copy = Some(copy);
    let mut new_backup = new.latest.then(|| planned.backup.clone());
    let mut prepared = restores::prepare(app, by, &source.project, planned, None).await?;
    if let Some(verification) = verification
        && prepared.start_from_clones(app, verification).await?
    {
        new_backup = None;
    }
    let target = prepared.row.target.clone();
    Ok((target, submit(app, by, source, new_backup, prepared).await?))
}

/// The cluster that this one is a copy of.
async fn source(app: &App, cluster: &Cluster) -> Result<Cluster> {
    let copy = require_copy_config(cluster)?;
    app.cluster(&copy.source).await
}

pub async fn refresh_copy(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let source = source(&call.app, &cluster).await?;
    let summary = |data: &str| {
        format!(
            "the data of {} will be replaced by {data} of {}, without a safety backup",
            cluster.name, source.name
        )
    };
    let preview = match cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest) {
        true => Preview::of::<RefreshLatest>(summary("the present data")),
        false => Preview::of::<RestoreInPlace>(summary("that of the newest backup")),
    };
    let preview = preview
        .also("its address and login will stay; it will get the version of that data if that is newer")
        .without(RestoreInPlace::SKIPPED_IN_REFRESH)
        .locking(cluster.id.as_str());
    Ok(Plan::start(preview, async move { refresh(&call.app, &call.actor, &cluster).await }))
}

/// Gives the copy the newest data of its source, and the version that this data needs.
pub async fn refresh(app: &App, by: &Actor, cluster: &Cluster) -> Result<OperationId> {
    require_running(cluster)?;
    let source = source(app, cluster).await?;
    let latest = cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest);
    let request = RestoreRequest {
        to: Some(cluster.id.to_string()),
        follow_version: true,
        ..RestoreRequest::default()
    };
    let planned = plan_restore(app, &source, cluster.name.as_str(), latest, request).await?;
    let new_backup = latest.then(|| planned.backup.clone());
    let target = planned.target.clone().unwrap_or_else(|| cluster.clone());
    let prepared = restores::prepare_in_place(
        app,
        by,
        planned,
        target,
        None,
        restores::ReplacedData::Discarded,
    )?;
    let operation = submit(app, by, &source, new_backup, prepared).await?;
    set_refresh_problem(app, cluster, None).await?;
    Ok(operation)
}

/// Shows why the data of the copy is older than it should be.
pub(crate) async fn set_refresh_problem(
    app: &App,
    cluster: &Cluster,
    problem: Option<String>,
) -> Result<()> {
    change_copy(app, cluster, |copy| copy.problem = problem).await.map(drop)
}

/// Changes when the copy is refreshed.
pub async fn set_refresh(app: &App, cluster: &Cluster, wanted: &str) -> Result<Cluster> {
    require_copy_config(cluster)?;
    let refresh = parse_timing(Some(wanted))?;
    let next_at = next_refresh(refresh.as_ref(), app.now())?;
    change_copy(app, cluster, |copy| (copy.refresh, copy.next_at) = (refresh, next_at)).await
}

/// Moves the next refresh forward, whatever comes of the one that is due now.
pub(crate) async fn schedule_next_refresh(app: &App, cluster: &Cluster) -> Result<()> {
    let next_at = next_refresh(
        cluster.setup.copy.as_ref().and_then(|copy| copy.refresh.as_ref()),
        app.now(),
    )?;
    change_copy(app, cluster, |copy| copy.next_at = next_at).await.map(drop)
}
