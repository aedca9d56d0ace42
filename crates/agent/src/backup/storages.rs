//! Verbs for a whole storage: report its traffic, find deleted objects, and undelete them.

use crate::agent::{Act, Agent};
use mainstay_drivers::{
    traffic::MeterReading,
    versions::{Deletion, Undeleted},
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{FindDeletions, StorageTraffic, UndeleteObjects};

impl Agent {
    pub(crate) async fn storage_traffic(
        &self,
        _: StorageTraffic,
        _: &Act,
    ) -> Result<Vec<MeterReading>> {
        Ok(self.parts.storages.traffic())
    }

    pub(crate) async fn find_deletions(
        &self,
        verb: FindDeletions,
        _: &Act,
    ) -> Result<Option<Vec<Deletion>>> {
        let Some(versions) = self.parts.storages.versions() else { return Ok(None) };
        versions.deletions(&verb.storage, verb.expected).await
    }

    pub(crate) async fn undelete_objects(
        &self,
        verb: UndeleteObjects,
        act: &Act,
    ) -> Result<Undeleted> {
        let versions = self
            .parts
            .storages
            .versions()
            .ok_or_else(|| Error::internal("this agent cannot reach storages itself"))?;
        versions.undelete(&verb.storage, verb.as_of, &act.progress).await
    }
}
