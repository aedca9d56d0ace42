//! Moves nodes: each is replaced by a new one on another host.

use super::{
    addition::require_replication,
    lookup::{find, unchanged_node},
};
use crate::{
    Actor, App,
    ops::nodes::move_node,
    plan::hosts::placement::Placement,
    requests::{
        call::{Call, Plan, Preview},
        submit::submit,
    },
    services::{
        clusters::{
            require_running,
            topology::{self, Topology},
        },
        hosts::{engines, placement, system_cluster},
        nodes::multi_primary,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{Error, ErrorCode, NodeId, OperationId, Result, cluster::Cluster, node::Node};

pub async fn move_node(
    call: Call,
    id: String,
    node: String,
    request: dto::PlaceNode,
) -> Result<Plan> {
    let (cluster, topology, node) = unchanged_node(&call, &id, &node).await?;
    let to = request.host;
    let preview = call.preview(preview_move(&call.app, &topology, &node, to.as_deref())).await?;
    Ok(Plan::start(preview, async move {
        move_away(&call.app, &call.actor, &cluster, &[node.name], to.as_deref()).await
    }))
}

async fn preview_move(
    app: &App,
    topology: &Topology,
    node: &Node,
    to: Option<&str>,
) -> Result<Preview> {
    let cluster = &topology.cluster;
    let placed = plan_move(app, topology, std::slice::from_ref(&node.name), to).await?;
    let summary =
        format!("{} will be replaced by a new node on host {}", node.name, placed.names.join(", "));
    let preview = Preview::of::<move_node::MoveNode>(summary)
        .warn(placed.warnings)
        .locking(cluster.id.as_str());
    if !topology.is_primary(node) {
        return Ok(preview.hiding(&["check", "promote"]));
    }
    let has_several_writers =
        cluster.is_multi_primary() || engines::needs_quorum(app, &cluster.engine).await?;
    let effect = if has_several_writers {
        "clients will be sent to the new node; their open connections will be closed"
    } else if cluster.is_sharded() {
        "it is the primary of its shard, so writes there will wait while the new node is promoted"
    } else {
        "it is the primary, so connections will wait while the new node is promoted; those that cannot move will be closed"
    };
    Ok(preview.also(effect))
}

/// Returns where these nodes, which are on one host, would go. `to` names the host, if a user chose
/// it.
async fn plan_move(
    app: &App,
    topology: &Topology,
    nodes: &[String],
    to: Option<&str>,
) -> Result<Placement> {
    let cluster = &topology.cluster;
    require_running(cluster)?;
    require_replication(app, cluster).await?;
    if engines::needs_single_host(app, cluster).await? {
        let why = format!(
            "the nodes of {} must be on one host; restore a backup to a new cluster instead",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::MultiPrimary, why));
    }
    for node in nodes {
        multi_primary::require_can_move(app, topology, find(topology, node)?).await?;
    }
    let named = Vec::from_iter(to.map(String::from));
    let mut all = Placement { hosts: vec![], names: vec![], warnings: vec![] };
    // `choose` places nodes for the shard of the one node that it is told about. So in a sharded
    // cluster, each node is placed by a call of its own.
    for batch in nodes.chunks(if cluster.is_sharded() { 1 } else { nodes.len().max(1) }) {
        let placed =
            placement::choose(app, cluster, batch.len(), &named, Some(find(topology, &batch[0])?))
                .await?;
        all.hosts.extend(placed.hosts);
        all.names.extend(placed.names);
        all.warnings.extend(placed.warnings);
    }
    if cluster.is_system() {
        system_cluster::require_can_move(topology, &all.hosts)?;
    }
    Ok(all)
}

/// Starts the operation that replaces each of these nodes by a new one on another host.
pub async fn move_away(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    nodes: &[String],
    to: Option<&str>,
) -> Result<OperationId> {
    let topology = topology::load(app, &cluster.id).await?;
    let to_move = |(name, to): (&String, _)| {
        Ok(move_node::Move { old: find(&topology, name)?.id.clone(), new: NodeId::new(), to })
    };
    let is_replica =
        |name: &String| find(&topology, name).is_ok_and(|node| !topology.is_primary(node));
    let state = move_node::State {
        cluster: cluster.id.clone(),
        moves: nodes
            .iter()
            .zip(plan_move(app, &topology, nodes, to).await?.hosts)
            .map(to_move)
            .collect::<Result<_>>()?,
        primary: topology.primary()?.id.clone(),
        mode: cluster.mode,
        had_read_only: cluster.read_only.is_some(),
        default_port: engines::get(app, &cluster.engine).await?.default_port,
        allows_data_loss: by.allows_data_loss,
        moves_only_replicas: cluster.is_system() || nodes.iter().all(is_replica),
    };
    state.guard_data(app, cluster).await?;
    submit::<move_node::MoveNode>(app, by, cluster, &state).await
}
