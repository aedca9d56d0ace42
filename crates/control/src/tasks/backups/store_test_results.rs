//! Records the results of restore tests in the storages too. If only the storage is left after a
//! disaster, they help to choose a backup.

use crate::{
    App,
    services::{clusters::topology::cached_clusters, storages::repositories},
};
use mainstay_drivers::{
    storage::SnapshotLabel,
    test_results::{TEST_RESULTS_KIND, TestVerdict, TestVerdicts},
};
use mainstay_model::{
    BackupId, Error, Result, StorageId,
    backup::{Backup, StoredCopy, Verification},
    cluster::Cluster,
};
use mainstay_rpc::verbs::StoreTestResults;
use mainstay_store as store;
use std::collections::BTreeMap;

/// The start of the keys that note what each storage has. The cluster's ID follows.
pub(crate) const KEY_PREFIX: &str = "restore_tests/";

/// Updates the results in the storages of each cluster that has changed since its last complete
/// update. A storage that fails does not stop the others, and is tried again in the next run.
pub async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    app.test_results_stored.retain(|id| cache.get(id).is_some());
    for topology in cache.all() {
        let cluster = &topology.cluster;
        let Some(change) = app.last_changes.get(&cluster.id) else { continue };
        if app.test_results_stored.get(&cluster.id) == Some(change) {
            continue;
        }
        let mut is_stored = true;
        let backups = app.cluster_backups(&cluster.id).await?;
        for (storage, tests) in by_storage(&backups) {
            if let Err(e) = store_if_changed(app, cluster, &storage, &tests).await {
                is_stored = false;
                let name = &cluster.name;
                tracing::warn!(
                    inside = e.internal_detail,
                    "the results of restore tests of {name} could not be saved in storage {storage}: {e}"
                );
            }
        }
        if is_stored {
            app.test_results_stored.set(cluster.id.clone(), change);
        }
    }
    Ok(())
}

/// The results for the good copies in each storage.
fn by_storage(backups: &[Backup]) -> BTreeMap<StorageId, TestVerdicts> {
    let mut verdicts: BTreeMap<StorageId, TestVerdicts> = BTreeMap::new();
    for backup in backups {
        for copy in backup.copies.iter().filter(|c| StoredCopy::is_good(c)) {
            let tests = verdicts.entry(copy.storage.clone()).or_default();
            tests.extend(verdict(backup).map(|tested| (backup.id.clone(), tested)));
        }
    }
    verdicts
}

/// Returns the verdict to store for the backup, or `None` if there is nothing to add to what its
/// snapshot shows.
fn verdict(backup: &Backup) -> Option<TestVerdict> {
    let why = || backup.error.clone().unwrap_or_else(|| "its restore test found damage".into());
    match (&backup.restore_test, backup.verification) {
        (Some(drill), _) if !drill.ok => Some(TestVerdict::Damaged(why())),
        (_, Verification::Drilled) => Some(TestVerdict::Passed),
        (_, Verification::Suspicious) => {
            // The reason is stored as text, as the backup that this one was compared with may be
            // gone later.
            let doubt = backup.checks.iter().find(|c| c.failed())?;
            Some(TestVerdict::Doubtful(doubt.detail.clone()))
        }
        _ => None,
    }
}

/// Uploads the results, unless the storage has the same ones.
async fn store_if_changed(
    app: &App,
    cluster: &Cluster,
    storage: &StorageId,
    tests: &TestVerdicts,
) -> Result<()> {
    let key = format!("{KEY_PREFIX}{}/{storage}", cluster.id);
    let text = serde_json::to_string(tests).map_err(Error::internal)?;
    let last_stored = app.stored_value(&key).await?;
    if last_stored.as_ref().map_or(tests.is_empty(), |last_stored| *last_stored == text) {
        return Ok(());
    }
    let Some(repository) = repositories::find_repository(app, cluster, storage).await? else {
        return Ok(());
    };
    let label = SnapshotLabel {
        backup: BackupId::new(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.to_string(),
        kind: TEST_RESULTS_KIND.into(),
        description: "Results of restore tests of the backups in this storage".into(),
        created_at: app.now(),
    };
    let id = label.backup.clone();
    let engine = cluster.engine.clone();
    let engine_version = cluster.version.clone();
    let verb = StoreTestResults { repository, label, engine, engine_version, tests: tests.clone() };
    // The snapshot's ID takes the place of an operation's, so that a repeated request stores it
    // only once.
    app.agent.perform(id.as_str(), app.now().micros(), &verb, |_| {}).await?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &key, &text).await?;
    store::commit(tx).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::backups::suspicious::SIZE_CHECK;
    use mainstay_model::backup::{BackupMetadata, Check};
    use mainstay_testkit::backups::backup;

    #[test]
    fn a_storage_remembers_why_a_backup_is_suspicious() {
        let checks = vec![
            Check::new("files", true, "all are there"),
            Check::new(SIZE_CHECK, false, "half is gone"),
        ];
        let small = Backup {
            verification: Verification::Suspicious,
            checks,
            ..backup(1, BackupMetadata::default())
        };
        assert_eq!(
            (verdict(&small), verdict(&backup(1, BackupMetadata::default()))),
            (Some(TestVerdict::Doubtful("half is gone".into())), None)
        );
    }
}
