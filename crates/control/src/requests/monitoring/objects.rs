//! The topics, queues or indices of a cluster, as the engine has them now.

use crate::{
    requests::call::Call,
    services::{clusters, monitoring::objects},
};
use mainstay_model::{Result, objects::ClusterObjects};

/// Lists those that have `filter` in a name. An empty filter matches all.
pub async fn list_cluster_objects(call: Call, id: String) -> Result<ClusterObjects> {
    let cluster = call.cluster(&id).await?;
    let topology = clusters::load_serving_topology(&call.app, &cluster).await?;
    objects::read(&call.app, &topology, call.query.get("filter").unwrap_or_default()).await
}
