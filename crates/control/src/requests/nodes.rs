//! Restarts and rebuilds nodes. The other requests about nodes are in the submodules.
//!
//! A node is fenced if it must not start before it is rebuilt, such as a former primary after a
//! forced promotion.

pub mod addition;
pub mod lookup;
pub mod moves;
pub mod promotion;
pub mod removal;
pub mod shard_count;
pub mod view;

pub use lookup::find;
pub use moves::move_away;
pub use promotion::{Promotion, choose_promotion, promote};
pub use removal::{Removal, remove, remove_with};

use crate::{
    Actor, App, app,
    ops::{
        clusters::start_stop::restart_node,
        nodes::{resync, resync_node},
    },
    requests::{
        call::{Call, Plan, Preview},
        submit::{submit, submit_and_redirect},
    },
    services::{
        self,
        clusters::{
            data_loss::{self, Disruption, Scope},
            topology::{self, Topology},
        },
        nodes::{destroy, multi_primary, shards},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, NodeId, OperationId, Result, cluster::Cluster,
    health::EngineWarningKind, node::Node,
};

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

pub async fn reboot_node(call: Call, id: String, node: String, _: dto::Confirm) -> Result<Plan> {
    let (cluster, _, node) = lookup::unchanged_node(&call, &id, &node).await?;
    let preview = Preview::of::<restart_node::RestartNode>(format!("{} will restart", node.name))
        .locking(cluster.id.as_str());
    Ok(Plan::start(preview, async move {
        reboot(&call.app, &call.actor, &cluster, node.id.as_str()).await
    }))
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
