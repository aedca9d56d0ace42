//! The protection that a cluster gets if its request does not choose: a first backup, point-in-time
//! recovery, a weekly window with patches, and required TLS at a network address. A restored
//! cluster gets that of its original.

use crate::{
    App,
    requests::{
        backups::pitr,
        clusters::maintenance_window::{self, DEFAULT_WINDOW},
    },
    services::{backups::cluster_storages, storages},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ClusterId, OptionalExtension, Result,
    backup::BackupMetadata,
    cluster::{ClientAccess, Cluster},
    maintenance::MaintenanceWindow,
    wal::PitrConfig,
};
use mainstay_store as store;
use std::net::IpAddr;

/// The address of new endpoints, if other machines can reach it and so it has to be protected.
fn exposed_address(app: &App) -> Option<IpAddr> {
    let address = app.options.endpoint_address?;
    (app.options.protects_by_default && !address.is_loopback()).then_some(address)
}

/// Whether a new cluster requires TLS.
pub fn requires_tls(app: &App, chosen: Option<bool>) -> bool {
    chosen.unwrap_or_else(|| exposed_address(app).is_some())
}

/// Whether a move of the endpoint begins to require TLS. A cluster that other machines reach
/// already keeps its setting, as it may have clients without TLS.
pub fn move_requires_tls(app: &App, cluster: &Cluster) -> bool {
    exposed_address(app).is_some() && cluster.read_write.is_local() && !cluster.setup.require_tls
}

/// Decides which clients may connect to a cluster that is restored from a backup of `original`. It
/// admits no more clients than `original` does.
///
/// If `original` is lost, the access recorded in its newest backup counts. The restored backup may
/// be older, and list an address that was removed since. When a storage is recovered, `newest` is
/// the newest backup in it.
pub(crate) async fn restored_access(
    app: &App,
    original: &ClusterId,
    newest: Option<&BackupMetadata>,
) -> Result<ClientAccess> {
    let recorded = |metadata: &BackupMetadata| metadata.provenance.as_ref()?.access.clone();
    let known = app.cluster(original).await.optional()?;
    let access = match (known, newest) {
        (Some(cluster), _) => ClientAccess::from_cluster(&cluster),
        (None, Some(metadata)) => recorded(metadata),
        (None, None) => {
            let backups = app.cluster_backups(original).await?;
            backups.iter().find_map(|backup| backup.metadata.as_ref()).and_then(recorded)
        }
    };
    let access = access.unwrap_or(ClientAccess::LOCAL);
    Ok(match exposed_address(app) {
        Some(address) => access.moved_to(address),
        None => access,
    })
}

/// The request for point-in-time recovery of a cluster whose user has not chosen.
pub(crate) async fn default_pitr(app: &App, cluster: &Cluster) -> Result<dto::SetPointInTime> {
    let is_possible = !cluster.is_multi_primary()
        && app.engine_supports(&cluster.engine, "point_in_time").await?;
    Ok(dto::SetPointInTime {
        on: is_possible && app.options.protects_by_default,
        ..Default::default()
    })
}

/// The window of a new cluster. What `chosen` leaves out gets the default.
pub async fn window(
    app: &App,
    engine: &str,
    chosen: &dto::SetMaintenanceWindow,
) -> Result<Option<MaintenanceWindow>> {
    let mut change = chosen.clone();
    if app.options.protects_by_default && !maintenance_window::turns_off(chosen) {
        let can_patch = app.engine_supports(engine, "auto_upgrade").await?;
        change.window.get_or_insert_with(|| DEFAULT_WINDOW.into());
        change.auto_upgrade.get_or_insert(can_patch);
    }
    maintenance_window::for_new_cluster(app, engine, &change).await
}

/// Protects a cluster that is restored from a backup like `original`, the cluster that was backed
/// up. If that is unknown or only a copy, the restored one gets the defaults. The caller has
/// already copied the setup of `original`, which has the maintenance window.
pub(crate) async fn inherit(
    app: &App,
    cluster: &mut Cluster,
    original: Option<&Cluster>,
) -> Result<()> {
    if cluster.setup.storages.is_empty() {
        let conn = &mut *app.store.read().await?;
        cluster.setup.storages =
            cluster_storages::defaults_for_new_cluster(conn, &cluster.project, None).await?;
    }
    let Some(original) = original.filter(|original| original.setup.copy.is_none()) else {
        let wanted = default_pitr(app, cluster).await?;
        if wanted.on {
            cluster.pitr = pitr::resolve_config(app, cluster, &wanted).await?;
        }
        if cluster.setup.maintenance_window.is_none() {
            let window = window(app, &cluster.engine, &Default::default()).await?;
            cluster.setup.maintenance_window = window.map(Box::new);
        }
        return Ok(());
    };
    cluster.protected = original.protected;
    if let Some(config) = original.pitr.as_ref().filter(|_| app.options.protects_by_default) {
        cluster.pitr = Some(with_usable_storages(app, cluster, config.clone()).await?);
    }
    Ok(())
}

/// The original may be in the recycle bin, and its storages may be gone since.
async fn with_usable_storages(
    app: &App,
    cluster: &Cluster,
    mut config: PitrConfig,
) -> Result<PitrConfig> {
    let conn = &mut *app.store.read().await?;
    let mut usable = store::storages::list(conn, &cluster.project).await?;
    usable.retain(|row| storages::require_writable(row).is_ok());
    config.storages.retain(|id| usable.iter().any(|row| row.id == *id));
    if config.storages.is_empty() {
        config.storages = cluster_storages::load_ids(conn, cluster).await?;
    }
    Ok(config)
}
