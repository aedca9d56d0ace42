//! Finds the newest backup of Mainstay itself in the storages of a kit, and fetches it into a
//! staging directory.

use super::{recover, recover_advice, up};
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
        DiscoveredBackup, DiscoveredRepository, FileSink, S3Location, SnapshotEntry, SnapshotSink,
        StorageLocation, StorageSpec, Storages,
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
pub(super) struct Candidates {
    backups: Vec<(StorageSpec, DiscoveredRepository, DiscoveredBackup)>,
    found: Vec<DiscoveredRepository>,
    warnings: Vec<String>,
    /// Whether the user has chosen the backup.
    is_named: bool,
}

pub(super) async fn find(
    storages: &dyn Storages,
    kit: &Kit,
    backup: Option<&str>,
) -> Result<Candidates> {
    let survey = async |spec: &StorageSpec| {
        recover::refuse_unencrypted(spec)
            .map(|()| recovery::survey(storages, spec, &kit.key, up::now()))?
            .await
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
        match recover::choose(&found, &kit.key, backup) {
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
        let unlisted = recover::own_repositories(&found).filter(|r| r.unchecked);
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
        unread
            .into_iter()
            .map(|e| e.message)
            .chain(recover_advice::warning(&candidates.found, &kit.key)),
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
pub(super) struct StagedSelfBackup {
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
    pub(super) async fn fetch(
        mut self,
        storages: &dyn Storages,
        kit: &Kit,
        staging: &Path,
    ) -> Result<StagedSelfBackup> {
        let mut failure = Error::not_found("control plane", "any");
        for (storage, repository, backup) in self.backups {
            if !self.is_named {
                backup.refuse_newer_unchecked(recover::own_backups(&self.found))?;
            }
            recover::remove(staging)?;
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
pub(super) async fn open(dir: &Path) -> Result<Store> {
    let key: [u8; 32] = std::fs::read(dir.join(KEY))?
        .try_into()
        .map_err(|_| Error::integrity("the key of Mainstay's database is damaged"))?;
    Store::open(&mainstay_store::sqlite_url(&dir.join(DATABASE))?, Sealer::from_key(key)).await
}

impl StagedSelfBackup {
    /// The ID that the storage of the backup has in the database.
    pub(super) fn storage_id(&self) -> Option<StorageId> {
        self.backup.facts.names.get("storage").and_then(|id| StorageId::parse(id))
    }

    /// A storage that the user has described has another name than in the database.
    pub(super) async fn storage_name(&self) -> String {
        let known = async {
            mainstay_store::storages::get(&mut *self.store.read().await.ok()?, &self.storage_id()?)
                .await
                .ok()
        };
        known.await.map_or_else(|| self.storage.name.clone(), |row| row.name.to_string())
    }

    /// Ends what the database believes to be under way, and adds what the storages got since. `dir`
    /// is the new data directory.
    pub(super) async fn settle(
        &mut self,
        storages: &dyn Storages,
        kit: &Kit,
        dir: &Path,
    ) -> Result<ReconcileReport> {
        let used = UsedKey {
            key: &kit.key,
            kit_made_at: kit.made_at,
            is_refused_elsewhere: self.is_key_refused_elsewhere,
        };
        self.warnings.extend(
            control_plane_key::keep_after_recovery(
                &self.store,
                &used,
                self.backup.created_at,
                up::now(),
            )
            .await?,
        );
        prepare::note_lost_storages(&self.store).await?;
        let local = &up::local_storage(dir);
        let origin = Origin {
            storage: self.storage_id(),
            place: &self.storage.place,
            secret: self.storage.secret.as_ref(),
            local,
        };
        reconcile::settle(&self.store, storages, &origin, recovery::backup, up::now()).await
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
            let chosen = recover::choose(std::slice::from_ref(found), &key, id);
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
        let opened = recover::open_storages(Default::default()).unwrap();
        let fetched = candidates.fetch(&opened.storages, &kit, &dir.path().join("staging")).await;
        let refusal = fetched.map(drop).unwrap_err();
        assert!(refusal.message.ends_with(&hint), "{refusal}");
    }
}
