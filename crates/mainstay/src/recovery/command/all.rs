//! `mainstay recover --all`: shows the plan, asks for confirmation, and reports the result for each
//! cluster.

use super::{kit::Key, sources};
use crate::{
    recovery::{
        self,
        all::{self, PlannedRecovery, RecoveryReport},
    },
    server::{self, config::Config, data_dir, external_etcd, now},
};
use mainstay_cli::{
    args::{
        Common, non_empty_dirs,
        recover::{Groups, Recover},
    },
    catalogue::load_catalogue,
    commands::rehearsal,
    exit::{Exit, Failure, Outcome},
    input,
    output::{
        self, Row, Show, bytes, cell, clean, in_local_time, lines, local_time, note, or_dash,
        paragraphs, seconds, table, variant_name,
    },
    progress::Progress,
    session,
};
use mainstay_control::requests::{
    operation_view,
    restores::{
        disaster::{
            GroupChoice, Options, Watcher,
            plan::{Action, ClusterPlan},
            restore::{ClusterResult, RecoveryOutcome},
        },
        reconcile::findings::MissingCluster,
    },
};
use mainstay_model::{ErrorCode, Time, control_plane_key, text::pluralize};
use mainstay_operations::OperationView;
use mainstay_recovery::{Kit, advice};
use parking_lot::Mutex;
use serde::Serialize;
use std::{path::PathBuf, time::Instant};

const CONTINUE_HINT: &str = "the same command continues the recovery";

/// Checks the options and builds the request. Then it recovers, or rehearses with `--rehearse`.
pub(super) async fn run(common: Common, mut args: Recover, key: Key) -> Outcome {
    if common.server.is_some() {
        return Err(Failure::usage(
            "--all recovers Mainstay on this machine; use --data-dir instead of --server",
        ));
    }
    if !control_plane_key::is_key(&key.key) {
        return Err(Failure::usage(advice::for_control_plane(&key.key)));
    }
    let until =
        input::parse_time("--until", args.all.until.take())?.as_deref().and_then(Time::parse);
    if until.is_some_and(|until| until > now()) {
        return Err(Failure::usage(
            "--until is in the future; leave it out to get the newest data",
        ));
    }
    let options = Options {
        until,
        without_storages: args.all.without_storages.clone(),
        use_installed: common.no_install,
        allow_data_loss: args
            .all
            .allow_data_loss
            .iter()
            .map(|name| name.trim().to_lowercase())
            .collect(),
        groups: args.all.groups.map(|groups| match groups {
            Groups::Together => GroupChoice::Together,
            Groups::Newest => GroupChoice::Newest,
        }),
    };
    let config = Config {
        catalogue: load_catalogue(&args.source)?,
        endpoint_address: args.all.endpoint_address,
        host_address: args.all.host_address,
        engine_user: args.all.engine_user.clone(),
        etcd: external_etcd::read(&args.all.etcd)?,
        ..Config::local(sources::data_dir_of(&common), non_empty_dirs(&args.engine_dirs))
    };
    let backup = args.backup.clone().filter(|backup| !mainstay_model::restore::is_latest(backup));
    let is_rehearsal = args.all.rehearse;
    let report = args.all.report.clone();
    let keep_hosts = args.all.keep_hosts;
    // `place` holds a storage's location and login from the command line.
    let has_new_login = args.place.is_some();
    report.as_deref().map_or(Ok(()), rehearsal::check_report_file)?;
    let specs = sources::specs(args, key.storages, &key.key).await?;
    // A rehearsal assumes that this machine is lost, so it uses only off-site storages.
    let storages = specs
        .into_iter()
        .filter(|(_, is_offsite)| *is_offsite || !is_rehearsal)
        .map(|(spec, _)| spec)
        .collect();
    let kit = Kit { key: key.key, made_at: key.made_at, storages };
    if is_rehearsal {
        let request = recovery::rehearsal::Request {
            kit,
            backup,
            options,
            builds_from: config.data_dir.clone(),
            config,
        };
        return rehearse(&common, request, report).await;
    }
    note("reading the storages");
    recover_all(
        &common,
        all::Request {
            kit,
            has_new_login,
            backup,
            options,
            keep_hosts,
            is_dry_run: common.dry_run,
            config,
        },
    )
    .await
}

/// Plans the recovery, asks for confirmation, runs it and shows the report. Fails if a cluster did
/// not come back or a storage could not be read.
async fn recover_all(common: &Common, request: all::Request) -> Outcome {
    let format = common.output.unwrap_or_default();
    let started = Instant::now();
    let planned = match all::plan(request.clone()).await {
        Err(e) if e.code == ErrorCode::ChooseBackup => {
            let backup = Some(session::ask_for_choice(e).await?);
            all::plan(all::Request { backup, ..request }).await?
        }
        planned => planned?,
    };
    let plan = RecoverAllPlan::from(&planned);
    if common.dry_run {
        return output::show(&plan, format).map(|()| Exit::Done);
    }
    note(format!("{}\n", plan.to_text()));
    if !common.yes && !session::ask_yes_no("Recover as shown?").await? {
        return Err(Failure::usage(
            "nothing was changed; to recover as shown without the question, repeat this command with --yes",
        ));
    }
    let data_dir = planned.data_dir.clone();
    let result = server::shutdown_on_signals()?
        .run_until_cancelled_owned(planned.run(&TerminalWatcher::default()))
        .await;
    let recovered = result
        .ok_or_else(|| Failure::new(Exit::Interrupted, format!("interrupted; {CONTINUE_HINT}")))?
        .map_err(|e| e.with_hint(CONTINUE_HINT))?;
    let report = Report::new(recovered, data_dir, started);
    output::show(&report, format)?;
    match report.clusters.iter().filter(|cluster| cluster.result == RecoveryOutcome::Failed).count()
    {
        0 if report.unread.is_empty() => Ok(Exit::Done),
        0 => Err(Failure::new(Exit::Failed, report.unread.join("; "))),
        failed => {
            let total = pluralize(report.clusters.len(), "cluster");
            Err(Failure::new(
                Exit::Failed,
                format!(
                    "{failed} of {total} did not come back; the report says what to do for each"
                ),
            ))
        }
    }
}

/// Runs a rehearsal and shows its report, which is also saved to `file`. Without `--data-dir` it
/// uses a temporary directory.
async fn rehearse(
    common: &Common,
    mut request: recovery::rehearsal::Request,
    file: Option<PathBuf>,
) -> Outcome {
    if common.dry_run {
        return Err(Failure::usage(
            "a rehearsal changes nothing, so it has no dry run; for the plan, leave out --rehearse",
        ));
    }
    if common.data_dir.is_none() {
        let name = format!("mainstay-rehearsal-{:08x}", rand::random::<u32>());
        request.config.data_dir = std::env::temp_dir().join(name);
    }
    let is_new = !request.config.data_dir.exists();
    if is_new {
        data_dir::prepare(&request.config.data_dir)?;
    }
    let result = recovery::rehearsal::run(
        &request,
        &TerminalWatcher::default(),
        &server::shutdown_on_signals()?,
    )
    .await;
    if is_new {
        let _ = std::fs::remove_dir(&request.config.data_dir);
    }
    let report = result?.ok_or_else(|| {
        Failure::new(
            Exit::Interrupted,
            "the rehearsal was interrupted, and its directory is deleted",
        )
    })?;
    output::show(&report, common.output.unwrap_or_default())?;
    file.map_or(Ok(()), |file| rehearsal::save_report(&report.to_markdown(), &file))?;
    rehearsal::to_outcome(&report)
}

/// Shows the progress of a recovery as other commands show their operations.
#[derive(Default)]
pub(crate) struct TerminalWatcher(Mutex<Option<Progress>>);

impl Watcher for TerminalWatcher {
    fn note(&self, text: &str) {
        note(in_local_time(&clean(text)));
    }

    fn progress(&self, operation: OperationView) {
        let mut progress = self.0.lock();
        let is_active = operation.status.is_active();
        progress.get_or_insert_default().show(&operation_view::operation(operation));
        if !is_active {
            *progress = None;
        }
    }
}

#[derive(Serialize)]
struct RecoverAllPlan {
    summary: Vec<String>,
    clusters: Vec<PlannedCluster>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct PlannedCluster {
    project: String,
    cluster: String,
    engine: String,
    action: &'static str,
    data_as_of: Option<Time>,
    storage: Option<String>,
    data_bytes: Option<u64>,
    notes: Vec<String>,
}

impl From<&PlannedRecovery> for RecoverAllPlan {
    fn from(planned: &PlannedRecovery) -> RecoverAllPlan {
        let mut summary = planned.steps.clone();
        summary.extend(
            planned
                .clusters
                .iter()
                .any(|plan| plan.best().is_some())
                .then(|| "missing builds of engines are installed".into()),
        );
        summary.extend(planned.coverage.notes.clone());
        let mut warnings = [planned.warnings.clone(), planned.coverage.unread.clone()].concat();
        let missing = planned.coverage.missing.iter().map(PlannedCluster::from);
        let keeps_data = planned.until().is_some()
            && planned
                .clusters
                .iter()
                .any(|plan| matches!(plan.action, Action::Leave | Action::Done(_)));
        warnings.extend(
            keeps_data.then(|| "--until does not change clusters that have data; for those, use `mainstay restore run --until`".into()),
        );
        RecoverAllPlan {
            summary,
            clusters: planned.clusters.iter().map(PlannedCluster::from).chain(missing).collect(),
            warnings,
        }
    }
}

impl From<&ClusterPlan> for PlannedCluster {
    fn from(plan: &ClusterPlan) -> PlannedCluster {
        let (action, data_as_of, reason) = match &plan.action {
            Action::Restore(points) => ("restore", points.first().map(|point| point.at), None),
            Action::Done(at) => ("already_restored", Some(*at), None),
            Action::Leave => ("leave_alone", None, None),
            Action::Skip(reason) => ("skip", None, Some(reason)),
            Action::NoBackup(reason) | Action::Wait(reason) | Action::Refuse(reason) => {
                ("cannot_restore", None, Some(reason))
            }
        };
        PlannedCluster {
            project: plan.project.clone(),
            cluster: plan.cluster.name.to_string(),
            engine: plan.cluster.engine.clone(),
            action,
            data_as_of,
            storage: plan.storage().map(String::from),
            data_bytes: plan.best().and_then(|(_, backup)| backup.data_bytes),
            notes: reason.into_iter().chain(&plan.damage).chain(&plan.notes).cloned().collect(),
        }
    }
}

impl From<&MissingCluster> for PlannedCluster {
    fn from(missing: &MissingCluster) -> PlannedCluster {
        PlannedCluster {
            project: missing.project.clone().unwrap_or_default(),
            cluster: missing.label(),
            engine: String::new(),
            action: "cannot_restore",
            data_as_of: None,
            storage: Some(missing.storage.clone()),
            data_bytes: None,
            notes: vec![missing.reason()],
        }
    }
}

impl Row for PlannedCluster {
    const EMPTY_MESSAGE: &'static str = "Mainstay had no clusters";
    const HEADER: &'static [&'static str] =
        &["project", "cluster", "engine", "action", "data as of", "storage", "size"];
    fn cells(&self) -> Vec<String> {
        let names = [&self.project, &self.cluster, &self.engine].map(|name| cell(name));
        let point = [
            or_dash(self.data_as_of, local_time),
            or_dash(self.storage.as_deref(), cell),
            or_dash(self.data_bytes, bytes),
        ];
        names.into_iter().chain([self.action.replace('_', " ")]).chain(point).collect()
    }
}

impl Show for RecoverAllPlan {
    fn to_text(&self) -> String {
        let notes = self
            .clusters
            .iter()
            .flat_map(|plan| plan.notes.iter().map(|note| format!("{}: {note}", plan.cluster)));
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        paragraphs(&[
            lines(self.summary.clone()),
            table(&self.clusters),
            lines(notes.chain(warnings)),
        ])
    }
}

#[derive(Serialize)]
pub(crate) struct Report {
    data_dir: PathBuf,
    seconds: f64,
    clusters: Vec<ClusterResult>,
    warnings: Vec<String>,
    unread: Vec<String>,
    notes: Vec<String>,
    /// The command that starts the recovered Mainstay.
    next: String,
}

impl Report {
    fn new(recovered: RecoveryReport, data_dir: PathBuf, started: Instant) -> Report {
        let address = recovered
            .endpoint_address
            .map(|address| format!(" --endpoint-address {address}"))
            .unwrap_or_default();
        let next = format!("mainstay up --data-dir {}{address}", data_dir.display());
        Report {
            data_dir,
            seconds: started.elapsed().as_secs_f64(),
            clusters: recovered.clusters,
            warnings: recovered.warnings,
            unread: recovered.unread,
            notes: recovered.notes,
            next,
        }
    }
}

#[derive(Serialize)]
#[serde(transparent)]
struct ResultRow<'a>(&'a ClusterResult);

impl Row for ResultRow<'_> {
    const EMPTY_MESSAGE: &'static str = "Mainstay had no clusters";
    const HEADER: &'static [&'static str] =
        &["project", "cluster", "engine", "result", "data as of", "endpoint"];
    fn cells(&self) -> Vec<String> {
        let cluster = self.0;
        let names = [&cluster.project, &cluster.cluster, &cluster.engine].map(|name| cell(name));
        names
            .into_iter()
            .chain([
                variant_name(&cluster.result).replace('_', " "),
                or_dash(cluster.data_as_of, local_time),
                cluster.endpoint.clone(),
            ])
            .collect()
    }
}

impl Show for Report {
    fn to_text(&self) -> String {
        let sentences = |cluster: &ClusterResult| {
            cluster
                .reason
                .iter()
                .chain(&cluster.notes)
                .map(|message| format!("{}: {message}", cluster.cluster))
                .collect::<Vec<_>>()
        };
        let warnings =
            self.warnings.iter().chain(&self.unread).map(|warning| format!("warning: {warning}"));
        let state =
            match self.clusters.iter().any(|cluster| cluster.result == RecoveryOutcome::Restored) {
                true => "The restored databases are running; Mainstay and its backups are not.",
                false => "No cluster was restored, and Mainstay is not running.",
            };
        let end = [
            "For a cluster without recent writes, the time of its data is that of the last write that was archived.".into(),
            format!("The recovery took {}. {state}", seconds(self.seconds)),
            format!("next, with the other options that Mainstay had: {}", self.next),
        ];
        paragraphs(&[
            table(&Vec::from_iter(self.clusters.iter().map(ResultRow))),
            lines(
                self.clusters.iter().flat_map(sentences).chain(self.notes.clone()).chain(warnings),
            ),
            lines(end),
        ])
    }
}
