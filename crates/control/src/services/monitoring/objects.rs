//! Reads the topics, queues or indices of a cluster through one of its nodes.

use crate::{App, plan::clusters::topology::Topology};
use mainstay_model::{Error, ErrorCode, Result, node::EngineState, objects::ClusterObjects};
use mainstay_rpc::verbs::ListObjects;
use std::time::Duration;

/// The time for all nodes together. An agent gives up a little earlier, with a better reason.
const TIMEOUT: Duration = Duration::from_secs(28);

/// Returns the first answer. Every node knows the whole cluster.
pub(crate) async fn read(app: &App, topology: &Topology, filter: &str) -> Result<ClusterObjects> {
    let timed_out = |_| {
        Error::timed_out(format!(
            "cluster {} did not answer within {} s; try again",
            topology.cluster.name,
            TIMEOUT.as_secs()
        ))
    };
    tokio::time::timeout(TIMEOUT, ask_in_turn(app, topology, filter)).await.map_err(timed_out)?
}

async fn ask_in_turn(app: &App, topology: &Topology, filter: &str) -> Result<ClusterObjects> {
    let mut nodes: Vec<_> = topology.primary_first().filter(|node| node.phase.is_none()).collect();
    nodes.sort_by_cached_key(|node| app.observed(&node.id).state != EngineState::Ready);
    let mut failure: Option<Error> = None;
    for node in nodes {
        let verb = ListObjects { plan: topology.plan(node)?, filter: filter.into() };
        match app.agent.call(&verb).await {
            Ok(objects) => return Ok(objects),
            Err(e) => failure = failure.or(Some(e)),
        }
    }
    Err(failure.unwrap_or_else(|| {
        let message = format!("no node of cluster {} is ready; try again", topology.cluster.name);
        Error::unavailable(ErrorCode::NoServer, message)
    }))
}
