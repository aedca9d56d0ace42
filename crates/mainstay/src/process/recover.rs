//! Recovery on an empty machine: lists the contents of a storage, restores the control plane from
//! its own backup, and runs an in-process server while a cluster is restored.
//!
//! The control plane's backup is fetched into a staging directory and reconciled there, and its
//! database is moved into place last. So after any interruption, the data directory has either a
//! complete control plane or none.

use super::{
    data_dir, orphans,
    own_backup::{self, Kit},
    recover_advice, scratch_dir, up,
};
use mainstay_agent::{CA, DATABASE, INSTALLATION, KEY, recovery};
use mainstay_builds::{ARCH, Installs};
use mainstay_control::{
    App,
    plan::storages::deletions::{self, Incident},
    requests::restores::reconcile::findings::ReconcileReport,
};
use mainstay_drivers::{
    install::Distribution,
    storage::{
        DiscoveredBackup, DiscoveredRepository, ObjectVersions, RepositoryContent, StorageLocation,
        StorageSpec, check_later_editions, describe_unopened,
    },
};
use mainstay_model::{Error, ErrorCode, Result, Secret};
use mainstay_storages::{Borg, OpenStorages, ReadOnly};
use std::{
    fs::{DirBuilder, File},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// How long the server in this process may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Every kind of storage, without a data directory: what a tool needs of one is in a temporary
/// place.
pub(super) struct ScratchStorages {
    pub storages: OpenStorages,
    _scratch: tempfile::TempDir,
}

/// It only reads.
pub(super) fn open_storages(read_only: ReadOnly) -> Result<ScratchStorages> {
    let scratch = tempfile::Builder::new().prefix("mainstay-recover-").tempdir()?;
    let borg = Borg::new(up::open_runtime(scratch.path())?, scratch.path().join("borg"));
    Ok(ScratchStorages {
        storages: OpenStorages::new().with_read_only(Some(read_only)).with_borg(borg),
        _scratch: scratch,
    })
}

pub(crate) async fn look(spec: &StorageSpec, key: &Secret) -> Result<Vec<DiscoveredRepository>> {
    recovery::survey(&open_storages(ReadOnly::default())?.storages, spec, key, up::now()).await
}

pub(crate) async fn incidents(spec: &StorageSpec) -> Result<Vec<Incident>> {
    Ok(deletions::incidents(
        OpenStorages::new().find_deletions(spec, None).await?.unwrap_or_default(),
    ))
}

/// Holds Mainstay's own backup until it is published. It has keys, so it is deleted in any case.
pub(super) struct Staging(PathBuf);

impl Staging {
    pub(super) fn new(parent: &Path, name: &str) -> Result<Staging> {
        scratch_dir::ensure(parent, name).map(Staging)
    }

    /// The directory of the backup's files.
    pub(super) fn files(&self) -> PathBuf {
        self.0.join("files")
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = scratch_dir::remove(&self.0);
    }
}

/// What came back.
pub struct RebuiltControlPlane {
    pub data_dir: PathBuf,
    pub backup: DiscoveredBackup,
    pub settled: ReconcileReport,
    /// Backups of earlier versions do not have it.
    pub has_ca: bool,
    pub warnings: Vec<String>,
}

/// The backup that [`rebuild`] would use and its warning, or why it would refuse. Nothing is
/// written.
pub(crate) async fn plan_rebuild(
    spec: &StorageSpec,
    key: &Secret,
    backup: Option<&str>,
    dir: &Path,
) -> Result<(DiscoveredBackup, Option<String>)> {
    refuse_unencrypted(spec)?;
    let found = look(spec, key).await?;
    let chosen = choose(&found, key, backup)?.1.clone();
    refuse_another(dir).map(|()| (chosen, recover_advice::warning(&found, key)))
}

/// Every key opens such a storage, so nothing proves who wrote what is there.
pub(super) fn refuse_unencrypted(spec: &StorageSpec) -> Result<()> {
    match spec.place {
        StorageLocation::Reflink { .. } => Err(Error::invalid(
            "from",
            "Mainstay never backs itself up to a reflink storage; use another storage",
        )),
        _ => Ok(()),
    }
}

/// Brings the control plane back into a data directory that has none.
pub(crate) async fn rebuild(
    kit: &Kit,
    backup: Option<&str>,
    dir: &Path,
) -> Result<RebuiltControlPlane> {
    let opened = open_storages(ReadOnly::default())?;
    let candidates = own_backup::find(&opened.storages, kit, backup).await?;
    let dir = data_dir::prepare(dir)?;
    orphans::refuse(&dir).await?;
    let _lock = data_dir::Lock::take(&dir)?;
    refuse_another(&dir)?;
    let staging = Staging::new(&dir, scratch_dir::STAGING)?;
    let mut staged = candidates.fetch(&opened.storages, kit, &staging.files()).await?;
    let settled = staged.settle(&opened.storages, kit, &dir).await;
    staged.store.close().await;
    let settled = settled?;
    let has_ca = publish(staging, &dir)?;
    Ok(RebuiltControlPlane {
        data_dir: dir,
        backup: staged.backup,
        settled,
        has_ca,
        warnings: staged.warnings,
    })
}

pub(super) fn own_repositories(
    found: &[DiscoveredRepository],
) -> impl Iterator<Item = &DiscoveredRepository> {
    found.iter().filter(|r| r.holds == RepositoryContent::ControlPlane)
}

pub(super) fn own_backups(
    found: &[DiscoveredRepository],
) -> impl Iterator<Item = &DiscoveredBackup> {
    own_repositories(found).flat_map(|r| &r.backups)
}

/// The newest copy of the one control plane there is; with several in the place one has to be
/// named.
pub(super) fn choose<'a>(
    found: &'a [DiscoveredRepository],
    key: &Secret,
    backup: Option<&str>,
) -> Result<(&'a DiscoveredRepository, &'a DiscoveredBackup)> {
    let all = own_repositories(found).flat_map(|r| r.backups.iter().map(move |b| (r, b)));
    let good: Vec<_> = all.filter(|(_, b)| b.error.is_none()).collect();
    let is_wanted = |b: &DiscoveredBackup| backup.is_none_or(|id| b.backup.as_str() == id);
    let wanted = good.iter().copied().find(|(_, b)| is_wanted(b));
    if wanted.is_none() {
        own_backups(found)
            .filter(|b| is_wanted(b))
            .try_for_each(DiscoveredBackup::refuse_unchecked)?;
        own_repositories(found).try_for_each(DiscoveredRepository::refuse_unlisted)?;
    }
    if let Some(id) = backup.filter(|_| !good.is_empty()) {
        return wanted.ok_or_else(|| Error::not_found("backup", id));
    }
    let mut newest: Vec<(&DiscoveredRepository, &DiscoveredBackup)> = Vec::new();
    for one in good {
        newest.retain(|(r, _)| r.cluster != one.0.cluster);
        newest.push(one);
    }
    match newest.as_slice() {
        [one] => {
            one.1.refuse_newer_unchecked(own_backups(found))?;
            check_later_editions(found, one.0).map(|()| *one)
        }
        [] => {
            let also = describe_unopened(found);
            let mut e = Error::not_found("control plane", "any");
            e.message =
                format!("the storage has no backup of Mainstay itself that this key opens{also}");
            Err(e.with_hint(recover_advice::for_control_plane(key)))
        }
        several => {
            let named: Vec<String> = several
                .iter()
                .map(|(_, b)| format!("{} (of {})", b.backup, b.created_at))
                .collect();
            let why = format!(
                "the storage has backups of {} Mainstay installations; choose one with --backup: {}",
                named.len(),
                named.join(", ")
            );
            Err(Error::invalid("backup", why).with_code(ErrorCode::Ambiguous))
        }
    }
}

/// Directories of nodes may be there, their engines running: they are found again. A store is not
/// written over.
pub(super) fn refuse_another(dir: &Path) -> Result<()> {
    if !dir.join(DATABASE).exists() && !dir.join(mainstay_agent::STANDBY).exists() {
        return Ok(());
    }
    let why = format!(
        "{} already has the data of a Mainstay, which is not overwritten; use an empty --data-dir",
        dir.display()
    );
    Err(Error::conflict(ErrorCode::DataDirUsed, why))
}

pub(super) fn remove(staging: &Path) -> Result<()> {
    match std::fs::remove_dir_all(staging) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(Error::from(e).context(staging.display())),
        _ => Ok(()),
    }
}

/// Other hosts and clients trust only this CA. One that an empty installation has made here is kept
/// beside it. Returns whether there is a CA now that they may know.
fn publish_ca(staging: &Path, tls: &Path) -> Result<bool> {
    if !CA.iter().all(|name| staging.join(name).exists()) {
        return Ok(CA.iter().all(|name| tls.join(name).exists()));
    }
    data_dir::private(tls)?;
    for name in CA {
        let recovered = std::fs::read(staging.join(name))?;
        let file = tls.join(name);
        if std::fs::read(&file).is_ok_and(|there| there != recovered) {
            std::fs::rename(&file, tls.join(format!("{name}.before-recovery")))?;
        }
        data_dir::write_secret(&file, &recovered)?;
    }
    Ok(true)
}

/// The database last: with it the control plane is there. Returns whether there is a CA that other
/// hosts may know.
pub(super) fn publish(staging: Staging, dir: &Path) -> Result<bool> {
    let staging = &staging.files();
    let has_ca = publish_ca(staging, &super::tls::authority_dir(dir))?;
    let agent = dir.join("agent");
    DirBuilder::new().recursive(true).mode(0o700).create(&agent)?;
    // Of a data directory whose nodes are there, its own says whose they are.
    if !agent.join(INSTALLATION).exists() {
        std::fs::rename(staging.join(INSTALLATION), agent.join(INSTALLATION))?;
    }
    if dir.join(KEY).exists() && std::fs::read(dir.join(KEY))? != std::fs::read(staging.join(KEY))?
    {
        std::fs::rename(dir.join(KEY), dir.join("key.before-recovery"))?;
    }
    std::fs::copy(staging.join(KEY), staging.join("key.new"))?;
    for (from, to) in
        [(staging.join("key.new"), dir.join(KEY)), (staging.join(DATABASE), dir.join(DATABASE))]
    {
        File::open(&from)?.sync_all()?;
        std::fs::rename(&from, &to)?;
        File::open(dir)?.sync_all()?;
    }
    Ok(has_ca)
}

/// Refuses where the engine of a cluster is not installed here, as `up` would find it, and cannot
/// be installed; where it is not known which one that is, where there is none at all.
pub(crate) async fn refuse_missing_engine(
    wanted: Option<(&str, &str)>,
    config: &up::Config,
) -> Result<()> {
    let uploaded = Installs::cache_in(&config.data_dir.join("engines")).entries();
    let builds: Vec<_> = config
        .catalogue
        .builds
        .iter()
        .chain(&uploaded)
        .filter(|build| build.arch == ARCH)
        .collect();
    let scratch = tempfile::Builder::new().prefix("mainstay-engines-").tempdir()?;
    let runtime = up::open_runtime(scratch.path())?;
    let mut missing = vec![];
    for engine in mainstay_engines::all() {
        let info = engine.info();
        if wanted.is_some_and(|(name, _)| name != info.name) {
            continue;
        }
        let found: Vec<String> = engine
            .discover(runtime.as_ref(), &config.engine_dirs)
            .await
            .into_iter()
            .map(|i| i.version)
            .collect();
        let major = |version: &str| version.split('.').next().map(String::from);
        let installable =
            builds.iter().filter(|build| build.name == info.name).map(|build| &build.version);
        if found
            .iter()
            .chain(installable)
            .any(|here| wanted.is_none_or(|(_, version)| major(here) == major(version)))
        {
            return Ok(());
        }
        let version = wanted
            .and_then(|(_, version)| major(version))
            .map(|v| format!(" {v}"))
            .unwrap_or_default();
        let others = if found.is_empty() {
            String::new()
        } else {
            format!(" (installed: {})", found.join(", "))
        };
        missing.push(format!(
            "{}{version} is not installed on this host{others}: {}",
            info.title,
            info.install_advice(Distribution::detect(), false).hint
        ));
    }
    let why = format!(
        "{}. For unpacked packages, use --engine-dir or MAINSTAY_ENGINE_DIRS",
        missing.join("; ")
    );
    // An engine that only another version of Mainstay knows is refused with its name, later.
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::EngineNotInstalled, why))
    }
}

/// Ends the gateway of a data directory that has no database.
pub(crate) async fn end_idle_gateway(dir: &Path) -> Result<()> {
    if !dir.join("agent").exists() {
        return Ok(());
    }
    let all = up::open_runtime(dir)?.list().await?;
    if all.is_empty() || all.iter().any(|i| !mainstay_agent::is_gateway(&i.id)) {
        return Ok(());
    }
    super::down::stop_engines(&dir.canonicalize()?).await.map(drop)
}

/// A Mainstay in this process, on a free port.
pub struct Server {
    pub address: String,
    pub token: String,
    pub app: Arc<App>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl Server {
    pub async fn start(config: up::Config) -> Result<Server> {
        let dir = &config.data_dir.clone();
        let shutdown = CancellationToken::new();
        let (tell, told) = oneshot::channel();
        let serving = up::serve(config, shutdown.clone(), move |ready| {
            let _ = tell.send((ready.address, ready.app.clone()));
        });
        let task = tokio::spawn(serving);
        let Ok((address, app)) = told.await else {
            return Err(task
                .await
                .map_err(Error::internal)?
                .err()
                .unwrap_or_else(|| Error::internal("the server stopped immediately")));
        };
        let token = std::fs::read_to_string(up::token_path(dir))?.trim().to_string();
        Ok(Server { address: format!("http://{address}"), token, app, shutdown, task })
    }

    /// Databases and their endpoints go on.
    pub async fn stop(self) -> Result<()> {
        self.shutdown.cancel();
        let ended = tokio::time::timeout(STOP_TIMEOUT, self.task).await;
        ended
            .map_err(|_| Error::timed_out("the server did not stop in time"))?
            .map_err(Error::internal)?
    }
}
