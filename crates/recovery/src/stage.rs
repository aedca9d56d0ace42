//! Turns the storages of a kit into a database of Mainstay that knows what they hold.

use crate::own_backup::{self, Kit, StagedSelfBackup};
use mainstay_control::requests::restores::{
    disaster::{
        Options, prepare,
        restore::{ClusterResult, RecoveryOutcome},
    },
    reconcile::findings::ReconcileReport,
};
use mainstay_drivers::storage::Storages;
use mainstay_model::{OptionalExtension, Result, Time};
use mainstay_store as store;
use std::path::Path;

pub struct StageRequest<'a> {
    pub kit: &'a Kit,
    /// The ID of Mainstay's own backup, if the user has chosen one.
    pub backup: Option<&'a str>,
    pub options: &'a Options,
    /// This directory is replaced by the files of the backup.
    pub dir: &'a Path,
    /// The directory of the storage `local` on this machine.
    pub local_storage: &'a Path,
    /// A rehearsal keeps only the off-site storages, and no other host.
    pub is_rehearsal: bool,
    pub now: Time,
}

/// Fetches Mainstay's own backup, and compares its database with the storages. They are only read.
pub async fn stage(
    storages: &dyn Storages,
    request: &StageRequest<'_>,
) -> Result<(StagedSelfBackup, ReconcileReport)> {
    let candidates = own_backup::find(storages, request.kit, request.backup, request.now).await?;
    let mut staged = candidates.fetch(storages, request.kit, request.dir).await?;
    if request.is_rehearsal {
        prepare::isolate(&staged.store).await?;
    }
    let report = staged.settle(storages, request.kit, request.local_storage, request.now).await?;
    Ok((staged, report))
}

/// The repositories of clusters that were created after Mainstay's own backup. The key of their
/// project opens them.
pub async fn unknown_clusters(staged: &StagedSelfBackup) -> Result<Vec<ClusterResult>> {
    let mut conn = staged.store.read().await?;
    let mut unknown: Vec<ClusterResult> = vec![];
    for found in
        staged.found.iter().filter(|found| found.cluster.made_at() > staged.backup.created_at)
    {
        let Some(project) = store::projects::get(&mut conn, &found.project).await.optional()?
        else {
            continue;
        };
        let id = found.cluster.to_string();
        if unknown.iter().any(|known| known.cluster == id)
            || store::clusters::get(&mut conn, &found.cluster).await.optional()?.is_some()
        {
            continue;
        }
        let name = &project.name;
        let reason = format!(
            "cluster {id} was created after Mainstay's last own backup. When Mainstay runs, get it back with `mainstay project \
             recovery-key {name} --with-storages --file project.kit` and `mainstay recover --key project.kit --project {name} --cluster {id}`"
        );
        let project = name.to_string();
        let engine = String::new();
        let endpoint = String::new();
        let result = RecoveryOutcome::Failed;
        let reason = Some(reason);
        unknown.push(ClusterResult {
            project,
            cluster: id,
            engine,
            result,
            data_as_of: None,
            endpoint,
            reason,
            notes: vec![],
        });
    }
    Ok(unknown)
}
