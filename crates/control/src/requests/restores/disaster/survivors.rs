//! Clusters that have kept their data on other hosts. None is restored: they only get back the
//! nodes that were on the lost disk.

use super::{Watcher, plan::ClusterPlan, wait_for_success, wait_until_free};
use crate::{
    Actor, App,
    requests::{self, clusters::ClusterView},
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, OperationId, Result,
    cluster::{Cluster, ClusterStatus},
    node::{Node, NodeRole},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a cluster may take to serve.
const SERVING_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait before promoting a replica: a failover that has happened meanwhile is recorded
/// within seconds. It also limits how long a refused operation is tried again.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until the cluster serves, promotes a replica if needed, and rebuilds the lost nodes. Fails
/// unless the cluster serves, or is meant to be stopped.
pub(super) async fn bring_back_to_service(
    app: &App,
    plan: &ClusterPlan,
    watcher: &dyn Watcher,
    notes: &mut Vec<String>,
) -> Result<()> {
    let started_at = Instant::now();
    let view = loop {
        let row = app.cluster(&plan.cluster.id).await?;
        let view = requests::clusters::show(app, &row).await?;
        let lacks_primary = lost_nodes(app, &view)
            .any(|node| view.cluster.is_sole_primary(&node.id))
            && !row.is_multi_primary();
        match view.status {
            ClusterStatus::Stopped => return Ok(()),
            ClusterStatus::Running | ClusterStatus::Degraded if !lacks_primary => break view,
            _ if started_at.elapsed() > SERVING_TIMEOUT => return Err(not_serving_error(&view)),
            _ => {}
        }
        match best_candidate(app, plan, &view)
            .filter(|_| lacks_primary && started_at.elapsed() > FAILOVER_TIMEOUT)
        {
            Some(candidate) => {
                watcher.note(&format!(
                    "promoting {}, as the primary of {} is lost",
                    candidate.name, row.name
                ));
                let by = Actor::mainstay();
                let allow_data_loss = true;
                submit_and_wait(app, &row, watcher, || {
                    requests::nodes::promote(
                        app,
                        &by,
                        &row,
                        &candidate.name,
                        allow_data_loss,
                        Some(&candidate.name),
                    )
                })
                .await?;
                notes.push(format!(
                    "{} was promoted; writes that had not reached it are lost with the old primary",
                    candidate.name
                ));
            }
            None => sleep(POLL_INTERVAL).await,
        }
    };
    let names: Vec<String> = lost_nodes(app, &view).map(|node| node.name.clone()).collect();
    if !names.is_empty() {
        let cluster = &view.cluster;
        let listed = names.join(", ");
        let by = Actor::mainstay();
        watcher.note(&format!("rebuilding {listed}"));
        let rebuilt = submit_and_wait(app, cluster, watcher, || {
            requests::nodes::resync(app, &by, cluster, &names, Some(cluster.name.as_str()))
        })
        .await;
        notes.push(match rebuilt {
            Ok(()) => format!("{listed} got a new copy of the data"),
            Err(e) => format!(
                "{listed} could not be rebuilt ({e}); {}",
                mainstay_model::remedy::repair_hint(cluster.name.as_str())
            ),
        });
    }
    Ok(())
}

fn lost_nodes<'a>(app: &'a App, view: &'a ClusterView) -> impl Iterator<Item = &'a Node> {
    view.nodes.iter().map(|node| &node.node).filter(|node| app.observed(&node.id).has_no_data())
}

/// Returns the replica to promote: the one with the most data. There is none unless all nodes with
/// data answer as replicas, and that one has everything that the storages have. There is also none
/// if automatic failover is off, or the engine fails over by itself.
fn best_candidate<'a>(app: &App, plan: &ClusterPlan, view: &'a ClusterView) -> Option<&'a Node> {
    if !view.cluster.auto_failover || view.cluster.has_own_failover() {
        return None;
    }
    let mut positions = vec![];
    for node in view.nodes.iter().map(|node| &node.node).filter(|node| !node.is_fenced()) {
        let seen = app.observed(&node.id);
        if !seen.has_no_data() {
            positions.push((node, seen.position.filter(|_| seen.role == Some(NodeRole::Replica))?));
        }
    }
    let (node, position) = positions.into_iter().max_by_key(|(_, position)| position.bytes)?;
    // The newest position in the storages, from WAL or a backup, as (time, history, bytes).
    // Positions can be compared only if they have the same `history`.
    let archived = plan
        .inventory
        .parts
        .iter()
        .max_by_key(|part| part.until)
        .map(|part| (part.until, &part.history, part.to));
    let backups =
        plan.inventory.backups.iter().filter_map(|backup| {
            Some((backup.data_as_of(), backup.metadata.as_ref()?.stop.as_ref()?))
        });
    let stored = backups.map(|(at, stop)| (at, &stop.history, stop.bytes)).chain(archived).max();
    stored
        .is_none_or(|(_, history, bytes)| *history == position.history && bytes <= position.bytes)
        .then_some(node)
}

fn not_serving_error(view: &ClusterView) -> Error {
    let name = &view.cluster.name;
    let why = format!(
        "it does not serve, and is not restored, as a node may have newer data than its backups: {}. Compare `mainstay node list {name}` \
         with `mainstay restore plan latest --to {name}`, and then promote a node or restore",
        view.status_reason.as_deref().unwrap_or("it has no primary")
    );
    Error::conflict(ErrorCode::NoPrimary, why)
}

/// Submits an operation, and waits until it succeeds. A conflict is tried again for a while, as
/// Mainstay's tasks may begin another operation on the cluster at any time.
async fn submit_and_wait<F: Future<Output = Result<OperationId>>>(
    app: &App,
    cluster: &Cluster,
    watcher: &dyn Watcher,
    submit: impl Fn() -> F,
) -> Result<()> {
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    loop {
        wait_until_free(app, &cluster.id).await?;
        match submit().await {
            Err(e) if e.kind == ErrorKind::Conflict && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            submitted => return wait_for_success(app, watcher, &submitted?).await,
        }
    }
}
