//! Adopts a backup: creates its record when a storage has it and Mainstay's database does not.

use crate::{
    plan::backups::{histories::lineage_of, suspicious},
    services::backups::{self, histories},
};
use mainstay_drivers::{storage::DiscoveredBackup, test_results::TestVerdict};
use mainstay_model::{
    OptionalExtension, Result, Time,
    backup::{Backup, BackupKind, Check, StoredCopy, Verification},
    cluster::Cluster,
    error::sanitize,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Paging, restores::RestoreFilter, storages::StorageRow};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adoption {
    /// The backup was not listed, or could not be restored.
    NewBackup,
    /// The backup had a good copy already.
    NewCopy,
    /// Nothing was changed, for this reason.
    Declined(String),
}

/// Records the snapshot as the backup's copy in this storage. Call it for the oldest backup first,
/// as each is compared with the one before it.
pub(crate) async fn adopt(
    tx: &mut Tx,
    cluster: &Cluster,
    storage: &StorageRow,
    kind: BackupKind,
    discovered: &DiscoveredBackup,
    now: Time,
) -> Result<Adoption> {
    if !histories::lineage(tx, &cluster.id).await?.descends_from(lineage_of(discovered)) {
        let why = "it belongs to another history, such as that of a trial recovery";
        return Ok(Adoption::Declined(why.into()));
    }
    let from_storage =
        backups::adopted_backup_record(discovered.created_at, cluster, kind, discovered, storage);
    // Start from the existing record, if there is one, and replace its copy in this storage.
    let (mut backup, is_recorded) =
        match store::backups::get(tx, &discovered.backup).await.optional()? {
            Some(recorded) => (recorded, true),
            None => (from_storage.clone(), false),
        };
    if backup.cluster != cluster.id {
        return Ok(Adoption::Declined("a backup of another cluster has its ID".into()));
    }
    // A backup is not new if a copy in another storage has already made it restorable.
    let is_new = !backup.is_restorable() || !is_recorded;
    let was_good = is_recorded && backup.is_good();
    backup.copies.retain(|c: &StoredCopy| c.storage != storage.id);
    backup.copies.extend(from_storage.copies);
    // Without a good record, the snapshot supplies the details, and the backup is judged anew.
    if !was_good {
        backup.data_bytes = from_storage.data_bytes;
        backup.metadata = from_storage.metadata;
        backup.engine_version = from_storage.engine_version;
        backup.finished_at = Some(now);
        let why = "found in its storage, although Mainstay had no record of it there; it had been verified when it was made";
        backup.checks.retain(Check::failed);
        if backup.checks.is_empty() {
            let failed_check =
                failed_plausibility_check(tx, cluster, &backup, discovered.tested.as_ref()).await?;
            backup.checks.extend(failed_check);
        }
        backup.verification = if backup.checks.is_empty() {
            Verification::Verified
        } else {
            Verification::Suspicious
        };
        backup.checks.insert(0, Check::new(backups::ADOPTED_CHECK, true, why));
    }
    backups::update_status_from_copies(&mut backup);
    if is_recorded {
        store::backups::update(tx, &backup).await?
    } else {
        store::backups::insert(tx, &backup).await?
    }
    Ok(if is_new { Adoption::NewBackup } else { Adoption::NewCopy })
}

/// Returns a failed check if the backup is suspicious. A test result in its storage decides that.
/// Without one, the backup is compared with the previous one, as when it was made.
async fn failed_plausibility_check(
    tx: &mut Tx,
    cluster: &Cluster,
    backup: &Backup,
    tested: Option<&TestVerdict>,
) -> Result<Option<Check>> {
    let check = |why: String| Check::new(suspicious::SIZE_CHECK, false, why);
    match tested {
        Some(TestVerdict::Passed) => return Ok(None),
        Some(TestVerdict::Damaged(why) | TestVerdict::Doubtful(why)) => {
            return Ok(Some(check(sanitize(why))));
        }
        None => {}
    }
    let filter = RestoreFilter { target: Some(cluster.id.clone()), ..RestoreFilter::default() };
    let mut restores = store::restores::list(tx, &filter, &Paging::default()).await?.items;
    restores.retain(|r| r.finished_at.is_some_and(|at| at <= backup.created_at));
    let older = store::backups::of_cluster(tx, &cluster.id)
        .await?
        .into_iter()
        .filter(|b| b.created_at < backup.created_at);
    let baseline =
        backups::comparison_baseline(tx, older.into_iter().find(was_good), &restores).await?;
    let metadata = backup.metadata.clone().unwrap_or_default();
    let suspicion = suspicious::suspicion_reason(
        backup.data_bytes.unwrap_or_default(),
        &metadata,
        baseline.as_ref(),
    );
    Ok(suspicion.map(check))
}

/// Whether the backup was good before its copies were lost.
fn was_good(backup: &Backup) -> bool {
    backup.metadata.is_some()
        && backup.restore_test.as_ref().is_none_or(|d| d.ok)
        && !backup.checks.iter().any(Check::failed)
}
