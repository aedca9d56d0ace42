//! Nodes: list, add, remove, promote, restart and rebuild them.
//!
//! A node is fenced if it must not start before it is rebuilt, such as a former primary after a
//! forced promotion.

pub mod lookup;
pub mod shard_count;

pub use lookup::find;

use crate::{
    Actor, App, app,
    ops::{
        clusters::start_stop::restart_node,
        hosts::{
            on_machines,
            with_machines::{self, Machines, WithMachines},
        },
        nodes::{
            add_node, move_node,
            promote::{self, forced},
            remove_node, resync, resync_node,
            shards::promote as in_shard,
        },
    },
    plan::{
        hosts::placement::Placement,
        nodes::candidate::{self, DataLoss},
    },
    requests::{
        self,
        clusters::NodeView,
        hosts::machines,
        submit::{submit, submit_and_redirect},
    },
    services::{
        self,
        clusters::{
            data_loss::{self, Disruption, Scope},
            topology::{self, Topology},
        },
        hosts::{engines, placement},
        monitoring::probe,
        nodes::{destroy, multi_primary, shards},
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Message, NodeId, OperationId, Result, build,
    cluster::{Cluster, NodeSize},
    error::sanitize,
    health::EngineWarningKind,
    node::Node,
    shard::Shard,
};
use mainstay_rpc::verbs::{GetNodeUsage, NodeUsageReply};

/// Rebuilds replicas from the primary. `nodes` are IDs or names; empty means all replicas.
pub async fn resync(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    nodes: &[String],
    confirm: Option<&str>,
) -> Result<OperationId> {
    let rewinds = false;
    rebuild(app, by, cluster, nodes, confirm, rewinds).await
}

/// The nodes that are rebuilt if none is named. A rewind leaves the other replicas alone while
/// there are fenced nodes.
fn rebuilt_by_default(topology: &Topology, rewinds: bool) -> Vec<mainstay_model::NodeId> {
    let only_fenced = rewinds && topology.non_primaries().any(Node::is_fenced);
    topology
        .non_primaries()
        .filter(|node| !only_fenced || node.is_fenced())
        .map(|node| node.id.clone())
        .collect()
}

/// As [`resync()`]. With `rewinds`, a former primary keeps the data that it has in common with the
/// primary.
pub async fn rebuild(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    nodes: &[String],
    confirm: Option<&str>,
    rewinds: bool,
) -> Result<OperationId> {
    services::clusters::require_running(cluster)?;
    app::require_confirmation(confirm, cluster.name.as_str())?;
    let (state, source) = plan_rebuild(app, cluster, nodes, rewinds).await?;
    for node in &state.nodes {
        data_loss::guard(app, cluster, Disruption::Stop, Scope::Node(node), by.allows_data_loss)
            .await?;
    }
    submit_and_redirect::<resync::Resync>(app, by, cluster, &state, source.as_ref()).await
}

/// Refuses what [`rebuild`] would refuse. With several primaries, it also returns the node whose
/// data is copied.
pub async fn plan_rebuild(
    app: &App,
    cluster: &Cluster,
    nodes: &[String],
    rewinds: bool,
) -> Result<(resync::State, Option<mainstay_model::NodeId>)> {
    let topology = shards::load(app, &cluster.id).await?;
    if topology.non_primaries().next().is_none() {
        return Err(Error::conflict(
            ErrorCode::NoReplica,
            format!("cluster {} has no replica to rebuild", cluster.name),
        ));
    }
    let mut chosen = Vec::new();
    for name in nodes {
        let node = find(&topology, name)?;
        if topology.is_primary(node) && !cluster.is_multi_primary() {
            return Err(Error::conflict(
                ErrorCode::IsPrimary,
                format!("{} is the primary and cannot be rebuilt; choose a replica", node.name),
            ));
        }
        chosen.push(node.id.clone());
    }
    if chosen.is_empty() {
        chosen = rebuilt_by_default(&topology, rewinds);
    }
    services::monitoring::probe::probe_cluster(app, &topology).await?;
    for node in topology.nodes.iter().filter(|node| chosen.contains(&node.id)) {
        let coverage = destroy::coverage_from_last_probes(app, &topology, node).await?;
        resync_node::allow_rebuild(&topology.cluster, node, &app.observed(&node.id), &coverage)?;
    }
    // Serving nodes come last, as the others may need them for their majority.
    chosen.sort_by_key(|node| {
        app.with_observed(node, |seen| seen.is_serving() && seen.link_up != Some(false))
    });
    let source = if cluster.is_multi_primary() {
        Some(multi_primary::rebuild_source(app, &topology, &chosen).await?)
    } else {
        None
    };
    let state =
        resync::State { cluster: cluster.id.clone(), nodes: chosen, rewinds, rebuilt: vec![] };
    Ok((state, source.cloned()))
}

/// The warnings before these nodes are rebuilt, by the latest probes.
pub async fn rebuild_warnings(
    app: &App,
    cluster: &Cluster,
    nodes: &[NodeId],
) -> Result<Vec<Message>> {
    let topology = shards::load(app, &cluster.id).await?;
    let mut warnings: Vec<Message> = vec![];
    for node in topology.nodes.iter().filter(|node| nodes.contains(&node.id)) {
        let risk = destroy::coverage_from_last_probes(app, &topology, node).await?.risk(&node.name);
        let with_retention =
            |risk: String| format!("{risk}; its old data will be kept until you delete it");
        warnings.extend(risk.map(with_retention).map(Message::from));
    }
    warnings.extend(nodes.iter().find_map(|node| too_few_copies_warning(app, node)));
    Ok(warnings)
}

/// Returns the node's latest warning about data with too few copies, which may be lost with it.
pub fn too_few_copies_warning(app: &App, node: &NodeId) -> Option<Message> {
    let warnings = app.observed(node).health.report?.warnings;
    let warning =
        warnings.into_iter().find(|warning| warning.kind == EngineWarningKind::TooFewCopies);
    warning.map(|warning| Message::new(warning.sentence, warning.actions))
}

pub async fn list(app: &App, cluster: &Cluster) -> Result<Vec<NodeView>> {
    Ok(requests::clusters::show(app, cluster).await?.nodes)
}

pub async fn show(app: &App, cluster: &Cluster, id_or_name: &str) -> Result<NodeView> {
    let topology = topology::load(app, &cluster.id).await?;
    let node = find(&topology, id_or_name)?.clone();
    probe::probe_cluster(app, &topology).await?;
    Ok(requests::clusters::node_view(
        app,
        &shards::with_probed_primaries(app, topology.cluster),
        node,
    ))
}

pub async fn add(app: &App, by: &Actor, cluster: &Cluster) -> Result<(NodeId, OperationId)> {
    add_on(app, by, cluster, (None, None), None).await
}

/// Fails if the engine supports only one mode, which is a single node.
async fn require_replication(app: &App, cluster: &Cluster) -> Result<()> {
    match app
        .first_host_description()
        .await?
        .engines
        .iter()
        .find(|entry| entry.name == cluster.engine && entry.modes.len() == 1)
    {
        Some(entry) => Err(Error::conflict(
            ErrorCode::SingleOnly,
            format!("a cluster of {} has only one node in Mainstay", entry.title),
        )),
        None => Ok(()),
    }
}

/// The shard that gets a new node: the named one, or that with the fewest nodes. `None` without
/// shards.
pub fn shard_for(cluster: &Cluster, number: Option<u32>) -> Result<Option<&Shard>> {
    let all = &cluster.setup.shards;
    let Some(number) = number else { return Ok(all.iter().min_by_key(|shard| shard.nodes.len())) };
    let numbers: Vec<_> = all.iter().map(|shard| shard.number.to_string()).collect();
    let shards_text = if all.is_empty() {
        "is not sharded".into()
    } else {
        format!("has the shards {}", numbers.join(", "))
    };
    all.iter()
        .find(|shard| shard.number == number)
        .map(Some)
        .ok_or_else(|| Error::invalid("shard", format!("cluster {} {shards_text}", cluster.name)))
}

/// The name of a host and the number of a shard, as far as a user chose them.
pub type HostAndShard<'a> = (Option<&'a str>, Option<u32>);

/// Returns where a new node would be.
pub async fn plan_add(
    app: &App,
    cluster: &Cluster,
    (host, shard): HostAndShard<'_>,
    size: Option<&NodeSize>,
) -> Result<Placement> {
    services::clusters::require_running(cluster)?;
    require_replication(app, cluster).await?;
    let mut sized = cluster.clone();
    if let Some(size) = size {
        sized.setup.plan = Some(size.plan.clone()).filter(|plan| !plan.shared);
        placement::validate_plan_size(app, &size.plan).await?;
    }
    let mut placed = placement::choose_for_shard(
        app,
        &sized,
        shard_for(cluster, shard)?,
        &Vec::from_iter(host.map(String::from)),
    )
    .await?;
    if cluster.is_multi_primary() || engines::needs_quorum(app, &cluster.engine).await? {
        placed.warnings.extend(crate::plan::nodes::multi_primary::node_count_warning(
            topology::load(app, &cluster.id).await?.nodes.len() as u32 + 1,
        ));
    }
    Ok(placed)
}

/// Starts adding a node, and returns its ID and the operation. Without `size`, it is like the
/// others.
pub async fn add_on(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    at: HostAndShard<'_>,
    size: Option<NodeSize>,
) -> Result<(NodeId, OperationId)> {
    let host = plan_add(app, cluster, at, size.as_ref()).await?.hosts.remove(0);
    let (_, shard) = at;
    let state = add_node_state(app, cluster, host, shard, size).await?;
    Ok((state.node.clone(), submit::<add_node::AddNode>(app, by, cluster, &state).await?))
}

/// Plans a node on a machine that is rented for it. Also returns what that costs, and the warnings.
pub async fn plan_on_machine(
    app: &App,
    cluster: &Cluster,
    shard: Option<u32>,
    order: &machines::RentalRequest,
) -> Result<(on_machines::State<add_node::State>, String, Vec<String>)> {
    services::clusters::require_running(cluster)?;
    require_replication(app, cluster).await?;
    if !build::is_pinned(&cluster.version) || engines::needs_single_host(app, cluster).await? {
        let why =
            format!("cluster {} runs on packages, which a new machine does not have", cluster.name);
        return Err(
            Error::conflict(ErrorCode::EngineNotInstalled, why).with_hint(engines::packages_hint())
        );
    }
    let in_shard = shard_for(cluster, shard)?;
    let nodes = topology::load(app, &cluster.id).await?.nodes;
    let copies = nodes
        .into_iter()
        .filter(|node| in_shard.is_none_or(|shard| shard.nodes.contains(&node.id)));
    let apart = machines::SpreadRule::FromHosts(copies.filter_map(|node| node.host).collect());
    let machines::PlannedRental { hosts, plan, sentence, warnings } =
        machines::plan(app, order, 1, None, &apart).await?;
    let is_smaller =
        cluster.setup.plan.as_ref().is_some_and(|own| plan.memory_bytes < own.memory_bytes);
    let sentence = if is_smaller {
        format!(
            "{sentence}; it has less memory than the other nodes, also if it becomes the primary"
        )
    } else {
        sentence
    };
    let size = Some(plan.node_size()).filter(|size| Some(size) != cluster.setup.plan.as_ref());
    let size = match size {
        Some(size) => Some(requests::clusters::resize::plan_node_size(app, cluster, size).await?),
        None => None,
    };
    let then =
        add_node_state(app, cluster, hosts.first().map(|host| host.host.clone()), shard, size)
            .await?;
    Ok((on_machines::State { hosts, nodes: vec![], is_placed: false, then }, sentence, warnings))
}

pub async fn add_on_machine(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    state: &on_machines::State<add_node::State>,
) -> Result<OperationId> {
    submit::<on_machines::OnMachines<add_node::AddNode>>(app, by, cluster, state).await
}

/// Builds the state of the operation that adds a node. Fails if the cluster or the shard has the
/// most replicas already.
async fn add_node_state(
    app: &App,
    cluster: &Cluster,
    host: Option<HostId>,
    shard: Option<u32>,
    size: Option<NodeSize>,
) -> Result<add_node::State> {
    let shard = shard_for(cluster, shard)?;
    let topology = topology::load(app, &cluster.id).await?;
    if shard.map_or(topology.nodes.len(), |shard| shard.nodes.len()) as u32
        > services::clusters::MAX_REPLICAS
    {
        return Err(Error::conflict(
            ErrorCode::TooManyNodes,
            format!(
                "a {} can have at most {} replicas",
                if shard.is_some() { "shard" } else { "cluster" },
                services::clusters::MAX_REPLICAS
            ),
        ));
    }
    let entry = engines::get(app, &cluster.engine).await?;
    Ok(add_node::State {
        cluster: cluster.id.clone(),
        node: NodeId::new(),
        host,
        default_port: entry.default_port,
        placing: Default::default(),
        mode_before: cluster.mode,
        had_read_only: cluster.read_only.is_some(),
        size,
        shard: shard.map(|shard| shard.number),
    })
}

/// Returns where these nodes, which are on one host, would go. `to` names the host, if a user chose
/// it.
pub async fn plan_move(
    app: &App,
    topology: &Topology,
    nodes: &[String],
    to: Option<&str>,
) -> Result<Placement> {
    let cluster = &topology.cluster;
    services::clusters::require_running(cluster)?;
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
    // The nodes of each shard are kept apart by themselves.
    for batch in nodes.chunks(if cluster.is_sharded() { 1 } else { nodes.len().max(1) }) {
        let placed =
            placement::choose(app, cluster, batch.len(), &named, Some(find(topology, &batch[0])?))
                .await?;
        all.hosts.extend(placed.hosts);
        all.names.extend(placed.names);
        all.warnings.extend(placed.warnings);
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
        moves_only_replicas: nodes.iter().all(is_replica),
    };
    state.guard_data(app, cluster).await?;
    submit::<move_node::MoveNode>(app, by, cluster, &state).await
}

/// Finds the node, and fails unless the cluster can do without it. A cluster with several primaries
/// need not run, as one node may have to go before the others can start.
pub async fn find_removable<'a>(app: &App, topology: &'a Topology, node: &str) -> Result<&'a Node> {
    let cluster = &topology.cluster;
    match cluster.is_multi_primary() {
        true => services::clusters::require_not_deleted(cluster)?,
        false => services::clusters::require_running(cluster)?,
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
    services::nodes::replication::require_strict_mode_survives(topology, node)?;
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
        return submit_and_redirect::<remove_node::RemoveNode>(
            app, by, cluster, &state, new_target,
        )
        .await;
    };
    let state = with_machines::State { first: state, machines };
    submit_and_redirect::<WithMachines<remove_node::RemoveNode>>(
        app, by, cluster, &state, new_target,
    )
    .await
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

/// Whether open connections can continue on the new primary after a planned promotion.
pub async fn keeps_sessions(app: &App, cluster: &Cluster) -> Result<bool> {
    Ok(engines::get(app, &cluster.engine).await?.capabilities.iter().any(|c| c == "sessions"))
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
    services::clusters::preconditions::require_not_interrupted(&topology.cluster)?;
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
    services::clusters::require_running(cluster)?;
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

/// Starts the restart of one node.
pub async fn reboot(app: &App, by: &Actor, cluster: &Cluster, node: &str) -> Result<OperationId> {
    services::clusters::require_running(cluster)?;
    let topology = topology::load(app, &cluster.id).await?;
    let node = find(&topology, node)?;
    if node.is_fenced() {
        return Err(Error::conflict(
            ErrorCode::Fenced,
            format!("{} is fenced and cannot start before it is rebuilt", node.name),
        ));
    }
    if cluster.primary.as_ref() == Some(&node.id) {
        require_replicas_restarted(app, &topology).await?;
    }
    data_loss::guard(app, cluster, Disruption::Stop, Scope::Node(&node.id), by.allows_data_loss)
        .await?;
    let state =
        restart_node::State { is_alone: true, ..restart_node::State::new(&cluster.id, &node.id) };
    submit::<restart_node::RestartNode>(app, by, cluster, &state).await
}

/// Fails if a replica waits for a restart to raise a limit. It would stop following a primary that
/// has restarted with a higher limit than its own.
async fn require_replicas_restarted(app: &App, topology: &Topology) -> Result<()> {
    services::monitoring::probe::probe_cluster(app, topology).await?;
    for replica in topology.replicas() {
        let Some(limit) = app
            .observed(&replica.id)
            .pending_settings
            .into_iter()
            .find(|setting| setting.replicas_first)
        else {
            continue;
        };
        let sentence = format!(
            "{} would stop following the primary, because it has not restarted since {} was raised",
            replica.name, limit.name
        );
        let restart = ActionKind::RestartCluster.on(&topology.cluster.name);
        let hint = format!("restart the replicas first, or all nodes with {restart}");
        let hint = Message::new(hint, [restart]);
        return Err(Error::conflict(ErrorCode::NotAllowed, sentence).with_hint(hint));
    }
    Ok(())
}

pub async fn usage(app: &App, cluster: &Cluster, node: &str) -> Result<NodeUsageReply> {
    let topology = topology::load(app, &cluster.id).await?;
    let node = find(&topology, node).map_err(|e| e.context(sanitize(node)))?.id.clone();
    app.agent.call(&GetNodeUsage { node }).await
}
