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

/// The config is last, as in a new repository. Snapshots are first: a prune refuses to run while
/// they lack data, but would take data without them for unused.
const ORDER: [&str; 5] = ["snapshots/", "index/", "data/", "keys/", "config"];
const AT_ONCE: usize = 8;
/// Packs that were deleted so long before the time come back too. Older ones were pruned.
const MARGIN: SignedDuration = SignedDuration::from_hours(24);

impl S3 {
    /// How many objects of that time came back; `None` if a new repository was made in this place
    /// since.
    pub fn undelete_as_of(&self, time: Time, progress: &Progress) -> Result<Option<u64>> {
        self.client.wait(self.undelete(
            Timestamp::from_microsecond(time.micros()).map_err(Error::internal)?,
            progress,
        ))
    }

    async fn undelete(&self, time: Timestamp, progress: &Progress) -> Result<Option<u64>> {
        let config = self.client.history(&format!("{}config", self.prefix)).await?;
        let Some((config, then)) =
            config.as_ref().and_then(|config| Some((config, config.as_of(time, time)?)))
        else {
            return Ok(Some(0));
        };
        if self.is_made_again(config, then).await? {
            return Ok(None);
        }
        let deletes_markers = AtomicBool::new(true);
        let mut count = 0;
        for part in ORDER {
            let lost = self.lost(part, time, progress).await?;
            let restore =
                |(history, wanted)| self.restore(history, wanted, &deletes_markers, progress);
            stream::iter(lost.iter().map(|(history, wanted)| Ok((history, wanted))))
                .try_for_each_concurrent(AT_ONCE, restore)
                .await?;
            if !lost.is_empty() {
                self.confirm(part, time, progress).await?;
            }
            count += lost.len() as u64;
        }
        Ok(Some(count))
    }

    /// Another config after a deletion, with key files of its own.
    async fn is_made_again(&self, config: &ObjectHistory, then: &Version) -> Result<bool> {
        let deleted = config
            .versions
            .iter()
            .find(|version| version.content.is_none() && version.at > then.at);
        let Some((current, deleted)) = config.current().zip(deleted) else { return Ok(false) };
        let mut has_new_key = false;
        let is_new = |key: &ObjectHistory| {
            key.current().is_some() && key.versions.iter().all(|version| version.at >= deleted.at)
        };
        self.client
            .histories(&format!("{}keys/", self.prefix), usize::MAX, |key| {
                has_new_key |= is_new(&key)
            })
            .await?;
        Ok(has_new_key
            && self.read_version(&config.key, &current.id).await?
                != self.read_version(&config.key, &then.id).await?)
    }

    /// The objects that are not what they were, each with the version that it had.
    async fn lost(
        &self,
        part: &str,
        time: Timestamp,
        progress: &Progress,
    ) -> Result<Vec<(ObjectHistory, Version)>> {
        let prefix = format!("{}{part}", self.prefix);
        let packs_since = time.checked_sub(MARGIN).unwrap_or(time);
        let mut lost = Vec::new();
        let mut seen = 0u64;
        let compare = |history: ObjectHistory| {
            seen += 1;
            progress.start_phase(&format!("{seen} objects compared in {prefix}"));
            let wanted = history
                .as_of(time, packs_since)
                .filter(|wanted| wanted.content != history.versions[0].content)
                .cloned();
            lost.extend(
                wanted
                    .filter(|_| part.ends_with('/') || history.key == prefix)
                    .map(|wanted| (history, wanted)),
            );
        };
        self.client.histories(&prefix, usize::MAX, compare).await?;
        Ok(lost)
    }

    /// A copy may have another ETag, so only its size is compared.
    async fn confirm(&self, part: &str, time: Timestamp, progress: &Progress) -> Result<()> {
        let lost = self.lost(part, time, progress).await?;
        lost.iter().find(|(history, wanted)| history.current().map(Version::size) != Some(wanted.size())).map_or(Ok(()), |(history, _)| {
            let why = "did not come back; if somebody is still deleting objects, disable that access key and try again";
            Err(Error::failed(ErrorCode::StorageRefused, format!("{} {why}", self.shown(&history.key))))
        })
    }

    /// Without its delete markers an object has its lock again, and takes no more space. A copy
    /// needs fewer permissions.
    async fn restore(
        &self,
        history: &ObjectHistory,
        wanted: &Version,
        deletes_markers: &AtomicBool,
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
        let mut is_back = history
            .versions
            .get(markers.len())
            .is_some_and(|below| below.content == wanted.content);
        for marker in markers {
            is_back &= deletes_markers.load(Ordering::Relaxed);
            if is_back
                && !self
                    .client
                    .send(&BucketRequest::new(Method::DELETE, key).query("versionId", &marker.id))
                    .await?
                    .is_good()
            {
                deletes_markers.store(false, Ordering::Relaxed);
                is_back = false;
            }
        }
        if !is_back {
            let source = format!(
                "/{}/{}?versionId={}",
                self.client.place.bucket,
                encoded(key, true),
                encoded(&wanted.id, false)
            );
            let ask = BucketRequest::new(Method::PUT, key)
                .header(COPY_SOURCE, source)
                .header("x-amz-metadata-directive", "REPLACE");
            let reply = self.client.send(&ask).await?;
            if !reply.is_good() || !reply.code().is_empty() {
                return Err(self.client.version_refusal("copying an old version of", key, &reply));
            }
        }
        progress.add(wanted.size());
        Ok(())
    }
}
