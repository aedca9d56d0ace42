//! `mainstay recover`: sent to a server if one is named or runs on the data directory, otherwise
//! executed in this process.

pub mod all;
mod kit;
mod list;
mod sources;

use self::{
    list::listed,
    sources::{RepositoryFinder, Source, data_dir_of, sources, spec},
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
    commands::recover::{READ_ONLY, recover_cluster},
    exit::{Exit, Failure, Outcome},
    input,
    output::{self, Show, card, local, note},
    session::Session,
};
use mainstay_control::requests::storages::deleted;
use mainstay_model::{Error, Secret, Time, control_plane_key};
use mainstay_recovery::{Kit, advice};
use serde::Serialize;
use std::path::PathBuf;

pub(crate) async fn run(common: Common, a: Recover) -> Outcome {
    let key = kit::read(&a.key)?;
    if a.cluster.is_some() && control_plane_key::is_key(&key.key) {
        return Err(Failure::usage(advice::FOR_CLUSTERS));
    }
    if a.all.is_wanted {
        return all::run(common, a, key).await;
    }
    let server = if a.control_plane { None } else { asked(&common)? };
    let config = Config {
        catalogue: load_catalogue(&a.source)?,
        ..Config::local(data_dir_of(&common), non_empty_dirs(&a.engine_dirs))
    };
    let sources = sources(a.from.as_deref(), a.place, key.storages, server.is_some())?;
    let as_of = input::moment("--as-of", a.as_of)?
        .map(|time| deleted::past_time(&time, now()))
        .transpose()?;
    let backup = a.backup.filter(|backup| !mainstay_model::restore::is_latest(backup));
    let wanted = RecoverSelection {
        cluster: a.cluster,
        backup,
        replay_wal: a.replay_wal,
        name: a.name,
        as_of,
    };
    let looking = RepositoryFinder { server: server.as_ref(), key: &key.key, as_of };
    for source in &sources {
        looking.warn_of_deletions(source, sources.len() > 1).await;
    }
    let what = match &wanted.cluster {
        _ if a.control_plane => kit::KitTarget::ControlPlane,
        Some(name) => kit::KitTarget::Cluster(name),
        None => {
            return listed(
                &looking.all(&sources).await?,
                &key.key,
                common.output.unwrap_or_default(),
            );
        }
    };
    if server.is_none()
        && let kit::KitTarget::Cluster(name) = &what
    {
        // Reading may take minutes, and is in vain without the engine.
        let known = key.engines.iter().find(|(cluster, ..)| cluster == name);
        engines::refuse_missing_engine(
            known.map(|(_, engine, version)| (engine.as_str(), version.as_str())),
            &config,
        )
        .await?;
    }
    let from = looking.choose(sources, &what, wanted.backup.as_deref()).await?;
    match &server {
        _ if a.control_plane => {
            let kit =
                Kit { key: key.key, made_at: key.made_at, storages: vec![spec(from, as_of)?] };
            control_plane(&common, kit, wanted.backup.as_deref()).await
        }
        Some(s) => at_server(s, from, &wanted, &key.key).await,
        None => here(common, from, &wanted, &key.key, config).await,
    }
}

/// What is to come back.
struct RecoverSelection {
    cluster: Option<String>,
    backup: Option<String>,
    replay_wal: bool,
    name: Option<String>,
    as_of: Option<Time>,
}

/// The server that is meant: named, or at work on the data directory that is.
fn asked(common: &Common) -> Outcome<Option<Session>> {
    let named = common.server.is_some()
        || (common.data_dir.is_none() && std::env::var_os("MAINSTAY_SERVER").is_some());
    let serves = data_dir::holder(&data_dir_of(common)).is_some();
    if !named && !serves {
        return Ok(None);
    }
    Ok(Some(Session::open(common.clone())?))
}

async fn at_server(s: &Session, from: Source, wanted: &RecoverSelection, key: &Secret) -> Outcome {
    let (storage, place) = from.parts();
    let key = key.reveal().to_string();
    let cluster = wanted.cluster.as_deref().unwrap_or_default();
    let backup = wanted.backup.clone();
    let name = wanted.name.clone();
    let as_of = wanted.as_of.map(|time| time.to_string());
    let body = mainstay_api_types::Recover {
        as_of,
        storage,
        place,
        key,
        cluster: cluster.into(),
        backup,
        replay_wal: wanted.replay_wal,
        name,
        use_installed: s.common.no_install,
    };
    recover_cluster(s, body).await
}

/// A Mainstay in this process brings it back and leaves it for the next `up`. Where nothing came
/// back nothing of it goes on running.
async fn here(
    common: Common,
    from: Source,
    wanted: &RecoverSelection,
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
    let done = served(common, from, wanted, key, config).await;
    if let Err(e) = embedded::end_idle_gateway(&dir).await {
        note(format!(
            "could not stop the gateway of {}: {e}; to stop it: mainstay down --engines --data-dir {0}",
            dir.display()
        ));
    }
    let exit = done?;
    if !is_dry_run {
        note(format!(
            "the database is running, but Mainstay is not; before any other command, run: mainstay up --data-dir {}",
            dir.display()
        ));
    }
    Ok(exit)
}

async fn served(
    common: Common,
    from: Source,
    wanted: &RecoverSelection,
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
    let done = match Session::open(common) {
        Ok(s) => at_server(&s, from, wanted, key).await,
        Err(e) => Err(e.into()),
    };
    server.stop().await?;
    done
}

async fn control_plane(common: &Common, kit: Kit, backup: Option<&str>) -> Outcome {
    let from = kit.storages.first().ok_or_else(|| Failure::usage("no storage is given"))?;
    if common.server.is_some() {
        return Err(Failure::usage(
            "--control-plane restores Mainstay itself on this machine; use --data-dir instead of --server",
        ));
    }
    let dir = data_dir_of(common);
    let rebuilt = control_plane::rebuild(&kit, backup, &dir, common.dry_run).await?;
    if common.dry_run {
        let found = rebuilt.backup;
        let summary = vec![format!(
            "Mainstay's own backup {}, made {}, is restored to {}",
            found.backup,
            found.created_at,
            dir.display()
        )];
        let plan = Plan {
            kind: "immediate".into(),
            summary,
            steps: vec![],
            warnings: rebuilt.warnings,
            numbers: Default::default(),
        };
        return output::show(&plan, common.output.unwrap_or_default()).map(|()| Exit::Done);
    }
    for warning in &rebuilt.warnings {
        note(format!("warning: {warning}"));
    }
    let hosts = rebuilt.settled.hosts.join(", ");
    let has_ca = rebuilt.has_ca;
    let back = ControlPlaneReport::from(rebuilt);
    output::show(&back, common.output.unwrap_or_default())?;
    for name in &back.unseen {
        note(format!("could not check storage {name}"));
    }
    for schedule in &back.to_old_folders {
        note(format!(
            "{schedule}, as on the previous machine; to store new backups in the new data directory: mainstay schedule set … --storage local"
        ));
    }
    note(format!("next: mainstay up --data-dir {}", back.data_dir.display()));
    if from.place.as_of().is_some() {
        note(READ_ONLY);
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

/// What came back of a control plane.
#[derive(Serialize)]
struct ControlPlaneReport {
    data_dir: PathBuf,
    backup: String,
    made_at: mainstay_model::Time,
    clusters: Vec<String>,
    interrupted_operations: u64,
    lost_copies: u64,
    found_backups: u64,
    log_parts: u64,
    unseen: Vec<String>,
    to_old_folders: Vec<String>,
}

impl From<RebuiltControlPlane> for ControlPlaneReport {
    fn from(r: RebuiltControlPlane) -> ControlPlaneReport {
        ControlPlaneReport {
            data_dir: r.data_dir,
            backup: r.backup.backup.to_string(),
            made_at: r.backup.created_at,
            clusters: r.settled.clusters,
            interrupted_operations: r.settled.interrupted_operations,
            lost_copies: r.settled.lost_copies,
            found_backups: r.settled.found_backups,
            log_parts: r.settled.log_parts,
            unseen: r.settled.unseen,
            to_old_folders: r.settled.to_old_folders,
        }
    }
}

impl Show for ControlPlaneReport {
    fn people(&self) -> String {
        card(&[
            ("data directory", self.data_dir.display().to_string()),
            ("data as of", local(self.made_at)),
            ("backup", self.backup.clone()),
            ("clusters", self.clusters.join(", ")),
            ("interrupted operations", self.interrupted_operations.to_string()),
            ("missing backup copies", self.lost_copies.to_string()),
            ("newer backups found", self.found_backups.to_string()),
            ("newer parts of the WAL archive found", self.log_parts.to_string()),
        ])
    }
}
