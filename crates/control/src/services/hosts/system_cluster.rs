//! The record of the *system cluster*, which holds Mainstay's own database while the control plane
//! is highly available.
//!
//! Every step of an operation is first written to that database. So nothing may pause the cluster's
//! failover or its endpoint while it is in use: the write that ends the pause could not be made.

use crate::{App, plan::clusters::topology::Topology};
use mainstay_model::{
    ActionKind, ClusterId, Error, ErrorCode, HostId, NodeId, OperationId, OptionalExtension,
    Result,
    cluster::{Cluster, DesiredState},
    node::{Node, NodeStatus},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use sqlx::AnyConnection;

const KEY: &str = "system_cluster";
/// Why high availability was last not turned on or off.
const FAILURE_KEY: &str = "system_cluster/failure";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    /// The cluster is created. The database is still in its file.
    Preparing,
    InUse,
    /// The database is in the cluster, and is to move back to a file.
    Leaving,
    /// The database is in a file, and the cluster is deleted.
    CleaningUp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SystemCluster {
    pub cluster: ClusterId,
    pub phase: Phase,
    /// The host that has the storage `local`, and gets the file back.
    pub home: HostId,
    /// The operation that creates the cluster.
    pub creation: OperationId,
}

impl SystemCluster {
    pub fn has_database(&self) -> bool {
        matches!(self.phase, Phase::InUse | Phase::Leaving)
    }

    pub async fn save(&self, tx: &mut Tx) -> Result<()> {
        store::kv::put_json(tx, KEY, self).await
    }
}

pub(crate) async fn read(conn: &mut AnyConnection) -> Result<Option<SystemCluster>> {
    store::kv::get_json(conn, KEY).await
}

pub(crate) async fn load(app: &App) -> Result<Option<SystemCluster>> {
    read(&mut *app.store.read().await?).await
}

pub(crate) async fn forget(tx: &mut Tx) -> Result<()> {
    store::kv::delete(tx, KEY).await
}

pub(crate) async fn failure(app: &App) -> Result<Option<String>> {
    app.stored_value(FAILURE_KEY).await
}

pub(crate) async fn set_failure(tx: &mut Tx, failure: Option<&str>) -> Result<()> {
    match failure {
        Some(text) => store::kv::put(tx, FAILURE_KEY, text).await,
        None => store::kv::delete(tx, FAILURE_KEY).await,
    }
}

/// Records that the database is not in the cluster, which is deleted then, and that no host is a
/// standby. It does nothing without a system cluster.
pub(crate) async fn give_up(tx: &mut Tx) -> Result<()> {
    let Some(record) = read(tx).await? else { return Ok(()) };
    if let Some(mut cluster) = store::clusters::get(tx, &record.cluster).await.optional()? {
        cluster.desired_state = DesiredState::Deleted;
        store::clusters::update(tx, &cluster).await?;
    }
    for mut host in store::hosts::all(tx).await?.into_iter().filter(|host| host.standby) {
        host.standby = false;
        store::hosts::put(tx, &host).await?;
    }
    SystemCluster { phase: Phase::CleaningUp, ..record }.save(tx).await
}

/// Fails if the cluster holds Mainstay's own database now.
pub(crate) async fn require_unused(app: &App, cluster: &Cluster) -> Result<()> {
    if cluster.is_system() && load(app).await?.is_some_and(|record| record.has_database()) {
        let off = ActionKind::TurnHighAvailabilityOff.action();
        let why = format!(
            "Mainstay's own database needs its cluster as it is; drain a host to move its copy, or \
             run {off}"
        );
        return Err(Error::conflict(ErrorCode::SystemCluster, why).with_action(off));
    }
    Ok(())
}

/// Fails unless all copies are in service, and none of them is on one of these hosts.
pub(crate) fn require_can_move(topology: &Topology, to: &[Option<HostId>]) -> Result<()> {
    if topology.nodes.iter().any(|node| node.phase.is_some()) {
        let show = ActionKind::ShowHighAvailability.action();
        let why = format!("a copy of Mainstay's database is not rebuilt yet; see {show}");
        return Err(Error::conflict(ErrorCode::SystemCluster, why).with_action(show));
    }
    if topology.nodes.iter().any(|node| to.contains(&node.host)) {
        let add = ActionKind::AddHost.action();
        let off = ActionKind::TurnHighAvailabilityOff.action();
        let why = format!(
            "each copy of Mainstay's database needs a host of its own; add one with {add}, or run \
             {off}"
        );
        return Err(Error::conflict(ErrorCode::SystemCluster, why).with_actions([add, off]));
    }
    Ok(())
}

/// Marks a replica as fenced, so that the primary stops counting on it.
pub(crate) async fn mark_fenced(app: &App, id: &NodeId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    let node = store::nodes::get(&mut tx, id).await?;
    if store::clusters::get(&mut tx, &node.cluster).await?.is_sole_primary(id) {
        return Ok(());
    }
    store::nodes::update(&mut tx, &Node { phase: Some(NodeStatus::Fenced), ..node }).await?;
    store::commit(tx).await
}
