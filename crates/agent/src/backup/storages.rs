//! Verbs for a whole storage: report its traffic, find deleted objects, and undelete them.

use crate::agent::{Agent, CallContext};
use mainstay_drivers::{
    object_versions::{ForeignDeletion, UndeleteReport},
    traffic::MeterReading,
};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{FindDeletions, GetStorageTraffic, UndeleteObjects};

impl Agent {
    pub(crate) async fn get_storage_traffic(
        &self,
        _: GetStorageTraffic,
        _: &CallContext,
    ) -> Result<Vec<MeterReading>> {
        Ok(self.parts.storages.traffic())
    }

    pub(crate) async fn find_deletions(
        &self,
        verb: FindDeletions,
        _: &CallContext,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        let Some(versions) = self.parts.storages.versions() else { return Ok(None) };
        versions.find_deletions(&verb.storage, verb.expected).await
    }

    pub(crate) async fn undelete_objects(
        &self,
        verb: UndeleteObjects,
        act: &CallContext,
    ) -> Result<UndeleteReport> {
        let versions = self
            .parts
            .storages
            .versions()
            .ok_or_else(|| Error::internal("this agent cannot reach storages itself"))?;
        versions.undelete(&verb.storage, verb.as_of, &act.progress).await
    }
}
