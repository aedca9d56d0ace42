//! Changes when a copy of a cluster is deleted.

use crate::{
    App,
    ops::clusters::delete::cluster::DeleteCluster,
    services::clusters::{change_copy, require_copy_config, require_not_deleted},
};
use mainstay_model::{Error, ErrorCode, Result, cluster::Cluster};
use mainstay_operations::Operation;

/// Lets the copy expire so many seconds from now, or never.
pub async fn set(app: &App, cluster: &Cluster, seconds: Option<i64>) -> Result<Cluster> {
    require_not_deleted(cluster)?;
    require_copy_config(cluster)?;
    let expires_at = seconds.map(|seconds| app.now().plus_seconds(seconds));
    change_copy(app, cluster, |copy| copy.expires_at = expires_at).await?;
    reload_unless_deleted(app, cluster).await
}

/// Keeps the copy for at least so many seconds. A copy whose expiry was removed does not get a new
/// one.
pub(crate) async fn extend(app: &App, cluster: &Cluster, seconds: i64) -> Result<()> {
    let earliest = app.now().plus_seconds(seconds);
    change_copy(app, cluster, |copy| copy.expires_at = copy.expires_at.map(|at| at.max(earliest)))
        .await?;
    reload_unless_deleted(app, cluster).await.map(drop)
}

/// A deletion that was submitted before the change goes on, so the caller must not hear that the
/// copy stays.
async fn reload_unless_deleted(app: &App, cluster: &Cluster) -> Result<Cluster> {
    if app
        .runner
        .lock_holder(cluster.id.as_str())
        .await?
        .is_some_and(|holder| holder.kind == DeleteCluster::KIND)
    {
        let sentence = format!(
            "the copy {} is already being deleted; create it again in a moment",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::ClusterDeleted, sentence));
    }
    let row = app.cluster(&cluster.id).await?;
    require_not_deleted(&row)?;
    Ok(row)
}
