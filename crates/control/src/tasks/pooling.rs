//! Starts connection poolers again, as after a reboot, and gives them new users and passwords.

use crate::{
    App,
    app::lock,
    state::{pooling, topology::Topology},
};
use mainstay_model::{Result, cluster::Wanted};
use mainstay_store as store;

pub async fn all(app: &App) -> Result<()> {
    let mut clusters = store::clusters::all_alive(&mut *app.store.read().await?).await?;
    clusters.retain(|cluster| cluster.setup.pooling.is_some() && cluster.wanted != Wanted::Deleted);
    lock(&app.poolers).retain(|id, _| clusters.iter().any(|cluster| cluster.id == *id));
    let keep = async |id| pooling::keep(app, &Topology::load(app, id).await?).await;
    // What went wrong is shown with the cluster.
    futures::future::join_all(clusters.iter().map(|cluster| keep(&cluster.id))).await;
    Ok(())
}
