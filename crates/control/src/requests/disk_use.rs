//! Shows and frees what clusters keep on their disks besides their databases.

use crate::{
    App, app,
    plan::disk::Tenant,
    state::{
        self,
        clusters::managed,
        replaced_data,
        topology::{Topology, census},
    },
};
use mainstay_drivers::disk_limits::LimitGoal;
use mainstay_model::{Error, ErrorCode, HostId, Result, cluster::Cluster, disk::DiskUseKind, node::Node};
use mainstay_rpc::verbs::{Disk, LimitDiskUse, MeasureDiskUse, NodeDiskUse};
use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

const MEASURE_TIMEOUT: Duration = Duration::from_secs(20);

pub struct DiskUse {
    pub cluster: String,
    pub node: String,
    pub kind: DiskUseKind,
    pub bytes: u64,
}

/// What the project's clusters have on this disk, largest first. `None` if its host does not tell.
pub async fn on_disk(app: &App, disk: &Disk, tenant: &Tenant) -> Result<Option<Vec<DiskUse>>> {
    let census = census(app).await?;
    let mut nodes: Vec<(&String, &Node)> = vec![];
    for (id, name) in &tenant.clusters {
        let Some(topology) = census.get(id) else { continue };
        nodes.extend(topology.nodes.iter().filter(|node| disk.nodes.contains(&node.id)).map(|node| (name, node)));
    }
    let Some((_, first)) = nodes.first() else { return Ok(Some(vec![])) };
    let verb = MeasureDiskUse { nodes: nodes.iter().map(|(_, node)| node.id.clone()).collect() };
    let Ok(Ok(measured)) = tokio::time::timeout(MEASURE_TIMEOUT, app.agent.on(first.host.as_ref()).look(&verb)).await else {
        return Ok(None);
    };
    let named = |found: NodeDiskUse| {
        let (cluster, node) = nodes.iter().find(|(_, node)| node.id == found.node)?;
        Some(DiskUse { cluster: String::clone(cluster), node: node.name.clone(), kind: found.kind, bytes: found.bytes })
    };
    let mut all: Vec<DiskUse> = measured.into_iter().filter_map(named).collect();
    all.sort_by_key(|found| Reverse(found.bytes));
    Ok(Some(all))
}

/// Deletes the log that nothing needs, and if asked for all replaced data. Returns how many bytes that has freed.
pub async fn free(app: &App, cluster: &Cluster, with_replaced_data: bool, confirm: Option<&str>) -> Result<u64> {
    managed(cluster)?;
    if with_replaced_data {
        app::confirmed(confirm, cluster.name.as_str())?;
    }
    let topology = Topology::load(app, &cluster.id).await?;
    let hosts: BTreeSet<Option<HostId>> = topology.nodes.iter().map(|node| node.host.clone()).collect();
    let hosts: Vec<Option<HostId>> = hosts.into_iter().filter(|host| !app.agent.is_silent(host.as_ref())).collect();
    let before = total_bytes(app, &topology, &hosts).await?;
    let mut failures: Vec<Error> = vec![];
    for host in &hosts {
        let nodes = state::disk_use::readers(app, &[&topology], host.as_ref()).await?;
        failures.extend(app.agent.on(host.as_ref()).look(&LimitDiskUse { nodes, goal: LimitGoal::DeleteSpare }).await?.failures);
    }
    if with_replaced_data {
        for replaced in replaced_data::of_cluster(app, cluster).await? {
            if !replaced.delete(app).await? {
                let sentence = format!("an operation is running on cluster {}; try again when it has ended", cluster.name);
                return Err(Error::conflict(ErrorCode::OperationInProgress, sentence));
            }
        }
    }
    let freed = before.saturating_sub(total_bytes(app, &topology, &hosts).await?);
    match failures.into_iter().next() {
        Some(e) => Err(e.context(format!("{} were freed, but a log stays", mainstay_model::amount::about(freed)))),
        None => Ok(freed),
    }
}

async fn total_bytes(app: &App, topology: &Topology, hosts: &[Option<HostId>]) -> Result<u64> {
    let mut total = 0;
    for host in hosts {
        let nodes = topology.nodes.iter().filter(|node| node.host == *host).map(|node| node.id.clone()).collect();
        let measured = app.agent.on(host.as_ref()).look(&MeasureDiskUse { nodes }).await?;
        total += measured.iter().map(|found| found.bytes).sum::<u64>();
    }
    Ok(total)
}
