//! Changes the number of a cluster's shards. Giving shards to a cluster that has none is a
//! conversion.

use crate::{
    App, app,
    ops::nodes::shards::{convert, reshard},
    plan::{
        self,
        nodes::slot_map::{self, Move},
    },
    requests::{
        call::{Call, Plan, Preview},
        clusters::settings,
        submit::submit,
    },
    services::{
        clusters::{self, topology::Topology},
        hosts::{engines, placement},
        nodes::shards,
    },
};
use futures::future::join_all;
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, HostId, Message, NodeId, Result,
    cluster::{Cluster, ClusterMode},
    engine::RecommendedSetting,
    shard::HashSlots,
    text::pluralize,
};
use mainstay_rpc::verbs::{CheckConversion, FindLargeKeys};
use std::collections::BTreeMap;

struct PlannedReshard {
    /// Whether the cluster has no shards yet.
    converts: bool,
    slots_to_move: u64,
    /// An estimate. `None` for a conversion.
    keys_to_move: Option<u64>,
    /// The names of the hosts of the new nodes.
    hosts: Vec<String>,
    /// The names of the nodes that are deleted.
    removed: Vec<String>,
    warnings: Vec<Message>,
    state: reshard::State,
    /// The memory settings that a conversion lowers, as more nodes share the hosts.
    lower_sizes: Vec<RecommendedSetting>,
}

/// A conversion must be confirmed, as clients that know no shards stop working.
pub async fn set_shards(call: Call, id: String, request: dto::SetShards) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let planned = plan(&call.app, &cluster, request.shards).await?;
    let preview = preview_change(&call.app, &cluster, request.shards, &planned);
    if !planned.converts {
        return Ok(Plan::submit::<reshard::Reshard>(call, cluster, planned.state, preview));
    }
    let state = convert::State {
        reshard: planned.state,
        before: None,
        lower_sizes: planned.lower_sizes,
        coverages: Default::default(),
    };
    Ok(Plan::start(preview.locking(cluster.id.as_str()), async move {
        app::require_confirmation(request.confirm.as_deref(), cluster.name.as_str())?;
        submit::<convert::ConvertToShards>(&call.app, &call.actor, &cluster, &state).await
    }))
}

fn preview_change(app: &App, cluster: &Cluster, count: u32, planned: &PlannedReshard) -> Preview {
    let name = &cluster.name;
    let shards = pluralize(count, "shard");
    let slots = pluralize(planned.slots_to_move, "slot");
    let preview = match planned.converts {
        true => Preview::of::<convert::ConvertToShards>(format!("cluster {name} will get {shards}, and will lose its read-only endpoint"))
            .also("its primary will restart, and all connections will be closed; clients without cluster support will then get errors"),
        false => Preview::of::<reshard::Reshard>(format!("cluster {name} will get {shards}; clients will keep working while {slots} move")),
    };
    let preview = match planned.hosts.len() {
        0 => preview.without(&["reserve", "add_nodes", "ready"]),
        new if app.agent.is_single_host() => {
            preview.also(format!("it will get {}", pluralize(new, "new node")))
        }
        _ => preview.also(format!("hosts of the new nodes: {}", planned.hosts.join(", "))),
    };
    let preview = match planned.removed.is_empty() {
        true => preview.hiding(&["retire", "forget"]),
        false => preview.also(format!(
            "these nodes will be deleted when they have no keys left: {}",
            planned.removed.join(", ")
        )),
    };
    preview
        .warn(planned.warnings.clone())
        .number("slots_to_move", Some(planned.slots_to_move))
        .number("keys_to_move", planned.keys_to_move)
}

/// Plans the change to `count` shards: which slots move, where new nodes go, and which nodes are
/// deleted. Fails unless the cluster serves.
async fn plan(app: &App, cluster: &Cluster, count: u32) -> Result<PlannedReshard> {
    clusters::load_serving_topology(app, cluster).await?;
    let entry = engines::get_supporting_mode(app, &cluster.engine, ClusterMode::Sharded).await?;
    clusters::validate_shard_count(app, count)?;
    let topology = shards::load(app, &cluster.id).await?;
    let cluster = &topology.cluster;
    let converts = !topology.cluster.is_sharded();
    let states = if converts {
        require_convertible(app, &topology).await.map(|()| Default::default())?
    } else {
        shards::serving_shard_states(app, &topology)?
    };
    // Which slots move. A cluster without shards counts as shard 1 with all slots.
    let current_slots =
        if converts { [(1, HashSlots::all())].into() } else { slot_map::current_map(&states) };
    let numbers = slot_map::shard_numbers(current_slots.keys().copied(), count);
    let moves = slot_map::moves(&current_slots, &slot_map::balanced(&current_slots, &numbers));
    slot_map::require_enough_memory(&states, &moves)?;
    // Place the new shards, each with as many nodes as the first one has.
    let added: Vec<u32> =
        numbers.iter().copied().filter(|number| !current_slots.contains_key(number)).collect();
    let nodes_per_shard =
        cluster.setup.shards.first().map_or(topology.nodes.len(), |shard| shard.nodes.len());
    let placed = placement::choose_shards(
        app,
        &Cluster { mode: ClusterMode::Sharded, ..cluster.clone() },
        added.len(),
        nodes_per_shard,
        &[],
    )
    .await?;
    let new = added
        .into_iter()
        .zip(placed.hosts.chunks(nodes_per_shard))
        .map(|(n, hosts)| (n, hosts.iter().map(|h| (NodeId::new(), h.clone())).collect()));
    let new: BTreeMap<_, _> = new.collect();
    let keeps_all_shards = current_slots.keys().all(|number| numbers.contains(number));
    let is_removed = |node: &NodeId| {
        cluster.shard_of(node).is_some_and(|shard| !numbers.contains(&shard.number))
    };
    let mut warnings = plan::nodes::shards::warnings(count as usize, nodes_per_shard - 1);
    // There are two warnings: that applications need a cluster client, and what failover can do. A
    // conversion shows both. A cluster that has shards already gets only the second, and only if
    // too few shards remain for failover. `split_off` returns the warnings from its index on.
    if !converts {
        warnings =
            warnings.split_off(if count < plan::nodes::shards::MIN_SHARDS_FOR_FAILOVER as u32 {
                1
            } else {
                warnings.len()
            });
    }
    if cluster.pitr.is_some() && (converts || !moves.is_empty()) {
        let warning = "the recovery window will have a gap, until a new backup follows the change";
        warnings.push(Message::from(warning.to_string()));
    }
    let large_keys = large_key_warnings(app, &topology, &moves).await?;
    warnings.extend(placed.warnings.into_iter().chain(large_keys).map(Message::from));
    let lower_sizes =
        if converts { lower_sizes(app, cluster, &placed.hosts).await? } else { vec![] };
    warnings.extend(
        lower_sizes.iter().map(|setting| plan::nodes::shards::size_warning(cluster, setting)),
    );
    Ok(PlannedReshard {
        converts,
        lower_sizes,
        slots_to_move: moves.iter().map(|slot_move| slot_move.slots.len() as u64).sum(),
        keys_to_move: (!converts).then(|| {
            moves
                .iter()
                .map(|slot_move| {
                    slot_map::estimate_moved_amount(&states, slot_move, |from| from.keys)
                })
                .sum()
        }),
        removed: topology
            .nodes
            .iter()
            .filter(|node| is_removed(&node.id))
            .map(|node| node.name.clone())
            .collect(),
        warnings,
        state: reshard::State {
            cluster: cluster.id.clone(),
            new,
            numbers,
            default_port: entry.default_port,
            placing: Default::default(),
            safety: None,
            before: Default::default(),
            wanted: Default::default(),
            keeps_all_shards,
        },
        hosts: placed.names,
    })
}

/// Returns the memory settings that must be lowered when the new nodes run on `hosts`.
async fn lower_sizes(
    app: &App,
    cluster: &Cluster,
    hosts: &[Option<HostId>],
) -> Result<Vec<RecommendedSetting>> {
    if hosts.is_empty() {
        return Ok(vec![]);
    }
    let engine_version_plan =
        (cluster.engine.as_str(), cluster.version.as_str(), cluster.setup.plan.as_ref());
    let recommended =
        settings::recommend_for_hosts(app, engine_version_plan, hosts, settings::Nodes::New)
            .await?;
    Ok(plan::nodes::shards::lowered_size_settings(cluster, recommended))
}

/// Asks each shard that gives up slots for large keys in them, and returns warnings about those.
async fn large_key_warnings(app: &App, topology: &Topology, moves: &[Move]) -> Result<Vec<String>> {
    let mut searches = vec![];
    // The moves of one shard follow each other.
    for of_shard in moves.chunk_by(|slot_move, next| slot_move.from == next.from) {
        let source = if topology.cluster.is_sharded() {
            topology.shard_primary(of_shard[0].from)?
        } else {
            topology.primary()?
        };
        let slots = of_shard.iter().flat_map(|slot_move| slot_move.slots.iter()).collect();
        let verb = FindLargeKeys { plan: topology.plan(source)?, slots };
        searches.push(async move {
            plan::nodes::shards::large_key_warnings(&source.name, app.agent.call(&verb).await)
        });
    }
    Ok(join_all(searches).await.concat())
}

async fn require_convertible(app: &App, topology: &Topology) -> Result<()> {
    let cluster = &topology.cluster;
    let refuse = |why: String| {
        Err(Error::conflict(
            ErrorCode::NotShardable,
            format!("cluster {} cannot be sharded: {why}", cluster.name),
        ))
    };
    if let Some(node) = topology.nodes.iter().find(|node| node.phase.is_some()) {
        return refuse(format!("{} does not have all data", node.name));
    }
    if cluster.is_multi_primary() || !cluster.auto_failover {
        return refuse("it must have one primary, and automatic failover must be on, as shards always fail over".into());
    }
    shards::validate_endpoint_address(cluster.read_write.host.parse().ok())?;
    app.agent.call(&CheckConversion { plan: topology.primary_plan()? }).await.map(drop)
}
