//! Finds what somebody else deleted or overwrote in a repository.
//!
//! Mainstay leaves delete markers all day: for lock files, replaced parts of the WAL archive,
//! merged index files, pruned packs and expired backups. So a marker alone says nothing. What
//! counts is what Mainstay never does:
//!
//! - to change an object, or to delete the config without leaving a [`TOMBSTONE`];
//! - to delete the last key, or the last pack or index file while there are snapshots;
//! - to delete a snapshot that the catalogue has, or that is locked, or the last one without a
//!   prune after it.
//!
//! Names are hashes, so the first pages of a long list are a fair sample of it.

use super::{
    client::Client, listing::page, prefix::S3, request::BucketRequest, versions::ObjectHistory, xml,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion},
    storage::{RepositoryId, directory_name, parse_directory},
};
use mainstay_model::{Error, ErrorCode, ProjectId, Result, Time, text::pluralize};
use reqwest::Method;
use sha2::{Digest, Sha256};
use std::{cmp::Reverse, collections::HashSet, sync::Arc};

/// Written and deleted again when Mainstay removes a repository. One list shows its versions and
/// those of the config.
pub const TOMBSTONE: &str = "config.removed";
/// Pages of each directory, for the daily check and after a disaster.
const BRIEF: usize = 1;
const THOROUGH: usize = 20;
/// Objects that are asked about singly, for each question.
const SAMPLE: usize = 5;
const RECORDS: usize = 100;
const AT_ONCE: usize = 8;
/// No object of a repository is larger.
const LARGEST: u64 = 256 << 20;
/// Deletions that follow each other so closely are one act.
const BURST: SignedDuration = SignedDuration::from_secs(2);

/// What happened, and when it began.
type Finding = (String, Timestamp);

/// The config since the repository was last made.
struct Config {
    history: ObjectHistory,
    is_removed: bool,
    /// When Mainstay removed an earlier repository in the same place.
    replaces: Option<Timestamp>,
}

/// A directory of the repository, or a sample of it.
struct Directory {
    noun: &'static str,
    objects: Vec<ObjectHistory>,
}

impl Directory {
    fn written_after(mut self, time: Option<Timestamp>) -> Self {
        self.objects.retain(|history| time.is_none_or(|time| history.original(time).is_none()));
        self
    }

    fn deleted(&self) -> impl Iterator<Item = (&ObjectHistory, Timestamp)> {
        self.objects
            .iter()
            .filter(|history| history.current().is_none())
            .filter_map(|history| Some((history, history.changed_at()?)))
    }

    fn has_objects(&self) -> bool {
        self.objects.iter().any(|history| history.current().is_some())
    }

    /// When the last objects began to go, if none is left.
    fn emptied(&self) -> Option<Finding> {
        let written = self
            .objects
            .iter()
            .filter_map(|history| history.original(Timestamp::MAX))
            .map(|version| version.at)
            .max()?;
        let mut times: Vec<Timestamp> =
            self.deleted().map(|(_, at)| at).filter(|at| *at >= written).collect();
        times.sort_by_key(|at| Reverse(*at));
        let began = times
            .into_iter()
            .reduce(|began, at| if began.duration_since(at) <= BURST { at } else { began })?;
        (!self.has_objects()).then(|| (format!("all {}s were deleted", self.noun), began))
    }

    fn changed_after(&self, time: Timestamp) -> bool {
        self.objects.iter().flat_map(|history| &history.versions).any(|version| version.at > time)
    }
}

impl S3 {
    /// The repository in that spot of the place.
    pub fn at(client: Arc<Client>, (project, cluster, edition): &RepositoryId) -> Self {
        S3::new(client, &format!("{project}/{}", directory_name(cluster, *edition)))
    }

    /// The repositories that the place has or had.
    pub fn repositories_ever(client: Arc<Client>) -> Result<Vec<RepositoryId>> {
        let S3 { client, prefix, .. } = S3::new(client, "");
        let mut found = Vec::new();
        for project in client
            .wait(client.directories_ever(&prefix))?
            .iter()
            .filter_map(|name| ProjectId::parse(name))
        {
            let names = client.wait(client.directories_ever(&format!("{prefix}{project}/")))?;
            found.extend(
                names
                    .iter()
                    .filter_map(|name| parse_directory(name))
                    .map(|(cluster, edition)| (project.clone(), cluster, edition)),
            );
        }
        Ok(found)
    }

    /// In the `expected` repositories of that edition, or in all. `None` if the bucket keeps no
    /// versions.
    pub fn find_deletions(
        client: &Arc<Client>,
        expected: Option<&[ExpectedRepository]>,
        edition: u32,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        if !client.wait(S3::new(client.clone(), "").has_versions())? {
            return Ok(None);
        }
        let spots: Vec<(RepositoryId, Option<&ExpectedRepository>)> = match expected {
            Some(all) => all
                .iter()
                .map(|one| ((one.project.clone(), one.cluster.clone(), edition), Some(one)))
                .collect(),
            None => S3::repositories_ever(client.clone())?
                .into_iter()
                .map(|spot| (spot, None))
                .collect(),
        };
        let searches = stream::iter(spots).map(|(spot, expected)| async move {
            let found = S3::at(client.clone(), &spot).deletions(expected).await?;
            Ok::<Vec<_>, Error>(
                found
                    .into_iter()
                    .map(|(what, at)| ForeignDeletion {
                        cluster: spot.1.clone(),
                        what,
                        at: at.into(),
                    })
                    .collect(),
            )
        });
        client.wait(searches.buffered(client.limits.requests).try_concat()).map(Some)
    }

    /// Whether the bucket may have old versions.
    async fn has_versions(&self) -> Result<bool> {
        let reply =
            self.client.send(&BucketRequest::new(Method::GET, "").query("versioning", "")).await?;
        Ok(match reply.is_good() {
            true => !xml::parse(&reply.body, |root| xml::text(root, "Status"))?.is_empty(),
            false => reply.status == 403,
        })
    }

    async fn config_history(&self) -> Result<Option<Config>> {
        let mut all = Vec::new();
        self.client
            .histories(&format!("{}config", self.prefix), THOROUGH, |history| all.push(history))
            .await?;
        let named = |name: &str| {
            all.iter().find(|history| history.key.strip_prefix(&self.prefix) == Some(name))
        };
        let Some(mut history) = named("config").cloned() else { return Ok(None) };
        let removed = named(TOMBSTONE).map(|tombstone| tombstone.versions[0].at);
        let replaces = removed.filter(|removed| {
            history
                .versions
                .iter()
                .any(|version| version.content.is_some() && version.at > *removed)
        });
        history.versions.retain(|version| Some(version.at) > replaces);
        let is_removed = removed.is_some() && replaces.is_none() && history.current().is_none();
        Ok(Some(Config { history, is_removed, replaces }))
    }

    /// A new repository in the place of a deleted one would have another master key, so the old one
    /// could not come back.
    pub(super) async fn refuse_deleted(&self) -> Result<()> {
        match self.config_history().await {
            Ok(Some(Config { history, is_removed: false, .. }))
                if history.current().is_none() && history.changed_at().is_some() =>
            {
                let at = self.shown(&self.prefix);
                let name = &self.client.name;
                let message = format!(
                    "somebody deleted the repository {at}, and the bucket still has its objects. `mainstay storage check {name}` shows \
                     how to get them back. To start new backups instead: mainstay storage rekey {name}"
                );
                Err(Error::unavailable(ErrorCode::StorageEmpty, message))
            }
            // Many servers and access keys cannot list versions.
            _ => Ok(()),
        }
    }

    async fn deletions(&self, expected: Option<&ExpectedRepository>) -> Result<Vec<Finding>> {
        let Some(config) = self.config_history().await? else { return Ok(vec![]) };
        if config.is_removed && expected.is_none() {
            return Ok(vec![]);
        }
        let pages = if expected.is_some() { BRIEF } else { THOROUGH };
        let directory = async |name, noun| {
            Ok::<_, Error>(self.directory(name, noun, pages).await?.written_after(config.replaces))
        };
        let (keys, records, index, packs) = futures::try_join!(
            directory("keys", "key file"),
            directory("snapshots", "snapshot record"),
            directory("index", "index file"),
            directory("data", "data file"),
        )?;
        let mut found = Vec::from_iter(self.changed_config(&config.history).await?);
        found.extend(keys.emptied());
        match expected {
            Some(expected) => {
                found.extend(self.deleted_records(expected).await?);
                found.extend(expected.damaged.and_then(|complete| needed_packs(&packs, complete)));
            }
            None => {
                let is_pruned = |at| found.is_empty() && index.changed_after(at);
                let emptied = records.emptied().filter(|(_, at)| !is_pruned(*at));
                found.extend(emptied);
                found.extend(self.locked_records(&records).await?);
            }
        }
        if records.has_objects() || !found.is_empty() {
            found.extend([&index, &packs].into_iter().filter_map(Directory::emptied));
        }
        for directory in [&keys, &records, &index, &packs] {
            found.extend(self.overwritten(directory).await?);
        }
        Ok(found)
    }

    async fn directory(&self, name: &str, noun: &'static str, pages: usize) -> Result<Directory> {
        let prefix = format!("{}{name}/", self.prefix);
        let mut objects = Vec::new();
        if !self.client.histories(&prefix, pages, |history| objects.push(history)).await? {
            // Among the markers of a busy WAL archive, the sample may have no current object at
            // all.
            let mut current = Vec::new();
            let ask = BucketRequest::new(Method::GET, "")
                .query("prefix", prefix)
                .query("max-keys", SAMPLE.to_string());
            self.pages(ask, |body| Ok(page(body, &mut current)?.filter(|_| current.is_empty())))
                .await?;
            current.retain(|listed| objects.iter().all(|history| history.key != listed.key));
            objects.extend(
                self.histories_of(current.into_iter().map(|listed| listed.key).collect()).await?,
            );
        }
        Ok(Directory { noun, objects })
    }

    async fn histories_of(&self, keys: Vec<String>) -> Result<Vec<ObjectHistory>> {
        let asked = stream::iter(keys).map(|key| async move { self.client.history(&key).await });
        Ok(asked.buffered(AT_ONCE).try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    pub(super) async fn read_version(&self, key: &str, version: &str) -> Result<Bytes> {
        let reply = self
            .client
            .send(
                &BucketRequest { most: LARGEST as usize, ..BucketRequest::new(Method::GET, key) }
                    .query("versionId", version),
            )
            .await?;
        if reply.is_good() {
            Ok(reply.body)
        } else {
            Err(self.client.version_refusal("reading a version of", key, &reply))
        }
    }

    async fn changed_config(&self, config: &ObjectHistory) -> Result<Option<Finding>> {
        let Some((at, original)) = config.changed_at().zip(config.original(Timestamp::MAX)) else {
            return Ok(None);
        };
        let Some(current) = config.current() else {
            return Ok(Some(("the config was deleted".into(), at)));
        };
        let is_same = current.size() == original.size()
            && self.read_version(&config.key, &current.id).await?
                == self.read_version(&config.key, &original.id).await?;
        Ok((!is_same).then(|| ("the config was overwritten".into(), at)))
    }

    /// The content decides: in a bucket that encrypts with its own keys, equal objects have
    /// different ETags.
    async fn overwritten(&self, directory: &Directory) -> Result<Option<Finding>> {
        let mut changed: Vec<_> = directory
            .objects
            .iter()
            .filter_map(|h| Some((h.changed_at()?, h.current()?, h.key.as_str())))
            .collect();
        changed.sort_by_key(|(at, ..)| *at);
        for (at, current, key) in changed.into_iter().take(SAMPLE) {
            if current.size() > LARGEST
                || !key.ends_with(&hex::encode(Sha256::digest(
                    self.read_version(key, &current.id).await?,
                )))
            {
                return Ok(Some((format!("{}s were overwritten", directory.noun), at)));
            }
        }
        Ok(None)
    }

    async fn deleted_records(&self, expected: &ExpectedRepository) -> Result<Option<Finding>> {
        let prefix = format!("{}snapshots/", self.prefix);
        let there: HashSet<String> =
            self.below(&prefix).await?.into_iter().map(|listed| listed.key).collect();
        let missing: Vec<String> = expected
            .snapshots
            .iter()
            .map(|id| format!("{prefix}{id}"))
            .filter(|key| !there.contains(key))
            .collect();
        let what = format!("{} of the catalogue went missing", pluralize(missing.len(), "backup"));
        let histories = self.histories_of(missing.into_iter().take(RECORDS).collect()).await?;
        Ok(histories.iter().filter_map(ObjectHistory::changed_at).min().map(|at| (what, at)))
    }

    /// Mainstay deletes no record that it has locked. A bucket's default lock is on everything, and
    /// says nothing.
    async fn locked_records(&self, records: &Directory) -> Result<Option<Finding>> {
        let mut deleted: Vec<_> = records
            .deleted()
            .filter_map(|(h, at)| Some((h.key.as_str(), h.original(at)?, at)))
            .collect();
        if deleted.is_empty() {
            return Ok(None);
        }
        let Some(rule) = self.lock_rule().await? else { return Ok(None) };
        // Those that lasted less than a minute are mostly parts of the WAL archive.
        let minute = SignedDuration::from_mins(1);
        deleted
            .sort_by_key(|(_, version, at)| Reverse((at.duration_since(version.at) > minute, *at)));
        let mut asks = Vec::new();
        for (key, version, at) in deleted.into_iter().take(RECORDS) {
            let by_default = version.at.checked_add(rule.default).unwrap_or(Timestamp::MAX);
            asks.push(async move {
                let reply = self
                    .client
                    .send(&BucketRequest::new(Method::HEAD, key).query("versionId", &version.id))
                    .await?;
                let until: Option<Timestamp> = reply
                    .header("x-amz-object-lock-retain-until-date")
                    .and_then(|text| text.parse().ok());
                Ok::<_, Error>(
                    until
                        .filter(|until| until.duration_since(at.max(by_default)) > minute)
                        .map(|_| at),
                )
            });
        }
        let times: Vec<Option<Timestamp>> =
            stream::iter(asks).buffered(AT_ONCE).try_collect().await?;
        Ok(times
            .into_iter()
            .flatten()
            .min()
            .map(|at| ("locked snapshot records were deleted".into(), at)))
    }
}

/// Only the index tells these packs from pruned ones, so they count only beside a damaged backup.
fn needed_packs(packs: &Directory, complete: Time) -> Option<Finding> {
    let complete = Timestamp::from_microsecond(complete.micros()).ok()?;
    let first = packs
        .deleted()
        .filter(|(pack, at)| *at > complete && pack.original(complete).is_some())
        .map(|(_, at)| at)
        .min()?;
    Some(("data files that a damaged backup may need were deleted".into(), first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backends::s3::versions::tests::history;

    #[test]
    fn a_directory_was_emptied_when_its_last_burst_of_deletions_began() {
        let emptied = |objects: &[&[(i64, &str)]]| {
            let objects = objects.iter().map(|events| history("k", events)).collect();
            Directory { noun: "file", objects }.emptied().map(|(_, at)| at.as_second())
        };
        let expired = [(1, "a"), (50, "")];
        let first = [(2, "b"), (100, "")];
        let last = [(3, "c"), (101, "")];
        assert_eq!(emptied(&[&expired, &first, &last]), Some(100));
        assert_eq!(emptied(&[&expired, &first, &[(3, "c")]]), None);
        assert_eq!(emptied(&[&[(1, "replaced"), (98, "")], &[(99, "c"), (100, "")]]), Some(100));
        assert_eq!(emptied(&[&[(7, "")]]), None, "there is nothing to get back");
    }
}
