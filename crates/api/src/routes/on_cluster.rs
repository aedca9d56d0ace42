//! Helpers for routes on a cluster: resolve the cluster in the path, and check its ETag against
//! `If-Match`.

use crate::{
    auth::Caller,
    body::Query,
    problem::Answer,
    routes::answers::{DryRunPlan, accepted, etag, still},
    shared::ApiState,
};
use axum::{
    Extension,
    extract::{FromRequestParts, Path},
    http::{HeaderMap, request::Parts},
    response::{IntoResponse, Response},
};
use mainstay_control::requests::clusters::{self, copy_tokens};
use mainstay_model::{OperationId, Result, cluster::Cluster, fleet::Host};
use mainstay_operations::Operation;
use serde::Deserialize;

/// Finds a cluster by ID or name, and sets it as the object for the audit log. A token that is
/// limited to copies finds only its own.
pub(crate) async fn find(shared: &ApiState, caller: &Caller, id: &str) -> Result<Cluster> {
    let cluster = match &caller.actor.copy_scope {
        Some(scope) => {
            copy_tokens::resolve_copy(&shared.app, scope, &caller.project.id, id).await?
        }
        None => clusters::resolve(&shared.app, &caller.project.id, id).await?,
    };
    caller.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(cluster)
}

/// ETag of a cluster: changes with everything that matters for a decision about it, but not with
/// running operations.
pub(crate) fn tag(cluster: &Cluster) -> String {
    let shape = (
        &cluster.id,
        &cluster.version,
        cluster.mode,
        cluster.desired_state,
        &cluster.primary,
        cluster.next_node,
        &cluster.setup.shards,
    );
    etag(&(
        shape,
        cluster.protected,
        cluster.auto_failover,
        &cluster.settings,
        &cluster.allow_list,
        cluster.setup.require_tls,
    ))
}

/// Returns all hosts, so that a view can name the host of each node. The list is empty if it cannot
/// be read, as clusters are shown even then.
pub(crate) async fn host(shared: &ApiState) -> Vec<Host> {
    mainstay_control::services::hosts::all(&shared.app).await.unwrap_or_default()
}

/// Names and values of the numbers in a plan.
pub(crate) type Numbers = Vec<(&'static str, Option<u64>)>;

/// A request that starts an operation on the cluster in its path.
pub(crate) struct OnCluster {
    pub shared: ApiState,
    pub caller: Caller,
    path: ClusterPath,
    query: Query,
    headers: HeaderMap,
    /// The steps that the plan of a dry run does not list.
    hidden_steps: &'static [&'static str],
}

#[derive(Deserialize)]
struct ClusterPath {
    id: String,
}

impl FromRequestParts<ApiState> for OnCluster {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        shared: &ApiState,
    ) -> std::result::Result<Self, Response> {
        let Extension(caller) = Extension::from_request_parts(parts, shared)
            .await
            .map_err(IntoResponse::into_response)?;
        let Path(path) =
            Path::from_request_parts(parts, shared).await.map_err(IntoResponse::into_response)?;
        let query =
            Query::from_request_parts(parts, shared).await.map_err(IntoResponse::into_response)?;
        Ok(OnCluster {
            shared: shared.clone(),
            caller,
            path,
            query,
            headers: parts.headers.clone(),
            hidden_steps: &[],
        })
    }
}

impl OnCluster {
    pub fn is_dry_run(&self) -> bool {
        self.query.is_true("dry_run")
    }

    /// Leaves steps that this request does not need out of the plan of [`Self::run`].
    pub fn hiding(self, hidden_steps: &'static [&'static str]) -> Self {
        OnCluster { hidden_steps, ..self }
    }

    /// Returns the cluster in the path. Fails if it has changed since the caller read it.
    pub async fn cluster(&self) -> Answer<Cluster> {
        let cluster = find(&self.shared, &self.caller, &self.path.id).await?;
        still(&self.headers, &[&tag(&cluster)]).map(|()| cluster)
    }

    /// Starts the operation `O` with `submit`, or answers a dry run with its steps and `summary`.
    /// `check` runs first in both cases, so that a dry run fails like the request itself.
    pub async fn run<O, C, A>(&self, summary: &str, check: C, submit: A) -> Answer
    where
        O: Operation,
        C: AsyncFnOnce(&Cluster) -> Result<()>,
        A: AsyncFnOnce(&Cluster) -> Result<OperationId>,
    {
        self.counted::<O, _, _>(
            summary,
            async |cluster: &Cluster| check(cluster).await.map(|()| Numbers::new()),
            submit,
        )
        .await
    }

    /// Like [`Self::run`], but `check` also returns the numbers that the dry run shows.
    pub async fn counted<O, C, A>(&self, summary: &str, check: C, submit: A) -> Answer
    where
        O: Operation,
        C: AsyncFnOnce(&Cluster) -> Result<Numbers>,
        A: AsyncFnOnce(&Cluster) -> Result<OperationId>,
    {
        let cluster = self.cluster().await?;
        let numbers = check(&cluster).await?;
        if self.is_dry_run() {
            let dry_run = DryRunPlan::of::<O>(format!("in cluster {}, {summary}", cluster.name))
                .hiding(self.hidden_steps)
                .locking(cluster.id.as_str());
            return numbers
                .into_iter()
                .fold(dry_run, |dry_run, (name, value)| dry_run.number(name, value))
                .planned(&self.shared)
                .await;
        }
        accepted(&self.shared, &submit(&cluster).await?, None).await
    }
}
