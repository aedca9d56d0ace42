//! `mainstay recover --control-plane`: restores Mainstay itself, and no cluster.

use super::{
    staging::{self, Staging},
    storages::open_storages,
};
use crate::server::{data_dir, now};
use mainstay_control::requests::restores::{
    disaster::{Options, coverage},
    reconcile::findings::ReconcileReport,
};
use mainstay_drivers::storage::DiscoveredBackup;
use mainstay_model::Result;
use mainstay_recovery::{Kit, StageRequest};
use mainstay_storages::ReadOnly;
use std::path::{Path, PathBuf};

/// The result of restoring the control plane.
pub struct RebuiltControlPlane {
    pub data_dir: PathBuf,
    pub backup: DiscoveredBackup,
    pub reconciled: ReconcileReport,
    /// Whether the CA was restored. Backups of earlier versions do not have it.
    pub has_ca: bool,
    pub warnings: Vec<String>,
}

/// Restores the control plane into a data directory that has none.
pub(crate) async fn rebuild(
    kit: &Kit,
    backup: Option<&str>,
    dir: &Path,
    is_dry_run: bool,
) -> Result<RebuiltControlPlane> {
    let opened = open_storages(ReadOnly::default())?;
    let staging = Staging::begin(dir, is_dry_run).await?;
    let data_dir = staging.data_dir.clone();
    let request = StageRequest {
        kit,
        backup,
        options: &Options::default(),
        dir: &staging.files(),
        local_storage: &data_dir::local_storage(&data_dir),
        is_rehearsal: false,
        now: now(),
    };
    let (staged, reconciled) = mainstay_recovery::stage(&opened.storages, &request).await?;
    let coverage = coverage::load(&staged.store, request.options).await?;
    let mut warnings = [vec![staged.replacement_warning()], staged.warnings].concat();
    for missing in coverage.missing {
        warnings.push(format!(
            "cluster {} is newer than this backup; {}",
            missing.label(),
            missing.advice()
        ));
    }
    staged.store.close().await;
    let has_ca = !is_dry_run && staging::publish(staging)?;
    Ok(RebuiltControlPlane { data_dir, backup: staged.backup, reconciled, has_ca, warnings })
}
