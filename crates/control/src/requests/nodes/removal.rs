//! Deletes a node and its data, and on request the machine that was rented for it.

use super::{
    lookup::{find, unchanged_node},
    too_few_copies_warning,
};
use crate::{
    Actor, App, app,
    ops::{
        hosts::with_machines::{self, Machines, WithMachines},
        nodes::remove_node::{self, RemoveNode},
    },
    requests::{
        call::{Call, Plan, Preview},
        clusters::impact,
        hosts::{destruction, machines::idle_warnings},
        submit::submit_and_redirect,
    },
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            require_not_deleted, require_running,
            topology::Topology,
        },
        nodes::{destroy, multi_primary, replication, shards},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, Result, cluster::Cluster, node::Node,
};

pub async fn remove_node(
    call: Call,
    id: String,
    node: String,
    request: dto::RemoveNode,
) -> Result<Plan> {
    let app = &call.app;
    let (cluster, topology, node) = unchanged_node(&call, &id, &node).await?;
    let (machines, mut warnings) = if request.destroy {
        let (machines, warnings) = destruction::plan_with_node(app, &call.actor, &node).await?;
        (Some(machines), warnings.into_iter().map(Message::from).collect())
    } else {
        (None, idle_warnings(app, std::slice::from_ref(&node.id)).await?)
    };
    warnings.extend(too_few_copies_warning(app, &node.id));
    let preview = call.preview(preview_removal(app, &topology, &node, machines.as_ref())).await?;
    let plan = Plan::start(preview, async move {
        let removal = Removal {
            confirm: request.confirm.as_deref(),
            allow_data_loss: request.allow_data_loss,
            machines,
        };
        remove_with(&call.app, &call.actor, &cluster, node.id.as_str(), removal).await
    });
    Ok(plan.warn(warnings))
}

async fn preview_removal(
    app: &App,
    topology: &Topology,
    node: &Node,
    machines: Option<&Machines>,
) -> Result<Preview> {
    let cluster = &topology.cluster;
    find_removable(app, topology, node.id.as_str()).await?;
    let replicas_left = impact::replicas_without(topology, &node.id);
    let clients =
        impact::count_node_connections(app, topology, std::slice::from_ref(&node.id)).await;
    let shard_warning = cluster.shard_of(&node.id).filter(|_| replicas_left == 0).map(|shard| {
        format!(
            "shard {} will have no replica, so nothing takes over if its primary fails",
            shard.number
        )
    });
    let data_loss_warning = destroy::coverage(app, topology, node).await?.risk(&node.name);
    let backups_left = impact::count_restorable_backups(app, &cluster.id).await?;
    let summary = format!("node {} and its data will be deleted", node.name);
    let preview = match machines {
        Some(machines) => Preview::of::<WithMachines<RemoveNode>>(summary)
            .also_all(destruction::summary(machines)),
        None => Preview::of::<RemoveNode>(summary),
    };
    Ok(preview
        .warn(data_loss_warning)
        .warn(shard_warning)
        .number("connections_cut", clients)
        .number("replicas_left", Some(replicas_left))
        .number("backups_left", Some(backups_left))
        .locking(cluster.id.as_str()))
}

/// Finds the node, and fails unless the cluster can do without it. A cluster with several primaries
/// need not run, as one node may have to go before the others can start.
async fn find_removable<'a>(app: &App, topology: &'a Topology, node: &str) -> Result<&'a Node> {
    let cluster = &topology.cluster;
    match cluster.is_multi_primary() {
        true => require_not_deleted(cluster)?,
        false => require_running(cluster)?,
    }
    let node = find(topology, node)?;
    if cluster.is_multi_primary() {
        multi_primary::require_can_leave(app, topology, node).await?;
    } else if cluster.shard_of(&node.id).is_some_and(|shard| shard.nodes.len() == 1) {
        let change = ActionKind::ChangeShards.on(&cluster.name).with_args("--set NUMBER");
        let why =
            format!("{} is the only node of its shard; remove shards with {change}", node.name);
        return Err(Error::conflict(ErrorCode::IsPrimary, why).with_action(change));
    } else if topology.nodes.len() == 1 {
        let delete = ActionKind::DeleteCluster.on(&cluster.name);
        let why = format!("{} is the cluster's only node; to remove it, run {delete}", node.name);
        return Err(Error::conflict(ErrorCode::IsPrimary, why).with_action(delete));
    } else if topology.is_primary(node) {
        return Err(Error::conflict(
            ErrorCode::IsPrimary,
            format!("{} is the primary; promote another node first", node.name),
        ));
    }
    replication::require_strict_mode_survives(topology, node)?;
    Ok(node)
}

/// How a node is removed.
#[derive(Default)]
pub struct Removal<'a> {
    pub confirm: Option<&'a str>,
    /// Whether it is removed although it may have writes that no other node has.
    pub allow_data_loss: bool,
    /// Its machine is destroyed afterwards, as planned.
    pub machines: Option<Machines>,
}

pub async fn remove(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    node: &str,
    confirm: Option<&str>,
) -> Result<OperationId> {
    remove_with(app, by, cluster, node, Removal { confirm, ..Removal::default() }).await
}

pub async fn remove_with(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    node: &str,
    removal: Removal<'_>,
) -> Result<OperationId> {
    let topology = shards::load(app, &cluster.id).await?;
    let node = find_removable(app, &topology, node).await?;
    app::require_confirmation(removal.confirm, &node.name)?;
    let peer = topology.peer(node)?;
    let accepts_loss = removal.allow_data_loss;
    if !accepts_loss {
        let option = ActionKind::OptionRemoveWithDataLoss.target(&node.name);
        let checked = data_loss::check(app, cluster, Disruption::Stop, Scope::Node(&node.id)).await;
        checked.map_err(|e| data_loss::with_advice(e, option))?;
    }
    let state = remove_node::State {
        cluster: cluster.id.clone(),
        node: node.id.clone(),
        peer,
        ends_read_only: false,
        accepts_loss,
    };
    let new_target = multi_primary::successor_before_removal(app, &topology, &node.id);
    let Some(machines) = removal.machines else {
        return submit_and_redirect::<RemoveNode>(app, by, cluster, &state, new_target).await;
    };
    let state = with_machines::State { first: state, machines };
    submit_and_redirect::<WithMachines<RemoveNode>>(app, by, cluster, &state, new_target).await
}
