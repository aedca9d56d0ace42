//! Writes the files of Mainstay's own backup into a directory, and opens its database.

use mainstay_agent::{CA_FILES, DATABASE_FILE, INSTALLATION_FILE, KEY_FILE};
use mainstay_drivers::{
    progress::Progress,
    storage::{FileSink, RepositoryRef, SnapshotEntry, SnapshotSink, Storages},
};
use mainstay_model::{Error, Result, error::sanitize};
use mainstay_store::{Sealer, Store};
use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Replaces the directory by the files of the snapshot.
pub(crate) async fn download(
    storages: &dyn Storages,
    repository: &RepositoryRef,
    snapshot: &str,
    dir: &Path,
) -> Result<()> {
    remove_dir_if_exists(dir)?;
    DirBuilder::new().mode(0o700).create(dir)?;
    let files = Arc::new(BackupFileSink { dir: dir.into() });
    let storage = storages.open(repository, false).await?;
    storage.get(snapshot, files, &Progress::default()).await.map(drop)
}

fn remove_dir_if_exists(staging: &Path) -> Result<()> {
    match std::fs::remove_dir_all(staging) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(Error::from(e).context(staging.display()))
        }
        _ => Ok(()),
    }
}

/// Opens the database in this directory, which checks that the key beside it is its own.
pub async fn open(dir: &Path) -> Result<Store> {
    let key: [u8; 32] = std::fs::read(dir.join(KEY_FILE))?
        .try_into()
        .map_err(|_| Error::integrity("the key of Mainstay's database is damaged"))?;
    Store::open(&mainstay_store::sqlite_url(&dir.join(DATABASE_FILE))?, Sealer::from_key(key)).await
}

/// Accepts only the files that a backup of Mainstay consists of, as anybody may have written the
/// snapshot.
struct BackupFileSink {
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

fn unexpected_entry(entry: &SnapshotEntry) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "unexpected file \"{}\" in a backup of Mainstay itself",
            sanitize(&entry.path.to_string_lossy())
        ),
    )
}

impl SnapshotSink for BackupFileSink {
    fn create_dir(&self, entry: &SnapshotEntry) -> io::Result<()> {
        Err(unexpected_entry(entry))
    }
    fn create_symlink(&self, entry: &SnapshotEntry, _: &Path) -> io::Result<()> {
        Err(unexpected_entry(entry))
    }
    fn create_file(&self, entry: &SnapshotEntry) -> io::Result<Box<dyn FileSink>> {
        let known_name = [INSTALLATION_FILE, KEY_FILE, DATABASE_FILE]
            .into_iter()
            .chain(CA_FILES)
            .find(|name| entry.path == Path::new(name));
        let path = self.dir.join(known_name.ok_or_else(|| unexpected_entry(entry))?);
        Ok(Box::new(FileWriter(
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?,
        )))
    }
}
