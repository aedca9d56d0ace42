//! Hooks for every operation: they queue notifications, set the state of a cluster whose operation
//! was left unfinished, and say which features a cluster has.

use crate::{
    App,
    ops::{features, monitoring::notices, nodes::node_steps},
};
use async_trait::async_trait;
use futures::future::join_all;
use mainstay_model::{ClusterId, OperationId, OptionalExtension, Result, cluster::DesiredState};
use mainstay_operations::{EndedOperation, OperationListener, Tx, UnfinishedOperation};
use mainstay_rpc::verbs::CancelCalls;
use mainstay_store as store;
use std::time::Duration;

/// How long hosts get to cancel their calls. Work that has not stopped by then is refused later,
/// because its generation is older than the operation's.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);

pub struct ClusterListener;

#[async_trait]
impl OperationListener<App> for ClusterListener {
    async fn on_ended(&self, ended: &EndedOperation<'_>, app: &App, tx: &mut Tx) -> Result<()> {
        notices::send(ended, app, tx).await
    }

    /// Marks the cluster so that the next start lets clients in again. If its nodes' roles or data
    /// may differ from what is stored, the cluster instead stays closed, and its status says why.
    async fn on_unfinished(
        &self,
        unfinished: &UnfinishedOperation<'_>,
        _: &App,
        tx: &mut Tx,
    ) -> Result<()> {
        let Some(id) = unfinished.lock_key.and_then(ClusterId::parse) else { return Ok(()) };
        let cluster = store::clusters::get(tx, &id).await.optional()?;
        let Some(mut cluster) = cluster.filter(|cluster| {
            cluster.desired_state != DesiredState::Deleted && !cluster.setup.attached
        }) else {
            return Ok(());
        };
        cluster.setup.is_start_due = true;
        if unfinished.is_diverged {
            cluster.setup.interrupted_by = Some(unfinished.kind.into());
            cluster.desired_state = DesiredState::Running;
        }
        store::clusters::update(tx, &cluster).await?;
        // This clears the operation's phase, or sets it to failed if `interrupted_by` is set. A
        // parent operation that goes on keeps its phase.
        if unfinished.is_top_level || unfinished.is_diverged {
            node_steps::set_phase(tx, &id, None).await
        } else {
            Ok(())
        }
    }

    /// Asks all reachable hosts to cancel the calls that they still run for these operations.
    async fn on_interrupted(&self, operations: &[OperationId], app: &App) {
        let hosts = app.agent.reachable_hosts();
        let verbs: Vec<_> =
            operations.iter().map(|id| CancelCalls { operation: id.to_string() }).collect();
        let mut calls = vec![];
        for host in &hosts {
            for verb in &verbs {
                calls.push(app.agent.on(host.as_ref()).call(verb));
            }
        }
        if tokio::time::timeout(CANCEL_TIMEOUT, join_all(calls)).await.is_err() {
            tracing::warn!("a host is still working for an operation that was interrupted");
        }
    }

    async fn has_feature(
        &self,
        lock_key: &str,
        feature: &str,
        app: &App,
        tx: &mut Tx,
    ) -> Result<bool> {
        features::has(app, tx, lock_key, feature).await
    }
}
