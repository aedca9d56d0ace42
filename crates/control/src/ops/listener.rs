//! Hooks for the end of every operation: they queue notifications, and set the state of a cluster
//! whose operation was left unfinished.

use crate::{
    App,
    ops::{monitoring::notices, nodes::node_steps},
};
use async_trait::async_trait;
use futures::future::join_all;
use mainstay_model::{ClusterId, OperationId, OptionalExtension, Result, cluster::Wanted};
use mainstay_operations::{Ended, Listener, Tx, Unfinished};
use mainstay_rpc::verbs::Cancel;
use mainstay_store as store;
use std::time::Duration;

/// Work that has not stopped by then is refused later for its old generation.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);

pub struct ClusterListener;

#[async_trait]
impl Listener<App> for ClusterListener {
    async fn ended(&self, ended: &Ended<'_>, app: &App, tx: &mut Tx) -> Result<()> {
        notices::send(ended, app, tx).await
    }

    /// Either the next start lets clients in again, or the cluster stays closed and its status says
    /// why.
    async fn left_unfinished(
        &self,
        unfinished: &Unfinished<'_>,
        _: &App,
        tx: &mut Tx,
    ) -> Result<()> {
        let Some(id) = unfinished.key.and_then(ClusterId::parse) else { return Ok(()) };
        let cluster = store::clusters::get(tx, &id).await.optional()?;
        let Some(mut cluster) =
            cluster.filter(|cluster| cluster.wanted != Wanted::Deleted && !cluster.setup.attached)
        else {
            return Ok(());
        };
        cluster.setup.is_start_due = true;
        if unfinished.is_diverged {
            cluster.setup.interrupted_by = Some(unfinished.kind.into());
            cluster.wanted = Wanted::Running;
        }
        store::clusters::update(tx, &cluster).await?;
        if unfinished.is_last || unfinished.is_diverged {
            node_steps::set_phase(tx, &id, None).await
        } else {
            Ok(())
        }
    }

    async fn interrupted(&self, operations: &[OperationId], app: &App) {
        let hosts = app.agent.answering();
        let verbs: Vec<_> =
            operations.iter().map(|id| Cancel { operation: id.to_string() }).collect();
        let mut calls = vec![];
        for host in &hosts {
            for verb in &verbs {
                calls.push(app.agent.on(host.as_ref()).look(verb));
            }
        }
        if tokio::time::timeout(CANCEL_TIMEOUT, join_all(calls)).await.is_err() {
            tracing::warn!("a host is still working for an operation that was interrupted");
        }
    }
}
