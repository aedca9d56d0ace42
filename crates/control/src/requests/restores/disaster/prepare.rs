//! Adapts a recovered database to the new machine, before Mainstay starts with it. Each step can be
//! repeated.
//!
//! An edition is a numbered generation of the repositories in one location: each change of the
//! encryption key begins the next one.

use crate::{
    plan::storages::location,
    services::{
        restores::kits,
        storages::{self, LOCAL_STORAGE_NAME, retire},
    },
};
use mainstay_drivers::storage::{StorageLocation, StorageSpec};
use mainstay_model::{OptionalExtension, ProjectId, Result, StorageId, Time, cluster::Cluster};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store, storages::StorageRow};
use std::{collections::BTreeSet, net::IpAddr, path::Path};

/// The directory of the storages in the lost machine's data directory, until they are retired.
const LOST_ROOT_KEY: &str = "lost_storage_root";

/// Remembers the directory in which the lost machine had its storage `local`, for
/// [`retire_lost_storages`]. Call it before the database is reconciled, which renames that storage.
pub async fn record_lost_storage_root(database: &Store) -> Result<()> {
    let mut tx = database.begin_write().await?;
    let rows = store::storages::all(&mut tx).await?;
    let local = rows
        .iter()
        .find(|row| row.name.as_str() == LOCAL_STORAGE_NAME)
        .map(location::location_of)
        .transpose()?;
    if let Some(root) = local.as_ref().and_then(|local| local.directory()?.parent()) {
        store::kv::put(&mut tx, LOST_ROOT_KEY, &root.to_string_lossy()).await?;
    }
    store::commit(tx).await
}

/// Redirects new backups from the storages of the lost data directory to `local`, and forgets those
/// storages that are gone. `local` is the directory of the new storage of that name. Returns what
/// was done and what is left to do, a sentence each.
pub async fn retire_lost_storages(
    database: &Store,
    local: &Path,
    now: Time,
) -> Result<Vec<String>> {
    let mut tx = database.begin_write().await?;
    let Some(old_root) = store::kv::get(&mut tx, LOST_ROOT_KEY).await? else { return Ok(vec![]) };
    store::kv::delete(&mut tx, LOST_ROOT_KEY).await?;
    let mut sentences = BTreeSet::new();
    for row in store::storages::all(&mut tx).await?.iter().filter(|row| !location::is_offsite(row))
    {
        let stored_location = location::location_of(row)?;
        let Some(dir) = stored_location.directory() else { continue };
        if !dir.starts_with(&old_root) {
            let advice = format!(
                "mount it and run `mainstay storage repair {0}`, or run `mainstay storage retire {0}`",
                row.name
            );
            sentences.extend((!dir.exists()).then(|| {
                format!("{} of storage {} does not exist; {advice}", dir.display(), row.name)
            }));
            continue;
        }
        let new_local = ensure_local(&mut tx, row, local, now).await?;
        if !dir.exists() {
            retire::forget_contents(&mut tx, row).await?;
            sentences.insert("the backups that were only on the lost disk are forgotten; the storage local begins empty".into());
        }
        if row.id != new_local {
            retire::redirect(&mut tx, row, &new_local).await?;
            if dir.exists() {
                sentences.insert(format!(
                    "{} is kept as storage {}, and gets no new backups",
                    dir.display(),
                    row.name
                ));
            } else {
                retire::delete(&mut tx, &row.id).await?;
            }
        }
    }
    store::commit(tx).await.map(|()| sentences.into_iter().collect())
}

/// Returns the storage `local` of the project of `beside`, and creates it in `dir` if it is
/// missing. Mainstay corrects its directory when it starts.
async fn ensure_local(
    tx: &mut Tx,
    beside: &StorageRow,
    dir: &Path,
    now: Time,
) -> Result<StorageId> {
    if let Some(existing) =
        store::storages::by_name(tx, &beside.project, LOCAL_STORAGE_NAME).await.optional()?
    {
        return Ok(existing.id);
    }
    let row = storages::new_storage_record(
        &beside.project,
        LOCAL_STORAGE_NAME,
        &StorageLocation::Local { path: dir.into() },
        None,
        now,
    )?;
    store::storages::insert(tx, &row).await.map(|()| row.id)
}

/// Records that the storage's login has changed. Call it for a storage that was opened with another
/// login than the kit has.
pub async fn record_new_login(database: &Store, storage: &StorageId, now: Time) -> Result<()> {
    let mut tx = database.begin_write().await?;
    kits::note_login_changed(&mut tx, storage, now).await?;
    store::commit(tx).await
}

/// The addresses of the lost machine.
pub struct Addresses {
    /// Where other hosts reached it.
    pub host: Option<IpAddr>,
    /// Those of its endpoints, except the loopback addresses that each cluster has for itself.
    pub endpoints: BTreeSet<IpAddr>,
}

/// Whether this is one of the loopback addresses that clusters get for themselves, from 127.64.0.0
/// upwards.
fn is_cluster_loopback(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_loopback() && ip.octets()[1] >= 64)
}

pub async fn addresses(database: &Store) -> Result<Addresses> {
    let mut conn = database.read().await?;
    // Only hosts that joined have a `member`, so this finds the host of the control plane.
    let host = store::hosts::all(&mut conn)
        .await?
        .into_iter()
        .find(|host| host.member.is_none())
        .and_then(|first| first.address);
    let mut endpoints = BTreeSet::new();
    for mut cluster in store::clusters::all_alive(&mut conn).await? {
        endpoints
            .extend(endpoint_hosts(&mut cluster).filter_map(|host| host.parse::<IpAddr>().ok()));
    }
    endpoints.retain(|ip| !ip.is_unspecified() && !is_cluster_loopback(*ip));
    Ok(Addresses { host, endpoints })
}

/// Moves all endpoints at the address `from` to `to`. They keep their ports, and require TLS if
/// they leave loopback.
pub async fn move_endpoints(database: &Store, from: IpAddr, to: IpAddr) -> Result<()> {
    let mut tx = database.begin_write().await?;
    for mut cluster in store::clusters::all_alive(&mut tx).await? {
        let was_local = cluster.read_write.is_local();
        endpoint_hosts(&mut cluster)
            .filter(|host| host.parse() == Ok(from))
            .for_each(|host| *host = to.to_string());
        if was_local && !cluster.read_write.is_local() {
            cluster.setup.require_tls_by_default();
        }
        store::clusters::update(&mut tx, &cluster).await?;
    }
    store::commit(tx).await
}

/// Returns the host part of each of the cluster's endpoints. There are none for an attached
/// cluster, whose address is not Mainstay's.
fn endpoint_hosts(cluster: &mut Cluster) -> impl Iterator<Item = &mut String> {
    let is_own = !cluster.setup.attached;
    let pooled = cluster.setup.pooling.iter_mut().map(|pooling| &mut pooling.route.listen);
    let all = std::iter::once(&mut cluster.read_write).chain(&mut cluster.read_only).chain(pooled);
    all.chain(cluster.setup.node_endpoints.values_mut())
        .filter(move |_| is_own)
        .map(|address| &mut address.host)
}

/// Prepares the database for a rehearsal: only the off-site storages are left, without read
/// budgets, and all nodes are on this host. Call it before the database is reconciled.
pub async fn isolate(database: &Store) -> Result<()> {
    let mut tx = database.begin_write().await?;
    for row in store::storages::all(&mut tx).await?.iter().filter(|row| !location::is_offsite(row))
    {
        retire::forget_contents(&mut tx, row).await?;
        retire::delete(&mut tx, &row.id).await?;
    }
    for mut row in store::storages::all(&mut tx).await? {
        row.limits.read_budget = None;
        store::storages::update(&mut tx, &row).await?;
    }
    for node in store::nodes::all(&mut tx).await? {
        store::nodes::update(&mut tx, &mainstay_model::node::Node { host: None, ..node }).await?;
    }
    for host in store::hosts::all(&mut tx).await? {
        store::hosts::delete(&mut tx, &host.id).await?;
    }
    store::commit(tx).await
}

/// The off-site storages of this project, with one edition of each.
pub async fn offsite_specs(database: &Store, project: &ProjectId) -> Result<Vec<StorageSpec>> {
    let rows = store::storages::list(&mut *database.read().await?, project).await?;
    let mut specs = vec![];
    for row in
        rows.iter().filter(|row| location::is_offsite(row) && location::accepts_new_backups(row))
    {
        specs.push(storages::spec_with_credentials(database, row).await?);
    }
    Ok(specs)
}

/// Adds a storage, or updates its login, from a kit that is newer than the database. A storage with
/// the same name and another location is left alone.
pub async fn import_storage_from_kit(
    database: &Store,
    project: &ProjectId,
    spec: &StorageSpec,
    now: Time,
) -> Result<()> {
    let mut tx = database.begin_write().await?;
    let new = StorageRow {
        offsite: Some(true),
        ..storages::new_storage_record(project, &spec.name, &spec.place, None, now)?
    };
    let rows = store::storages::list(&mut tx, project).await?;
    let existing = rows.into_iter().find(|row| row.name == new.name);
    let id = match existing {
        Some(existing) if existing.place == new.place => existing.id,
        Some(_) => return Ok(()),
        None => store::storages::insert(&mut tx, &new).await.map(|()| new.id.clone())?,
    };
    if let Some(secret) = &spec.secret {
        store::secrets::put(
            &mut tx,
            database.sealer(),
            id.as_str(),
            storages::CREDENTIALS_SECRET,
            secret,
        )
        .await?;
    }
    store::commit(tx).await
}
