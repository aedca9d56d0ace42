//! `mainstay recover`. A server does the recovery if one is named or runs on the data directory.
//! Otherwise this process does.

pub mod all;
mod kit;
mod list;
mod sources;

use self::{
    list::show_repositories,
    sources::{RepositoryFinder, Source, data_dir_of, resolve_sources, to_spec},
};
use crate::{
    recovery::{
        control_plane::{self, RebuiltControlPlane},
        engines,
    },
    server::{
        config::Config,
        data_dir,
        embedded::{self, Server},
        now,
    },
};
use mainstay_api_types::Plan;
use mainstay_cli::{
    args::{Common, non_empty_dirs, recover::Recover},
    catalogue::load_catalogue,
    commands::recover::{READ_ONLY_NOTE, recover_cluster},
    exit::{Exit, Failure, Outcome},
    input,
    output::{self, Show, card, local_time, note},
    session::Session,
};
use mainstay_control::requests::storages::deleted;
use mainstay_model::{Error, Secret, Time, control_plane_key};
use mainstay_recovery::{Kit, advice};
use serde::Serialize;
use std::path::PathBuf;

/// Recovers everything (`--all`), Mainstay itself (`--control-plane`) or one cluster (`--cluster`).
/// With none of these options, it lists the repositories that it finds.
pub(crate) async fn run(common: Common, args: Recover) -> Outcome {
    let key = kit::read(&args.key)?;
    if args.cluster.is_some() && control_plane_key::is_key(&key.key) {
        return Err(Failure::usage(advice::FOR_CLUSTERS));
    }
    if common.timeout.is_some() {
        note("--timeout does not apply to a recovery; to interrupt it, press Ctrl-C");
    }
    if args.all.is_wanted {
        return all::run(common, args, key).await;
    }
    let server = if args.control_plane { None } else { open_session(&common)? };
    let config = Config {
        catalogue: load_catalogue(&args.source)?,
        ..Config::local(data_dir_of(&common), non_empty_dirs(&args.engine_dirs))
    };
    let sources =
        resolve_sources(args.from.as_deref(), args.place, key.storages, server.is_some())?;
    let as_of = input::parse_time("--as-of", args.as_of)?
        .map(|time| deleted::parse_past_time(&time, now()))
        .transpose()?;
    let backup = args.backup.filter(|backup| !mainstay_model::restore::is_latest(backup));
    let selection = RecoverSelection {
        cluster: args.cluster,
        backup,
        replay_wal: args.replay_wal,
        name: args.name,
        as_of,
    };
    let finder = RepositoryFinder { server: server.as_ref(), key: &key.key, as_of };
    for source in &sources {
        finder.warn_of_deletions(source, sources.len() > 1).await;
    }
    let target = match &selection.cluster {
        _ if args.control_plane => kit::KitTarget::ControlPlane,
        Some(name) => kit::KitTarget::Cluster(name),
        None => {
            return show_repositories(
                &finder.list_all(&sources).await?,
                &key.key,
                common.output.unwrap_or_default(),
            );
        }
    };
    if server.is_none()
        && let kit::KitTarget::Cluster(name) = &target
    {
        // Reading the storages may take minutes, and is useless without the engine.
        let known = key.engines.iter().find(|(cluster, ..)| cluster == name);
        engines::refuse_missing_engine(
            known.map(|(_, engine, version)| (engine.as_str(), version.as_str())),
            &config,
        )
        .await?;
    }
    let source = finder.choose(sources, &target, selection.backup.as_deref()).await?;
    match &server {
        _ if args.control_plane => {
            let kit =
                Kit { key: key.key, made_at: key.made_at, storages: vec![to_spec(source, as_of)?] };
            recover_control_plane(&common, kit, selection.backup.as_deref()).await
        }
        Some(session) => recover_at_server(session, source, &selection, &key.key).await,
        None => recover_locally(common, source, &selection, &key.key, config).await,
    }
}

/// The cluster and the backup to recover.
struct RecoverSelection {
    cluster: Option<String>,
    backup: Option<String>,
    replay_wal: bool,
    name: Option<String>,
    as_of: Option<Time>,
}

/// Opens a session with the server that is named or runs on the data directory, if there is one.
fn open_session(common: &Common) -> Outcome<Option<Session>> {
    let is_named = common.server.is_some()
        || (common.data_dir.is_none() && std::env::var_os("MAINSTAY_SERVER").is_some());
    let is_running = data_dir::lock_holder(&data_dir_of(common)).is_some();
    if !is_named && !is_running {
        return Ok(None);
    }
    Ok(Some(Session::open(common.clone())?))
}

async fn recover_at_server(
    session: &Session,
    source: Source,
    selection: &RecoverSelection,
    key: &Secret,
) -> Outcome {
    let (storage, place) = source.parts();
    let key = key.reveal().to_string();
    let cluster = selection.cluster.as_deref().unwrap_or_default();
    let backup = selection.backup.clone();
    let name = selection.name.clone();
    let as_of = selection.as_of.map(|time| time.to_string());
    let body = mainstay_api_types::Recover {
        as_of,
        storage,
        place,
        key,
        cluster: cluster.into(),
        backup,
        replay_wal: selection.replay_wal,
        name,
        use_installed: session.common.no_install,
    };
    recover_cluster(session, body).await
}

/// Recovers the cluster with a server in this process, and leaves it for the next `mainstay up`. If
/// nothing was recovered, no process keeps running.
async fn recover_locally(
    common: Common,
    source: Source,
    selection: &RecoverSelection,
    key: &Secret,
    mut config: Config,
) -> Outcome {
    // A dry run creates no data directory.
    let is_dry_run = common.dry_run;
    let scratch = (is_dry_run && !config.data_dir.join("agent").exists())
        .then(tempfile::tempdir)
        .transpose()
        .map_err(Error::from)?;
    if let Some(scratch) = &scratch {
        config.data_dir = scratch.path().join("data");
    }
    let dir = config.data_dir.clone();
    let result = recover_with_embedded_server(common, source, selection, key, config).await;
    if let Err(e) = embedded::stop_idle_gateway(&dir).await {
        note(format!(
            "could not stop the gateway of {}: {e}; to stop it: mainstay down --engines --data-dir {0}",
            dir.display()
        ));
    }
    let exit = result?;
    if !is_dry_run {
        note(format!(
            "the database is running, but Mainstay is not; before any other command, run: mainstay up --data-dir {}",
            dir.display()
        ));
    }
    Ok(exit)
}

async fn recover_with_embedded_server(
    common: Common,
    source: Source,
    selection: &RecoverSelection,
    key: &Secret,
    config: Config,
) -> Outcome {
    let server = Server::start(config).await?;
    let common = Common {
        server: Some(server.address.clone()),
        token: Some(server.token.clone()),
        data_dir: None,
        ..common
    };
    let result = match Session::open(common) {
        Ok(session) => recover_at_server(&session, source, selection, key).await,
        Err(e) => Err(e.into()),
    };
    server.stop().await?;
    result
}

/// Restores Mainstay's own data into the data directory, and tells the user what to do next. It
/// restores no cluster.
async fn recover_control_plane(common: &Common, kit: Kit, backup: Option<&str>) -> Outcome {
    let storage = kit.storages.first().ok_or_else(|| Failure::usage("no storage is given"))?;
    if common.server.is_some() {
        return Err(Failure::usage(
            "--control-plane restores Mainstay itself on this machine; use --data-dir instead of --server",
        ));
    }
    let dir = data_dir_of(common);
    let rebuilt = control_plane::rebuild(&kit, backup, &dir, common.dry_run).await?;
    if common.dry_run {
        let own_backup = rebuilt.backup;
        let summary = vec![format!(
            "Mainstay's own backup {}, made {}, is restored to {}",
            own_backup.backup,
            own_backup.created_at,
            dir.display()
        )];
        let plan = Plan {
            kind: "immediate".into(),
            summary,
            steps: vec![],
            warnings: rebuilt.warnings,
            numbers: Default::default(),
            new_cluster: None,
            summary_messages: vec![],
            warning_messages: vec![],
        };
        return output::show(&plan, common.output.unwrap_or_default()).map(|()| Exit::Done);
    }
    for warning in &rebuilt.warnings {
        note(format!("warning: {warning}"));
    }
    let hosts = rebuilt.reconciled.hosts.join(", ");
    let has_ca = rebuilt.has_ca;
    let report = ControlPlaneReport::from(rebuilt);
    output::show(&report, common.output.unwrap_or_default())?;
    for name in &report.unseen {
        note(format!("could not check storage {name}"));
    }
    for schedule in &report.to_old_folders {
        note(format!(
            "{schedule}, as on the previous machine; to store new backups in the new data directory: mainstay schedule set … --storage local"
        ));
    }
    note(format!("next: mainstay up --data-dir {}", report.data_dir.display()));
    if storage.place.as_of().is_some() {
        note(READ_ONLY_NOTE);
    }
    if !hosts.is_empty() {
        note(
            "add --host-address and --endpoint-address if this machine has another address, and all other flags that Mainstay had",
        );
        note(match has_ca {
            true => format!(
                "the hosts {hosts} are taken back when they answer; their databases keep running"
            ),
            false => format!(
                "this backup has no CA, so the hosts {hosts} do not trust this one: run `mainstay host token` for each, and the printed \
                 command there. They keep their names and nodes"
            ),
        });
        note(
            "then, for each cluster that had a replica on the lost machine: mainstay cluster resync NAME",
        );
    }
    note(
        "to restore every lost cluster to its newest archived moment, first repeat this command with --all in place of --control-plane",
    );
    note("or later, for each cluster whose data is lost: mainstay restore run BACKUP --to NAME");
    Ok(Exit::Done)
}

/// The result of `--control-plane`.
#[derive(Serialize)]
struct ControlPlaneReport {
    data_dir: PathBuf,
    backup: String,
    made_at: mainstay_model::Time,
    clusters: Vec<String>,
    interrupted_operations: u64,
    lost_copies: u64,
    found_backups: u64,
    /// The parts of WAL archives that were stored after the backup.
    log_parts: u64,
    /// The storages that could not be searched, and why.
    unseen: Vec<String>,
    /// The schedules that still use a folder of the old machine.
    to_old_folders: Vec<String>,
}

impl From<RebuiltControlPlane> for ControlPlaneReport {
    fn from(rebuilt: RebuiltControlPlane) -> ControlPlaneReport {
        ControlPlaneReport {
            data_dir: rebuilt.data_dir,
            backup: rebuilt.backup.backup.to_string(),
            made_at: rebuilt.backup.created_at,
            clusters: rebuilt.reconciled.clusters,
            interrupted_operations: rebuilt.reconciled.interrupted_operations,
            lost_copies: rebuilt.reconciled.lost_copies,
            found_backups: rebuilt.reconciled.found_backups,
            log_parts: rebuilt.reconciled.log_parts,
            unseen: rebuilt.reconciled.unseen,
            to_old_folders: rebuilt.reconciled.to_old_folders,
        }
    }
}

impl Show for ControlPlaneReport {
    fn to_text(&self) -> String {
        card(&[
            ("data directory", self.data_dir.display().to_string()),
            ("data as of", local_time(self.made_at)),
            ("backup", self.backup.clone()),
            ("clusters", self.clusters.join(", ")),
            ("interrupted operations", self.interrupted_operations.to_string()),
            ("missing backup copies", self.lost_copies.to_string()),
            ("newer backups found", self.found_backups.to_string()),
            ("newer parts of the WAL archive found", self.log_parts.to_string()),
        ])
    }
}
