//! Verbs for a whole storage: report its traffic, describe snapshots that Mainstay does not know,
//! find deleted objects, and undelete them.

use crate::{
    agent::{Agent, CallContext},
    restore::recovery,
};
use mainstay_drivers::{
    object_versions::{ForeignDeletion, UndeleteReport},
    storage::{DiscoveredBackup, WAL_KIND, is_damage},
    test_results::{self, TEST_RESULTS_KIND},
    traffic::MeterReading,
    wal_archive::DiscoveredWalPart,
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{DescribeSnapshots, FindDeletions, GetStorageTraffic, UndeleteObjects};

impl Agent {
    pub(crate) async fn get_storage_traffic(
        &self,
        _: GetStorageTraffic,
        _: &CallContext,
    ) -> Result<Vec<MeterReading>> {
        Ok(self.config.storages.traffic())
    }

    /// Reads what the snapshots say about themselves, and sorts them into backups and parts of the
    /// WAL archive. A backup that cannot be read is listed with its error, while a damaged part is
    /// left out. Snapshots with results of restore tests only add their verdicts to the backups.
    pub(crate) async fn describe_snapshots(
        &self,
        verb: DescribeSnapshots,
        _: &CallContext,
    ) -> Result<(Vec<DiscoveredBackup>, Vec<DiscoveredWalPart>)> {
        let storage = self.open_repository(&verb.repository).await?;
        let cluster = &verb.repository.cluster;
        let mut test_verdicts =
            test_results::load_test_results(storage.as_ref(), &verb.snapshots, cluster).await?;
        let mut backups = vec![];
        let mut wal_parts = vec![];
        for snapshot in &verb.snapshots {
            if snapshot.label.kind == TEST_RESULTS_KIND {
                continue;
            }
            let description = storage.describe(&snapshot.id).await;
            if snapshot.label.kind != WAL_KIND {
                let backup = recovery::describe_backup(
                    snapshot,
                    description,
                    cluster,
                    (self.config.clock)(),
                );
                backups.push(DiscoveredBackup {
                    tested: test_verdicts.remove(&backup.backup),
                    ..backup
                });
                continue;
            }
            match description {
                Ok(part) => {
                    wal_parts.extend(DiscoveredWalPart::from_snapshot(snapshot, &part, cluster))
                }
                Err(e) if is_damage(&e) => {}
                Err(e) => return Err(e),
            }
        }
        mainstay_drivers::wal_archive::limit_changes(&mut wal_parts);
        Ok((backups, wal_parts))
    }

    /// Lists the objects that something other than Mainstay has deleted or overwritten. Returns
    /// `None` if the storage keeps no versions.
    pub(crate) async fn find_deletions(
        &self,
        verb: FindDeletions,
        _: &CallContext,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        let Some(versions) = self.config.storages.versions() else { return Ok(None) };
        versions.find_deletions(&verb.storage, verb.expected).await
    }

    /// Makes the object versions of the time `verb.as_of` current again.
    pub(crate) async fn undelete_objects(
        &self,
        verb: UndeleteObjects,
        context: &CallContext,
    ) -> Result<UndeleteReport> {
        let versions = self
            .config
            .storages
            .versions()
            .ok_or_else(|| Error::internal("this agent cannot reach storages itself"))?;
        versions.undelete(&verb.storage, verb.as_of, &context.progress).await
    }
}
