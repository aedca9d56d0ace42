//! Continues operations that are stuck because a host did not answer, once all hosts of their
//! cluster do.

use crate::{Actor, App, services::clusters::topology::cached_clusters};
use mainstay_model::{ClusterId, ErrorCode, ErrorKind, Result};
use mainstay_operations::{ExecutionStatus, OperationFilter, OperationView};

const MOST_AT_ONCE: usize = 100;

pub async fn all(app: &App) -> Result<()> {
    resume(app, None).await.map(drop)
}

/// Resumes the stuck operations of one cluster, or of all. Returns whether it resumed any.
pub async fn resume(app: &App, cluster: Option<&ClusterId>) -> Result<bool> {
    let stuck = app
        .runner
        .list(
            OperationFilter { status: Some(ExecutionStatus::Stuck), ..OperationFilter::default() },
            None,
            MOST_AT_ONCE,
        )
        .await?
        .items;
    let waits_for_host = |operation: &&OperationView| {
        operation.error.as_ref().is_some_and(|error| error.code == ErrorCode::AgentUnreachable)
    };
    let is_selected = |operation: &&OperationView| {
        cluster.is_none_or(|id| operation.cluster_key.as_deref() == Some(id.as_str()))
    };
    let mut is_resumed = false;
    for operation in stuck.iter().filter(waits_for_host).filter(is_selected) {
        let cache = cached_clusters(app).await?;
        let topology = operation
            .cluster_key
            .as_deref()
            .and_then(ClusterId::parse)
            .and_then(|id| cache.get(&id));
        let are_back = match topology {
            Some(topology) => {
                topology.nodes.iter().all(|node| !app.agent.is_unreachable(node.host.as_ref()))
            }
            // Without a known cluster, the operation may need any host.
            None => {
                app.agent.joined_hosts().iter().all(|entry| entry.last_seen.health_error.is_none())
            }
        };
        // An operation is resumed once for each return of a host, so that one that gets stuck again
        // is not retried without end.
        let last_return = app
            .agent
            .joined_hosts()
            .iter()
            .filter_map(|entry| entry.last_seen.reachable_since)
            .max();
        if !are_back || app.resumed_at.get(&operation.id).is_some_and(|at| Some(at) >= last_return)
        {
            continue;
        }
        // The operation's parent is stuck too, and a retry of the parent includes the child.
        let mut root = operation;
        while let Some(parent) = stuck.iter().find(|other| root.parent.as_ref() == Some(&other.id))
        {
            root = parent;
        }
        match app.runner.retry(&root.id, &Actor::mainstay().name).await {
            // It was retried already, with another part or by a user.
            Err(e) if e.kind == ErrorKind::Conflict => {}
            Err(e) => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "operation {} could not be continued: {e}",
                    root.id
                );
                continue;
            }
            Ok(_) => {}
        }
        app.resumed_at.set(operation.id.clone(), app.now());
        is_resumed = true;
    }
    Ok(is_resumed)
}
