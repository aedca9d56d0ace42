//! The disks of databases, local storages and Mainstay itself.
//!
//! The reserve is space that an agent sets aside, so that it can be released when the disk is full.
//! A tenant is a project with its clusters and storages on one disk.

use crate::{
    App,
    app::{
        disks::{DiskHistory, steady_days_to_full},
        recent_metrics,
    },
    plan::{
        monitoring::disk_alerts::{DiskUsage, ProjectOnDisk},
        storages::location,
    },
    requests::monitoring::thresholds::AllThresholds,
    services::clusters::topology::cached_clusters,
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::Result;
use mainstay_rpc::verbs::{self, AllocateReserve, DiskStatus, ReleaseReserve};
use mainstay_store::{self as store, storages::StorageRow};
use std::{
    collections::{BTreeSet, HashMap},
    path::PathBuf,
};

/// The bytes that Mainstay's database is given to record one request.
const SPACE_FOR_REQUEST: u64 = 1 << 20;

/// Asks the agents for all disks, adds the measurement to each disk's history, and returns the
/// disks with their tenants. Those of other hosts are named `host:path`. A disk that was not
/// measured now is listed with its last values, and `is_known` is false.
pub async fn list(app: &App) -> Result<Vec<DiskUsage>> {
    let cache = cached_clusters(app).await?;
    let (storages, thresholds) = {
        let mut conn = app.store.read().await?;
        (store::storages::all(&mut conn).await?, AllThresholds::read(&mut conn).await?)
    };
    let directories: Vec<(PathBuf, StorageRow)> =
        storages.into_iter().filter_map(|row| Some((local_directory(&row)?, row))).collect();
    let now = app.now();
    let mut disks = app
        .agent
        .call(&verbs::ListDisks {
            places: directories.iter().map(|(path, _)| path.clone()).collect(),
        })
        .await?;
    for entry in app.agent.joined_hosts() {
        let on_disk = app
            .agent
            .on(Some(&entry.host.id))
            .call(&verbs::ListDisks { places: vec![] })
            .await
            .unwrap_or_default();
        disks.extend(on_disk.into_iter().map(|disk| DiskStatus {
            path: format!("{}:{}", entry.host.name, disk.path.display()).into(),
            ..disk
        }));
    }
    app.disks.record(disks, now);
    let topologies: Vec<_> = cache.not_deleting().collect();
    // For each node, the index of its cluster in `topologies`.
    let mut owners = HashMap::new();
    for (index, topology) in topologies.iter().enumerate() {
        owners.extend(topology.nodes.iter().map(|node| (&node.id, index)));
    }
    let tenants = |disk: &DiskStatus| {
        let mut all = vec![];
        let on_disk: BTreeSet<usize> =
            disk.nodes.iter().filter_map(|node| owners.get(node).copied()).collect();
        for cluster in on_disk.into_iter().map(|index| &topologies[index].cluster) {
            let limits = thresholds.effective(&cluster.project, Some(&cluster.id));
            let tenant = ProjectOnDisk::find_or_insert(&mut all, &cluster.project, &limits);
            tenant.clusters.push((cluster.id.clone(), cluster.name.to_string()));
        }
        for (_, row) in directories.iter().filter(|(path, _)| disk.places.contains(path)) {
            let limits = thresholds.effective(&row.project, None);
            ProjectOnDisk::find_or_insert(&mut all, &row.project, &limits)
                .storages
                .push(row.name.to_string());
        }
        all
    };
    let usage = |history: &DiskHistory| DiskUsage {
        tenants: vec![],
        days_to_full: recent_metrics::days_to_full(&history.history),
        steady_days_to_full: steady_days_to_full(&history.history),
        is_known: history.at == now,
        disk: history.disk.clone(),
    };
    // The tenants are added after the lock is released, as every request for a cluster needs it.
    let all: Vec<DiskUsage> = app.disks.lock().iter().map(usage).collect();
    Ok(all.into_iter().map(|usage| DiskUsage { tenants: tenants(&usage.disk), ..usage }).collect())
}

fn local_directory(row: &StorageRow) -> Option<PathBuf> {
    match location::location_of(row).ok()? {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => Some(path),
        _ => None,
    }
}

/// Reserves disk space, if there is plenty and none is reserved yet.
pub(crate) async fn allocate_reserves(app: &App) -> Result<()> {
    for entry in app.agent.joined_hosts() {
        // A host that does not answer has an alert of its own.
        let _ = app.agent.on(Some(&entry.host.id)).call(&AllocateReserve {}).await;
    }
    app.agent.call(&AllocateReserve {}).await.map(drop)
}

/// Releases this many bytes of the first host's reserved space, or all of it on every host. Returns
/// how many were released.
pub async fn release_reserve(app: &App, bytes: Option<u64>) -> Result<u64> {
    let mut released = 0;
    for host in if bytes.is_some() { vec![None] } else { app.agent.reachable_hosts() } {
        released += app.agent.on(host.as_ref()).call(&ReleaseReserve { bytes }).await?.bytes;
    }
    Ok(released)
}

/// Releases enough of the reserved space for Mainstay's database to record one request. `false` if
/// none is left.
pub async fn release_for_request(app: &App) -> bool {
    release_reserve(app, Some(SPACE_FOR_REQUEST)).await.is_ok_and(|bytes| bytes > 0)
}

/// Calls [`release_for_request`] before a request, if the disk with the first host's reserve had no
/// room for it at the latest measurement.
pub async fn make_room_for_request(app: &App) {
    // The disks of other hosts are named `host:path`.
    let has_no_room = |disk: &DiskStatus| {
        disk.path.is_absolute() && disk.reserve_bytes > 0 && disk.free_bytes < SPACE_FOR_REQUEST
    };
    let is_needed = app.disks.lock().iter().any(|entry| has_no_room(&entry.disk));
    if is_needed {
        release_for_request(app).await;
    }
}
