//! Prepares the recovery of clusters that were being created when Mainstay's own backup was made.
//! Their rows may lack addresses, although the clusters may have got data and backups afterwards.

use super::Watcher;
use crate::{
    App,
    ops::clusters::{
        addresses::{self, AddressAssignment},
        create_cluster,
    },
};
use mainstay_model::{Result, cluster::Cluster};
use mainstay_store as store;

/// Assigns the addresses that the cluster still lacks. A node without one can be neither probed nor
/// restored.
pub(super) async fn assign_addresses(
    app: &App,
    cluster: &Cluster,
    watcher: &dyn Watcher,
) -> Result<()> {
    if cluster.setup.attached {
        return Ok(());
    }
    // An empty host means that the creation had not saved any address yet. Its steps that choose
    // and save the addresses run here.
    if cluster.read_write.host.is_empty() {
        let mut tx = app.store.begin_write().await?;
        let mut state = create_cluster::State {
            cluster: cluster.id.clone(),
            default_port: cluster.read_write.port,
            placing: AddressAssignment::default(),
            with_read_only: store::nodes::of_cluster(&mut tx, &cluster.id).await?.len() > 1,
            first_backup: Default::default(),
        };
        create_cluster::take(app, &mut tx, &mut state).await?;
        store::commit(tx).await?;
        state.placing.find_ports(app).await?;
        let mut tx = app.store.begin_write().await?;
        create_cluster::record(&mut tx, &state).await?;
        store::commit(tx).await?;
        watcher.note(&format!(
            "warning: cluster {} was being created when Mainstay backed itself up, so its \
             endpoint may have another address than before",
            cluster.name
        ));
    }
    // A later step of the creation gives each node its own port, if the engine needs that. A
    // cluster that is still being created has a `phase`.
    if cluster.setup.node_endpoints.is_empty() && cluster.phase.is_some() {
        addresses::node_endpoints(app, &cluster.id).await?;
    }
    Ok(())
}
