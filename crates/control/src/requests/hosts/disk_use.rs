//! Shows what clusters keep on their disks, and frees the space that is used by anything other than
//! their databases.

use crate::{
    App, app,
    plan::monitoring::disk_alerts::{ProjectOnDisk, used_percent},
    requests::{call::Call, hosts::disks},
    services::{
        self,
        clusters::{
            require_managed,
            topology::{self, Topology, cached_clusters},
        },
        restores::replaced_data,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::disk_limits::CleanupLevel;
use mainstay_model::{
    Error, ErrorCode, HostId, Result, cluster::Cluster, disk::DiskUseKind, node::Node,
};
use mainstay_rpc::verbs::{DiskStatus, GetNodeUsage, LimitDiskUse, MeasureDiskUse};
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

const MEASURE_TIMEOUT: Duration = Duration::from_secs(20);
/// Fewer bytes are not worth cancelling a query or deleting a replication slot.
const MIN_BYTES_WORTH_FREEING: u64 = 16 << 20;

/// Lists the disks that hold clusters or storages of the project.
pub async fn list_disks(call: Call) -> Result<dto::List<dto::Disk>> {
    let mut items = vec![];
    for usage in disks::list(&call.app).await? {
        let is_own = |tenant: &ProjectOnDisk| tenant.project == call.project.id;
        let Some(tenant) = usage.tenants.into_iter().find(is_own) else { continue };
        let disk = usage.disk;
        let uses = on_disk(&call.app, &disk, &tenant).await?;
        items.push(dto::Disk {
            path: disk.path.display().to_string(),
            total_bytes: disk.total_bytes,
            free_bytes: disk.free_bytes,
            used_percent: used_percent(&disk),
            days_to_full: usage.days_to_full,
            reserve_bytes: disk.reserve_bytes,
            clusters: tenant.clusters.into_iter().map(|(_, name)| name).collect(),
            storages: tenant.storages,
            uses,
        });
    }
    call.query.page(items, |disk| &disk.path)
}

/// Releases the disk space that Mainstay reserves for the case that a disk is full.
pub async fn release_reserve(call: Call) -> Result<dto::ReleasedReserve> {
    call.on("disk", "reserve", "reserve");
    Ok(dto::ReleasedReserve { bytes: disks::release_reserve(&call.app, None).await? })
}

/// Returns the space that the project's clusters use on this disk, largest first, or `None` if its
/// host does not answer.
async fn on_disk(
    app: &App,
    disk: &DiskStatus,
    tenant: &ProjectOnDisk,
) -> Result<Option<Vec<dto::DiskUse>>> {
    let cache = cached_clusters(app).await?;
    let mut nodes: Vec<(&Topology, &Node)> = vec![];
    for (id, _) in &tenant.clusters {
        let Some(topology) = cache.get(id) else { continue };
        nodes.extend(
            topology
                .nodes
                .iter()
                .filter(|node| disk.nodes.contains(&node.id))
                .map(|node| (topology, node)),
        );
    }
    Ok(tokio::time::timeout(MEASURE_TIMEOUT, measure(app, &nodes)).await.ok().and_then(Result::ok))
}

/// Asks the agent what these nodes keep on disk, and adds the command that frees each item, largest
/// first. All data of a fenced node counts as replaced data. All `nodes` must be on one host.
async fn measure(app: &App, nodes: &[(&Topology, &Node)]) -> Result<Vec<dto::DiskUse>> {
    let Some((_, first)) = nodes.first() else { return Ok(vec![]) };
    let ids = nodes.iter().map(|(_, node)| node.id.clone()).collect();
    let verb = MeasureDiskUse { nodes: ids, with_data: true };
    let measured = app.agent.on(first.host.as_ref()).call(&verb).await?;
    let mut disk_uses = vec![];
    for &(topology, node) in nodes {
        let cluster = topology.cluster.name.as_str();
        let row = |kind: DiskUseKind, bytes, command| dto::DiskUse {
            cluster: cluster.into(),
            node: node.name.clone(),
            kind: kind.into(),
            bytes,
            command,
        };
        if node.is_fenced() {
            let usage = app.agent.call(&GetNodeUsage { node: node.id.clone() }).await?;
            disk_uses.push(row(
                DiskUseKind::ReplacedData,
                usage.data_bytes,
                Some(format!("mainstay node remove {cluster} {}", node.name)),
            ));
        }
        let has_slots = app.engine_supports(&topology.cluster.engine, "slots").await?;
        for disk_use in measured.iter().filter(|disk_use| disk_use.node == node.id) {
            let command = match disk_use.kind {
                // These files count as a part of a fenced node's data.
                DiskUseKind::Data
                | DiskUseKind::RedoLog
                | DiskUseKind::EngineFiles
                | DiskUseKind::Log
                | DiskUseKind::TemporaryFiles
                    if node.is_fenced() =>
                {
                    continue;
                }
                DiskUseKind::Data
                | DiskUseKind::RedoLog
                | DiskUseKind::EngineFiles
                | DiskUseKind::ServerLogs
                | DiskUseKind::WorkingFiles => None,
                // The server deletes or reuses all other WAL by itself.
                DiskUseKind::Log if has_slots => delete_slot_command(app, &topology.cluster),
                // A replication user may read any part of the binary log, so none of it can be
                // freed.
                DiskUseKind::Log => (!topology.accounts.has_replication_user())
                    .then(|| format!("mainstay disk free {cluster}")),
                DiskUseKind::WalBuffer => Some(format!("mainstay cluster pitr off {cluster}")),
                DiskUseKind::TemporaryFiles if disk_use.bytes < MIN_BYTES_WORTH_FREEING => None,
                DiskUseKind::TemporaryFiles => {
                    Some(format!("mainstay cluster activity {cluster} --cancel SESSION"))
                }
                DiskUseKind::ReplacedData => {
                    Some(format!("mainstay disk free {cluster} --replaced-data"))
                }
            };
            disk_uses.push(row(disk_use.kind, disk_use.bytes, command));
        }
    }
    disk_uses.sort_by_key(|disk_use| Reverse(disk_use.bytes));
    Ok(disk_uses)
}

/// Returns the command that deletes the slot that holds the most WAL, unless its consumer is
/// connected.
fn delete_slot_command(app: &App, cluster: &Cluster) -> Option<String> {
    let slot = app.slots.get(&cluster.id)?.into_iter().max_by_key(|slot| slot.retained_bytes)?;
    let is_worth_it = !slot.active && slot.retained_bytes? >= MIN_BYTES_WORTH_FREEING;
    is_worth_it.then(|| format!("mainstay cluster slots {} --delete {}", cluster.name, slot.name))
}

/// Deletes the engine's log (WAL or binary log) that nothing needs, on the hosts that are
/// reachable. With `replaced_data`, which needs a confirmation, it also deletes the data that
/// is kept for an undo. Returns how many bytes that has freed.
pub async fn free_disk_space(
    call: Call,
    id: String,
    request: dto::FreeDiskSpace,
) -> Result<dto::FreedDiskSpace> {
    let app = &*call.app;
    let cluster = call.cluster(&id).await?;
    require_managed(&cluster)?;
    if request.replaced_data {
        app::require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
    }
    let topology = topology::load(app, &cluster.id).await?;
    let hosts: BTreeSet<Option<HostId>> =
        topology.nodes.iter().map(|node| node.host.clone()).collect();
    let hosts: Vec<Option<HostId>> =
        hosts.into_iter().filter(|host| !app.agent.is_unreachable(host.as_ref())).collect();
    let before = total_bytes(app, &topology, &hosts).await?;
    let mut failures: Vec<Error> = vec![];
    for host in &hosts {
        let nodes =
            services::hosts::disk_use::wal_consumers_on_host(app, &[&topology], host.as_ref())
                .await?;
        failures.extend(
            app.agent
                .on(host.as_ref())
                .call(&LimitDiskUse { nodes, goal: CleanupLevel::DeleteSpare })
                .await?
                .failures,
        );
    }
    if request.replaced_data {
        for replaced in replaced_data::of_cluster(app, &cluster).await? {
            if !replaced.delete(app).await? {
                let sentence = format!(
                    "an operation is running on cluster {}; try again when it has ended",
                    cluster.name
                );
                return Err(Error::conflict(ErrorCode::OperationInProgress, sentence));
            }
        }
    }
    let freed = before.saturating_sub(total_bytes(app, &topology, &hosts).await?);
    match failures.into_iter().next() {
        Some(e) if freed == 0 => Err(e),
        Some(e) => Err(e.context(format!(
            "{} were freed, but a log stays",
            mainstay_model::amount::approximate_size(freed)
        ))),
        None => Ok(dto::FreedDiskSpace { bytes: freed }),
    }
}

async fn total_bytes(app: &App, topology: &Topology, hosts: &[Option<HostId>]) -> Result<u64> {
    let mut total = 0;
    for host in hosts {
        let nodes = topology
            .nodes
            .iter()
            .filter(|node| node.host == *host)
            .map(|node| node.id.clone())
            .collect();
        let verb = MeasureDiskUse { nodes, with_data: false };
        let measured = app.agent.on(host.as_ref()).call(&verb).await?;
        total += measured.iter().map(|disk_use| disk_use.bytes).sum::<u64>();
    }
    Ok(total)
}
