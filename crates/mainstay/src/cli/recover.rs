//! `mainstay recover`: sent to a server if one is named or runs on the data directory, otherwise executed in this process.
use super::{cluster, kit, recover_list::listed};
use crate::{
    args::{Common, named_dirs, nouns::Place, recover::Recover},
    exit::{Exit, Failure, Outcome},
    input,
    output::{self, Show, card, local, note},
    process::{
        data_dir,
        own_backup::Kit,
        recover::{self, Rebuilt, Server},
        recover_advice, up,
    },
    session::{Begun, Session, choose},
};
use mainstay_api_types::{
    AddStorage, Found, LookForBackups, LookForDeletions, Operation, Plan,
    output::{RestoredToNew, SkippedBackup},
    routes,
};
use mainstay_control::{
    plan::storages::deletions::{self, Incident},
    requests::storages::{self, deleted},
};
use mainstay_drivers::storage::StorageSpec;
use mainstay_model::{Error, ErrorCode, Secret, Time, amount::about, control_plane_key};
use serde::Serialize;
use std::path::{Path, PathBuf};

const READ_ONLY: &str = "the storage is read-only and takes no backups; before its old versions expire, replace its access key and \
                         run: mainstay storage undelete STORAGE";

pub(crate) async fn run(common: Common, a: Recover) -> Outcome {
    let key = kit::read(&a.key)?;
    if a.cluster.is_some() && control_plane_key::is_key(&key.key) {
        return Err(Failure::usage(recover_advice::FOR_CLUSTERS));
    }
    if a.all.is_wanted {
        return super::recover_all::run(common, a, key).await;
    }
    let server = if a.control_plane { None } else { asked(&common)? };
    let config = up::Config { catalogue: up::catalogue(&a.source)?, ..up::Config::local(data_dir_of(&common), named_dirs(&a.engine_dirs)) };
    let sources = sources(a.from.as_deref(), a.place, key.storages, server.is_some())?;
    let as_of = input::moment("--as-of", a.as_of)?.map(|time| deleted::past_time(&time, up::now())).transpose()?;
    let backup = a.backup.filter(|backup| !mainstay_model::restore::is_latest(backup));
    let wanted = Wanted { cluster: a.cluster, backup, name: a.name, as_of };
    let looking = Looking { server: server.as_ref(), key: &key.key, as_of };
    for source in &sources {
        looking.warn_of_deletions(source, sources.len() > 1).await;
    }
    let what = match &wanted.cluster {
        _ if a.control_plane => kit::Wanted::ControlPlane,
        Some(name) => kit::Wanted::Cluster(name),
        None => return listed(&looking.all(&sources).await?, &key.key, common.output.unwrap_or_default()),
    };
    if server.is_none()
        && let kit::Wanted::Cluster(name) = &what
    {
        // Reading may take minutes, and is in vain without the engine.
        let known = key.engines.iter().find(|(cluster, ..)| cluster == name);
        recover::refuse_missing_engine(known.map(|(_, engine, version)| (engine.as_str(), version.as_str())), &config).await?;
    }
    let from = looking.choose(sources, &what, wanted.backup.as_deref()).await?;
    match &server {
        _ if a.control_plane => {
            let kit = Kit { key: key.key, made_at: key.made_at, storages: vec![spec(from, as_of)?] };
            control_plane(&common, kit, wanted.backup.as_deref()).await
        }
        Some(s) => at_server(s, from, &wanted, &key.key).await,
        None => here(common, from, &wanted, &key.key, config).await,
    }
}

/// Who looks: the server that is meant, else this process.
struct Looking<'a> {
    server: Option<&'a Session>,
    key: &'a Secret,
    as_of: Option<Time>,
}

impl Looking<'_> {
    async fn incidents(&self, from: Source) -> Outcome<Vec<Incident>> {
        let Some(s) = self.server else { return Ok(recover::incidents(&spec(from, None)?).await?) };
        let (storage, place) = from.parts();
        let found = s.send(&routes::look_for_deletions(&LookForDeletions { storage, place })).await?;
        Ok(found.items.into_iter().map(|item| Incident { as_of: item.as_of, detail: item.detail }).collect())
    }

    /// What is left after a deletion may look like a complete, but older, set of backups.
    async fn warn_of_deletions(&self, from: &Source, is_one_of_several: bool) {
        if matches!(from, Source::Place(place) if place.kind != "s3") {
            return;
        }
        let named = if is_one_of_several { format!("--from {} ", from.name()) } else { String::new() };
        match self.incidents(from.clone()).await {
            Err(why) => note(format!("could not search for deleted backups: {}", why.message)),
            Ok(found) => {
                for Incident { as_of, detail } in found.into_iter().filter(|i| self.as_of.is_none_or(|time| i.as_of < time)).take(3) {
                    let flag = deletions::flag(as_of);
                    note(format!("warning: {detail}. To read the bucket as it was before, repeat this command with {named}{flag}"));
                }
            }
        }
    }

    async fn at(&self, from: Source) -> Outcome<Vec<Found>> {
        let Some(s) = self.server else {
            return Ok(recover::look(&spec(from, self.as_of)?, self.key).await?.into_iter().map(mainstay_api::found).collect());
        };
        let (storage, place) = from.parts();
        let body = LookForBackups { storage, place, key: self.key.reveal().to_string(), as_of: self.as_of.map(|time| time.to_string()) };
        Ok(s.send(&routes::look_for_backups(&body)).await?.items)
    }

    /// Of several, those that can be looked into; with none of them the last one's trouble.
    async fn each(&self, sources: &[Source]) -> Outcome<Vec<(usize, Vec<Found>)>> {
        let (mut all, mut trouble) = (vec![], None);
        for (at, source) in sources.iter().enumerate() {
            match self.at(source.clone()).await {
                Ok(found) => all.push((at, found)),
                Err(why) if sources.len() == 1 => return Err(why),
                Err(why) => {
                    kit::left_out(source.name(), &why);
                    trouble = Some(why);
                }
            }
        }
        match trouble {
            Some(why) if all.is_empty() => Err(why),
            _ => Ok(all),
        }
    }

    async fn all(&self, sources: &[Source]) -> Outcome<Vec<Found>> {
        let mut all = vec![];
        for (at, found) in self.each(sources).await? {
            let storage = (sources.len() > 1).then(|| sources[at].name().to_string());
            all.extend(found.into_iter().map(|f| Found { storage: storage.clone(), ..f }));
        }
        Ok(all)
    }

    /// The one there is, else the one with the newest of what is wanted.
    async fn choose(&self, mut sources: Vec<Source>, what: &kit::Wanted<'_>, backup: Option<&str>) -> Outcome<Source> {
        if sources.len() > 1 {
            let at = kit::newest(&self.each(&sources).await?, what, backup).map_err(|none| match what {
                kit::Wanted::ControlPlane => {
                    Failure::new(none.exit, format!("{}; {}", none.message, recover_advice::for_control_plane(self.key)))
                }
                kit::Wanted::Cluster(_) => none,
            })?;
            sources = vec![sources.swap_remove(at)];
            note(format!("restoring from storage {}", sources[0].name()));
        }
        sources.pop().ok_or_else(|| Failure::usage("no storage is given"))
    }
}

/// What is to come back.
struct Wanted {
    cluster: Option<String>,
    backup: Option<String>,
    name: Option<String>,
    as_of: Option<Time>,
}

/// Where from.
#[derive(Clone)]
enum Source {
    /// A storage of the server.
    Storage(String),
    Place(Box<AddStorage>),
}

impl Source {
    fn name(&self) -> &str {
        match self {
            Source::Storage(name) => name,
            Source::Place(place) => &place.name,
        }
    }

    fn parts(self) -> (Option<String>, Option<AddStorage>) {
        match self {
            Source::Storage(name) => (Some(name), None),
            Source::Place(place) => (None, Some(*place)),
        }
    }
}

/// What was named; with a kit and nothing named, every storage of it.
fn sources(from: Option<&str>, place: Option<Place>, kit: Vec<AddStorage>, of_a_server: bool) -> Outcome<Vec<Source>> {
    if let Some(named) = kit.iter().find(|s| from == Some(s.name.as_str())) {
        return Ok(vec![Source::Place(Box::new(named.clone()))]);
    }
    if from.is_some() || place.is_some() {
        return Ok(vec![source(from, place, of_a_server)?]);
    }
    if kit.is_empty() {
        return Err(Failure::usage("the location of the backups is missing: use --from or --kind, or a recovery kit as --key"));
    }
    Ok(kit.into_iter().map(|s| Source::Place(Box::new(s))).collect())
}

/// For `--all`: each storage to try, and whether it is off-site. One that the user names counts as such.
pub(super) async fn specs(a: Recover, kit: Vec<AddStorage>, key: &Secret) -> Outcome<Vec<(StorageSpec, bool)>> {
    let is_named = a.from.is_some() || a.place.is_some();
    let sources = sources(a.from.as_deref(), a.place, kit, false)?;
    let as_of = input::moment("--as-of", a.as_of)?.map(|time| deleted::past_time(&time, up::now())).transpose()?;
    let mut specs = vec![];
    for source in &sources {
        let Source::Place(place) = source else { continue };
        if !is_named && (place.kind == "snapshot" || as_of.is_some() && place.kind != "s3") {
            continue;
        }
        let spec = spec(source.clone(), as_of)?;
        let is_offsite = is_named || place.offsite.unwrap_or_else(|| mainstay_control::plan::storages::place::is_remote(&spec.place));
        // The kit also names the storages on the lost disk.
        if is_offsite || spec.place.directory().is_none_or(Path::exists) {
            Looking { server: None, key, as_of }.warn_of_deletions(source, sources.len() > 1).await;
            specs.push((spec, is_offsite));
        }
    }
    Ok(specs)
}

/// A place that is no storage yet gets a name of its own should it become one.
fn source(from: Option<&str>, place: Option<Place>, of_a_server: bool) -> Outcome<Source> {
    let name = format!("recovered-{:08x}", rand::random::<u32>());
    if let Some(place) = place {
        return Ok(Source::Place(Box::new(super::storage::body(name, place)?)));
    }
    let from = from.unwrap_or_default();
    let path = match of_a_server {
        true if !from.starts_with('/') => return Ok(Source::Storage(from.into())),
        true => from.into(),
        false => directory(from)?.to_string_lossy().into_owned(),
    };
    Ok(Source::Place(Box::new(AddStorage { name, kind: "local".into(), path: Some(path), ..AddStorage::default() })))
}

fn spec(from: Source, as_of: Option<Time>) -> Outcome<StorageSpec> {
    match from {
        Source::Place(place) => {
            let spec = storages::unlisted(&mainstay_api::new_storage(*place)?)?;
            Ok(StorageSpec { place: spec.place.at(as_of)?, ..spec })
        }
        Source::Storage(name) => {
            Err(Failure::usage(format!("{name} is not a directory on this machine; if it is a storage of a server, use --server")))
        }
    }
}

fn directory(from: &str) -> Outcome<PathBuf> {
    if !from.contains('/') && !Path::new(from).is_dir() {
        return Err(Failure::usage(format!("{from} is not a directory on this machine; if it is a storage of a server, use --server")));
    }
    Ok(std::path::absolute(from).map_err(Error::from)?)
}

pub(super) fn data_dir_of(common: &Common) -> PathBuf {
    common.data_dir.clone().unwrap_or_else(data_dir::default_path)
}

/// The server that is meant: named, or at work on the data directory that is.
fn asked(common: &Common) -> Outcome<Option<Session>> {
    let named = common.server.is_some() || (common.data_dir.is_none() && std::env::var_os("MAINSTAY_SERVER").is_some());
    let serves = data_dir::holder(&data_dir_of(common)).is_some();
    if !named && !serves {
        return Ok(None);
    }
    Ok(Some(Session::open(common.clone(), Begun::default())?))
}

async fn at_server(s: &Session, from: Source, wanted: &Wanted, key: &Secret) -> Outcome {
    let (storage, place) = from.parts();
    let key = key.reveal().to_string();
    let cluster = wanted.cluster.as_deref().unwrap_or_default();
    let (backup, name) = (wanted.backup.clone(), wanted.name.clone());
    let as_of = wanted.as_of.map(|time| time.to_string());
    let body = mainstay_api_types::Recover {
        as_of,
        storage,
        place,
        key,
        cluster: cluster.into(),
        backup,
        name,
        use_installed: s.common.no_install,
    };
    let Some(operation) = begin(s, body).await? else { return Ok(Exit::Done) };
    let done: RestoredToNew = operation.result()?;
    for SkippedBackup { backup, doubt } in &done.passed_over {
        note(format!("the newer backup {backup} is damaged and was skipped: {doubt}"));
    }
    let back = cluster::get(s, done.cluster.as_str()).await?;
    s.show(&back)?;
    if wanted.as_of.is_some() {
        note(READ_ONLY);
    }
    note(format!("next: mainstay cluster credentials {}", back.name));
    Ok(Exit::Done)
}

/// If the latest backup is suspicious, the user has to choose one.
async fn begin(s: &Session, mut body: mainstay_api_types::Recover) -> Outcome<Option<Operation>> {
    let mut installed = None;
    loop {
        let ask = routes::recover_cluster(&body);
        if s.is_dry_run() {
            return s.perform(ask).await;
        }
        match s.try_send(&ask).await {
            Err(e) if e.code == ErrorCode::ChooseBackup && body.backup.is_none() => body.backup = Some(choose(e).await?),
            Err(e) if e.install.is_some() && installed != e.install => {
                installed.clone_from(&e.install);
                // `engine install` needs a server, which may not run here.
                let needs = e.install.iter().map(|offer| format!("{} ({} to download)", offer.label(), about(offer.download_bytes())));
                s.install(Error { message: format!("the backup needs {}, which is not installed", String::from_iter(needs)), ..e }).await?;
            }
            answer => return s.finish(s.heard(answer)?).await,
        }
    }
}

/// A Mainstay in this process brings it back and leaves it for the next `up`. Where nothing came back nothing of it
/// goes on running.
async fn here(common: Common, from: Source, wanted: &Wanted, key: &Secret, mut config: up::Config) -> Outcome {
    // A dry run creates no data directory.
    let is_dry_run = common.dry_run;
    let scratch = (is_dry_run && !config.data_dir.join("agent").exists()).then(tempfile::tempdir).transpose().map_err(Error::from)?;
    if let Some(scratch) = &scratch {
        config.data_dir = scratch.path().join("data");
    }
    let dir = config.data_dir.clone();
    let done = served(common, from, wanted, key, config).await;
    if let Err(e) = recover::end_idle_gateway(&dir).await {
        note(format!("could not stop the gateway of {}: {e}; to stop it: mainstay down --engines --data-dir {0}", dir.display()));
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

async fn served(common: Common, from: Source, wanted: &Wanted, key: &Secret, config: up::Config) -> Outcome {
    let server = Server::start(config).await?;
    let common = Common { server: Some(server.address.clone()), token: Some(server.token.clone()), data_dir: None, ..common };
    let done = match Session::open(common, Begun::default()) {
        Ok(s) => at_server(&s, from, wanted, key).await,
        Err(e) => Err(e.into()),
    };
    server.stop().await?;
    done
}

async fn control_plane(common: &Common, kit: Kit, backup: Option<&str>) -> Outcome {
    let from = kit.storages.first().ok_or_else(|| Failure::usage("no storage is given"))?;
    if common.server.is_some() {
        return Err(Failure::usage("--control-plane restores Mainstay itself on this machine; use --data-dir instead of --server"));
    }
    if common.dry_run {
        let dir = data_dir_of(common);
        let (found, warning) = recover::plan_rebuild(from, &kit.key, backup, &dir).await?;
        let summary = vec![format!("Mainstay's own backup {}, made {}, is restored to {}", found.backup, found.created_at, dir.display())];
        let plan =
            Plan { kind: "immediate".into(), summary, steps: vec![], warnings: Vec::from_iter(warning), numbers: Default::default() };
        return output::show(&plan, common.output.unwrap_or_default()).map(|()| Exit::Done);
    }
    let rebuilt = recover::rebuild(&kit, backup, &data_dir_of(common)).await?;
    for warning in &rebuilt.warnings {
        note(format!("warning: {warning}"));
    }
    let (hosts, has_ca) = (rebuilt.settled.hosts.join(", "), rebuilt.has_ca);
    let back = Back::from(rebuilt);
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
        note("add --host-address and --endpoint-address if this machine has another address, and all other flags that Mainstay had");
        note(match has_ca {
            true => format!("the hosts {hosts} are taken back when they answer; their databases keep running"),
            false => format!(
                "this backup has no CA, so the hosts {hosts} do not trust this one: run `mainstay host token` for each, and the printed \
                 command there. They keep their names and nodes"
            ),
        });
        note("then, for each cluster that had a replica on the lost machine: mainstay cluster resync NAME");
    }
    note("to restore every lost cluster to its newest archived moment, first repeat this command with --all in place of --control-plane");
    note("or later, for each cluster whose data is lost: mainstay restore run BACKUP --to NAME");
    Ok(Exit::Done)
}

/// What came back of a control plane.
#[derive(Serialize)]
struct Back {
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

impl From<Rebuilt> for Back {
    fn from(r: Rebuilt) -> Back {
        Back {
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

impl Show for Back {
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
