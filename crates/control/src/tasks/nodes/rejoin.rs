//! Turns a former primary into a replica after a failover, by a rewind or a new copy. A replica
//! whose verification has found damage gets a new copy.

use crate::{
    Actor, App,
    ops::nodes::resync_node::{self, ResyncNode},
    requests::submit::submit_with_lock,
    services::{clusters::topology, nodes::leaders},
};
use mainstay_model::{
    ErrorKind, NodeId, OptionalExtension, Result,
    cluster::DesiredState,
    node::{EngineState, Node, NodeRole},
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::GetNodeUsage;

/// The pause after an attempt, which may have failed or found no room.
const RETRY_SECONDS: i64 = 600;

/// Tries to rejoin each listed node that is due and whose host answers. A node leaves the list when
/// it is gone, or is neither fenced nor damaged.
pub async fn all(app: &App) -> Result<()> {
    let stored = leaders::load_state(app).await?;
    for (id, _) in stored.to_rejoin.iter().filter(|(_, due)| **due <= app.now()) {
        match find_node(app, id).await?.filter(|node| node.is_fenced() || node.damage().is_some()) {
            None => leaders::change(app, |stored| _ = stored.to_rejoin.remove(id)).await?,
            Some(node) if !app.agent.is_unreachable(node.host.as_ref()) => {
                try_rejoin(app, &node).await?
            }
            Some(_) => {}
        }
    }
    Ok(())
}

async fn find_node(app: &App, id: &NodeId) -> Result<Option<Node>> {
    app.node(id).await.optional()
}

/// Submits the node's resync if the cluster serves and is idle, and the disk has room for the
/// primary's data and a quarter more. After a submission or a lack of room, the next attempt waits
/// for [`RETRY_SECONDS`].
async fn try_rejoin(app: &App, node: &Node) -> Result<()> {
    let topology = topology::load(app, &node.cluster).await?;
    let cluster = &topology.cluster;
    let primary = topology.primary()?;
    let has_known_data = |node: &Node| {
        !app.observed(&node.id).missing && app.observed(&node.id).state != EngineState::Unknown
    };
    let is_serving = cluster.desired_state == DesiredState::Running
        && cluster.phase.is_none()
        && app.observed(&primary.id).state == EngineState::Ready
        && app.observed(&primary.id).role == Some(NodeRole::Primary);
    if !is_serving
        || primary.id == node.id
        || !has_known_data(node)
        || app.runner.blocker(cluster.id.as_str(), LockMode::Exclusive).await?.is_some()
    {
        return Ok(());
    }
    // A rewind that fails is followed by a copy, which must not fill the disk while nobody watches.
    let needed_bytes = app.agent.call(&GetNodeUsage { node: primary.id.clone() }).await?.data_bytes;
    if app.agent.call(&GetNodeUsage { node: node.id.clone() }).await?.disk_free_bytes
        > needed_bytes + needed_bytes / 4
    {
        let state =
            resync_node::State { rewinds: true, ..resync_node::State::new(&cluster.id, &node.id) };
        match submit_with_lock::<ResyncNode>(
            app,
            &Actor::mainstay(),
            cluster,
            &state,
            LockMode::Exclusive,
        )
        .await
        {
            Err(e) if e.kind == ErrorKind::Conflict => return Ok(()),
            submitted => _ = submitted?,
        }
    }
    leaders::change(app, |stored| {
        _ = stored.to_rejoin.insert(node.id.clone(), app.now().plus_seconds(RETRY_SECONDS))
    })
    .await
}
