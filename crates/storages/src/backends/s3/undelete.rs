//! Makes old versions current again. No version with content is ever deleted.

use super::{
    prefix::S3,
    request::{BucketRequest, COPY_SOURCE},
    versions::{ObjectHistory, Version},
};
use futures::{TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::progress::Progress;
use mainstay_logins::sigv4::encoded;
use mainstay_model::{Error, ErrorCode, Result, Time};
use reqwest::Method;
use std::sync::atomic::{AtomicBool, Ordering};

/// The order of restoring. The config is last, as in a new repository. Snapshots are first: a prune
/// refuses to run while they lack data, but would delete data that has no snapshots.
const RESTORE_ORDER: [&str; 5] = ["snapshots/", "index/", "data/", "keys/", "config"];
const CONCURRENCY: usize = 8;
/// Packs that were deleted up to this long before the target time are restored too. Packs deleted
/// earlier were pruned.
const PACK_MARGIN: SignedDuration = SignedDuration::from_hours(24);

impl S3 {
    /// Restores the objects as of `time`, and returns their number. Returns `None` if a new
    /// repository was created with this prefix since.
    pub fn undelete_as_of(&self, time: Time, progress: &Progress) -> Result<Option<u64>> {
        self.client.wait(self.undelete(
            Timestamp::from_microsecond(time.micros()).map_err(Error::internal)?,
            progress,
        ))
    }

    async fn undelete(&self, time: Timestamp, progress: &Progress) -> Result<Option<u64>> {
        let config = self.client.history(&format!("{}config", self.prefix)).await?;
        let Some((config, old_config)) =
            config.as_ref().and_then(|config| Some((config, config.as_of(time, time)?)))
        else {
            return Ok(Some(0));
        };
        if self.was_recreated(config, old_config).await? {
            return Ok(None);
        }
        let can_delete_markers = AtomicBool::new(true);
        let mut count = 0;
        for directory in RESTORE_ORDER {
            let lost = self.find_lost(directory, time, progress).await?;
            let restore =
                |(history, target)| self.restore(history, target, &can_delete_markers, progress);
            stream::iter(lost.iter().map(|(history, target)| Ok((history, target))))
                .try_for_each_concurrent(CONCURRENCY, restore)
                .await?;
            if !lost.is_empty() {
                self.confirm_restored(directory, time, progress).await?;
            }
            count += lost.len() as u64;
        }
        Ok(Some(count))
    }

    /// Whether the config was deleted after `old_config` and replaced by another one, with new key
    /// files.
    async fn was_recreated(&self, config: &ObjectHistory, old_config: &Version) -> Result<bool> {
        let delete_marker = config
            .versions
            .iter()
            .find(|version| version.content.is_none() && version.at > old_config.at);
        let Some((current, delete_marker)) = config.current().zip(delete_marker) else {
            return Ok(false);
        };
        let mut has_new_key = false;
        let is_new = |key: &ObjectHistory| {
            key.current().is_some()
                && key.versions.iter().all(|version| version.at >= delete_marker.at)
        };
        self.client
            .histories(&format!("{}keys/", self.prefix), usize::MAX, |key| {
                has_new_key |= is_new(&key)
            })
            .await?;
        Ok(has_new_key
            && self.read_version(&config.key, &current.id).await?
                != self.read_version(&config.key, &old_config.id).await?)
    }

    /// Returns the objects that were deleted or changed since `time`, each with the version to
    /// restore.
    async fn find_lost(
        &self,
        directory: &str,
        time: Timestamp,
        progress: &Progress,
    ) -> Result<Vec<(ObjectHistory, Version)>> {
        let prefix = format!("{}{directory}", self.prefix);
        let packs_since = time.checked_sub(PACK_MARGIN).unwrap_or(time);
        let mut lost = Vec::new();
        let mut compared_count = 0u64;
        let compare = |history: ObjectHistory| {
            compared_count += 1;
            progress.start_phase(&format!("{compared_count} objects compared in {prefix}"));
            let target = history
                .as_of(time, packs_since)
                .filter(|target| target.content != history.versions[0].content)
                .cloned();
            // The prefix `config` also lists other objects, such as the tombstone.
            let is_in_scope = directory.ends_with('/') || history.key == prefix;
            lost.extend(target.filter(|_| is_in_scope).map(|target| (history, target)));
        };
        self.client.histories(&prefix, usize::MAX, compare).await?;
        Ok(lost)
    }

    /// Checks that all objects in `directory` were restored. A copy may have another ETag, so only
    /// sizes are compared.
    async fn confirm_restored(
        &self,
        directory: &str,
        time: Timestamp,
        progress: &Progress,
    ) -> Result<()> {
        let lost = self.find_lost(directory, time, progress).await?;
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
    async fn restore(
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
        let key = &history.key;
        let markers: Vec<&Version> =
            history.versions.iter().take_while(|version| version.content.is_none()).collect();
        let mut is_restored = history
            .versions
            .get(markers.len())
            .is_some_and(|previous| previous.content == target.content);
        for marker in markers {
            is_restored &= can_delete_markers.load(Ordering::Relaxed);
            if !is_restored {
                break;
            }
            let delete = BucketRequest::new(Method::DELETE, key).query("versionId", &marker.id);
            if !self.client.send(&delete).await?.is_success() {
                can_delete_markers.store(false, Ordering::Relaxed);
                is_restored = false;
            }
        }
        if !is_restored {
            let source = format!(
                "/{}/{}?versionId={}",
                self.client.location.bucket,
                encoded(key, true),
                encoded(&target.id, false)
            );
            let request = BucketRequest::new(Method::PUT, key)
                .header(COPY_SOURCE, source)
                .header("x-amz-metadata-directive", "REPLACE");
            let reply = self.client.send(&request).await?;
            if !reply.is_success() || !reply.code().is_empty() {
                return Err(self.client.version_error("copying an old version of", key, &reply));
            }
        }
        progress.add(target.size());
        Ok(())
    }
}
