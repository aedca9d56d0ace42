//! Promotes a node to primary: without data loss if possible, and otherwise by force.

use super::lookup::{find, unchanged_node};
use crate::{
    Actor, App, app,
    ops::nodes::{
        promote::{self, forced},
        shards::promote as in_shard,
    },
    plan::nodes::{
        candidate::{self, DataLoss},
        leader::spans_hosts,
    },
    requests::{
        call::{Call, Plan, Preview},
        clusters::impact,
        submit::submit,
    },
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            preconditions, require_running, slots,
            topology::Topology,
            unlogged,
        },
        hosts::engines,
        nodes::{multi_primary, shards},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, OperationId, Result, cluster::Cluster,
    leader::ReplicationMode, node::Node,
};

pub async fn promote_node(
    call: Call,
    id: String,
    node: String,
    request: dto::PromoteNode,
) -> Result<Plan> {
    let dto::PromoteNode { confirm, allow_data_loss } = request;
    let (cluster, topology, node) = unchanged_node(&call, &id, &node).await?;
    let preview =
        call.preview(preview_promotion(&call.app, &topology, &node, allow_data_loss)).await?;
    Ok(Plan::start(preview.locking(cluster.id.as_str()), async move {
        let confirm = confirm.as_deref();
        promote(&call.app, &call.actor, &cluster, node.id.as_str(), allow_data_loss, confirm).await
    }))
}

#[derive(Debug, Clone, PartialEq)]
pub enum Promotion {
    /// Without data loss; the node is this many bytes behind now.
    Planned(u64),
    /// Without waiting for the primary; the data that only the primary has may be lost.
    Forced(DataLoss),
    /// The node is started with the data that it has, and all others are fenced.
    Reinstated,
}

/// Decides how the node would be promoted. Without `allow_data_loss`, only a planned promotion is
/// possible. With it, a node that may be reinstated is; otherwise the promotion is forced only if
/// the planned one is refused because data could be lost.
pub async fn choose_promotion(
    app: &App,
    topology: &Topology,
    node: &Node,
    allow_data_loss: bool,
) -> Result<Promotion> {
    multi_primary::require_single_primary(&topology.cluster)?;
    if topology.cluster.is_sharded() {
        return match in_shard::check(app, topology, &node.id, false) {
            _ if topology.is_primary(node) => Err(already_primary_error(node)),
            Err(e) if allow_data_loss && candidate::is_about_loss(&e) => {
                in_shard::check(app, topology, &node.id, true)
                    .map(|_| Promotion::Forced(DataLoss::default()))
            }
            planned => planned.map(Promotion::Planned),
        };
    }
    let planned = promote::may_promote(app, topology, &node.id).await;
    if allow_data_loss && forced::may_reinstate(app, topology, node) {
        return Ok(Promotion::Reinstated);
    }
    preconditions::require_not_interrupted(&topology.cluster)?;
    if topology.is_primary(node) {
        return Err(already_primary_error(node));
    }
    match planned {
        Ok(lag) => Ok(Promotion::Planned(lag)),
        Err(e) if allow_data_loss && candidate::is_about_loss(&e) => {
            forced::may_force(app, topology, &node.id).await.map(Promotion::Forced)
        }
        Err(e) => Err(e),
    }
}

/// Starts the promotion that [`choose_promotion`] decides on. `confirm` is the name of the node.
pub async fn promote(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    node: &str,
    allow_data_loss: bool,
    confirm: Option<&str>,
) -> Result<OperationId> {
    require_running(cluster)?;
    multi_primary::require_single_primary(cluster)?;
    let topology = shards::load(app, &cluster.id).await?;
    let node = find(&topology, node)?;
    let how = choose_promotion(app, &topology, node, allow_data_loss).await?;
    app::require_confirmation(confirm, &node.name)?;
    if cluster.is_sharded() {
        let state = in_shard::State {
            cluster: cluster.id.clone(),
            node: node.id.clone(),
            force: matches!(how, Promotion::Forced(_)),
        };
        return submit::<in_shard::PromoteInShard>(app, by, cluster, &state).await;
    }
    let old = &topology.primary()?.id;
    let state = forced::State::new(&cluster.id, &node.id, old);
    match how {
        Promotion::Planned(_) => {
            if !allow_data_loss {
                let option = ActionKind::OptionPromoteWithDataLoss.target(&node.name);
                let checked =
                    data_loss::check(app, cluster, Disruption::Promotion, Scope::Cluster).await;
                checked.map_err(|e| data_loss::with_advice(e, option))?;
            }
            let state = promote::State {
                allows_data_loss: allow_data_loss,
                ..promote::State::new(&cluster.id, &node.id, old)
            };
            submit::<promote::Promote>(app, by, cluster, &state).await
        }
        Promotion::Forced(expected) => {
            submit::<forced::ForcePromote>(app, by, cluster, &forced::State { expected, ..state })
                .await
        }
        Promotion::Reinstated => {
            submit::<forced::ForcePromote>(
                app,
                by,
                cluster,
                &forced::State { reinstates: true, ..state },
            )
            .await
        }
    }
}

fn already_primary_error(node: &Node) -> Error {
    Error::conflict(ErrorCode::IsPrimary, format!("{} is already the primary", node.name))
}

/// Describes the kind of promotion that is possible.
async fn preview_promotion(
    app: &App,
    topology: &Topology,
    node: &Node,
    allow_data_loss: bool,
) -> Result<Preview> {
    let cluster = &topology.cluster;
    require_running(cluster)?;
    let promotion = choose_promotion(app, topology, node, allow_data_loss).await?;
    if cluster.is_sharded() {
        return Ok(preview_shard_promotion(node, &promotion));
    }
    let engine = engines::get(app, &cluster.engine).await?;
    let keeps_sessions = engine.capabilities.iter().any(|name| name == "sessions");
    let lost_slots = match &promotion {
        Promotion::Planned(_) => slots::promotion_warning(app, topology).await,
        Promotion::Forced(_) | Promotion::Reinstated => {
            slots::forced_promotion_warning(app, topology, &node.id).await?
        }
    };
    let preview = match promotion {
        // The old primary becomes a replica.
        Promotion::Planned(lag) => preview_switchover(cluster, node, lag, keeps_sessions)
            .number("replicas_left", Some(topology.replicas().count() as u64)),
        Promotion::Forced(loss) => preview_forced_promotion(topology, node, &loss)?
            .number("replicas_left", Some(impact::replicas_without(topology, &node.id))),
        Promotion::Reinstated => preview_reinstatement(cluster, node),
    };
    let mut volatile_warning = unlogged::warning(app, topology).await?;
    if volatile_warning.is_none() && allow_data_loss {
        let checked =
            data_loss::check_volatile(app, cluster, Disruption::Promotion, Scope::Cluster);
        volatile_warning = checked.await.err().map(|loss| loss.message);
    }
    let writers_only = true;
    let clients = impact::count_endpoint_sessions(app, &cluster.id, writers_only).await;
    Ok(preview.warn(volatile_warning).warn(lost_slots).number("connections_cut", clients))
}

fn preview_shard_promotion(node: &Node, promotion: &Promotion) -> Preview {
    let preview = Preview::of::<in_shard::PromoteInShard>(format!(
        "{} will become the primary of its shard, and the old primary a replica",
        node.name
    ))
    .also(
        "if one host has half of the primaries or more after that, Mainstay will spread them again",
    );
    match promotion {
        Promotion::Planned(_) => preview
            .also("writes to the shard will wait until it has caught up, so no data will be lost")
            .number("bytes_lost", Some(0)),
        Promotion::Forced(_) | Promotion::Reinstated => {
            preview.warn(["writes that only the old primary has will be lost; how many is unknown"])
        }
    }
}

/// Describes a promotion without data loss. `lag` is how many bytes the node is behind.
fn preview_switchover(cluster: &Cluster, node: &Node, lag: u64, keeps_sessions: bool) -> Preview {
    let summary = format!(
        "{} will become the primary of {}; it is {lag} bytes behind and will catch up first, so no replicated write will be lost",
        node.name, cluster.name
    );
    Preview::of::<promote::Promote>(summary)
        .also(match keeps_sessions {
            true => {
                "the old primary will become a replica; connections will wait and then continue on the new primary; \
                 those that cannot move will be closed"
            }
            false => "the old primary will become a replica; new connections will wait, and open connections will be closed",
        })
        .number("bytes_lost", Some(0))
}

/// Describes the start of a node as the primary with the data that it has, while all others are fenced.
fn preview_reinstatement(cluster: &Cluster, node: &Node) -> Preview {
    Preview::of::<forced::ForcePromote>(format!(
        "{} will be started as the primary of {}, with the data that it has",
        node.name, cluster.name
    ))
    .also("all other nodes will be stopped and fenced, and keep their data")
    .warn([format!("writes that {} lacks will be lost; how many is unknown", node.name)])
}

/// Describes a promotion that does not wait for the old primary, and may lose its last writes.
fn preview_forced_promotion(topology: &Topology, node: &Node, loss: &DataLoss) -> Result<Preview> {
    let old = &topology.primary()?.name;
    let summary = format!(
        "{} will become the primary of {} without waiting for the old primary",
        node.name, topology.cluster.name
    );
    let is_strict = topology.cluster.setup.replication == Some(ReplicationMode::Strict)
        && spans_hosts(&topology.nodes);
    let strict_warning = (is_strict && !spans_hosts(topology.replicas())).then(|| {
        let sync = ActionKind::UseSyncReplication.on(&topology.cluster.name);
        let warning = format!(
            "replication is strict, so writes will wait for a replica on another host, or for \
             {sync}"
        );
        Message::new(warning, [sync])
    });
    let seconds_unseen = loss.seconds.map(|seconds| seconds.round() as u64);
    let rewind = ActionKind::Rewind.on(&topology.cluster.name).target(old).short();
    let fenced = format!("{old} will be stopped and fenced; {rewind} makes it a replica");
    Ok(Preview::of::<forced::ForcePromote>(summary)
        .also(Message::new(fenced, [rewind]))
        .warn([loss.warning(&node.name)])
        .warn(strict_warning)
        // The primary may have taken writes since it was last seen.
        .number("bytes_lost", loss.bytes.filter(|bytes| *bytes > 0))
        .number("seconds_unseen", seconds_unseen))
}
