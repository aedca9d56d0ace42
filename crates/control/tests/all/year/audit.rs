//! Reads what Mainstay shows as good. It does so in a copy of the repository, so that Mainstay
//! learns nothing from it.

use crate::year::{
    DAY, files,
    scene::{Place, Scene},
};
use mainstay_control::{
    plan::backups::pitr,
    requests::restores::control_plane_kit,
    services::backups::damage::{self, SnapshotFilter},
};
use mainstay_drivers::{
    progress::Progress,
    storage::{
        self, FileSink, RepositoryRef, SnapshotEntry, SnapshotSink, Storage, StorageSpec, Storages,
    },
};
use mainstay_model::{BackupId, ClusterId, Result, backup::Backup, control_plane_key};
use mainstay_storages::OpenStorages;
use mainstay_store as store;
use mainstay_testkit::now;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

type Contents = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Default)]
struct InMemory(Arc<Mutex<Contents>>);

struct FileInMemory(InMemory, PathBuf);

impl SnapshotSink for InMemory {
    fn create_dir(&self, _: &SnapshotEntry) -> io::Result<()> {
        Ok(())
    }
    fn create_symlink(&self, _: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        Ok(Box::new(FileInMemory(self.clone(), entry.path.clone())))
    }
}

impl FileSink for FileInMemory {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.0.lock().unwrap().entry(self.1.clone()).or_default().extend_from_slice(bytes);
        Ok(())
    }
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

async fn read(storage: &dyn Storage, snapshot: &str) -> Result<Contents> {
    let sink = InMemory::default();
    storage.get(snapshot, Arc::new(sink.clone()), &Progress::default()).await?;
    Ok(std::mem::take(&mut sink.0.lock().unwrap()))
}

async fn open_copy(scene: &Scene, place: &Place) -> Arc<dyn Storage> {
    let path = scene.world.fakes.scratch().join("audit");
    files::copy(&place.directory(), &path.join(place.repository.relative_path()));
    let storage = StorageSpec {
        place: storage::StorageLocation::Local { path },
        secret: None,
        ..place.repository.storage.clone()
    };
    OpenStorages::new()
        .open(&RepositoryRef { storage, ..place.repository.clone() }, false)
        .await
        .unwrap()
}

/// The backups and parts of the WAL archive that Mainstay has found damaged in this storage.
pub async fn known_damaged(scene: &Scene, place: &Place) -> BTreeSet<BackupId> {
    let found = damage::snapshots_in_storage(
        scene.app(),
        &scene.shop.id,
        &place.repository.storage.id,
        SnapshotFilter::Damaged,
    )
    .await
    .unwrap();
    found.into_iter().map(|one| one.backup).collect()
}

/// Every good copy of a backup must have the data of its time, and every part of the recovery
/// window must be readable. The only excuse is a flipped bit that Mainstay has not found yet, and
/// did not have to. Returns how many snapshots need that excuse.
pub async fn read_all(scene: &mut Scene, number: usize) -> usize {
    let place = &scene.places[number];
    let id = &place.repository.storage.id;
    let storage = open_copy(scene, place).await;
    let backups = scene.backups().await;
    let mut unreadable = vec![];
    for backup in backups.iter().filter(|backup| backup.is_good()) {
        let Some(copy) = backup.copies.iter().find(|copy| &copy.storage == id && copy.is_good())
        else {
            continue;
        };
        match read(&*storage, copy.snapshot.as_ref().unwrap()).await {
            Ok(contents) => assert_equal(scene, backup, &contents),
            Err(e) => unreadable.push(format!("backup {}: {e}", backup.id)),
        }
        scene.counts.copies_read += 1;
    }
    let parts = store::wal::parts(&mut scene.app().store.read().await.unwrap(), &scene.shop.id)
        .await
        .unwrap();
    for stretch in pitr::stretches(&parts).iter().filter(|stretch| stretch.storage == id) {
        let bases = backups.iter().filter(|backup| backup.is_good() && stretch.continues(backup));
        let Some(from) = bases.filter_map(pitr::consistent_at).min() else { continue };
        for part in stretch.parts.iter().filter(|part| part.until > from) {
            unreadable.extend(
                read(&*storage, &part.snapshot)
                    .await
                    .err()
                    .map(|e| format!("WAL part {}: {e}", part.id)),
            );
        }
    }
    if !unreadable.is_empty() {
        let shown =
            format!("shown as good in storage {}, but unreadable: {unreadable:#?}", place.name());
        let flip = place.flip.as_ref().unwrap_or_else(|| panic!("{shown}"));
        let file = flip.file.display();
        let days = now().seconds_since(flip.at) / DAY as f64;
        assert!(now() <= flip.deadline, "{days:.1} days after a bit flipped in {file}, {shown}");
        assert!(
            known_damaged(scene, place).await.is_subset(&flip.damaged_before),
            "after the damage in {file} was found, {shown}"
        );
    }
    let place = &mut scene.places[number];
    let was_unreadable = std::mem::replace(&mut place.has_unreadable, !unreadable.is_empty());
    if let Some(flip) = place.flip.as_mut().filter(|_| was_unreadable && unreadable.is_empty()) {
        flip.is_found = true;
        scene.counts.harmful_flips += 1;
    }
    unreadable.len()
}

fn assert_equal(scene: &Scene, backup: &Backup, contents: &Contents) {
    let at = pitr::consistent_at(backup).unwrap();
    let file = |name: &str| contents.get(Path::new(name)).map_or(&[][..], Vec::as_slice);
    assert!(
        file("data/log") == scene.data.rows_at(at),
        "backup {} has other rows than the cluster had",
        backup.id
    );
    assert!(
        file("data/tables") == scene.data.tables_at(at),
        "backup {} has other tables than the cluster had",
        backup.id
    );
}

/// Stock restic finds no fault in the cluster's repository, nor in that of Mainstay's own backups.
#[allow(clippy::disallowed_methods, reason = "restic is the judge")]
pub async fn check_with_restic(scene: &Scene, place: usize) {
    let (_, kit) = control_plane_kit::make(scene.app()).await.unwrap();
    let place = &scene.places[place];
    let repositories: Vec<_> =
        std::fs::read_dir(place.root.join(place.repository.project.as_str()))
            .unwrap()
            .flatten()
            .collect();
    assert!(repositories.len() >= 2, "{repositories:?}");
    for repository in repositories {
        let copy = scene.world.fakes.scratch().join("restic");
        files::copy(&repository.path(), &copy);
        let id = ClusterId::parse(&repository.file_name().to_string_lossy());
        let key = if id.as_ref().is_some_and(control_plane_key::is_repository) {
            &kit.key
        } else {
            &place.repository.keys.recovery[0]
        };
        let mut restic = std::process::Command::new("restic");
        restic.args(["check", "--read-data", "--no-cache", "--no-lock", "--repo"]).arg(copy);
        let Ok(output) = restic.env("RESTIC_PASSWORD", key.reveal()).output() else {
            return mainstay_testkit::missing("restic");
        };
        let text = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{}: {}",
            repository.path().display(),
            String::from_utf8_lossy(&text)
        );
    }
}
