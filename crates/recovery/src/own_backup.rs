//! Finds the newest backup of Mainstay itself in the storages of a kit, and fetches it into a
//! staging directory.

use crate::advice;
use mainstay_agent::{CA, DATABASE, INSTALLATION, KEY, recovery};
use mainstay_control::{
    requests::restores::{
        disaster::prepare,
        reconcile::{self, Origin, findings::ReconcileReport},
    },
    services::backups::control_plane_key::{self, UsedKey},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        DiscoveredBackup, DiscoveredRepository, FileSink, RepositoryContent, S3Location,
        SnapshotEntry, SnapshotSink, StorageLocation, StorageSpec, Storages, check_later_editions,
        describe_unopened,
    },
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Secret, StorageId, Time, error::sanitize,
};
use mainstay_store::{Sealer, Store};
use std::{
    cmp::Reverse,
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

const NEW_LOGIN: &str = "Repeat this command when the storage works. If its address or login has changed since the kit was made, add \
                         --kind and the options of `mainstay storage add`";

/// A key, and the storages in which to try it.
#[derive(Clone)]
pub struct Kit {
    pub key: Secret,
    /// `None` for a key without a kit.
    pub made_at: Option<Time>,
    pub storages: Vec<StorageSpec>,
}

/// The backups of one installation in all storages, newest first.
pub(crate) struct Candidates {
    backups: Vec<(StorageSpec, DiscoveredRepository, DiscoveredBackup)>,
    found: Vec<DiscoveredRepository>,
    warnings: Vec<String>,
    /// Whether the user has chosen the backup.
    is_named: bool,
}

pub(crate) async fn find(
    storages: &dyn Storages,
    kit: &Kit,
    backup: Option<&str>,
    now: Time,
) -> Result<Candidates> {
    let survey = async |spec: &StorageSpec| {
        refuse_unencrypted(spec).map(|()| recovery::survey(storages, spec, &kit.key, now))?.await
    };
    let surveys = futures::future::join_all(kit.storages.iter().map(survey)).await;
    let mut candidates =
        Candidates { backups: vec![], found: vec![], warnings: vec![], is_named: backup.is_some() };
    let mut unread = vec![];
    let mut refusal: Option<Error> = None;
    let mut example = None;
    for (spec, survey) in kit.storages.iter().zip(surveys) {
        let found = match survey {
            Ok(found) => found,
            Err(e) => {
                unread.push(e.context(format!("storage {} could not be read", spec.name)));
                example = example.or_else(|| flags_of(spec));
                continue;
            }
        };
        match choose(&found, &kit.key, backup) {
            Ok((repository, chosen)) => {
                let usable = repository.backups.iter().filter(|other| {
                    other.error.is_none() && (backup.is_none() || other.backup == chosen.backup)
                });
                candidates.backups.extend(
                    usable.map(|backup| (spec.clone(), repository.clone(), backup.clone())),
                );
                let newer = repository
                    .backups
                    .iter()
                    .filter(|other| other.created_at > chosen.created_at)
                    .filter_map(|other| Some((other.unchecked, other.error.as_ref()?)));
                candidates.warnings.extend(newer.map(|(is_unchecked, why)| {
                    let state = if is_unchecked { "could not be checked" } else { "is damaged" };
                    format!(
                        "a newer backup of Mainstay itself in storage {} {state}: {why}",
                        spec.name
                    )
                }));
            }
            // A storage that could not be read may have what the other storages lack.
            Err(e) => refusal = refusal.filter(Error::is_transient).or(Some(e)),
        }
        let unlisted = own_repositories(&found).filter(|r| r.unchecked);
        candidates.warnings.extend(unlisted.filter_map(|r| r.error.as_ref()).map(|why| {
            format!(
                "storage {} could not be read, and may have a newer backup of Mainstay itself: {why}",
                spec.name
            )
        }));
        candidates.found.extend(found);
    }
    if candidates.backups.is_empty() {
        let unread = unread.into_iter().reduce(|first, next| first.with_hint(next.message));
        let unread = unread.map(|e| Error {
            message: format!("{}. {NEW_LOGIN}{}", e.message, example.unwrap_or_default()),
            ..e
        });
        let none = || {
            Error::conflict(
                ErrorCode::NoBackups,
                "the kit names no storage that exists here; use a newer kit, or --kind or --from",
            )
        };
        return Err(unread.or(refusal).unwrap_or_else(none));
    }
    candidates.warnings.extend(
        unread.into_iter().map(|e| e.message).chain(advice::warning(&candidates.found, &kit.key)),
    );
    candidates.backups.sort_by_key(|(.., backup)| Reverse(backup.created_at));
    Ok(candidates)
}

/// The options for a bucket with another key.
fn flags_of(spec: &StorageSpec) -> Option<String> {
    let StorageLocation::S3(S3Location { endpoint, bucket, prefix, .. }) = &spec.place else {
        return None;
    };
    let prefix = if prefix.is_empty() { String::new() } else { format!(" --prefix {prefix}") };
    Some(format!(
        ": --kind s3 --endpoint {endpoint} --bucket {bucket}{prefix} --access-key KEY --secret-key-file FILE"
    ))
}

/// A backup of Mainstay itself whose database is open in the staging directory.
pub struct StagedSelfBackup {
    pub store: Store,
    pub backup: DiscoveredBackup,
    pub storage: StorageSpec,
    /// All repositories of the kit's storages.
    pub found: Vec<DiscoveredRepository>,
    pub warnings: Vec<String>,
    is_key_refused_elsewhere: bool,
}

impl Candidates {
    /// A damaged backup is passed over for the next one, but an unchecked backup is not.
    pub(crate) async fn fetch(
        mut self,
        storages: &dyn Storages,
        kit: &Kit,
        staging: &Path,
    ) -> Result<StagedSelfBackup> {
        let mut failure = Error::not_found("control plane", "any");
        for (storage, repository, backup) in self.backups {
            if !self.is_named {
                backup.refuse_newer_unchecked(own_backups(&self.found))?;
            }
            remove(staging)?;
            DirBuilder::new().mode(0o700).create(staging)?;
            let there = StorageSpec { edition: repository.edition, ..storage.clone() };
            let reference =
                recovery::reference(&there, &repository.project, &repository.cluster, &kit.key);
            let files = Arc::new(Files { dir: staging.into() });
            match async {
                storages
                    .open(&reference, false)
                    .await?
                    .get(&backup.snapshot, files, &Progress::default())
                    .await
            }
            .await
            {
                Ok(_) => {
                    let is_refused = |other: &DiscoveredRepository| {
                        other.cluster == repository.cluster && !other.opens && !other.unchecked
                    };
                    let is_key_refused_elsewhere = self.found.iter().any(is_refused);
                    let store = open(staging).await?;
                    return Ok(StagedSelfBackup {
                        store,
                        backup,
                        storage,
                        found: self.found,
                        warnings: self.warnings,
                        is_key_refused_elsewhere,
                    });
                }
                Err(e) if matches!(e.kind, ErrorKind::Integrity | ErrorKind::NotFound) => {
                    failure = e.context(format!(
                        "Mainstay's own backup of {} in storage {} is damaged",
                        backup.created_at, storage.name
                    ));
                    self.warnings
                        .push(format!("{}; an older one or another copy is used", failure.message));
                }
                Err(e) => return Err(e),
            }
        }
        Err(failure)
    }
}

/// Opens the database in this directory, which checks that the key beside it is its own.
pub async fn open(dir: &Path) -> Result<Store> {
    let key: [u8; 32] = std::fs::read(dir.join(KEY))?
        .try_into()
        .map_err(|_| Error::integrity("the key of Mainstay's database is damaged"))?;
    Store::open(&mainstay_store::sqlite_url(&dir.join(DATABASE))?, Sealer::from_key(key)).await
}

impl StagedSelfBackup {
    /// The ID that the storage of the backup has in the database.
    pub fn storage_id(&self) -> Option<StorageId> {
        self.backup.facts.names.get("storage").and_then(|id| StorageId::parse(id))
    }

    /// A storage that the user has described has another name than in the database.
    pub async fn storage_name(&self) -> String {
        let known = async {
            mainstay_store::storages::get(&mut *self.store.read().await.ok()?, &self.storage_id()?)
                .await
                .ok()
        };
        known.await.map_or_else(|| self.storage.name.clone(), |row| row.name.to_string())
    }

    /// Ends what the database believes to be under way, and adds what the storages got since.
    pub(crate) async fn settle(
        &mut self,
        storages: &dyn Storages,
        kit: &Kit,
        local: &Path,
        now: Time,
    ) -> Result<ReconcileReport> {
        let used = UsedKey {
            key: &kit.key,
            kit_made_at: kit.made_at,
            is_refused_elsewhere: self.is_key_refused_elsewhere,
        };
        self.warnings.extend(
            control_plane_key::keep_after_recovery(&self.store, &used, self.backup.created_at, now)
                .await?,
        );
        prepare::note_lost_storages(&self.store).await?;
        let origin = Origin {
            storage: self.storage_id(),
            place: &self.storage.place,
            secret: self.storage.secret.as_ref(),
            local,
        };
        reconcile::settle(&self.store, storages, &origin, recovery::backup, now).await
    }
}

/// Takes the files a copy consists of and nothing else, whoever wrote it.
struct Files {
    dir: PathBuf,
}

struct FileWriter(File);

impl FileSink for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        self.0.sync_all()
    }
}

fn foreign(entry: &SnapshotEntry) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "unexpected file \"{}\" in a backup of Mainstay itself",
            sanitize(&entry.path.to_string_lossy())
        ),
    )
}

impl SnapshotSink for Files {
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        Err(foreign(entry))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Err(foreign(entry))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let known = [INSTALLATION, KEY, DATABASE]
            .into_iter()
            .chain(CA)
            .find(|name| entry.path == Path::new(name));
        let path = self.dir.join(known.ok_or_else(|| foreign(entry))?);
        Ok(Box::new(FileWriter(
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?,
        )))
    }
}

/// Every key opens such a storage, so nothing proves who wrote what is there.
fn refuse_unencrypted(spec: &StorageSpec) -> Result<()> {
    match spec.place {
        StorageLocation::Reflink { .. } => Err(Error::invalid(
            "from",
            "Mainstay never backs itself up to a reflink storage; use another storage",
        )),
        _ => Ok(()),
    }
}

fn own_repositories(found: &[DiscoveredRepository]) -> impl Iterator<Item = &DiscoveredRepository> {
    found.iter().filter(|r| r.holds == RepositoryContent::ControlPlane)
}

fn own_backups(found: &[DiscoveredRepository]) -> impl Iterator<Item = &DiscoveredBackup> {
    own_repositories(found).flat_map(|r| &r.backups)
}

/// The newest copy of the one control plane there is; with several in the place one has to be
/// named.
fn choose<'a>(
    found: &'a [DiscoveredRepository],
    key: &Secret,
    backup: Option<&str>,
) -> Result<(&'a DiscoveredRepository, &'a DiscoveredBackup)> {
    let all = own_repositories(found).flat_map(|r| r.backups.iter().map(move |b| (r, b)));
    let good: Vec<_> = all.filter(|(_, b)| b.error.is_none()).collect();
    let is_wanted = |b: &DiscoveredBackup| backup.is_none_or(|id| b.backup.as_str() == id);
    let wanted = good.iter().copied().find(|(_, b)| is_wanted(b));
    if wanted.is_none() {
        own_backups(found)
            .filter(|b| is_wanted(b))
            .try_for_each(DiscoveredBackup::refuse_unchecked)?;
        own_repositories(found).try_for_each(DiscoveredRepository::refuse_unlisted)?;
    }
    if let Some(id) = backup.filter(|_| !good.is_empty()) {
        return wanted.ok_or_else(|| Error::not_found("backup", id));
    }
    let mut newest: Vec<(&DiscoveredRepository, &DiscoveredBackup)> = Vec::new();
    for one in good {
        newest.retain(|(r, _)| r.cluster != one.0.cluster);
        newest.push(one);
    }
    match newest.as_slice() {
        [one] => {
            one.1.refuse_newer_unchecked(own_backups(found))?;
            check_later_editions(found, one.0).map(|()| *one)
        }
        [] => {
            let also = describe_unopened(found);
            let mut e = Error::not_found("control plane", "any");
            e.message =
                format!("the storage has no backup of Mainstay itself that this key opens{also}");
            Err(e.with_hint(advice::for_control_plane(key)))
        }
        several => {
            let named: Vec<String> = several
                .iter()
                .map(|(_, b)| format!("{} (of {})", b.backup, b.created_at))
                .collect();
            let why = format!(
                "the storage has backups of {} Mainstay installations; choose one with --backup: {}",
                named.len(),
                named.join(", ")
            );
            Err(Error::invalid("backup", why).with_code(ErrorCode::Ambiguous))
        }
    }
}

fn remove(staging: &Path) -> Result<()> {
    match std::fs::remove_dir_all(staging) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(Error::from(e).context(staging.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_drivers::storage::{CONTROL_PLANE_KIND, RepositoryContent};
    use mainstay_model::{BackupId, ClusterId, ProjectId};

    /// Each backup is given by its time, and by whether it is unchecked.
    fn repository(backups: &[(i64, bool)]) -> DiscoveredRepository {
        let backup = |&(at, unchecked): &(i64, bool)| DiscoveredBackup {
            snapshot: "s".into(),
            backup: BackupId::new(),
            kind: CONTROL_PLANE_KIND.into(),
            description: String::new(),
            created_at: Time(at),
            data_bytes: 1,
            facts: Default::default(),
            error: unchecked.then(|| "no answer".into()),
            unchecked,
            tested: None,
        };
        DiscoveredRepository {
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            edition: 1,
            opens: true,
            unchecked: false,
            takes_keys: true,
            holds: RepositoryContent::ControlPlane,
            name: "control-plane".into(),
            backups: backups.iter().map(backup).collect(),
            wal_parts: vec![],
            error: None,
        }
    }

    #[test]
    fn an_unchecked_backup_is_skipped_only_if_the_user_names_another() {
        let key = Secret::new("key");
        let choose = |found: &DiscoveredRepository, named: Option<usize>| {
            let id = named.map(|at| found.backups[at].backup.as_str());
            let chosen = choose(std::slice::from_ref(found), &key, id);
            chosen.map(|(_, backup)| backup.created_at).map_err(|e| e.kind)
        };
        let found = repository(&[(1, false), (2, true)]);
        assert_eq!(choose(&found, None), Err(ErrorKind::Unavailable));
        assert_eq!(choose(&found, Some(0)), Ok(Time(1)));
        assert_eq!(choose(&found, Some(1)), Err(ErrorKind::Unavailable));
        assert_eq!(choose(&repository(&[(1, true), (2, false)]), None), Ok(Time(2)));
        assert_eq!(choose(&repository(&[(1, true)]), None), Err(ErrorKind::Unavailable));
        let error = Some("no answer".into());
        let unlisted = DiscoveredRepository { unchecked: true, error, ..repository(&[]) };
        assert_eq!(choose(&unlisted, None), Err(ErrorKind::Unavailable));
    }

    #[tokio::test]
    async fn an_older_backup_in_another_storage_does_not_replace_an_unchecked_one() {
        let dir = tempfile::tempdir().unwrap();
        let place = StorageLocation::Local { path: dir.path().join("storage") };
        let spec = serde_json::json!({ "id": StorageId::new(), "name": "near", "place": place });
        let spec: StorageSpec = serde_json::from_value(spec).unwrap();
        let older = repository(&[(1, false)]);
        let hint = format!("choose an older one with --backup {}", older.backups[0].backup);
        let candidates = Candidates {
            backups: vec![(spec, older.clone(), older.backups[0].clone())],
            found: vec![older, repository(&[(2, true)])],
            warnings: vec![],
            is_named: false,
        };
        let kit = Kit { key: Secret::new("key"), made_at: None, storages: vec![] };
        let opened = mainstay_testkit::FakeWorld::new();
        let fetched =
            candidates.fetch(opened.storages.as_ref(), &kit, &dir.path().join("staging")).await;
        let refusal = fetched.map(drop).unwrap_err();
        assert!(refusal.message.ends_with(&hint), "{refusal}");
    }
}
