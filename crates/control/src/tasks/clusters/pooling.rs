//! Starts connection poolers again, as after a reboot, and gives them new users and passwords.

use crate::{
    App,
    services::clusters::{
        pooling,
        topology::{self, cached_clusters},
    },
};
use mainstay_model::Result;

pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let clusters: Vec<_> = cache
        .not_deleting()
        .map(|topology| &topology.cluster)
        .filter(|cluster| cluster.setup.pooling.is_some())
        .collect();
    // Forgets the problems of clusters that no longer have a pooler. The cache is ordered by ID.
    app.pooler_problems
        .retain(|id| clusters.binary_search_by_key(&id, |cluster| &cluster.id).is_ok());
    let ensure_pooler =
        async |id| pooling::ensure_running(app, &topology::load(app, id).await?).await;
    // A failure is recorded and shown with the cluster.
    futures::future::join_all(clusters.iter().map(|cluster| ensure_pooler(&cluster.id))).await;
    Ok(())
}
