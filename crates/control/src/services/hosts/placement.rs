//! Finds out which hosts can take a cluster's new nodes, for [`crate::plan::hosts::placement`].
//!
//! A host of `None` is the first (control-plane) host. A candidate's `obstacle` is the reason why
//! it can take no node, and a *hostless* node is one whose host was removed.

use crate::{
    App,
    plan::{
        clusters::sizes,
        hosts::placement::{self, Placement, PlacementHost, PlacementRequest},
    },
    services::{
        clusters::topology::Topology,
        hosts::{self, engines, providers, shutdowns, tunnels},
        monitoring::probe,
        nodes::leaders,
    },
};
use futures::future::join_all;
use mainstay_model::{
    Error, ErrorCode, HostId, NodeId, Result, cluster::Cluster, fleet::Host, node::Node,
    shard::Shard, size_plan::SizePlan,
};
use mainstay_rpc::verbs::{CheckEngine, MeasureNodes};
use mainstay_store as store;
use std::collections::BTreeSet;

/// The capacity of a host whose memory is not checked.
const UNLIMITED_NODES: usize = usize::MAX;
/// Hosts of an earlier protocol ignore the expiry of a database user.
pub(crate) const USER_EXPIRY_PROTOCOL: u32 = 7;

/// Chooses hosts for `count` more nodes of the cluster. `named` are the host names that the user
/// gave, if any. `leaving` is a node that the new ones replace: its host is not chosen.
pub(crate) async fn choose(
    app: &App,
    cluster: &Cluster,
    count: usize,
    named: &[String],
    leaving: Option<&Node>,
) -> Result<Placement> {
    let shard = leaving.and_then(|node| cluster.shard_of(&node.id));
    choose_ignoring_hostless(app, cluster, (count, shard), named, leaving, &BTreeSet::new()).await
}

/// A host for one more node of the shard.
pub(crate) async fn choose_for_shard(
    app: &App,
    cluster: &Cluster,
    shard: Option<&Shard>,
    named: &[String],
) -> Result<Placement> {
    choose_ignoring_hostless(app, cluster, (1, shard), named, None, &BTreeSet::new()).await
}

/// Chooses hosts for `shards` new shards with `nodes` nodes each.
pub(crate) async fn choose_shards(
    app: &App,
    cluster: &Cluster,
    shards: usize,
    nodes: usize,
    named: &[String],
) -> Result<Placement> {
    let (candidates, cluster_nodes) = load_candidates(app, cluster, &BTreeSet::new()).await?;
    let primaries: Vec<_> = cluster_nodes
        .into_iter()
        .filter(|node| cluster.primary_of(&node.id) == Some(&node.id))
        .map(|node| node.host)
        .collect();
    placement::place_shards(&candidates, named, &primaries, shards, nodes)
}

/// The name of the host, if it can take a node of the cluster and has the memory for that.
pub(crate) async fn name_if_free(
    app: &App,
    cluster: &Cluster,
    host: &Option<HostId>,
) -> Result<Option<String>> {
    let (candidates, _) = load_candidates(app, cluster, &BTreeSet::new()).await?;
    Ok(candidates
        .into_iter()
        .find(|candidate| {
            candidate.key == *host && candidate.obstacle.is_none() && candidate.room_for > 0
        })
        .map(|candidate| candidate.name))
}

/// Fails unless the host can take a node of the cluster. The memory that its other nodes use is not
/// counted.
pub(crate) async fn require_suitable_host(app: &App, cluster: &Cluster, host: &Host) -> Result<()> {
    let refusal = |why| {
        Error::conflict(
            ErrorCode::NoHost,
            format!("host {} cannot take the nodes of {}: {why}", host.name, cluster.name),
        )
    };
    let planned_bytes = 0;
    count_fitting_nodes(app, host, cluster, planned_bytes).await.map(drop).map_err(refusal)
}

/// Fails if the only host is too small for this plan. With a single host no placement runs, so
/// nothing else checks that.
pub(crate) async fn validate_plan_size(app: &App, size: &SizePlan) -> Result<()> {
    match sizes::describe_shortage(size, &app.first_host_description().await?.host)
        .filter(|_| app.agent.is_single_host())
    {
        Some(why) => Err(Error::invalid("plan", format!("a node of this size {why}"))
            .with_code(ErrorCode::MachineTooSmall)),
        None => Ok(()),
    }
}

/// Finds and stores hosts for the hostless nodes that `wanted` selects. Call it before they get
/// data.
pub(crate) async fn place_hostless(
    app: &App,
    topology: &Topology,
    wanted: impl Fn(&Node) -> bool,
) -> Result<()> {
    let mut hostless = leaders::load_state(app).await?.hostless_nodes.clone();
    let fenced = topology.nodes.iter().filter(|node| node.is_fenced());
    let nodes: Vec<&Node> = topology
        .primary_first()
        .chain(fenced)
        .filter(|node| wanted(node) && hostless.contains(&node.id))
        .collect();
    if !nodes.is_empty() {
        probe::probe_cluster(app, topology).await?;
    }
    for node in &nodes {
        // A node that already has data on its recorded host stays there.
        let host = match app.observed(&node.id).missing {
            true => choose_ignoring_hostless(
                app,
                &topology.cluster,
                (1, topology.cluster.shard_of(&node.id)),
                &[],
                None,
                &hostless,
            )
            .await?
            .hosts
            .pop()
            .flatten(),
            false => node.host.clone(),
        };
        let mut tx = app.store.begin_write().await?;
        let row = store::nodes::get(&mut tx, &node.id).await?;
        store::nodes::update(&mut tx, &Node { host, ..row }).await?;
        leaders::change_in(&mut tx, |stored| _ = stored.hostless_nodes.remove(&node.id)).await?;
        store::commit(tx).await?;
        hostless.remove(&node.id);
    }
    if nodes.is_empty() { Ok(()) } else { tunnels::connect(app, &topology.cluster.id).await }
}

/// Chooses hosts for `count` nodes, ignoring the nodes in `hostless`. With a shard, only that
/// shard's nodes are spread over different hosts.
async fn choose_ignoring_hostless(
    app: &App,
    cluster: &Cluster,
    (count, shard): (usize, Option<&Shard>),
    named: &[String],
    leaving: Option<&Node>,
    hostless: &BTreeSet<NodeId>,
) -> Result<Placement> {
    let (mut candidates, cluster_nodes) = load_candidates(app, cluster, hostless).await?;
    if let Some(node) = leaving {
        candidates
            .iter_mut()
            .filter(|candidate| candidate.key == node.host)
            .for_each(|candidate| candidate.obstacle = Some(format!("{} is there now", node.name)));
    }
    let stays = |n: &Node| {
        leaving.is_none_or(|leaving| leaving.id != n.id)
            && shard.is_none_or(|shard| shard.nodes.contains(&n.id))
    };
    let kept: Vec<Node> = cluster_nodes.into_iter().filter(stays).collect();
    let beside: Vec<Option<HostId>> = kept.iter().map(|n| n.host.clone()).collect();
    // After the removal of a host, too few may be left for each node to have its own.
    let primary = kept.iter().find(|n| cluster.primary_of(&n.id) == Some(&n.id));
    let primary_host = primary.filter(|_| !hostless.is_empty()).map(|n| &n.host);
    let together = engines::needs_single_host(app, cluster).await?;
    placement::place(
        &candidates,
        &PlacementRequest { count, existing_hosts: &beside, primary_host, named, together },
    )
}

/// Returns all hosts as candidates for the cluster's new nodes, and the nodes that the cluster
/// already has.
async fn load_candidates(
    app: &App,
    cluster: &Cluster,
    hostless: &BTreeSet<NodeId>,
) -> Result<(Vec<PlacementHost>, Vec<Node>)> {
    let cache = crate::services::clusters::topology::cached_clusters(app).await?;
    let mut nodes = app.all_nodes().await?;
    nodes.retain(|node| !hostless.contains(&node.id));
    let is_primary = |node: &Node| {
        cache
            .get(&node.cluster)
            .is_some_and(|topology| topology.is_primary(node) && !topology.cluster.setup.attached)
    };
    let memory = |node: &Node| {
        Some(cache.get(&node.cluster)?.cluster.setup.plan_for_node(&node.id)?.memory_bytes)
    };
    let all = hosts::all(app).await?;
    let mut assessments = vec![];
    for host in &all {
        let nodes_on_host: Vec<&Node> =
            nodes.iter().filter(|n| n.host == host.id_unless_first()).collect();
        let primaries = nodes_on_host.iter().filter(|n| is_primary(n)).count();
        let planned_bytes: u64 = nodes_on_host.iter().filter_map(|n| memory(n)).sum();
        assessments.push(assess_host(
            app,
            host,
            cluster,
            nodes_on_host.len(),
            primaries,
            planned_bytes,
        ));
    }
    let mut candidates = join_all(assessments).await;
    nodes.retain(|node| node.cluster == cluster.id);
    let has_expiring_users = cache.get(&cluster.id).is_some_and(|topology| {
        topology.accounts.users.iter().any(|account| account.user.expires_at.is_some())
    });
    if has_expiring_users {
        for candidate in &mut candidates {
            let outdated = app.agent.require_protocol(candidate.key.as_ref(), USER_EXPIRY_PROTOCOL);
            candidate.obstacle = candidate.obstacle.take().or(outdated.err().map(|e| e.message));
        }
    }
    Ok((candidates, nodes))
}

/// Describes the host as a candidate. It has `nodes` nodes of any cluster, of which `primaries` are
/// primaries, and their size plans add up to `planned_bytes` of memory.
async fn assess_host(
    app: &App,
    host: &Host,
    cluster: &Cluster,
    nodes: usize,
    primaries: usize,
    planned_bytes: u64,
) -> PlacementHost {
    // With a single host, the request has already made these checks.
    let fit = if app.agent.is_single_host() {
        Ok(UNLIMITED_NODES)
    } else {
        count_fitting_nodes(app, host, cluster, planned_bytes).await
    };
    let key = host.id_unless_first();
    let name = host.name.clone();
    let region = host.region.clone();
    let is_rented =
        providers::machine_of(app, &host.id).await.is_ok_and(|machine| machine.is_some());
    PlacementHost {
        key,
        name,
        region,
        nodes,
        primaries,
        is_rented,
        room_for: fit.clone().unwrap_or_default(),
        obstacle: fit.err(),
    }
}

/// Returns how many more nodes of the cluster fit into the host's memory, or why the host can take
/// none.
async fn count_fitting_nodes(
    app: &App,
    host: &Host,
    cluster: &Cluster,
    planned_bytes: u64,
) -> Result<usize, String> {
    if host.drained {
        return Err("it is drained".into());
    }
    let key = host.id_unless_first();
    if shutdowns::is_under_way(app, &key) {
        return Err("it is shutting down".into());
    }
    let agent = app.agent.on(key.as_ref());
    agent
        .call(&CheckEngine { engine: cluster.engine.clone(), version: cluster.version.clone() })
        .await
        .map_err(|e| e.message)?;
    let Some(plan) = &cluster.setup.plan else { return Ok(UNLIMITED_NODES) };
    let resources = agent
        .call(&MeasureNodes { nodes: vec![], with_traffic: false })
        .await
        .map_err(|e| e.message)?
        .host
        .ok_or("its memory is unknown")?;
    match sizes::describe_shortage(plan, &resources) {
        Some(why) => Err(format!("the plan {} {why}", plan.name)),
        None => {
            Ok((resources.memory_bytes.saturating_sub(planned_bytes) / plan.memory_bytes.max(1))
                as usize)
        }
    }
}
