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

pub(crate) async fn find(s: &ApiState, c: &Caller, id: &str) -> Result<Cluster> {
    let cluster = match &c.actor.copy_scope {
        Some(scope) => copy_tokens::resolve_copy(&s.app, scope, &c.project.id, id).await?,
        None => clusters::resolve(&s.app, &c.project.id, id).await?,
    };
    c.on("cluster", cluster.id.as_str(), cluster.name.as_str());
    Ok(cluster)
}

/// ETag of a cluster: changes with everything that matters for a decision about it, but not with
/// running operations.
pub(crate) fn tag(c: &Cluster) -> String {
    let shape =
        (&c.id, &c.version, c.mode, c.desired_state, &c.primary, c.next_node, &c.setup.shards);
    etag(&(shape, c.protected, c.auto_failover, &c.settings, &c.allow_list, c.setup.require_tls))
}

/// The hosts, to name those of nodes. Clusters are also shown if they cannot be read.
pub(crate) async fn host(s: &ApiState) -> Vec<Host> {
    mainstay_control::services::hosts::all(&s.app).await.unwrap_or_default()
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
        })
    }
}

impl OnCluster {
    pub fn is_dry_run(&self) -> bool {
        self.query.is_true("dry_run")
    }

    /// An error if it has changed since the caller read it.
    pub async fn cluster(&self) -> Answer<Cluster> {
        let cluster = find(&self.shared, &self.caller, &self.path.id).await?;
        still(&self.headers, &[&tag(&cluster)]).map(|()| cluster)
    }

    /// `check` also runs for a dry run, so that it fails like the request itself.
    pub async fn run<O, C, A>(&self, summary: &str, check: C, act: A) -> Answer
    where
        O: Operation,
        C: AsyncFnOnce(&Cluster) -> Result<()>,
        A: AsyncFnOnce(&Cluster) -> Result<OperationId>,
    {
        self.counted::<O, _, _>(
            summary,
            async |cluster: &Cluster| check(cluster).await.map(|()| Numbers::new()),
            act,
        )
        .await
    }

    /// The same with numbers for the plan, which `check` returns.
    pub async fn counted<O, C, A>(&self, summary: &str, check: C, act: A) -> Answer
    where
        O: Operation,
        C: AsyncFnOnce(&Cluster) -> Result<Numbers>,
        A: AsyncFnOnce(&Cluster) -> Result<OperationId>,
    {
        let cluster = self.cluster().await?;
        let numbers = check(&cluster).await?;
        if self.is_dry_run() {
            let would = DryRunPlan::of::<O>(format!("in cluster {}, {summary}", cluster.name))
                .locking(cluster.id.as_str());
            return numbers
                .into_iter()
                .fold(would, |would, (name, value)| would.number(name, value))
                .planned(&self.shared)
                .await;
        }
        accepted(&self.shared, &act(&cluster).await?, None).await
    }
}
