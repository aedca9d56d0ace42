//! Nodes of a cluster.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, etag, part, still, warned, with_etag},
        on_cluster::{find, host, tag},
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::HeaderMap,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::{
        clusters::start_stop::restart_node,
        hosts::{on_machines::OnMachines, with_machines::WithMachines},
        nodes::{
            add_node, move_node,
            promote::{self, forced},
            remove_node,
            shards::promote::PromoteInShard,
        },
    },
    plan::{
        clusters::resize::in_words,
        nodes::{candidate::DataLoss, leader::spans_hosts},
    },
    requests::{
        clusters::{impact, resize},
        hosts::{destruction, machines},
        nodes::{self, Promotion},
    },
    services::{
        clusters::{running, slots, topology::Topology, unlogged},
        nodes::{destroy, multi_primary},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result, cluster::Cluster, leader::ReplicationMode,
    node::Node,
};

pub(crate) async fn topology(s: &ApiState, cluster: &Cluster) -> Result<Topology> {
    mainstay_control::services::nodes::shards::load(&s.app, &cluster.id).await
}

/// A node whose data can be replaced by a copy: not the primary, unless others accept writes too.
pub(crate) fn replica<'a>(topology: &'a Topology, name: &str) -> Result<&'a Node> {
    let node = nodes::find(topology, name)?;
    match topology.cluster.is_sole_primary(&node.id) {
        true => Err(Error::conflict(
            ErrorCode::IsPrimary,
            format!("{} is the primary; promote another node first", node.name),
        )),
        false => Ok(node),
    }
}

/// ETag of a node: changes with the node, its role and its cluster.
fn node_tag(topology: &Topology, node: &Node) -> String {
    etag(&(&node.id, topology.is_primary(node), tag(&topology.cluster)))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let host = host(&s).await;
    let found = nodes::list(&s.app, &cluster).await?;
    let items: Vec<dto::Node> = found.into_iter().map(|n| views::node(n, &host)).collect();
    Ok(part(&q, items, |n| &n.id)?.into_response())
}

type Named = Path<(String, String)>;

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let topology = topology(&s, &cluster).await?;
    let tag = node_tag(&topology, nodes::find(&topology, &node)?);
    let view = nodes::show(&s.app, &cluster, &node).await?;
    Ok(with_etag(&tag, Json(views::node(view, &host(&s).await))))
}

pub(crate) async fn add(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::AddNode>,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    if let Some(order) = b.machine {
        if b.host.is_some() || b.size.is_some() {
            return Err(Error::invalid(
                "machine",
                "a new machine takes the place of host and size; leave those out",
            )
            .into());
        }
        let (state, sentence, warnings) =
            nodes::plan_on_machine(&s.app, &cluster, b.shard, &super::providers::order(&c, order)?)
                .await?;
        if q.is_true("dry_run") {
            let would = DryRunPlan::of::<OnMachines<add_node::AddNode>>(format!(
                "a node will be added to {}, on a new machine",
                cluster.name
            ));
            return would
                .also(sentence)
                .warning(warnings)
                .locking(cluster.id.as_str())
                .planned(&s)
                .await;
        }
        return accepted(
            &s,
            &nodes::add_on_machine(&s.app, &c.actor, &cluster, &state).await?,
            Some(("node", state.then.node.as_str())),
        )
        .await;
    }
    let size =
        resize::of_new_node(&s.app, &cluster, &super::resize::wish(b.size.unwrap_or_default()))
            .await?;
    if q.is_true("dry_run") {
        let placed =
            nodes::plan_add(&s.app, &cluster, (b.host.as_deref(), b.shard), size.as_ref()).await?;
        let votes =
            mainstay_control::services::hosts::engines::needs_quorum(&s.app, &cluster.engine).await?;
        let kind = if cluster.is_multi_primary() || votes {
            "node that accepts writes"
        } else {
            "replica"
        };
        let shard = nodes::shard_for(&cluster, b.shard)?
            .map(|shard| format!("shard {} of ", shard.number))
            .unwrap_or_default();
        let would = DryRunPlan::of::<add_node::AddNode>(format!(
            "a {kind} will be added to {shard}{}",
            cluster.name
        ));
        let would = size.iter().fold(would, |would, size| {
            would.also(format!(
                "it will have {}, and keep that size if it becomes the primary",
                in_words(&size.plan)
            ))
        });
        let would = if s.app.agent.is_single_host() {
            would
        } else {
            would.also(format!("it will run on host {}", placed.names.join(", ")))
        };
        return would.warning(placed.warnings).locking(cluster.id.as_str()).planned(&s).await;
    }
    let (node, operation) =
        nodes::add_on(&s.app, &c.actor, &cluster, (b.host.as_deref(), b.shard), size).await?;
    accepted(&s, &operation, Some(("node", node.as_str()))).await
}

pub(crate) async fn move_to(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::PlaceNode>,
) -> Answer {
    let (cluster, topology) = seen(&s, &c, &id, &node, &headers).await?;
    let node = nodes::find(&topology, &node)?;
    let to = b.host.as_deref();
    let names = std::slice::from_ref(&node.name);
    if q.is_true("dry_run") {
        let placed = nodes::plan_move(&s.app, &topology, names, to).await?;
        let would = DryRunPlan::of::<move_node::MoveNode>(format!(
            "{} will be replaced by a new node on host {}",
            node.name,
            placed.names.join(", ")
        ));
        let votes =
            mainstay_control::services::hosts::engines::needs_quorum(&s.app, &cluster.engine).await?;
        let would = match topology.is_primary(node) {
            true if cluster.is_multi_primary() || votes => {
                would.also("clients will be sent to the new node; their open connections will be closed")
            }
            true if cluster.is_sharded() => {
                would.also("it is the primary of its shard, so writes there will wait while the new node is promoted")
            }
            true => would
                .also("it is the primary, so connections will wait while the new node is promoted; those that cannot move will be closed"),
            false => would.without(&["check", "promote"]),
        };
        return would.warning(placed.warnings).locking(cluster.id.as_str()).planned(&s).await;
    }
    accepted(&s, &nodes::move_away(&s.app, &c.actor, &cluster, names, to).await?, None).await
}

/// The cluster and its nodes for a request on `node`. Fails if the node has changed since the
/// caller read it.
async fn seen(
    s: &ApiState,
    c: &Caller,
    id: &str,
    node: &str,
    headers: &HeaderMap,
) -> Answer<(Cluster, Topology)> {
    let cluster = find(s, c, id).await?;
    let topology = topology(s, &cluster).await?;
    let tags = [tag(&cluster), node_tag(&topology, nodes::find(&topology, node)?)];
    still(headers, &[&tags[0], &tags[1]])?;
    Ok((cluster, topology))
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::RemoveNode>,
) -> Answer {
    let (cluster, topology) = seen(&s, &c, &id, &node, &headers).await?;
    let leaving = nodes::find(&topology, &node)?;
    let (destroyed, mut warnings) = match b.destroy {
        true => destruction::with_node(&s.app, &c.actor, leaving).await.map(
            |(machines, warnings)| {
                (Some(machines), warnings.into_iter().map(Message::from).collect())
            },
        )?,
        false => (None, machines::left_idle(&s.app, std::slice::from_ref(&leaving.id)).await?),
    };
    warnings.extend(nodes::too_few_copies(&s.app, &leaving.id));
    if q.is_true("dry_run") {
        let node = nodes::removable(&s.app, &topology, &node).await?;
        let left = impact::replicas_without(&topology, &node.id);
        let clients = impact::clients(&s.app, &topology, std::slice::from_ref(&node.id)).await;
        let alone = cluster.shard_of(&node.id).filter(|_| left == 0);
        let alone = alone.map(|shard| {
            format!(
                "shard {} will have no replica, so nothing takes over if its primary fails",
                shard.number
            )
        });
        let only_copy = destroy::coverage(&s.app, &topology, node).await?.risk(&node.name);
        let summary = format!("node {} and its data will be deleted", node.name);
        let would = match &destroyed {
            Some(machines) => destruction::summary(machines).into_iter().fold(
                DryRunPlan::of::<WithMachines<remove_node::RemoveNode>>(summary),
                DryRunPlan::also,
            ),
            None => DryRunPlan::of::<remove_node::RemoveNode>(summary),
        };
        return would
            .warning(
                only_copy.into_iter().chain(alone).map(Message::from).chain(warnings).collect(),
            )
            .number("connections_cut", clients)
            .number("replicas_left", Some(left))
            .number("backups_left", Some(impact::restorable(&s.app, &cluster.id).await?))
            .locking(cluster.id.as_str())
            .planned(&s)
            .await;
    }
    let how = nodes::Removal {
        confirm: b.confirm.as_deref(),
        allow_data_loss: b.allow_data_loss,
        machines: destroyed,
    };
    let operation = nodes::remove_with(&s.app, &c.actor, &cluster, &node, how).await?;
    Ok(warned(accepted(&s, &operation, None).await?, warnings))
}

pub(crate) async fn promote(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
    q: Query,
    headers: HeaderMap,
    Body(b): Body<dto::PromoteNode>,
) -> Answer {
    let (cluster, topology) = seen(&s, &c, &id, &node, &headers).await?;
    if q.is_true("dry_run") {
        running(&cluster)?;
        multi_primary::refuse_promotion(&cluster)?;
        let node = nodes::find(&topology, &node)?;
        if cluster.is_sharded() {
            let would = in_shard(
                node,
                &nodes::promotion(&s.app, &topology, node, b.allow_data_loss).await?,
            );
            return would.locking(cluster.id.as_str()).planned(&s).await;
        }
        let keeps_sessions = nodes::keeps_sessions(&s.app, &cluster).await?;
        let promotion = nodes::promotion(&s.app, &topology, node, b.allow_data_loss).await?;
        let lost_slots = match &promotion {
            Promotion::Planned(_) => slots::lost_by_promotion(&s.app, &topology).await,
            Promotion::Forced(_) | Promotion::Reinstated => {
                slots::lost_by_forced_promotion(&s.app, &topology, &node.id).await?
            }
        };
        let would = match promotion {
            // The old primary becomes a replica.
            Promotion::Planned(lag) => handed_over(&cluster, node, lag, keeps_sessions)
                .number("replicas_left", Some(topology.replicas().count() as u64)),
            Promotion::Forced(loss) => forced(&topology, node, &loss)?
                .number("replicas_left", Some(impact::replicas_without(&topology, &node.id))),
            Promotion::Reinstated => reinstated(&cluster, node),
        };
        let emptied = unlogged::warning(&s.app, &topology).await?;
        let would = would
            .warning(emptied.into_iter().chain(lost_slots).collect())
            .number("connections_cut", impact::sessions(&s.app, &cluster.id, true).await);
        return would.locking(cluster.id.as_str()).planned(&s).await;
    }
    let operation =
        nodes::promote(&s.app, &c.actor, &cluster, &node, b.allow_data_loss, b.confirm.as_deref())
            .await?;
    accepted(&s, &operation, None).await
}

fn in_shard(node: &Node, how: &Promotion) -> DryRunPlan<'static> {
    let would = DryRunPlan::of::<PromoteInShard>(format!(
        "{} will become the primary of its shard, and the old primary a replica",
        node.name
    ))
    .also(
        "if one host has half of the primaries or more after that, Mainstay will spread them again",
    );
    match how {
        Promotion::Planned(_) => would
            .also("writes to the shard will wait until it has caught up, so no data will be lost")
            .number("bytes_lost", Some(0)),
        Promotion::Forced(_) | Promotion::Reinstated => would.warning(vec![
            "writes that only the old primary has will be lost; how many is unknown",
        ]),
    }
}

fn handed_over(
    cluster: &Cluster,
    node: &Node,
    lag: u64,
    keeps_sessions: bool,
) -> DryRunPlan<'static> {
    let summary = format!(
        "{} will become the primary of {}; it is {lag} bytes behind and will catch up first, so no data will be lost",
        node.name, cluster.name
    );
    DryRunPlan::of::<promote::Promote>(summary)
        .also(match keeps_sessions {
            true => {
                "the old primary will become a replica; connections will wait and then continue on the new primary; \
                 those that cannot move will be closed"
            }
            false => "the old primary will become a replica; new connections will wait, and open connections will be closed",
        })
        .number("bytes_lost", Some(0))
}

fn reinstated(cluster: &Cluster, node: &Node) -> DryRunPlan<'static> {
    DryRunPlan::of::<forced::ForcePromote>(format!(
        "{} will be started as the primary of {}, with the data that it has",
        node.name, cluster.name
    ))
    .also("all other nodes will be stopped and fenced, and keep their data")
    .warning(vec![format!("writes that {} lacks will be lost; how many is unknown", node.name)])
}

fn forced(topology: &Topology, node: &Node, loss: &DataLoss) -> Result<DryRunPlan<'static>> {
    let old = &topology.primary()?.name;
    let summary = format!(
        "{} will become the primary of {} without waiting for the old primary",
        node.name, topology.cluster.name
    );
    let is_strict = topology.cluster.setup.replication == Some(ReplicationMode::Strict)
        && spans_hosts(&topology.nodes);
    let waits = (is_strict && !spans_hosts(topology.replicas())).then(|| {
        let sync = ActionKind::UseSyncReplication.on(&topology.cluster.name);
        let warning = format!(
            "replication is strict, so writes will wait for a replica on another host, or for \
             {sync}"
        );
        Message::new(warning, [sync])
    });
    let unseen = loss.seconds.map(|s| s.round() as u64);
    let rewind = ActionKind::Rewind.on(&topology.cluster.name).target(old).short();
    let fenced = format!("{old} will be stopped and fenced; {rewind} makes it a replica");
    Ok(DryRunPlan::of::<forced::ForcePromote>(summary)
        .also(Message::new(fenced, [rewind]))
        .warning(std::iter::once(loss.warning(&node.name).into()).chain(waits).collect())
        // The primary may have taken writes since it was last seen.
        .number("bytes_lost", loss.bytes.filter(|bytes| *bytes > 0))
        .number("seconds_unseen", unseen))
}

pub(crate) async fn reboot(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
    q: Query,
    headers: HeaderMap,
    Body(_): Body<dto::Confirm>,
) -> Answer {
    let (cluster, topology) = seen(&s, &c, &id, &node, &headers).await?;
    if q.is_true("dry_run") {
        running(&cluster)?;
        let node = nodes::find(&topology, &node)?;
        return DryRunPlan::of::<restart_node::RestartNode>(format!("{} will restart", node.name))
            .locking(cluster.id.as_str())
            .planned(&s)
            .await;
    }
    accepted(&s, &nodes::reboot(&s.app, &c.actor, &cluster, &node).await?, None).await
}

pub(crate) async fn metrics(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path((id, node)): Named,
) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let seen = nodes::show(&s.app, &cluster, &node).await?;
    let u = nodes::usage(&s.app, &cluster, &node).await?;
    let metrics = dto::NodeMetrics {
        node: seen.node.name,
        cpu_seconds: u.usage.cpu_seconds,
        memory_bytes: u.usage.memory_bytes,
        open_files: u.usage.open_files,
        data_bytes: u.data_bytes,
        disk_free_bytes: u.disk_free_bytes,
        disk_total_bytes: u.disk_total_bytes,
        connections: seen.observed.connections,
    };
    Ok(Json(metrics).into_response())
}
