//! Finds the cluster that a request names, and computes its ETag.

use crate::{App, requests::call::etag};
use mainstay_model::{
    ClusterId, Error, ErrorKind, OptionalExtension, ProjectId, Result, cluster::Cluster,
    cluster_copy::CopyScope, error::closest_name,
};
use mainstay_store as store;

/// Finds a cluster of the project by ID or name. A deleted cluster is found by its ID only.
pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<Cluster> {
    let mut conn = app.store.read().await?;
    let cluster = match ClusterId::parse(id_or_name) {
        Some(id) => store::clusters::get(&mut conn, &id).await,
        None => store::clusters::by_name(&mut conn, project, id_or_name).await,
    };
    match cluster {
        Ok(c) if &c.project == project => Ok(c),
        Err(e) if e.kind != ErrorKind::NotFound => Err(e),
        _ => {
            let all = store::clusters::all_alive(&mut conn).await?;
            let names = all.iter().filter(|c| &c.project == project).map(|c| c.name.as_str());
            let not_found = Error::not_found("cluster", id_or_name);
            Err(match closest_name(id_or_name, names) {
                Some(similar) => not_found.with_hint(format!("did you mean {similar}?")),
                None => not_found,
            })
        }
    }
}

/// Finds one of the token's copies. Any other cluster is reported like one that does not exist, and
/// no similar name is suggested.
pub async fn resolve_copy(
    app: &App,
    scope: &CopyScope,
    project: &ProjectId,
    id_or_name: &str,
) -> Result<Cluster> {
    let mut conn = app.store.read().await?;
    let found = match ClusterId::parse(id_or_name) {
        Some(id) => store::clusters::get(&mut conn, &id).await,
        None => store::clusters::by_name(&mut conn, project, id_or_name).await,
    };
    let missing = || {
        Error::not_found("cluster", id_or_name)
            .with_hint("this token sees only the copies that it has created")
    };
    found.optional()?.filter(|cluster| scope.owns(cluster)).ok_or_else(missing)
}

/// ETag of a cluster: changes with everything that matters for a decision about it, but not with
/// running operations.
pub fn cluster_etag(cluster: &Cluster) -> String {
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
