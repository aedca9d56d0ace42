//! A rehearsal: the disaster recovery from a kit and its off-site storages, in a scratch directory
//! that is deleted afterwards.
//!
//! It has an identity of its own, storages that refuse every write, no network to other hosts and
//! no background tasks. So it is safe beside the installation that it recovers.

use super::storages::open_storages;
use crate::server::{
    SHUTDOWN_GRACE,
    config::Config,
    data_dir::{self, local_storage},
    down, now, scratch_dir,
    serving::serve_agent,
};
use mainstay_builds::Installs;
use mainstay_control::{
    App, AppDependencies,
    requests::restores::{
        control_plane_kit,
        disaster::{Options, Watcher, coverage, rehearse},
        rehearsals,
    },
    services::backups::self_backup,
};
use mainstay_model::{Error, ErrorCode, RehearsalId, Result, Time, rehearsal::Rehearsal};
use mainstay_operations::{OperationView, RunnerOptions, SystemClock};
use mainstay_recovery::{Kit, StageRequest};
use mainstay_storages::ReadOnly;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const SCRATCH: &str = "rehearsal";

pub struct Request {
    /// The kit, with only its off-site storages.
    pub kit: Kit,
    pub backup: Option<String>,
    pub options: Options,
    /// The scratch directory is created in this configuration's data directory, which may belong to
    /// a running Mainstay.
    pub config: Config,
    /// The data directory whose downloaded builds are used.
    pub builds_from: PathBuf,
}

/// Runs a rehearsal and returns its report, or `None` if it was cancelled. It returns an error only
/// if the scratch directory cannot be created or deleted.
pub(crate) async fn run(
    request: &Request,
    watcher: &dyn Watcher,
    cancel: &CancellationToken,
) -> Result<Option<Rehearsal>> {
    let scratch = data_dir::prepare(&scratch_dir::ensure(&request.config.data_dir, SCRATCH)?)?;
    let already_running = |_| {
        Error::conflict(
            ErrorCode::Locked,
            format!("another rehearsal is running in {}", scratch.display()),
        )
    };
    let _lock = data_dir::Lock::take(&scratch).map_err(already_running)?;
    let dir = scratch.join("data");
    clean_up(&dir).await?;
    let mut report = blank_report(now());
    let ended =
        cancel.run_until_cancelled(Box::pin(rehearse(request, &dir, &mut report, watcher))).await;
    report.seconds = now().seconds_since(report.started_at);
    clean_up(&dir).await?;
    scratch_dir::remove(&scratch)?;
    Ok(ended.map(|result| {
        report.error = result.err().map(|e| e.to_string());
        Rehearsal { passed: report.failure().is_none(), ..report }
    }))
}

fn blank_report(started_at: Time) -> Rehearsal {
    Rehearsal {
        id: RehearsalId::new(),
        started_at,
        seconds: 0.0,
        passed: false,
        error: None,
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        version: env!("CARGO_PKG_VERSION").into(),
        storage: None,
        control_plane_as_of: None,
        clusters: vec![],
        warnings: vec![],
        error_actions: vec![],
        appendix: None,
    }
}

/// Restores Mainstay's own backup into `dir`, starts an agent and a control plane on it, and tests
/// the restore of each cluster. `report` is filled step by step, so it keeps what was found before
/// an error.
async fn rehearse(
    request: &Request,
    dir: &Path,
    report: &mut Rehearsal,
    watcher: &dyn Watcher,
) -> Result<()> {
    if request.kit.storages.is_empty() {
        let message = "the kit names no off-site storage; add one with `mainstay storage add`, and save the kit again";
        return Err(Error::conflict(ErrorCode::NoBackups, message));
    }
    let read_only = ReadOnly::default();
    let opened = open_storages(read_only.clone())?;
    let stage = StageRequest {
        kit: &request.kit,
        backup: request.backup.as_deref(),
        options: &request.options,
        dir,
        local_storage: &local_storage(dir),
        is_rehearsal: true,
        now: now(),
    };
    let (staged, _) = mainstay_recovery::stage(&opened.storages, &stage).await?;
    let storage = staged.storage_name().await;
    report.storage = Some(storage.clone());
    report.appendix.clone_from(&staged.appendix);
    report.control_plane_as_of = Some(staged.backup.created_at);
    watcher.note(&format!(
        "Mainstay's own data of {} comes from storage {storage}",
        staged.backup.created_at
    ));
    let coverage = coverage::load(&staged.store, &request.options).await?;
    report.warnings = [staged.warnings, coverage.notes].concat();
    data_dir::prepare(dir)?;
    link_builds(&request.builds_from, dir)?;
    let config =
        Config { data_dir: dir.into(), read_only: Some(read_only), ..request.config.clone() };
    let agent = serve_agent(&config, dir, None).await?;
    let parts = AppDependencies {
        store: staged.store.clone(),
        agent: mainstay_rpc::AgentClient::local(agent.socket.clone())?,
        clock: Arc::new(SystemClock),
        options: mainstay_control::ControlOptions {
            default_storage: local_storage(dir),
            ..Default::default()
        },
        runner_options: RunnerOptions::default(),
        // A restore test uses none of these three.
        notifiers: Arc::new(mainstay_notifiers::OpenNotifiers),
        providers: Arc::new(mainstay_providers::OpenProviders),
        ssh: Arc::new(mainstay_providers::OpenSsh),
    };
    let app = App::open(parts).await?;
    let stop = CancellationToken::new();
    let _stops_runner = stop.clone().drop_guard();
    let runner = app.runner.start(stop.clone()).await;
    let clusters = rehearse::rehearse_all(&app, &request.options, report.started_at, watcher).await;
    stop.cancel();
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, runner).await;
    agent.shut_down().await;
    staged.store.close().await;
    report.clusters = clusters?;
    if coverage.unread.is_empty() {
        return Ok(());
    }
    Err(Error::unavailable(ErrorCode::StorageUnreachable, coverage.unread.join("; ")))
}

/// Links the packages that an installation has downloaded, so that they are not downloaded again.
/// They are never changed.
fn link_builds(from: &Path, to: &Path) -> Result<()> {
    let Ok(files) = std::fs::read_dir(Installs::cache_in(&from.join("engines")).dir()) else {
        return Ok(());
    };
    let cache = Installs::cache_in(&to.join("engines"));
    std::fs::create_dir_all(cache.dir())?;
    for file in files.flatten().filter(|file| file.path().is_file()) {
        let link = cache.dir().join(file.file_name());
        // A JSON file is not a package, but the entry that lists the packages of a build.
        match file.path().extension().is_some_and(|extension| extension == "json") {
            true => std::fs::copy(file.path(), link).map(drop)?,
            false => std::os::unix::fs::symlink(std::path::absolute(file.path())?, link)?,
        }
    }
    Ok(())
}

/// Stops the processes of a rehearsal and deletes its data, also after the rehearsal was killed.
async fn clean_up(dir: &Path) -> Result<()> {
    if dir.join("agent").exists() {
        down::stop_engines(dir).await?;
    }
    if dir.exists() {
        std::fs::remove_dir_all(dir)?;
    }
    Ok(())
}

// ---- rehearsals that a running Mainstay starts ----

struct LogWatcher;

impl Watcher for LogWatcher {
    fn note(&self, text: &str) {
        tracing::info!("rehearsal: {text}");
    }
    fn progress(&self, _: OperationView) {}
}

/// Runs the rehearsals that are requested or scheduled. The task ends after `shutdown`, when it has
/// cleaned up.
pub(crate) fn start(app: Arc<App>, config: Config, shutdown: CancellationToken) -> JoinHandle<()> {
    tokio::spawn(async move {
        if let Err(e) = record_interrupted(&app, &config).await {
            tracing::warn!(
                inside = e.internal_detail,
                "could not clean up after an interrupted rehearsal: {e}"
            );
        }
        while shutdown.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            if let Err(e) = run_if_due(&app, &config, &shutdown).await {
                tracing::warn!(
                    inside = e.internal_detail,
                    "a rehearsal could not be recorded: {e}"
                );
            }
        }
    })
}

/// Repeats a rehearsal that was running when Mainstay stopped, or records it as failed. It also
/// deletes its data.
async fn record_interrupted(app: &App, config: &Config) -> Result<()> {
    let Some(started_at) = rehearsals::list(app).await?.started_at else { return Ok(()) };
    if !rehearsals::repeat_interrupted(app).await? {
        let error = Some("Mainstay stopped twice during the rehearsal, so nothing is proven; repeat it with `mainstay rehearsal run`".into());
        rehearsals::record(app, Rehearsal { error, ..blank_report(started_at) }).await?;
    }
    let Some(scratch) = scratch_dir::find(&config.data_dir, SCRATCH) else { return Ok(()) };
    let _lock = data_dir::Lock::take(&scratch)?;
    clean_up(&scratch.join("data")).await?;
    scratch_dir::remove(&scratch)
}

async fn run_if_due(app: &App, config: &Config, shutdown: &CancellationToken) -> Result<()> {
    if !rehearsals::begin_if_due(app).await? {
        return Ok(());
    }
    let started_at = now();
    let result =
        async { run(&build_request(app, config).await?, &LogWatcher, shutdown).await }.await;
    // An error becomes a failed report. A rehearsal that the shutdown has cancelled is left to
    // `record_interrupted` at the next start.
    let Some(report) = result.unwrap_or_else(|e| {
        Some(Rehearsal { error: Some(e.to_string()), ..blank_report(started_at) })
    }) else {
        return Ok(());
    };
    rehearsals::record(app, report).await
}

/// Builds the request with which the running Mainstay rehearses its own recovery.
async fn build_request(app: &App, config: &Config) -> Result<Request> {
    let (_, kit) = control_plane_kit::make(app).await?;
    let kit = Kit {
        key: kit.key,
        made_at: Some(kit.made_at),
        storages: self_backup::offsite_specs(app).await?,
    };
    Ok(Request {
        kit,
        backup: None,
        options: Options::default(),
        config: config.clone(),
        builds_from: config.data_dir.clone(),
    })
}
