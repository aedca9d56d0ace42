//! The host that has the storage `local` of every project, and the other storages in the same data
//! directory. They work only while that host leads. If it is removed, they begin empty on the host
//! that leads then.

use crate::{
    App,
    plan::storages::location,
    services::{
        backups::{histories::FirstBackup, self_backup},
        hosts::system_cluster::{self, SystemCluster},
        storages::{LOCAL_STORAGE_NAME, comparison, retire},
    },
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::{
    ClusterId, Error, HostId, OptionalExtension, Result, audit::AuditEntry, backup::Backup,
    text::pluralize,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, storages::StorageRow};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// The key of the host's ID. It is stored only once the storages have moved, and takes precedence
/// over the host in the standbys' configuration.
const HOST_KEY: &str = "local_storage_host";

/// Finds out where the storages are. Call it at the start, before any storage is used.
pub(crate) async fn locate(app: &App) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let mut elsewhere = None;
    match host(app, &mut tx).await? {
        None => forget_host(&mut tx).await?,
        Some(id) => match store::hosts::get(&mut tx, &id).await.optional()? {
            Some(host) if host.member.is_none() => {}
            Some(host) => elsewhere = Some((root(&mut tx).await?, host.name)),
            // Earlier versions left the storages with a host that was removed.
            None => move_here(app, &mut tx, id.as_str()).await?,
        },
    }
    store::commit(tx).await?;
    *app.options.other_host_dir.lock() = elsewhere;
    Ok(())
}

/// Returns the host that has the storages, or `None` if no other host can lead.
pub(crate) async fn host(app: &App, conn: &mut Tx) -> Result<Option<HostId>> {
    let Some(configured) = &app.options.default_storage_host else { return Ok(None) };
    let stored: Option<HostId> = store::kv::get_json(conn, HOST_KEY).await?;
    Ok(Some(stored.unwrap_or_else(|| configured.clone())))
}

/// Forgets where the storages have moved, as a database in a file has them on its own host.
pub(crate) async fn forget_host(tx: &mut Tx) -> Result<()> {
    store::kv::delete(tx, HOST_KEY).await
}

/// Returns the directory of the default project's storage `local`, on whichever host.
pub(crate) fn directory(app: &App) -> PathBuf {
    let elsewhere = app.options.other_host_dir.lock().clone();
    let own = &app.options.default_storage;
    elsewhere.map_or_else(|| own.clone(), |(root, _)| root.join(LOCAL_STORAGE_NAME))
}

/// Returns the name of the host that has this storage, unless that host leads.
pub(crate) fn other_host(app: &App, row: &StorageRow) -> Option<String> {
    let (root, host) = app.options.other_host_dir.lock().clone()?;
    path_below(row, &root).map(|_| host)
}

/// Returns the directory that contains the storages.
async fn root(conn: &mut Tx) -> Result<PathBuf> {
    let rows = store::storages::all(conn).await?;
    let local = rows.iter().find(|row| row.name.as_str() == LOCAL_STORAGE_NAME);
    let place = local.map(location::location_of).transpose()?;
    let root = place.as_ref().and_then(|place| place.directory()?.parent());
    root.map(Into::into).ok_or_else(|| Error::internal("the storage local has no directory"))
}

fn path_below(row: &StorageRow, root: &Path) -> Option<PathBuf> {
    let place = location::location_of(row).ok()?;
    place.directory()?.strip_prefix(root).ok().map(Into::into)
}

/// The storages on the host, and what no other storage has.
struct Contents {
    root: PathBuf,
    storages: Vec<StorageRow>,
    backups: Vec<Backup>,
    /// The clusters that have WAL there.
    archives: BTreeSet<ClusterId>,
}

impl Contents {
    async fn load(conn: &mut Tx) -> Result<Contents> {
        let root = root(conn).await?;
        let mut storages = store::storages::all(conn).await?;
        // An off-site directory is a mount, which outlasts the host.
        storages.retain(|row| path_below(row, &root).is_some() && !location::is_offsite(row));
        let mut backups = vec![];
        let mut archives = BTreeSet::new();
        for row in &storages {
            backups.extend(retire::backups_in(conn, row).await?);
            archives.extend(store::wal::clusters_in(conn, &row.id).await?);
        }
        backups.retain(|backup| {
            let mut good = backup.copies.iter().filter(|copy| copy.is_good());
            backup.is_restorable()
                && good.all(|copy| storages.iter().any(|row| row.id == copy.storage))
        });
        backups.sort_by(|a, b| a.id.cmp(&b.id));
        backups.dedup_by(|a, b| a.id == b.id);
        Ok(Contents { root, storages, backups, archives })
    }

    fn describe_loss(&self, host: &str) -> String {
        let mut parts = vec![format!(
            "Mainstay forgets what the storage local holds on host {host}, and begins it empty on \
             the leading host"
        )];
        let names: BTreeSet<&str> = self.backups.iter().map(|b| b.cluster_name.as_str()).collect();
        parts.push(match self.backups.len() {
            0 => "No backup of a cluster is only there".into(),
            count => format!(
                "No other storage has {} of {}",
                pluralize(count, "backup"),
                Vec::from_iter(names).join(", ")
            ),
        });
        if !self.archives.is_empty() {
            parts.push("Without its WAL, recovery windows may be shorter".into());
        }
        parts.push(format!(
            "If that disk survives, `mainstay recover --from` reads the folders in {}",
            self.root.display()
        ));
        parts.join(". ")
    }
}

/// Says what [`move_here`] gives up on the host with this name.
pub(crate) async fn describe_loss(conn: &mut Tx, host: &str) -> Result<String> {
    Ok(Contents::load(conn).await?.describe_loss(host))
}

/// Forgets what the storages hold on the host with this name, and begins them empty on this one.
/// They keep their IDs, so that whatever uses them goes on. Call [`note_moved`] after the commit.
pub(crate) async fn move_here(app: &App, tx: &mut Tx, from: &str) -> Result<()> {
    let contents = Contents::load(tx).await?;
    for row in &contents.storages {
        let path = path_below(row, &contents.root).unwrap_or_default();
        begin_empty(tx, row, app.options.default_storage.with_file_name(path)).await?;
    }
    for cluster in store::clusters::all_alive(tx).await? {
        let loses_backup = contents.backups.iter().any(|backup| backup.cluster == cluster.id);
        if loses_backup || contents.archives.contains(&cluster.id) {
            FirstBackup::after(app.now()).save(tx, &cluster.id).await?;
        }
    }
    let hosts = store::hosts::all(tx).await?;
    let first = hosts.into_iter().find(|host| host.member.is_none());
    let first = first.ok_or_else(|| Error::internal("the first host has no row"))?;
    store::kv::put_json(tx, HOST_KEY, &first.id).await?;
    if let Some(record) = system_cluster::read(tx).await? {
        SystemCluster { home: first.id.clone(), ..record }.save(tx).await?;
    }
    let detail = serde_json::json!({ "sentence": contents.describe_loss(from) });
    let entry = AuditEntry::new(app.now(), "localStorageMoved", detail);
    store::audit::append(tx, &entry.with_object("host", first.id.as_str(), &first.name)).await?;
    Ok(())
}

async fn begin_empty(tx: &mut Tx, row: &StorageRow, directory: PathBuf) -> Result<()> {
    let mut place = location::location_of(row)?;
    match &mut place {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => *path = directory,
        StorageLocation::Borg(borg) => borg.repository = directory.to_string_lossy().into(),
        StorageLocation::S3(_) | StorageLocation::Sftp(_) => {}
    }
    retire::forget_finished_contents(tx, row).await?;
    comparison::forget(tx, &row.id).await?;
    store::kv::delete(tx, &self_backup::status_key(row)).await?;
    let place = serde_json::to_value(place).map_err(Error::internal)?;
    store::storages::update(tx, &StorageRow { place, last_check: None, ..row.clone() }).await
}

/// Lets this host use the storages, and has Mainstay back itself up to them.
pub(crate) fn note_moved(app: &App) {
    *app.options.other_host_dir.lock() = None;
    app.signals.control_plane_changed.notify_one();
}
