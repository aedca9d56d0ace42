//! Lists the backups in a storage with nothing but a recovery key, after everything else was lost.
//! It also adds this installation's keys to a repository, tests a key, and exports one.
//!
//! Others may have write access to the storage, and may have had a key. So a backup is offered only
//! if its label matches its location and contains only what Mainstay would write. Any other backup
//! is listed with the reason.
//!
//! The results have these fields:
//!
//! - `edition`: the repository's number among those of its cluster. A new master key begins a new
//!   repository.
//! - `opens`: the recovery key opens the repository.
//! - `unchecked`: reading failed for another reason than damage or a wrong key, so the repository
//!   or backup may be good.
//! - `takes_keys`: this installation's keys could be added, which a full or read-only storage
//!   prevents.
//! - `holds`: whether the backups are of a cluster or of the control plane.
//! - `facts`: the metadata of a backup.

use crate::{
    agent::{Agent, CallContext},
    text::clean,
};
use futures::{StreamExt, stream};
use mainstay_drivers::{
    engine::Chunking,
    progress::Progress,
    storage::{
        BUILD_KIND, CONTROL_PLANE_KIND, DiscoveredBackup, DiscoveredRepository, RepositoryContent,
        RepositoryKeys, RepositoryRef, ScrubDepth, Snapshot, SnapshotDescription, SnapshotListing,
        Storage, StorageSpec, Storages, WAL_KIND, is_damage,
    },
    test_results::{self, TEST_RESULTS_KIND, TestVerdict},
    wal_archive,
};
use mainstay_model::{
    ClusterId, ClusterName, Error, ErrorCode, ErrorKind, ProjectId, Result, Secret, Time,
    backup::BackupKind, build::is_build_id, control_plane_key,
};
use mainstay_rpc::verbs::{AdoptRepository, CheckKey, DiscoverStorage, Done, ExportKey};

/// Clocks may differ by this much. A later date is refused.
const MAX_CLOCK_SKEW_SECONDS: f64 = 86_400.0;
/// How many repositories are listed at once. A listing mostly waits for the storage, but needs
/// memory for the repository's index.
const CONCURRENT_LISTINGS: usize = 3;
/// How many backups of one repository are described at once. Each takes three requests.
const CONCURRENT_DESCRIPTIONS: usize = 4;
const MAX_DESCRIPTION_CHARS: usize = 500;

/// Lists everything that `key` can open.
pub async fn discover_repositories(
    storages: &dyn Storages,
    spec: &StorageSpec,
    key: &Secret,
    now: Time,
) -> Result<Vec<DiscoveredRepository>> {
    let mut listings = vec![];
    for (project, cluster, edition) in storages.discover(spec).await? {
        let spec = StorageSpec { edition, ..spec.clone() };
        let repository = recovery_key_ref(&spec, &project, &cluster, key);
        listings.push(async move {
            let is_thorough = false;
            list_repository(storages, &repository, is_thorough, now).await
        });
    }
    let mut repositories: Vec<_> =
        stream::iter(listings).buffer_unordered(CONCURRENT_LISTINGS).collect().await;
    repositories
        .sort_by(|a, b| (&a.name, &a.cluster, a.edition).cmp(&(&b.name, &b.cluster, b.edition)));
    Ok(repositories)
}

/// Returns a reference that opens the repository with nothing but a recovery key.
pub fn recovery_key_ref(
    spec: &StorageSpec,
    project: &ProjectId,
    cluster: &ClusterId,
    key: &Secret,
) -> RepositoryRef {
    RepositoryRef {
        storage: spec.clone(),
        project: project.clone(),
        cluster: cluster.clone(),
        // This value is ignored, as an existing repository keeps the chunking that it was made
        // with.
        chunking: Chunking::ContentDefined,
        keys: RepositoryKeys { own: key.clone(), recovery: vec![] },
    }
}

/// Lists the backups of one repository. With `is_thorough`, the structure of each backup is
/// checked. Otherwise that is done only if a file is known to be damaged or missing.
pub async fn list_repository(
    storages: &dyn Storages,
    repository: &RepositoryRef,
    is_thorough: bool,
    now: Time,
) -> DiscoveredRepository {
    let mut discovered = DiscoveredRepository {
        project: repository.project.clone(),
        cluster: repository.cluster.clone(),
        edition: repository.storage.edition,
        opens: false,
        unchecked: false,
        takes_keys: true,
        holds: if control_plane_key::is_repository(&repository.cluster) {
            RepositoryContent::ControlPlane
        } else {
            RepositoryContent::Nothing
        },
        name: String::new(),
        backups: vec![],
        wal_parts: vec![],
        error: None,
    };
    let create = false;
    match storages.open(repository, create).await {
        Ok(storage) => {
            discovered.opens = true;
            if let Err(e) = add_backups(&mut discovered, storage.as_ref(), is_thorough, now).await {
                discovered.unchecked = !is_damage(&e);
                discovered.error = Some(clean(&e.message));
            }
        }
        Err(e) if e.code == ErrorCode::WrongKey => {
            discovered.error = Some("this key does not open the repository".into())
        }
        Err(e) => {
            discovered.unchecked = true;
            discovered.error = Some(clean(&e.message));
        }
    }
    discovered
}

/// Adds the repository's backups to `discovered`. Backups whose data is missing, or known to be
/// damaged, are listed with the reason.
async fn add_backups(
    discovered: &mut DiscoveredRepository,
    storage: &dyn Storage,
    is_thorough: bool,
    now: Time,
) -> Result<()> {
    let SnapshotListing { snapshots, damaged } = storage.list_with_damage().await?;
    let mut backups = describe_backups(storage, snapshots, &discovered.cluster, now).await?;
    let plausible: Vec<String> = backups
        .iter()
        .filter(|(_, backup)| backup.error.is_none())
        .map(|(_, backup)| backup.snapshot.clone())
        .collect();
    let progress = Progress::default();
    // A scrub of no snapshots reports only the damage that is known already.
    let needs_scrub = is_thorough
        || !storage.scrub(&[], ScrubDepth::Structure, &progress).await?.damaged_files.is_empty();
    let scrubbed = if needs_scrub {
        storage.scrub(&plausible, ScrubDepth::Structure, &progress).await?
    } else {
        Default::default()
    };
    set_name_and_content(discovered, &backups);
    for (_, backup) in backups.iter_mut().filter(|(_, backup)| backup.error.is_none()) {
        backup.error = scrubbed.damaged.get(&backup.snapshot).map(|reason| clean(reason));
    }
    discovered.backups = backups.into_iter().map(|(_, backup)| backup).collect();
    match damaged.into_iter().next() {
        Some(e) => Err(e.context("a backup or a part of the WAL archive is not listed")),
        None => Ok(()),
    }
}

/// Sets the repository's name and content from its latest backup, which has the cluster's current
/// name. The label of an unchecked backup counts only if no backup is usable, so that the cluster
/// is not reported as missing.
fn set_name_and_content(
    discovered: &mut DiscoveredRepository,
    backups: &[(String, DiscoveredBackup)],
) {
    let newest = backups.iter().rev().find(|(_, backup)| backup.error.is_none());
    let newest = newest.or_else(|| backups.iter().rev().find(|(_, backup)| backup.unchecked));
    if let Some((name, backup)) = newest {
        discovered.name.clone_from(name);
        discovered.holds = if backup.kind == CONTROL_PLANE_KIND {
            RepositoryContent::ControlPlane
        } else {
            RepositoryContent::Cluster
        };
    }
}

/// Describes the backups, oldest first, each with the cluster's name at that time.
async fn describe_backups(
    storage: &dyn Storage,
    mut snapshots: Vec<Snapshot>,
    cluster: &ClusterId,
    now: Time,
) -> Result<Vec<(String, DiscoveredBackup)>> {
    let mut backups = Vec::new();
    let mut test_verdicts = test_results::load_test_results(storage, &snapshots, cluster).await?;
    snapshots.retain(|snapshot| {
        !matches!(snapshot.label.kind.as_str(), WAL_KIND | TEST_RESULTS_KIND | BUILD_KIND)
    });
    let requests: Vec<_> =
        snapshots.iter().map(|snapshot| storage.describe(&snapshot.id)).collect();
    let descriptions: Vec<_> =
        stream::iter(requests).buffered(CONCURRENT_DESCRIPTIONS).collect().await;
    for (snapshot, described) in snapshots.into_iter().zip(descriptions) {
        let name = sanitize_label(&snapshot.label.cluster_name);
        let tested = test_verdicts.remove(&snapshot.label.backup).map(|verdict| match verdict {
            TestVerdict::Passed => verdict,
            TestVerdict::Damaged(reason) => TestVerdict::Damaged(clean(&reason)),
            TestVerdict::Doubtful(reason) => TestVerdict::Doubtful(clean(&reason)),
        });
        backups.push((
            name,
            DiscoveredBackup { tested, ..describe_backup(&snapshot, described, cluster, now) },
        ));
    }
    Ok(backups)
}

/// Describes one snapshot as a backup, with an error if its description is not plausible or could
/// not be read.
pub fn describe_backup(
    snapshot: &Snapshot,
    described: Result<SnapshotDescription>,
    cluster: &ClusterId,
    now: Time,
) -> DiscoveredBackup {
    let label = &snapshot.label;
    let mut discovered = DiscoveredBackup {
        snapshot: snapshot.id.clone(),
        backup: label.backup.clone(),
        kind: sanitize_label(&label.kind),
        description: clean(&label.description).chars().take(MAX_DESCRIPTION_CHARS).collect(),
        created_at: label.created_at,
        data_bytes: 0,
        facts: Default::default(),
        error: None,
        unchecked: false,
        tested: None,
    };
    match described
        .and_then(|description| validate_description(snapshot, description, cluster, now))
    {
        Ok(described) => {
            discovered.data_bytes = described.data_bytes;
            discovered.facts = described.facts;
        }
        Err(e) => {
            discovered.unchecked = !is_damage(&e);
            discovered.error = Some(clean(&e.message));
        }
    }
    discovered
}

fn sanitize_label(text: &str) -> String {
    clean(&mainstay_model::error::sanitize(text))
}

/// Fails if Mainstay would not have written this description.
fn validate_description(
    snapshot: &Snapshot,
    description: SnapshotDescription,
    cluster: &ClusterId,
    now: Time,
) -> Result<SnapshotDescription> {
    let is_word = |text: &str, extra_chars: &str| {
        (1..=64).contains(&text.len())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || extra_chars.contains(c))
    };
    let kind = serde_json::from_value::<BackupKind>(description.label.kind.clone().into());
    let reason = if description.label != snapshot.label {
        "its record and its label do not match"
    } else if &description.label.cluster != cluster {
        "it belongs to a different cluster than its directory"
    } else if ClusterName::parse(&description.label.cluster_name).is_err() {
        "the name of its cluster is not valid"
    } else if kind.is_err() && description.label.kind != CONTROL_PLANE_KIND {
        "this version does not know its kind"
    } else if description.label.created_at.seconds_since(now) > MAX_CLOCK_SKEW_SECONDS {
        "its date is in the future"
    } else if !is_word(&description.facts.engine, "-_")
        || !is_word(&description.facts.engine_version, ".-+_")
        || !description.facts.builds.iter().all(|id| is_build_id(id))
    {
        "its engine is unknown"
    } else {
        return Ok(description);
    };
    Err(Error::integrity(reason))
}

impl Agent {
    pub(crate) async fn discover_storage(
        &self,
        verb: DiscoverStorage,
        _: &CallContext,
    ) -> Result<Vec<DiscoveredRepository>> {
        discover_repositories(
            self.config.storages.as_ref(),
            &verb.storage,
            &verb.recovery,
            (self.config.clock)(),
        )
        .await
    }

    /// Adds this installation's key. No key is removed, as the other installation may still exist.
    pub(crate) async fn adopt_repository(
        &self,
        verb: AdoptRepository,
        _: &CallContext,
    ) -> Result<DiscoveredRepository> {
        let repository = &verb.repository;
        let with_recovery_key = recovery_key_ref(
            &repository.storage,
            &repository.project,
            &repository.cluster,
            &verb.recovery,
        );
        let storage = self.open_repository(&with_recovery_key).await?;
        let added = match storage.keys() {
            Some(keys) => keys.add_keys(&repository.keys).await,
            None => Ok(()),
        };
        let has_added_keys = match added {
            // A storage that cannot be written to is read with the recovery key.
            Err(e) if matches!(e.kind, ErrorKind::NoSpace | ErrorKind::Forbidden) => {
                tracing::warn!(
                    "the repository accepts no more keys and is read with the recovery key: {e}"
                );
                false
            }
            Err(e) => return Err(e),
            Ok(()) => true,
        };
        let is_thorough = true;
        let mut discovered = list_repository(
            self.config.storages.as_ref(),
            if has_added_keys { repository } else { &with_recovery_key },
            is_thorough,
            (self.config.clock)(),
        )
        .await;
        discovered.takes_keys = has_added_keys;
        discovered.wal_parts =
            wal_archive::list_wal_parts(storage.as_ref(), &repository.cluster).await?;
        Ok(discovered)
    }

    /// Fails unless the key `own` alone opens the repository.
    pub(crate) async fn check_key(&self, verb: CheckKey, _: &CallContext) -> Result<Done> {
        if let Some(keys) = self.open_repository(&verb.repository).await?.keys() {
            keys.try_key(&verb.repository.keys.own).await?;
        }
        Ok(Done {})
    }

    /// Returns the key export that users must keep besides a key, or `None` if the storage needs
    /// none. With `verb.of_log`, it is that of the WAL archive.
    pub(crate) async fn export_key(
        &self,
        verb: ExportKey,
        _: &CallContext,
    ) -> Result<Option<Secret>> {
        match self.open_repository(&verb.repository).await?.keys() {
            Some(keys) if verb.of_log => keys.export_wal_key().await,
            Some(keys) => keys.export_key().await,
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::SnapshotLabel;
    use {mainstay_model::BackupId, mainstay_model::backup::BackupMetadata};

    fn snapshot(cluster: &ClusterId) -> Snapshot {
        let label = SnapshotLabel {
            backup: BackupId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            kind: "manual".into(),
            description: "a\u{1b}[2Jb".into(),
            created_at: Time(0),
        };
        Snapshot { id: "s".into(), label, time: Time(0) }
    }

    fn described(label: &SnapshotLabel) -> SnapshotDescription {
        let facts = BackupMetadata {
            engine: "memo".into(),
            engine_version: "1.2".into(),
            ..BackupMetadata::default()
        };
        SnapshotDescription { label: label.clone(), facts, data_bytes: 7 }
    }

    #[test]
    fn what_mainstay_would_not_have_written_is_shown_with_the_reason() {
        let cluster = ClusterId::new();
        let good = snapshot(&cluster);
        let discovered = describe_backup(&good, Ok(described(&good.label)), &cluster, Time(0));
        assert_eq!(
            (discovered.error, discovered.data_bytes, discovered.description.as_str()),
            (None, 7, "ab")
        );
        let assert_refused = |change: &dyn Fn(&mut Snapshot, &mut BackupMetadata), part: &str| {
            let mut snapshot = snapshot(&cluster);
            let mut description = described(&snapshot.label);
            change(&mut snapshot, &mut description.facts);
            description.label = snapshot.label.clone();
            let reason =
                describe_backup(&snapshot, Ok(description), &cluster, Time(0)).error.expect(part);
            assert!(reason.contains(part), "{reason}");
        };
        assert_refused(
            &|snapshot, _| snapshot.label.cluster = ClusterId::new(),
            "different cluster",
        );
        assert_refused(
            &|snapshot, _| snapshot.label.cluster_name = "../etc".into(),
            "name of its cluster",
        );
        assert_refused(&|snapshot, _| snapshot.label.kind = "rm".into(), "kind");
        assert_refused(&|snapshot, _| snapshot.label.created_at = Time(0).plus_days(3), "future");
        assert_refused(&|_, facts| facts.engine = "a b".into(), "engine");
        assert_refused(&|_, facts| facts.engine_version = "1;id".into(), "engine");
        let mut lying = described(&good.label);
        lying.label.cluster_name = "other".into();
        assert!(
            describe_backup(&good, Ok(lying), &cluster, Time(0))
                .error
                .unwrap()
                .contains("do not match")
        );
        let gone = describe_backup(&good, Err(Error::integrity("torn")), &cluster, Time(0));
        assert_eq!(gone.error.as_deref(), Some("torn"));
    }

    #[test]
    fn a_backup_that_cannot_be_read_is_unchecked_and_not_damaged() {
        let cluster = ClusterId::new();
        for kind in ErrorKind::ALL {
            let failure = Error::new(kind, ErrorCode::StorageIo, "no");
            let discovered = describe_backup(&snapshot(&cluster), Err(failure), &cluster, Time(0));
            let is_damaged = [ErrorKind::Integrity, ErrorKind::NotFound].contains(&kind);
            assert_eq!(discovered.unchecked, !is_damaged, "{kind:?}");
            assert_eq!(discovered.error.as_deref(), Some("no"));
        }
    }
}
