//! Checks, repairs and prunes whole repositories.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        copies::{STORAGE_TIMEOUT, with_stall_timeout, with_storage_timeout},
        snapshot_copy,
    },
    text::clean,
};
use mainstay_drivers::storage::{ScrubDepth, ScrubReport, SnapshotLabel, StoredSnapshot};
use mainstay_model::{ClusterId, ErrorKind, OptionalExtension, Result, StorageId};
use mainstay_rpc::verbs::{
    CopyWalPart, Done, ListNewDamage, PruneRepository, RepairRepository, ScrubRepository,
};

impl Agent {
    /// Checks the integrity of the snapshots, and reports the damaged ones with the reason.
    pub(crate) async fn scrub_repository(
        &self,
        verb: ScrubRepository,
        context: &CallContext,
    ) -> Result<ScrubReport> {
        let storage = match self.open_repository(&verb.repository).await {
            // If the repository is too damaged to open, so are all its snapshots.
            Err(e) if e.kind == ErrorKind::Integrity => {
                let damaged = verb
                    .snapshots
                    .into_iter()
                    .map(|snapshot| (snapshot, clean(&e.message)))
                    .collect();
                return Ok(ScrubReport { damaged, ..ScrubReport::default() });
            }
            opened => opened?,
        };
        let mut report = storage.scrub(&verb.snapshots, verb.depth, &context.progress).await?;
        // Only this process may still have the master key, so damaged key files are replaced at
        // once.
        let may_have_damaged_keys =
            verb.depth == ScrubDepth::Data && !report.damaged_files.is_empty();
        if may_have_damaged_keys
            && let Some(keys) = storage.keys()
            && let Err(e) = keys.add_keys(&verb.repository.keys).await
        {
            tracing::warn!(
                "the key files in storage {} could not be checked: {e}",
                verb.repository.storage.name
            );
        }
        report.damaged.values_mut().for_each(|reason| *reason = clean(reason));
        Ok(report)
    }

    pub(crate) async fn repair_repository(
        &self,
        verb: RepairRepository,
        context: &CallContext,
    ) -> Result<Done> {
        // This fails for a missing repository, which the next call would create.
        self.open_repository(&verb.repository).await?;
        // Opening the repository for writing replaces a damaged config.
        let storage = self.open_or_create_repository(&verb.repository).await?;
        storage.repair(&context.progress).await?;
        Ok(Done {})
    }

    /// Frees data that no snapshot uses, unless the repository is missing or was pruned recently.
    pub(crate) async fn prune_repository(
        &self,
        verb: PruneRepository,
        _: &CallContext,
    ) -> Result<Done> {
        let storage = self.open_repository(&verb.repository).await.optional()?;
        if let Some(storage) = storage
            && storage.is_prune_due()
        {
            storage.prune().await?;
        }
        Ok(Done {})
    }

    /// Lists the repositories in which damage was noticed since their last scrub.
    pub(crate) async fn list_new_damage(
        &self,
        _: ListNewDamage,
        _: &CallContext,
    ) -> Result<Vec<(StorageId, ClusterId)>> {
        Ok(self.config.storages.newly_damaged())
    }

    /// Copies a part of a WAL archive to another storage, where it gets the ID `verb.part`.
    pub(crate) async fn copy_wal_part(
        &self,
        verb: CopyWalPart,
        context: &CallContext,
    ) -> Result<StoredSnapshot> {
        let from = self.open_repository(&verb.from).await?;
        let to =
            with_storage_timeout(STORAGE_TIMEOUT, self.open_or_create_repository(&verb.to)).await?;
        let (label, metadata) = from.metadata(&verb.snapshot).await?;
        let label = SnapshotLabel { backup: verb.part, ..label };
        with_stall_timeout(
            &context.progress,
            snapshot_copy::copy_as(&from, &verb.snapshot, &to, &label, metadata, &context.progress),
        )
        .await
    }
}
