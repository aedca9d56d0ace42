//! The handlers for nodes of a cluster.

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
        clusters::resize::describe_size,
        nodes::{candidate::DataLoss, leader::spans_hosts},
    },
    requests::{
        clusters::{impact, resize},
        hosts::{destruction, machines},
        nodes::{self, Promotion},
    },
    services::{
        clusters::{
            data_loss::{self, Disruption, Scope},
            require_running, slots,
            topology::Topology,
            unlogged,
        },
        nodes::{destroy, multi_primary},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result, cluster::Cluster, leader::ReplicationMode,
    node::Node,
};

pub(crate) async fn topology(shared: &ApiState, cluster: &Cluster) -> Result<Topology> {
    mainstay_control::services::nodes::shards::load(&shared.app, &cluster.id).await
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
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let host = host(&shared).await;
    let node_views = nodes::list(&shared.app, &cluster).await?;
    let items: Vec<dto::Node> =
        node_views.into_iter().map(|node| views::node(node, &host)).collect();
    Ok(part(&query, items, |node| &node.id)?.into_response())
}

/// The cluster and the node in the path.
type Named = Path<(String, String)>;

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let topology = topology(&shared, &cluster).await?;
    let tag = node_tag(&topology, nodes::find(&topology, &node)?);
    let view = nodes::show(&shared.app, &cluster, &node).await?;
    Ok(with_etag(&tag, Json(views::node(view, &host(&shared).await))))
}

/// Adds a node, either on a machine that is rented for it (`body.machine`) or on an existing host.
pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::AddNode>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&cluster)])?;
    if let Some(order) = body.machine {
        if body.host.is_some() || body.size.is_some() {
            return Err(Error::invalid(
                "machine",
                "a new machine takes the place of host and size; leave those out",
            )
            .into());
        }
        let (state, sentence, warnings) = nodes::plan_on_machine(
            &shared.app,
            &cluster,
            body.shard,
            &super::providers::order(&caller, order)?,
        )
        .await?;
        if query.is_true("dry_run") {
            let dry_run = DryRunPlan::of::<OnMachines<add_node::AddNode>>(format!(
                "a node will be added to {}, on a new machine",
                cluster.name
            ));
            return dry_run
                .also(sentence)
                .warning(warnings)
                .locking(cluster.id.as_str())
                .planned(&shared)
                .await;
        }
        return accepted(
            &shared,
            &nodes::add_on_machine(&shared.app, &caller.actor, &cluster, &state).await?,
            Some(("node", state.then.node.as_str())),
        )
        .await;
    }
    let size = resize::size_for_new_node(
        &shared.app,
        &cluster,
        &super::resize::wish(body.size.unwrap_or_default()),
    )
    .await?;
    if query.is_true("dry_run") {
        let placement = nodes::plan_add(
            &shared.app,
            &cluster,
            (body.host.as_deref(), body.shard),
            size.as_ref(),
        )
        .await?;
        let needs_quorum =
            mainstay_control::services::hosts::engines::needs_quorum(&shared.app, &cluster.engine)
                .await?;
        let kind = if cluster.is_multi_primary() || needs_quorum {
            "node that accepts writes"
        } else {
            "replica"
        };
        let shard = nodes::shard_for(&cluster, body.shard)?
            .map(|shard| format!("shard {} of ", shard.number))
            .unwrap_or_default();
        let dry_run = DryRunPlan::of::<add_node::AddNode>(format!(
            "a {kind} will be added to {shard}{}",
            cluster.name
        ));
        let dry_run = size.iter().fold(dry_run, |dry_run, size| {
            dry_run.also(format!(
                "it will have {}, and keep that size if it becomes the primary",
                describe_size(&size.plan)
            ))
        });
        let dry_run = if shared.app.agent.is_single_host() {
            dry_run
        } else {
            dry_run.also(format!("it will run on host {}", placement.names.join(", ")))
        };
        return dry_run
            .warning(placement.warnings)
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    let (node, operation) = nodes::add_on(
        &shared.app,
        &caller.actor,
        &cluster,
        (body.host.as_deref(), body.shard),
        size,
    )
    .await?;
    accepted(&shared, &operation, Some(("node", node.as_str()))).await
}

/// Replaces a node by a new one on another host.
pub(crate) async fn move_to(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::PlaceNode>,
) -> Answer {
    let (cluster, topology) = load_unchanged(&shared, &caller, &id, &node, &headers).await?;
    let node = nodes::find(&topology, &node)?;
    let to = body.host.as_deref();
    let names = std::slice::from_ref(&node.name);
    if query.is_true("dry_run") {
        let placement = nodes::plan_move(&shared.app, &topology, names, to).await?;
        let dry_run = DryRunPlan::of::<move_node::MoveNode>(format!(
            "{} will be replaced by a new node on host {}",
            node.name,
            placement.names.join(", ")
        ));
        let needs_quorum =
            mainstay_control::services::hosts::engines::needs_quorum(&shared.app, &cluster.engine)
                .await?;
        let dry_run = match topology.is_primary(node) {
            true if cluster.is_multi_primary() || needs_quorum => {
                dry_run.also("clients will be sent to the new node; their open connections will be closed")
            }
            true if cluster.is_sharded() => {
                dry_run.also("it is the primary of its shard, so writes there will wait while the new node is promoted")
            }
            true => dry_run
                .also("it is the primary, so connections will wait while the new node is promoted; those that cannot move will be closed"),
            false => dry_run.hiding(&["check", "promote"]),
        };
        return dry_run
            .warning(placement.warnings)
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(
        &shared,
        &nodes::move_away(&shared.app, &caller.actor, &cluster, names, to).await?,
        None,
    )
    .await
}

/// The cluster and its nodes for a request on `node`. Fails if the node has changed since the
/// caller read it.
async fn load_unchanged(
    shared: &ApiState,
    caller: &Caller,
    id: &str,
    node: &str,
    headers: &HeaderMap,
) -> Answer<(Cluster, Topology)> {
    let cluster = find(shared, caller, id).await?;
    let topology = topology(shared, &cluster).await?;
    let tags = [tag(&cluster), node_tag(&topology, nodes::find(&topology, node)?)];
    still(headers, &[&tags[0], &tags[1]])?;
    Ok((cluster, topology))
}

/// Deletes a node and its data. With `body.destroy`, its rented machine is destroyed too.
pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::RemoveNode>,
) -> Answer {
    let (cluster, topology) = load_unchanged(&shared, &caller, &id, &node, &headers).await?;
    let removed_node = nodes::find(&topology, &node)?;
    let (destroyed, mut warnings) = match body.destroy {
        true => destruction::plan_with_node(&shared.app, &caller.actor, removed_node).await.map(
            |(machines, warnings)| {
                (Some(machines), warnings.into_iter().map(Message::from).collect())
            },
        )?,
        false => (
            None,
            machines::idle_warnings(&shared.app, std::slice::from_ref(&removed_node.id)).await?,
        ),
    };
    warnings.extend(nodes::too_few_copies_warning(&shared.app, &removed_node.id));
    if query.is_true("dry_run") {
        let node = nodes::find_removable(&shared.app, &topology, &node).await?;
        let replicas_left = impact::replicas_without(&topology, &node.id);
        let clients =
            impact::count_node_connections(&shared.app, &topology, std::slice::from_ref(&node.id))
                .await;
        let shard_warning = cluster.shard_of(&node.id).filter(|_| replicas_left == 0);
        let shard_warning = shard_warning.map(|shard| {
            format!(
                "shard {} will have no replica, so nothing takes over if its primary fails",
                shard.number
            )
        });
        let data_loss_warning =
            destroy::coverage(&shared.app, &topology, node).await?.risk(&node.name);
        let summary = format!("node {} and its data will be deleted", node.name);
        let dry_run = match &destroyed {
            Some(machines) => destruction::summary(machines).into_iter().fold(
                DryRunPlan::of::<WithMachines<remove_node::RemoveNode>>(summary),
                DryRunPlan::also,
            ),
            None => DryRunPlan::of::<remove_node::RemoveNode>(summary),
        };
        return dry_run
            .warning(
                data_loss_warning
                    .into_iter()
                    .chain(shard_warning)
                    .map(Message::from)
                    .chain(warnings)
                    .collect(),
            )
            .number("connections_cut", clients)
            .number("replicas_left", Some(replicas_left))
            .number(
                "backups_left",
                Some(impact::count_restorable_backups(&shared.app, &cluster.id).await?),
            )
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    let removal = nodes::Removal {
        confirm: body.confirm.as_deref(),
        allow_data_loss: body.allow_data_loss,
        machines: destroyed,
    };
    let operation =
        nodes::remove_with(&shared.app, &caller.actor, &cluster, &node, removal).await?;
    Ok(warned(accepted(&shared, &operation, None).await?, warnings))
}

pub(crate) async fn promote(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
    query: Query,
    headers: HeaderMap,
    Body(body): Body<dto::PromoteNode>,
) -> Answer {
    let (cluster, topology) = load_unchanged(&shared, &caller, &id, &node, &headers).await?;
    if query.is_true("dry_run") {
        return plan_promotion(&shared, &cluster, &topology, &node, body.allow_data_loss).await;
    }
    let operation = nodes::promote(
        &shared.app,
        &caller.actor,
        &cluster,
        &node,
        body.allow_data_loss,
        body.confirm.as_deref(),
    )
    .await?;
    accepted(&shared, &operation, None).await
}

/// Answers the dry run of a promotion, with the plan for the kind of promotion that is possible.
async fn plan_promotion(
    shared: &ApiState,
    cluster: &Cluster,
    topology: &Topology,
    node_name: &str,
    allow_data_loss: bool,
) -> Answer {
    require_running(cluster)?;
    multi_primary::require_single_primary(cluster)?;
    let node = nodes::find(topology, node_name)?;
    if cluster.is_sharded() {
        let dry_run = plan_shard_promotion(
            node,
            &nodes::choose_promotion(&shared.app, topology, node, allow_data_loss).await?,
        );
        return dry_run.locking(cluster.id.as_str()).planned(shared).await;
    }
    let keeps_sessions = nodes::keeps_sessions(&shared.app, cluster).await?;
    let promotion = nodes::choose_promotion(&shared.app, topology, node, allow_data_loss).await?;
    let lost_slots = match &promotion {
        Promotion::Planned(_) => slots::promotion_warning(&shared.app, topology).await,
        Promotion::Forced(_) | Promotion::Reinstated => {
            slots::forced_promotion_warning(&shared.app, topology, &node.id).await?
        }
    };
    let dry_run = match promotion {
        // The old primary becomes a replica.
        Promotion::Planned(lag) => plan_switchover(cluster, node, lag, keeps_sessions)
            .number("replicas_left", Some(topology.replicas().count() as u64)),
        Promotion::Forced(loss) => plan_forced_promotion(topology, node, &loss)?
            .number("replicas_left", Some(impact::replicas_without(topology, &node.id))),
        Promotion::Reinstated => plan_reinstatement(cluster, node),
    };
    let mut volatile_warning = unlogged::warning(&shared.app, topology).await?;
    if volatile_warning.is_none() && allow_data_loss {
        let checked =
            data_loss::check_volatile(&shared.app, cluster, Disruption::Promotion, Scope::Cluster);
        volatile_warning = checked.await.err().map(|loss| loss.message);
    }
    let writers_only = true;
    let dry_run = dry_run.warning(volatile_warning.into_iter().chain(lost_slots).collect()).number(
        "connections_cut",
        impact::count_endpoint_sessions(&shared.app, &cluster.id, writers_only).await,
    );
    dry_run.locking(cluster.id.as_str()).planned(shared).await
}

fn plan_shard_promotion(node: &Node, promotion: &Promotion) -> DryRunPlan<'static> {
    let dry_run = DryRunPlan::of::<PromoteInShard>(format!(
        "{} will become the primary of its shard, and the old primary a replica",
        node.name
    ))
    .also(
        "if one host has half of the primaries or more after that, Mainstay will spread them again",
    );
    match promotion {
        Promotion::Planned(_) => dry_run
            .also("writes to the shard will wait until it has caught up, so no data will be lost")
            .number("bytes_lost", Some(0)),
        Promotion::Forced(_) | Promotion::Reinstated => dry_run.warning(vec![
            "writes that only the old primary has will be lost; how many is unknown",
        ]),
    }
}

/// Plans a promotion without data loss. `lag` is how many bytes the node is behind.
fn plan_switchover(
    cluster: &Cluster,
    node: &Node,
    lag: u64,
    keeps_sessions: bool,
) -> DryRunPlan<'static> {
    let summary = format!(
        "{} will become the primary of {}; it is {lag} bytes behind and will catch up first, so no replicated write will be lost",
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

/// Plans to start a node as the primary with the data that it has, while all others are fenced.
fn plan_reinstatement(cluster: &Cluster, node: &Node) -> DryRunPlan<'static> {
    DryRunPlan::of::<forced::ForcePromote>(format!(
        "{} will be started as the primary of {}, with the data that it has",
        node.name, cluster.name
    ))
    .also("all other nodes will be stopped and fenced, and keep their data")
    .warning(vec![format!("writes that {} lacks will be lost; how many is unknown", node.name)])
}

/// Plans a promotion that does not wait for the old primary, and may lose its last writes.
fn plan_forced_promotion(
    topology: &Topology,
    node: &Node,
    loss: &DataLoss,
) -> Result<DryRunPlan<'static>> {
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
    Ok(DryRunPlan::of::<forced::ForcePromote>(summary)
        .also(Message::new(fenced, [rewind]))
        .warning(std::iter::once(loss.warning(&node.name).into()).chain(strict_warning).collect())
        // The primary may have taken writes since it was last seen.
        .number("bytes_lost", loss.bytes.filter(|bytes| *bytes > 0))
        .number("seconds_unseen", seconds_unseen))
}

pub(crate) async fn reboot(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
    query: Query,
    headers: HeaderMap,
    Body(_): Body<dto::Confirm>,
) -> Answer {
    let (cluster, topology) = load_unchanged(&shared, &caller, &id, &node, &headers).await?;
    if query.is_true("dry_run") {
        require_running(&cluster)?;
        let node = nodes::find(&topology, &node)?;
        return DryRunPlan::of::<restart_node::RestartNode>(format!("{} will restart", node.name))
            .locking(cluster.id.as_str())
            .planned(&shared)
            .await;
    }
    accepted(&shared, &nodes::reboot(&shared.app, &caller.actor, &cluster, &node).await?, None)
        .await
}

pub(crate) async fn metrics(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path((id, node)): Named,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let node_view = nodes::show(&shared.app, &cluster, &node).await?;
    let node_usage = nodes::usage(&shared.app, &cluster, &node).await?;
    let metrics = dto::NodeMetrics {
        node: node_view.node.name,
        cpu_seconds: node_usage.usage.cpu_seconds,
        memory_bytes: node_usage.usage.memory_bytes,
        open_files: node_usage.usage.open_files,
        data_bytes: node_usage.data_bytes,
        disk_free_bytes: node_usage.disk_free_bytes,
        disk_total_bytes: node_usage.disk_total_bytes,
        connections: node_view.observed.connections,
    };
    Ok(Json(metrics).into_response())
}
