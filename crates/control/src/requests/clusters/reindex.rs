//! Rebuilds a cluster's indexes after a change of its collations.

use crate::{
    ops::clusters::reindex::{Reindex, State},
    requests::call::{Call, Plan, Preview},
    services::clusters::require_running,
};
use mainstay_model::Result;

pub async fn reindex_cluster(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    require_running(&cluster)?;
    let effect = "indexes whose sort order has changed will be rebuilt; queries of a table will wait while one of its indexes is rebuilt";
    let preview = Preview::in_cluster::<Reindex>(&cluster, effect);
    let state = State { cluster: cluster.id.clone(), indexes: 0 };
    Ok(Plan::submit::<Reindex>(call, cluster, state, preview))
}
