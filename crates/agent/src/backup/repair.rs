//! Checks, repairs and prunes whole repositories.

use crate::{
    agent::{Act, Agent},
    backup::{
        copies::{PATIENCE, moving, within},
        snapshot_copy,
    },
    text::clean,
};
use mainstay_drivers::storage::{Depth, Scrubbed, SnapshotLabel, Stored};
use mainstay_model::{ClusterId, Kind, OptionalExtension, Result, StorageId};
use mainstay_rpc::verbs::{
    CopyLog, Done, NewDamage, PruneRepository, RepairRepository, ScrubRepository,
};

impl Agent {
    pub(crate) async fn scrub_repository(
        &self,
        verb: ScrubRepository,
        act: &Act,
    ) -> Result<Scrubbed> {
        let storage = match self.opened(&verb.repository).await {
            Err(e) if e.kind == Kind::Integrity => {
                let damaged = verb
                    .snapshots
                    .into_iter()
                    .map(|snapshot| (snapshot, clean(&e.message)))
                    .collect();
                return Ok(Scrubbed { damaged, ..Scrubbed::default() });
            }
            opened => opened?,
        };
        let mut scrubbed = storage.scrub(&verb.snapshots, verb.depth, &act.progress).await?;
        // Only this process may still have the master key, so damaged key files are replaced at
        // once.
        if let Some(keys) = storage
            .keys()
            .filter(|_| verb.depth == Depth::Data && !scrubbed.damaged_files.is_empty())
            && let Err(e) = keys.add_keys(&verb.repository.keys).await
        {
            tracing::warn!(
                "the key files in storage {} could not be checked: {e}",
                verb.repository.storage.name
            );
        }
        scrubbed.damaged.values_mut().for_each(|why| *why = clean(why));
        Ok(scrubbed)
    }

    pub(crate) async fn repair_repository(
        &self,
        verb: RepairRepository,
        act: &Act,
    ) -> Result<Done> {
        self.opened(&verb.repository).await?;
        // Opening it to write replaces a damaged config.
        self.parts
            .storages
            .open(&verb.repository, true)
            .await?
            .repair(&act.progress)
            .await
            .map(|()| Done {})
    }

    pub(crate) async fn prune_repository(&self, verb: PruneRepository, _: &Act) -> Result<Done> {
        if let Some(storage) =
            self.opened(&verb.repository).await.optional()?.filter(|storage| storage.is_prune_due())
        {
            storage.prune().await?;
        }
        Ok(Done {})
    }

    pub(crate) async fn new_damage(
        &self,
        _: NewDamage,
        _: &Act,
    ) -> Result<Vec<(StorageId, ClusterId)>> {
        Ok(self.parts.storages.with_new_damage())
    }

    pub(crate) async fn copy_log(&self, verb: CopyLog, act: &Act) -> Result<Stored> {
        let from = self.opened(&verb.from).await?;
        let to = within(PATIENCE, self.parts.storages.open(&verb.to, true)).await?;
        let (label, facts) = from.facts(&verb.snapshot).await?;
        let label = SnapshotLabel { backup: verb.part, ..label };
        moving(
            &act.progress,
            snapshot_copy::copy_as(&from, &verb.snapshot, &to, &label, facts, &act.progress),
        )
        .await
    }
}
