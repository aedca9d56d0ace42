//! Cold backups, which read all nodes of a cluster as they were while they were stopped: whether
//! one can be made, and how long the stop takes.

use crate::{
    App,
    plan::backups::damage,
    services::{
        backups::offsite,
        clusters::topology::{self, Topology},
    },
};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, HostId, Result, Time, amount::approximate_size,
    backup::Backup, cluster::Cluster, node::Node,
};
use mainstay_rpc::verbs::{CheckColdBackup, ColdSources, ShardSource};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// The assumptions of the estimate. Nodes stop one after the other, and start together.
const STOP_SECONDS: u64 = 4;
const START_SECONDS: u64 = 10;
const COPIED_BYTES_PER_SECOND: u64 = 100 << 20;

/// Why a group refuses the option `stop_nodes`.
pub const GROUP_REFUSAL: &str =
    "the backups of a group cannot stop nodes; back up that cluster by itself";

/// How a backup reads stopped nodes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ColdCapture {
    /// The data has every write that was acknowledged before this time.
    pub as_of: Time,
    /// Whether local copies are read. Otherwise the nodes stay stopped while they are read.
    pub is_copied: bool,
}

/// The expected stop of a running cluster for a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedStop {
    /// How long clients cannot connect.
    pub seconds: u64,
    /// The same estimate as a sentence for users, with the size of the data.
    pub sentence: String,
}

/// Whether the cluster's engine has data that only a cold backup contains.
pub(crate) async fn is_supported(app: &App, cluster: &Cluster) -> Result<bool> {
    app.engine_supports(&cluster.engine, "stopped_backups").await
}

/// An error unless the option `stop_nodes` applies to the cluster.
pub(crate) async fn require_support(app: &App, cluster: &Cluster) -> Result<()> {
    if is_supported(app, cluster).await? {
        return Ok(());
    }
    let sentence = format!(
        "the backups of {} have all data without a stop of its nodes; leave this option out",
        cluster.name
    );
    Err(Error::invalid("stop_nodes", sentence))
}

/// Fails unless every node can be read and, if `is_copied`, has space for a local copy of its data.
/// Returns the data size of the fullest host in bytes.
pub(crate) async fn validate_and_measure(
    app: &App,
    topology: &Topology,
    is_copied: bool,
) -> Result<u64> {
    let mut by_host: HashMap<Option<HostId>, u64> = HashMap::new();
    for node in &topology.nodes {
        if node.phase.is_some() {
            let repair = ActionKind::RepairCluster.on(&topology.cluster.name);
            let sentence = format!(
                "this backup needs the data of all nodes, but {} is not a full member; see \
                 {repair}",
                node.name
            );
            return Err(Error::conflict(ErrorCode::NoData, sentence).with_action(repair));
        }
        // A host needs space for the copies of all its nodes, so each check includes the earlier
        // ones.
        let bytes = by_host.entry(node.host.clone()).or_default();
        let verb =
            CheckColdBackup { plan: topology.plan(node)?, copy_after: is_copied.then_some(*bytes) };
        *bytes += app.agent.call(&verb).await?;
    }
    Ok(by_host.into_values().max().unwrap_or(0))
}

/// Estimates the stop. An error if the backup could not be made now.
pub async fn expected_stop(app: &App, cluster: &ClusterId) -> Result<ExpectedStop> {
    let topology = topology::load(app, cluster).await?;
    let is_copied = true;
    let bytes = validate_and_measure(app, &topology, is_copied).await?;
    let stopping = STOP_SECONDS * topology.nodes.len() as u64;
    let seconds = stopping + bytes.div_ceil(COPIED_BYTES_PER_SECOND) + START_SECONDS;
    let sentence = format!(
        "all nodes of {} stop for about {seconds} seconds, to copy up to {} on each host; clients \
         are disconnected",
        topology.cluster.name,
        approximate_size(bytes)
    );
    Ok(ExpectedStop { seconds, sentence })
}

/// Returns a warning about the tables or queues that are empty after a restore of the backup.
pub(crate) async fn data_loss_warning(app: &App, backup: &Backup) -> Result<Option<String>> {
    let inventory = offsite::load_inventory(&mut *app.store.read().await?, &backup.cluster).await?;
    let tables = backup.metadata.as_ref().and_then(damage::describe_restore_losses);
    Ok(tables.or_else(|| inventory.missing_messages_warning(backup)))
}

/// Returns the nodes for the agent to read, numbered from 1 with the primary first.
pub(crate) fn build_sources(topology: &Topology, cold: ColdCapture) -> Result<ColdSources> {
    let source = |(node, number): (&Node, u32)| {
        Ok(ShardSource { number, plan: topology.plan(node)?, host: node.host.clone() })
    };
    let nodes = topology.primary_first().zip(1..).map(source).collect::<Result<_>>()?;
    Ok(ColdSources { nodes, as_of: cold.as_of, is_copied: cold.is_copied })
}
