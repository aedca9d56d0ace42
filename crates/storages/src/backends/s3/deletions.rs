//! Finds what somebody else deleted or overwrote in a repository.
//!
//! Mainstay leaves delete markers all day: for lock files, replaced parts of the WAL archive,
//! merged index files, pruned packs and expired backups. So a marker alone proves nothing. Only
//! changes that Mainstay never makes are reported:
//!
//! - An object was changed, or the config was deleted without leaving a [`TOMBSTONE`].
//! - The last key file was deleted, or the last pack or index file while there are snapshots.
//! - A snapshot was deleted that the catalogue has, that was locked, or that was the last one and
//!   was not followed by a prune. Mainstay deletes its own backups although they are locked, but
//!   never the newest.
//!
//! Only the first pages of a long listing are read. They are a fair sample, as names are hashes.
//!
//! The repository has restic's layout: a config, and directories of key files, snapshot files,
//! index files and packs (data files). The catalogue is Mainstay's own list of backups. A foreign
//! change is one that Mainstay did not make.

use super::{
    client::Client, listing::parse_page, prefix::S3, request::BucketRequest,
    versions::ObjectHistory, xml,
};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use mainstay_drivers::{
    object_versions::{ExpectedRepository, ForeignDeletion},
    storage::{RepositoryId, directory_name, parse_directory},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, ProjectId, Result, Time, control_plane_key, text::pluralize,
};
use reqwest::Method;
use sha2::{Digest, Sha256};
use std::{cmp::Reverse, collections::HashSet, sync::Arc};

/// The object that Mainstay writes and deletes again when it removes a repository. Its name starts
/// with `config`, so one listing shows the versions of both.
pub const TOMBSTONE: &str = "config.removed";
/// How many pages of each directory are listed: one for the daily check, and more after a disaster.
const DAILY_CHECK_PAGES: usize = 1;
const RECOVERY_PAGES: usize = 20;
/// The most objects of a directory that are examined with a request each.
const SAMPLE_SIZE: usize = 5;
/// The most missing or deleted snapshot files that are examined with a request each.
const MAX_SNAPSHOT_FILES: usize = 100;
const CONCURRENCY: usize = 8;
/// No object of a repository is larger than this.
const MAX_OBJECT_BYTES: u64 = 256 << 20;
/// Deletions that are at most this far apart count as one event.
const BURST_GAP: SignedDuration = SignedDuration::from_secs(2);

/// A description of a foreign change, and when it began.
type Finding = (String, Timestamp);

/// The versions of the config since the repository was last created.
struct ConfigHistory {
    history: ObjectHistory,
    /// Whether Mainstay itself removed the repository.
    is_removed: bool,
    /// When Mainstay removed an earlier repository with the same prefix.
    previous_removed_at: Option<Timestamp>,
}

/// A directory of the repository, or a sample of it.
struct Directory {
    /// What findings call one of its objects, such as "key file".
    noun: &'static str,
    objects: Vec<ObjectHistory>,
}

impl Directory {
    /// Drops the objects that already existed at `time`.
    fn written_after(mut self, time: Option<Timestamp>) -> Self {
        self.objects
            .retain(|history| time.is_none_or(|time| history.original_version(time).is_none()));
        self
    }

    /// Returns the deleted objects, each with the time of its deletion.
    fn deleted(&self) -> impl Iterator<Item = (&ObjectHistory, Timestamp)> {
        self.objects
            .iter()
            .filter(|history| history.current().is_none())
            .filter_map(|history| Some((history, history.replaced_at()?)))
    }

    fn has_objects(&self) -> bool {
        self.objects.iter().any(|history| history.current().is_some())
    }

    /// Reports when the last burst of deletions began, if no object is left.
    fn find_mass_deletion(&self) -> Option<Finding> {
        let last_write = self
            .objects
            .iter()
            .filter_map(|history| history.latest_original_version())
            .map(|version| version.at)
            .max()?;
        let mut times: Vec<Timestamp> =
            self.deleted().map(|(_, at)| at).filter(|at| *at >= last_write).collect();
        times.sort_by_key(|at| Reverse(*at));
        // Go back from the latest deletion for as long as the gaps are short.
        let burst_start = times.into_iter().reduce(|start, earlier| {
            if start.duration_since(earlier) <= BURST_GAP { earlier } else { start }
        })?;
        (!self.has_objects()).then(|| (format!("all {}s were deleted", self.noun), burst_start))
    }

    fn changed_after(&self, time: Timestamp) -> bool {
        self.objects.iter().flat_map(|history| &history.versions).any(|version| version.at > time)
    }
}

impl S3 {
    /// Returns the objects of one repository in the bucket.
    pub fn for_repository(
        client: Arc<Client>,
        (project, cluster, repository_number): &RepositoryId,
    ) -> Self {
        S3::new(client, &format!("{project}/{}", directory_name(cluster, *repository_number)))
    }

    /// Lists the storage's repositories, including deleted ones.
    pub fn all_repositories(client: Arc<Client>) -> Result<Vec<RepositoryId>> {
        let S3 { client, prefix, .. } = S3::new(client, "");
        let mut repositories = Vec::new();
        let top_level = client.block_on(client.all_directories(&prefix))?;
        for project in top_level.iter().filter_map(|name| ProjectId::parse(name)) {
            let names = client.block_on(client.all_directories(&format!("{prefix}{project}/")))?;
            repositories.extend(
                names.iter().filter_map(|name| parse_directory(name)).map(
                    |(cluster, repository_number)| (project.clone(), cluster, repository_number),
                ),
            );
        }
        Ok(repositories)
    }

    /// Searches the `expected` repositories with this number, or all repositories. Returns `None`
    /// if the bucket keeps no versions.
    pub fn find_deletions(
        client: &Arc<Client>,
        expected: Option<&[ExpectedRepository]>,
        repository_number: u32,
    ) -> Result<Option<Vec<ForeignDeletion>>> {
        if !client.block_on(S3::new(client.clone(), "").has_versions())? {
            return Ok(None);
        }
        let repositories: Vec<(RepositoryId, Option<&ExpectedRepository>)> = match expected {
            Some(repositories) => repositories
                .iter()
                .map(|repository| {
                    (
                        (repository.project.clone(), repository.cluster.clone(), repository_number),
                        Some(repository),
                    )
                })
                .collect(),
            None => S3::all_repositories(client.clone())?
                .into_iter()
                .map(|repository| (repository, None))
                .collect(),
        };
        let searches = stream::iter(repositories).map(|(repository, expected)| async move {
            let (_, cluster, _) = &repository;
            let findings = S3::for_repository(client.clone(), &repository)
                .find_in_repository(expected, control_plane_key::is_repository(cluster))
                .await?;
            Ok::<Vec<_>, Error>(
                findings
                    .into_iter()
                    .map(|(description, at)| ForeignDeletion {
                        cluster: cluster.clone(),
                        what: description,
                        at: at.into(),
                    })
                    .collect(),
            )
        });
        client.block_on(searches.buffered(client.limits.max_requests).try_concat()).map(Some)
    }

    /// Whether the bucket may have old versions. If the access key may not read that setting, the
    /// answer is yes.
    async fn has_versions(&self) -> Result<bool> {
        let reply =
            self.client.send(&BucketRequest::new(Method::GET, "").query("versioning", "")).await?;
        Ok(match reply.is_success() {
            true => !xml::parse(&reply.body, |root| xml::text(root, "Status"))?.is_empty(),
            false => reply.status == 403,
        })
    }

    /// Reads the versions of the config and of the tombstone. Returns `None` if there never was a
    /// config.
    async fn config_history(&self) -> Result<Option<ConfigHistory>> {
        let mut histories = Vec::new();
        self.client
            .for_each_history(&format!("{}config", self.prefix), RECOVERY_PAGES, |history| {
                histories.push(history)
            })
            .await?;
        let find_by_name = |name: &str| {
            histories.iter().find(|history| history.key.strip_prefix(&self.prefix) == Some(name))
        };
        let Some(mut history) = find_by_name("config").cloned() else { return Ok(None) };
        let removed_at = find_by_name(TOMBSTONE).map(|tombstone| tombstone.versions[0].at);
        // A config that was written after the tombstone belongs to a new repository.
        let previous_removed_at = removed_at.filter(|removed_at| {
            history
                .versions
                .iter()
                .any(|version| version.content.is_some() && version.at > *removed_at)
        });
        history.versions.retain(|version| Some(version.at) > previous_removed_at);
        let is_removed =
            removed_at.is_some() && previous_removed_at.is_none() && history.current().is_none();
        Ok(Some(ConfigHistory { history, is_removed, previous_removed_at }))
    }

    /// Fails if somebody deleted the repository and its old versions still exist. A new repository
    /// with the same prefix would have another master key, so the old one could not be undeleted.
    pub(super) async fn require_not_deleted(&self) -> Result<()> {
        match self.config_history().await {
            Ok(Some(ConfigHistory { history, is_removed: false, .. }))
                if history.current().is_none() && history.replaced_at().is_some() =>
            {
                let url = self.url(&self.prefix);
                let name = &self.client.name;
                let check = ActionKind::CheckStorage.target(name);
                let rekey = ActionKind::RekeyStorage.target(name);
                let message = format!(
                    "somebody deleted the repository {url}, and the bucket still has its objects. \
                     {check} shows how to get them back. To start new backups instead: {}",
                    rekey.command
                );
                Err(Error::unavailable(ErrorCode::StorageEmpty, message)
                    .with_actions([check, rekey]))
            }
            // Many servers and access keys cannot list versions.
            _ => Ok(()),
        }
    }

    /// Finds the foreign changes in this repository. `expected` is what the catalogue lists in it,
    /// and is `None` after a disaster, when there is no catalogue. `is_own` says that the
    /// repository has Mainstay's own backups.
    async fn find_in_repository(
        &self,
        expected: Option<&ExpectedRepository>,
        is_own: bool,
    ) -> Result<Vec<Finding>> {
        let Some(config) = self.config_history().await? else { return Ok(vec![]) };
        if config.is_removed && expected.is_none() {
            return Ok(vec![]);
        }
        let pages = if expected.is_some() { DAILY_CHECK_PAGES } else { RECOVERY_PAGES };
        let directory = async |name, noun| {
            Ok::<_, Error>(
                self.read_directory(name, noun, pages)
                    .await?
                    .written_after(config.previous_removed_at),
            )
        };
        let (keys, snapshot_files, index, packs) = futures::try_join!(
            directory("keys", "key file"),
            directory("snapshots", "snapshot record"),
            directory("index", "index file"),
            directory("data", "data file"),
        )?;
        let mut findings = Vec::from_iter(self.find_changed_config(&config.history).await?);
        findings.extend(keys.find_mass_deletion());
        match expected {
            Some(expected) => {
                findings.extend(self.find_deleted_snapshots(expected).await?);
                findings.extend(
                    expected
                        .damaged
                        .and_then(|completed_at| find_deleted_packs(&packs, completed_at)),
                );
            }
            None => {
                // Mainstay prunes after it deletes snapshots, which changes the index. If anything
                // else was found, a changed index proves nothing.
                let is_pruned = |at| findings.is_empty() && index.changed_after(at);
                let emptied = snapshot_files.find_mass_deletion().filter(|(_, at)| !is_pruned(*at));
                findings.extend(emptied);
                findings.extend(self.find_deleted_locked_snapshots(&snapshot_files, is_own).await?);
            }
        }
        // A repository without snapshots may rightly have no index files and no packs.
        if snapshot_files.has_objects() || !findings.is_empty() {
            findings.extend([&index, &packs].into_iter().filter_map(Directory::find_mass_deletion));
        }
        for directory in [&keys, &snapshot_files, &index, &packs] {
            findings.extend(self.find_overwritten(directory).await?);
        }
        Ok(findings)
    }

    /// Reads up to `pages` pages of the versions in the directory `name`. `noun` is what findings
    /// call one of its objects.
    async fn read_directory(
        &self,
        name: &str,
        noun: &'static str,
        pages: usize,
    ) -> Result<Directory> {
        let prefix = format!("{}{name}/", self.prefix);
        let mut objects = Vec::new();
        let is_complete =
            self.client.for_each_history(&prefix, pages, |history| objects.push(history)).await?;
        if !is_complete {
            // Among the markers of a busy WAL archive, the sample may have no current object at
            // all.
            let mut current = Vec::new();
            let request = BucketRequest::new(Method::GET, "")
                .query("prefix", prefix)
                .query("max-keys", SAMPLE_SIZE.to_string());
            self.for_each_page(request, |body| {
                Ok(parse_page(body, &mut current)?.filter(|_| current.is_empty()))
            })
            .await?;
            current.retain(|listed| objects.iter().all(|history| history.key != listed.key));
            objects.extend(
                self.fetch_histories(current.into_iter().map(|listed| listed.key).collect())
                    .await?,
            );
        }
        Ok(Directory { noun, objects })
    }

    async fn fetch_histories(&self, keys: Vec<String>) -> Result<Vec<ObjectHistory>> {
        let requests =
            stream::iter(keys).map(|key| async move { self.client.fetch_history(&key).await });
        Ok(requests
            .buffered(CONCURRENCY)
            .try_collect::<Vec<_>>()
            .await?
            .into_iter()
            .flatten()
            .collect())
    }

    pub(super) async fn read_version(&self, key: &str, version: &str) -> Result<Bytes> {
        let request = BucketRequest {
            max_response_bytes: MAX_OBJECT_BYTES as usize,
            ..BucketRequest::new(Method::GET, key)
        };
        let reply = self.client.send(&request.query("versionId", version)).await?;
        if reply.is_success() {
            Ok(reply.body)
        } else {
            Err(self.client.version_error("reading a version of", key, &reply))
        }
    }

    /// Reports a config that was deleted, or overwritten with different content.
    async fn find_changed_config(&self, config: &ObjectHistory) -> Result<Option<Finding>> {
        let Some((at, original)) = config.replaced_at().zip(config.latest_original_version())
        else {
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

    /// Reports the first overwritten object of a sample. It compares the content with the name,
    /// because equal objects have different ETags in a bucket that encrypts with its own keys.
    async fn find_overwritten(&self, directory: &Directory) -> Result<Option<Finding>> {
        let mut changed: Vec<_> = directory
            .objects
            .iter()
            .filter_map(|history| {
                Some((history.replaced_at()?, history.current()?, history.key.as_str()))
            })
            .collect();
        changed.sort_by_key(|(at, ..)| *at);
        for (at, current, key) in changed.into_iter().take(SAMPLE_SIZE) {
            if current.size() > MAX_OBJECT_BYTES || !self.matches_its_name(key, &current.id).await?
            {
                return Ok(Some((format!("{}s were overwritten", directory.noun), at)));
            }
        }
        Ok(None)
    }

    /// Whether the object's name is the hash of this version's content, as it is in a repository.
    async fn matches_its_name(&self, key: &str, version: &str) -> Result<bool> {
        let content = self.read_version(key, version).await?;
        Ok(key.ends_with(&hex::encode(Sha256::digest(content))))
    }

    /// Reports the catalogue's snapshots that the bucket lacks, with the time of the first
    /// deletion. If no old version shows such a time, nothing is reported.
    async fn find_deleted_snapshots(
        &self,
        expected: &ExpectedRepository,
    ) -> Result<Option<Finding>> {
        let prefix = format!("{}snapshots/", self.prefix);
        let existing: HashSet<String> =
            self.list_objects(&prefix).await?.into_iter().map(|listed| listed.key).collect();
        let missing: Vec<String> = expected
            .snapshots
            .iter()
            .map(|id| format!("{prefix}{id}"))
            .filter(|key| !existing.contains(key))
            .collect();
        let description =
            format!("{} of the catalogue went missing", pluralize(missing.len(), "backup"));
        let histories =
            self.fetch_histories(missing.into_iter().take(MAX_SNAPSHOT_FILES).collect()).await?;
        Ok(histories
            .iter()
            .filter_map(ObjectHistory::replaced_at)
            .min()
            .map(|at| (description, at)))
    }

    /// Reports snapshot files that were deleted while locked, which Mainstay does only to its own
    /// older backups. The bucket's default retention applies to every object, so it does not count.
    async fn find_deleted_locked_snapshots(
        &self,
        snapshot_files: &Directory,
        is_own: bool,
    ) -> Result<Option<Finding>> {
        let mut deleted: Vec<_> = snapshot_files
            .deleted()
            .filter_map(|(history, at)| {
                Some((history.key.as_str(), history.original_version(at)?, at))
            })
            .collect();
        let current = snapshot_files.objects.iter().filter_map(ObjectHistory::current);
        let newest_at = current.map(|version| version.at).max();
        deleted.retain(|(_, version, _)| !is_own || Some(version.at) > newest_at);
        if deleted.is_empty() {
            return Ok(None);
        }
        let Some(lock_config) = self.read_lock_config().await? else { return Ok(None) };
        // Examine the files that existed for less than a minute last: they are mostly parts of the
        // WAL archive.
        let minute = SignedDuration::from_mins(1);
        deleted
            .sort_by_key(|(_, version, at)| Reverse((at.duration_since(version.at) > minute, *at)));
        let mut checks = Vec::new();
        for (key, version, at) in deleted.into_iter().take(MAX_SNAPSHOT_FILES) {
            let default_lock_end =
                version.at.checked_add(lock_config.default).unwrap_or(Timestamp::MAX);
            checks.push(async move {
                let reply = self
                    .client
                    .send(&BucketRequest::new(Method::HEAD, key).query("versionId", &version.id))
                    .await?;
                let locked_until: Option<Timestamp> = reply
                    .header("x-amz-object-lock-retain-until-date")
                    .and_then(|text| text.parse().ok());
                let was_locked = locked_until
                    .is_some_and(|until| until.duration_since(at.max(default_lock_end)) > minute);
                Ok::<_, Error>(was_locked.then_some(at))
            });
        }
        let times: Vec<Option<Timestamp>> =
            stream::iter(checks).buffered(CONCURRENCY).try_collect().await?;
        Ok(times
            .into_iter()
            .flatten()
            .min()
            .map(|at| ("locked snapshot records were deleted".into(), at)))
    }
}

/// Reports packs that existed at `completed_at` and were deleted later. Only the index
/// distinguishes them from pruned packs, so they are reported only if a backup is damaged.
fn find_deleted_packs(packs: &Directory, completed_at: Time) -> Option<Finding> {
    let completed_at = Timestamp::from_microsecond(completed_at.micros()).ok()?;
    let first = packs
        .deleted()
        .filter(|(pack, at)| *at > completed_at && pack.original_version(completed_at).is_some())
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
            Directory { noun: "file", objects }.find_mass_deletion().map(|(_, at)| at.as_second())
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
