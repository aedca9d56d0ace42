//! Makes old versions current again. No version with content is ever deleted.
//!
//! In a bucket with versioning, a deletion only puts a delete marker on top of an object's
//! versions. An object comes back when those markers are removed, or when the old version is copied
//! to the top.

use super::{
    prefix::S3,
    request::{BucketRequest, COPY_SOURCE_HEADER},
    version_requests::ALL_PAGES,
    versions::{ObjectHistory, Version},
};
use futures::{TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    text::{percent_encode, percent_encode_path},
};
use reqwest::Method;
use std::sync::atomic::{AtomicBool, Ordering};

/// The order of restoring. The config is last, as in a new repository. Snapshots are first: a prune
/// refuses to run while they lack data, but would delete data that has no snapshots.
const RESTORE_ORDER: [&str; 5] = ["snapshots/", "index/", "data/", "keys/", "config"];
const CONCURRENCY: usize = 8;
/// Packs that were deleted up to this long before the target time are restored too. Packs deleted
/// earlier were pruned.
const PACK_MARGIN: SignedDuration = SignedDuration::from_hours(24);

/// The result of undeleting one repository.
pub enum UndeleteOutcome {
    /// This many objects were made current again.
    Restored { objects: u64 },
    /// The repository did not exist at the target time.
    DidNotExist,
    /// A new repository has taken the prefix since, so nothing was changed.
    Recreated,
}

impl S3 {
    /// Restores the repository's objects to their state at `target_time`.
    pub fn undelete_as_of(
        &self,
        target_time: Time,
        progress: &Progress,
    ) -> Result<UndeleteOutcome> {
        self.client.block_on(self.undelete(
            Timestamp::from_microsecond(target_time.micros()).map_err(Error::internal)?,
            progress,
        ))
    }

    async fn undelete(
        &self,
        target_time: Timestamp,
        progress: &Progress,
    ) -> Result<UndeleteOutcome> {
        let config = self.client.fetch_history(&format!("{}config", self.prefix)).await?;
        let Some(config) = &config else { return Ok(UndeleteOutcome::DidNotExist) };
        let Some(old_config) = config.version_at(target_time) else {
            return Ok(UndeleteOutcome::DidNotExist);
        };
        if self.was_recreated(config, old_config).await? {
            return Ok(UndeleteOutcome::Recreated);
        }
        let can_delete_markers = AtomicBool::new(true);
        let mut count = 0;
        for directory in RESTORE_ORDER {
            let lost = self.find_lost_objects(directory, target_time, progress).await?;
            let restore = |(history, target)| {
                self.restore_object(history, target, &can_delete_markers, progress)
            };
            stream::iter(lost.iter().map(|(history, target)| Ok((history, target))))
                .try_for_each_concurrent(CONCURRENCY, restore)
                .await?;
            if !lost.is_empty() {
                self.require_all_restored(directory, target_time, progress).await?;
            }
            count += lost.len() as u64;
        }
        Ok(UndeleteOutcome::Restored { objects: count })
    }

    /// Whether the config was deleted after `old_config` and replaced by another one, with new key
    /// files.
    async fn was_recreated(&self, config: &ObjectHistory, old_config: &Version) -> Result<bool> {
        let delete_marker = config
            .versions
            .iter()
            .find(|version| version.is_delete_marker() && version.at > old_config.at);
        let Some((current, delete_marker)) = config.current().zip(delete_marker) else {
            return Ok(false);
        };
        let mut has_new_key = false;
        let is_new = |key: &ObjectHistory| {
            key.current().is_some()
                && key.versions.iter().all(|version| version.at >= delete_marker.at)
        };
        self.client
            .for_each_history(&format!("{}keys/", self.prefix), ALL_PAGES, |key| {
                has_new_key |= is_new(&key)
            })
            .await?;
        Ok(has_new_key
            && self.read_version(&config.key, &current.id).await?
                != self.read_version(&config.key, &old_config.id).await?)
    }

    /// Returns the objects that were deleted or changed since `target_time`, each with the version
    /// to restore.
    async fn find_lost_objects(
        &self,
        directory: &str,
        target_time: Timestamp,
        progress: &Progress,
    ) -> Result<Vec<(ObjectHistory, Version)>> {
        let prefix = format!("{}{directory}", self.prefix);
        let packs_deleted_since = target_time.checked_sub(PACK_MARGIN).unwrap_or(target_time);
        let mut lost = Vec::new();
        let mut compared_count = 0u64;
        let compare = |history: ObjectHistory| {
            compared_count += 1;
            progress.start_phase(&format!("{compared_count} objects compared in {prefix}"));
            let target = history
                .as_of(target_time, packs_deleted_since)
                .filter(|target| target.content != history.versions[0].content)
                .cloned();
            // The prefix `config` also lists other objects, such as the tombstone.
            let is_in_scope = directory.ends_with('/') || history.key == prefix;
            lost.extend(target.filter(|_| is_in_scope).map(|target| (history, target)));
        };
        self.client.for_each_history(&prefix, ALL_PAGES, compare).await?;
        Ok(lost)
    }

    /// Checks that all objects in `directory` were restored. A copy may have another ETag, so only
    /// sizes are compared.
    async fn require_all_restored(
        &self,
        directory: &str,
        target_time: Timestamp,
        progress: &Progress,
    ) -> Result<()> {
        let lost = self.find_lost_objects(directory, target_time, progress).await?;
        let unrestored = lost
            .iter()
            .find(|(history, target)| history.current().map(Version::size) != Some(target.size()));
        let Some((history, _)) = unrestored else { return Ok(()) };
        let advice = "did not come back; if somebody is still deleting objects, disable that access key and try again";
        Err(Error::failed(
            ErrorCode::StorageRefused,
            format!("{} {advice}", self.url(&history.key)),
        ))
    }

    /// Makes `target` the current version. Deleting the delete markers is tried first, as that
    /// keeps the object's lock and takes no space. Otherwise the version is copied, which needs
    /// fewer permissions.
    async fn restore_object(
        &self,
        history: &ObjectHistory,
        target: &Version,
        can_delete_markers: &AtomicBool,
        progress: &Progress,
    ) -> Result<()> {
        if progress.is_cancelled() {
            return Err(Error::failed(
                ErrorCode::Cancelled,
                "cancelled; the objects that came back so far stay",
            ));
        }
        if !self.try_remove_markers(history, target, can_delete_markers).await? {
            self.copy_to_top(&history.key, target).await?;
        }
        progress.add(target.size());
        Ok(())
    }

    /// Removes the delete markers that hide `target`, and returns whether it is current now. If the
    /// server refuses, `can_delete_markers` is cleared, so that other objects are copied at once.
    async fn try_remove_markers(
        &self,
        history: &ObjectHistory,
        target: &Version,
        can_delete_markers: &AtomicBool,
    ) -> Result<bool> {
        let markers: Vec<&Version> =
            history.versions.iter().take_while(|version| version.is_delete_marker()).collect();
        let below_markers = history.versions.get(markers.len());
        let is_only_hidden = below_markers.is_some_and(|version| version.content == target.content);
        if !is_only_hidden {
            return Ok(false);
        }
        for marker in markers {
            if !can_delete_markers.load(Ordering::Relaxed) {
                return Ok(false);
            }
            let delete =
                BucketRequest::new(Method::DELETE, &history.key).query("versionId", &marker.id);
            if !self.client.send(&delete).await?.is_success() {
                can_delete_markers.store(false, Ordering::Relaxed);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes a copy of `target` as the object's newest version.
    async fn copy_to_top(&self, key: &str, target: &Version) -> Result<()> {
        let source = format!(
            "/{}/{}?versionId={}",
            self.client.location.bucket,
            percent_encode_path(key),
            percent_encode(&target.id)
        );
        let request = BucketRequest::new(Method::PUT, key)
            .header(COPY_SOURCE_HEADER, source)
            .header("x-amz-metadata-directive", "REPLACE");
        let reply = self.client.send(&request).await?;
        if !reply.is_success() || !reply.code().is_empty() {
            return Err(self.client.version_error("copying an old version of", key, &reply));
        }
        Ok(())
    }
}
