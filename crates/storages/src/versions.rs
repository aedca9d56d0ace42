//! Finds and undoes deletions in buckets that keep versions.

use crate::{
    OpenStorages,
    backends::{
        Objects, S3,
        s3::{Client, Limits, UndeleteOutcome},
    },
    pool::PoolLane,
};
use async_trait::async_trait;
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion, UndeleteReport},
    progress::Progress,
    storage::{ObjectVersions, S3Location, StorageLocation, StorageSpec},
};
use mainstay_model::{Error, Result, Time};
use std::sync::Arc;

impl OpenStorages {
    /// Returns a client for the bucket's current state, ignoring the storage's `as_of` time.
    /// Returns `None` if the storage is not a bucket.
    fn current_s3_client(&self, spec: &StorageSpec, limits: Limits) -> Result<Option<Arc<Client>>> {
        let StorageLocation::S3(location) = &spec.place else { return Ok(None) };
        let location = S3Location { as_of: None, ..location.clone() };
        Ok(Some(Arc::new(Client::new(
            &spec.name,
            &location,
            spec.secret.as_ref(),
            limits,
            self.limiters.for_storage(spec),
        )?)))
    }
}

#[async_trait]
impl ObjectVersions for OpenStorages {
    async fn find_deletions(
        &self,
        spec: &StorageSpec,
        expected: Option<Vec<ExpectedRepository>>,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        // A user is waiting, so the timeout is shorter.
        let Some(client) = self
            .current_s3_client(spec, Limits { timeout: self.limits.timeout / 4, ..self.limits })?
        else {
            return Ok(None);
        };
        let repository_number = spec.edition;
        self.pool
            .run(PoolLane::Quick, move |_| {
                S3::find_deletions(&client, expected.as_deref(), repository_number)
            })
            .await
    }

    async fn undelete(
        &self,
        spec: &StorageSpec,
        as_of: Time,
        progress: &Progress,
    ) -> Result<UndeleteReport> {
        let client = self
            .current_s3_client(spec, self.limits)?
            .ok_or_else(|| Error::invalid("storage", "only s3 keeps old versions"))?;
        let lister = client.clone();
        let mut report = UndeleteReport::default();
        for repository in
            self.pool.run(PoolLane::Quick, move |_| S3::all_repositories(lister)).await?
        {
            let objects = S3::for_repository(client.clone(), &repository);
            let progress = progress.clone();
            let location = objects.location();
            let shared = self.shared_repository(&location);
            let guard = shared.state.lock_exclusively().await;
            let work = move |_| {
                let _guard = guard;
                objects.undelete_as_of(as_of, &progress)
            };
            match self.pool.run(PoolLane::Write, work).await? {
                UndeleteOutcome::Restored { objects } => report.objects += objects,
                UndeleteOutcome::DidNotExist => {}
                UndeleteOutcome::Recreated => report.skipped.push(location),
            }
            shared.handles.lock().await.clear();
        }
        Ok(report)
    }
}
