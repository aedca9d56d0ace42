//! The topics, queues or indices of a cluster, as the engine has them now.

use crate::{
    App,
    services::{clusters, monitoring::objects},
};
use mainstay_model::{Result, cluster::Cluster, objects::ClusterObjects};

/// Lists those that have `filter` in a name. An empty filter matches all.
pub async fn list(app: &App, cluster: &Cluster, filter: &str) -> Result<ClusterObjects> {
    let topology = clusters::load_serving_topology(app, cluster).await?;
    objects::read(app, &topology, filter).await
}
