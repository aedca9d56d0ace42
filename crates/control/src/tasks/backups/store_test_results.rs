//! Records the results of restore tests in the storages too. If only the storage is left after a
//! disaster, they help to choose a backup.

use crate::{
    App,
    state::{clusters::topology::census, storages::repositories},
};
use mainstay_drivers::{
    storage::SnapshotLabel,
    tested::{TESTS, Tested, Tests},
};
use mainstay_model::{
    BackupId, Error, Result, StorageId,
    backup::{Backup, Copy, Proof},
    cluster::Cluster,
};
use mainstay_rpc::verbs::StoreTests;
use mainstay_store as store;
use std::collections::BTreeMap;

/// The start of the keys that note what each storage has. The cluster's ID follows.
pub(crate) const KEY_PREFIX: &str = "restore_tests/";

/// A storage that does not respond does not delay the others and is updated the next time.
pub async fn all(app: &App) -> Result<()> {
    let census = census(app).await?;
    app.test_results_stored.keep_only(|id| census.get(id).is_some());
    for topology in census.all() {
        let cluster = &topology.cluster;
        let Some(change) = app.last_changes.get(&cluster.id) else { continue };
        if app.test_results_stored.get(&cluster.id) == Some(change) {
            continue;
        }
        let mut is_stored = true;
        let backups =
            store::backups::of_cluster(&mut *app.store.read().await?, &cluster.id).await?;
        for (storage, tests) in by_storage(&backups) {
            if let Err(e) = keep(app, cluster, &storage, &tests).await {
                is_stored = false;
                let name = &cluster.name;
                tracing::warn!(
                    inside = e.inside,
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
fn by_storage(all: &[Backup]) -> BTreeMap<StorageId, Tests> {
    let mut places: BTreeMap<StorageId, Tests> = BTreeMap::new();
    for backup in all {
        for copy in backup.copies.iter().filter(|c| Copy::is_good(c)) {
            let tests = places.entry(copy.storage.clone()).or_default();
            tests.extend(shown(backup).map(|tested| (backup.id.clone(), tested)));
        }
    }
    places
}

/// Only what a backup in a storage does not show by itself.
fn shown(backup: &Backup) -> Option<Tested> {
    let why = || backup.error.clone().unwrap_or_else(|| "its restore test found damage".into());
    match (&backup.drill, backup.proof) {
        (Some(drill), _) if !drill.ok => Some(Tested::Damaged(why())),
        (_, Proof::Drilled) => Some(Tested::Passed),
        (_, Proof::Suspicious) => {
            // The backup that it was compared with may be gone by the time somebody needs to know.
            let doubt = backup.checks.iter().find(|c| c.failed())?;
            Some(Tested::Doubtful(doubt.detail.clone()))
        }
        _ => None,
    }
}

async fn keep(app: &App, cluster: &Cluster, storage: &StorageId, tests: &Tests) -> Result<()> {
    let key = format!("{KEY_PREFIX}{}/{storage}", cluster.id);
    let text = serde_json::to_string(tests).map_err(Error::internal)?;
    let known = store::kv::get(&mut *app.store.read().await?, &key).await?;
    if known.as_ref().map_or(tests.is_empty(), |known| *known == text) {
        return Ok(());
    }
    let Some(repository) = repositories::repository_there(app, cluster, storage).await? else {
        return Ok(());
    };
    let label = SnapshotLabel {
        backup: BackupId::new(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.to_string(),
        kind: TESTS.into(),
        description: "Results of restore tests of the backups in this storage".into(),
        created_at: app.now(),
    };
    let id = label.backup.clone();
    let engine = cluster.engine.clone();
    let engine_version = cluster.version.clone();
    let verb = StoreTests { repository, label, engine, engine_version, tests: tests.clone() };
    // The record's own ID takes the place of an operation's.
    app.agent.perform(id.as_str(), app.now().micros(), &verb, |_| {}).await?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &key, &text).await?;
    store::commit(tx).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::backups::suspicious::PLAUSIBLE;
    use mainstay_model::backup::{Check, Facts};
    use mainstay_testkit::backups::backup;

    #[test]
    fn a_storage_remembers_why_a_backup_is_suspicious() {
        let checks = vec![
            Check::new("files", true, "all are there"),
            Check::new(PLAUSIBLE, false, "half is gone"),
        ];
        let small = Backup { proof: Proof::Suspicious, checks, ..backup(1, Facts::default()) };
        assert_eq!(
            (shown(&small), shown(&backup(1, Facts::default()))),
            (Some(Tested::Doubtful("half is gone".into())), None)
        );
    }
}
