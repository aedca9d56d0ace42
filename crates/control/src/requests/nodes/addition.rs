//! Adds a node to a cluster, on an existing host or on a machine that is rented for it.

use crate::{
    App,
    ops::{
        hosts::on_machines::{self, OnMachines},
        nodes::add_node::{self, AddNode},
    },
    plan::{
        clusters::resize::describe_size, hosts::placement::Placement,
        nodes::multi_primary::node_count_warning,
    },
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::resize,
        hosts::machines,
        submit::submit,
    },
    services::{
        clusters::{MAX_REPLICAS, require_running, topology},
        hosts::{engines, placement},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, Result, build,
    cluster::{Cluster, NodeSize},
    shard::Shard,
};

pub async fn add_node(call: Call, id: String, request: dto::AddNode) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let Some(order) = request.machine.clone() else {
        return add_on_host(call, cluster, request).await;
    };
    if request.host.is_some() || request.size.is_some() {
        let why = "a new machine takes the place of host and size; leave those out";
        return Err(Error::invalid("machine", why));
    }
    let order = machines::order(&call, order)?;
    add_on_machine(call, cluster, request.shard, order).await
}

/// Without a size in the request, the node is like the others.
async fn add_on_host(call: Call, cluster: Cluster, request: dto::AddNode) -> Result<Plan> {
    let app = &call.app;
    let size = resize::size_for_new_node(app, &cluster, request.size.unwrap_or_default()).await?;
    require_running(&cluster)?;
    require_replication(app, &cluster).await?;
    let mut sized = cluster.clone();
    if let Some(size) = &size {
        sized.setup.plan = Some(size.plan.clone()).filter(|plan| !plan.shared);
        placement::validate_plan_size(app, &size.plan).await?;
    }
    let shard = shard_for(&cluster, request.shard)?;
    let Placement { mut hosts, names, mut warnings } =
        placement::choose_for_shard(app, &sized, shard, &Vec::from_iter(request.host)).await?;
    let accepts_writes =
        cluster.is_multi_primary() || engines::needs_quorum(app, &cluster.engine).await?;
    if accepts_writes {
        let count = topology::load(app, &cluster.id).await?.nodes.len() as u32 + 1;
        warnings.extend(node_count_warning(count));
    }

    let kind = if accepts_writes { "node that accepts writes" } else { "replica" };
    let in_shard = shard.map(|shard| format!("shard {} of ", shard.number)).unwrap_or_default();
    let summary = format!("a {kind} will be added to {in_shard}{}", cluster.name);
    let size_note = size.as_ref().map(|size| {
        let size = describe_size(&size.plan);
        format!("it will have {size}, and keep that size if it becomes the primary")
    });
    let host_note =
        (!app.agent.is_single_host()).then(|| format!("it will run on host {}", names.join(", ")));
    let preview = Preview::of::<AddNode>(summary)
        .also_all(size_note)
        .also_all(host_note)
        .warn(warnings)
        .locking(cluster.id.as_str());

    let state = add_node_state(app, &cluster, hosts.remove(0), shard, size).await?;
    Ok(Plan::new(preview, async move {
        let operation = submit::<AddNode>(&call.app, &call.actor, &cluster, &state).await?;
        Ok(Reply::creating(operation, "node", state.node.as_str()))
    }))
}

async fn add_on_machine(
    call: Call,
    cluster: Cluster,
    shard: Option<u32>,
    order: dto::MachineOrder,
) -> Result<Plan> {
    let app = &call.app;
    require_running(&cluster)?;
    require_replication(app, &cluster).await?;
    if !build::is_pinned(&cluster.version) || engines::needs_single_host(app, &cluster).await? {
        let why =
            format!("cluster {} runs on packages, which a new machine does not have", cluster.name);
        return Err(
            Error::conflict(ErrorCode::EngineNotInstalled, why).with_hint(engines::packages_hint())
        );
    }
    let shard = shard_for(&cluster, shard)?;
    let mut copies = topology::load(app, &cluster.id).await?.nodes;
    copies.retain(|node| shard.is_none_or(|shard| shard.nodes.contains(&node.id)));
    let apart =
        machines::SpreadRule::FromHosts(copies.into_iter().filter_map(|node| node.host).collect());
    let machines::PlannedRental { hosts, plan, mut sentence, warnings } =
        machines::plan(app, &order, 1, None, &apart).await?;
    if cluster.setup.plan.as_ref().is_some_and(|own| plan.memory_bytes < own.memory_bytes) {
        sentence += "; it has less memory than the other nodes, also if it becomes the primary";
    }
    let size = Some(plan.node_size()).filter(|size| Some(size) != cluster.setup.plan.as_ref());
    let size = match size {
        Some(size) => Some(resize::plan_node_size(app, &cluster, size).await?),
        None => None,
    };
    let host = hosts.first().map(|host| host.host.clone());
    let then = add_node_state(app, &cluster, host, shard, size).await?;
    let state = on_machines::State { hosts, nodes: vec![], is_placed: false, then };

    let summary = format!("a node will be added to {}, on a new machine", cluster.name);
    let preview = Preview::of::<OnMachines<AddNode>>(summary)
        .also(sentence)
        .warn(warnings)
        .locking(cluster.id.as_str());
    Ok(Plan::new(preview, async move {
        let operation =
            submit::<OnMachines<AddNode>>(&call.app, &call.actor, &cluster, &state).await?;
        Ok(Reply::creating(operation, "node", state.then.node.as_str()))
    }))
}

/// Fails if the engine supports only one mode, which is a single node.
pub(super) async fn require_replication(app: &App, cluster: &Cluster) -> Result<()> {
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
fn shard_for(cluster: &Cluster, number: Option<u32>) -> Result<Option<&Shard>> {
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

/// Builds the state of the operation that adds a node. Fails if the cluster or the shard has the
/// most replicas already.
async fn add_node_state(
    app: &App,
    cluster: &Cluster,
    host: Option<HostId>,
    shard: Option<&Shard>,
    size: Option<NodeSize>,
) -> Result<add_node::State> {
    let topology = topology::load(app, &cluster.id).await?;
    if shard.map_or(topology.nodes.len(), |shard| shard.nodes.len()) as u32 > MAX_REPLICAS {
        return Err(Error::conflict(
            ErrorCode::TooManyNodes,
            format!(
                "a {} can have at most {} replicas",
                if shard.is_some() { "shard" } else { "cluster" },
                MAX_REPLICAS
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
