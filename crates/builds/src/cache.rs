//! The files of builds, each named by its SHA-256, and the entries of the builds that they belong
//! to.
//!
//! A build is a set of packages that runs one engine. Its entry is the JSON that lists them, stored
//! as `<build ID>.json`. The channel is the conda repository that packages come from.

use crate::entry::{self, is_sha256};
use mainstay_model::{
    Error, Result, Time,
    build::{Build, Package},
};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};
use tempfile::{NamedTempFile, TempDir};

const PARTIAL_PREFIX: &str = "partial-";
const CHANNEL_BUILDS_FILE: &str = "found-builds";
const INDEX_DATES_FILE: &str = "index-dates";

#[derive(Debug, Clone)]
pub struct Cache {
    dir: PathBuf,
}

/// A file that is being written to the cache. It is deleted unless it is finished.
pub struct PartialFile {
    file: NamedTempFile,
    hash: Sha256,
    size: u64,
    cache: Cache,
}

impl Cache {
    pub fn at(dir: PathBuf) -> Cache {
        Cache { dir }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn create(&self) -> Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.dir)
            .map_err(|e| io_error(&self.dir, e))
    }

    pub fn open(&self, sha256: &str) -> Result<File> {
        if !is_sha256(sha256) {
            return Err(Error::not_found("file", sha256));
        }
        let path = self.dir.join(sha256);
        File::open(&path).map_err(|e| io_error(&path, e))
    }

    pub fn missing<'a>(&self, build: &'a Build) -> Vec<&'a Package> {
        build.files.iter().filter(|file| !self.dir.join(&file.sha256).is_file()).collect()
    }

    pub fn missing_bytes(&self, build: &Build) -> u64 {
        self.missing(build).iter().map(|file| file.size).sum()
    }

    /// Whether the cache has the file with the right content.
    pub(crate) fn is_intact(&self, file: &Package) -> bool {
        self.open(&file.sha256)
            .is_ok_and(|found| sha256(found).is_ok_and(|hash| hash == file.sha256))
    }

    /// Whether the cache has the signed indexes of the build, if it has any.
    pub(crate) fn has_indexes(&self, build: &Build) -> bool {
        // The packages come first in this list, and the indexes follow.
        build.bundled_files().skip(build.files.len()).all(|file| self.is_intact(file))
    }

    /// Whether the cache has all that a bundle of the build needs.
    pub fn can_bundle(&self, build: &Build) -> bool {
        build.bundled_files().all(|file| self.is_intact(file))
    }

    /// Stores a file, if `content` has its checksum.
    pub(crate) fn put(&self, file: &Package, content: impl Read) -> Result<()> {
        let mut partial = self.begin()?;
        for_each_chunk(content, |chunk| partial.write(chunk))?;
        partial.finish(file)
    }

    /// Creates a folder for files that are not verified yet. It is deleted when it is dropped, or
    /// at the next start.
    pub fn scratch_dir(&self) -> Result<TempDir> {
        self.create()?;
        TempDir::with_prefix_in(PARTIAL_PREFIX, &self.dir).map_err(|e| io_error(&self.dir, e))
    }

    /// The date of the newest index that was seen of each APT repository. An index that is older
    /// than that is refused when it is downloaded.
    pub(crate) fn index_dates(&self) -> BTreeMap<String, Time> {
        let json = fs::read(self.dir.join(INDEX_DATES_FILE)).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    pub(crate) fn save_index_dates(&self, dates: &BTreeMap<String, Time>) -> Result<()> {
        let PartialFile { mut file, .. } = self.begin()?;
        file.write_all(&serde_json::to_vec(dates).map_err(Error::internal)?)?;
        file.as_file().sync_all()?;
        file.persist(self.dir.join(INDEX_DATES_FILE)).map(drop).map_err(|e| e.error.into())
    }

    /// Deletes the build's files that no longer have their checksums, so that they count as
    /// missing.
    pub fn drop_damaged(&self, build: &Build) -> Result<()> {
        for file in &build.files {
            if File::open(self.dir.join(&file.sha256))
                .is_ok_and(|found| sha256(found).ok().as_ref() != Some(&file.sha256))
            {
                fs::remove_file(self.dir.join(&file.sha256))?;
            }
        }
        Ok(())
    }

    /// Starts a new file under a temporary name.
    pub fn begin(&self) -> Result<PartialFile> {
        self.create()?;
        let file = NamedTempFile::with_prefix_in(PARTIAL_PREFIX, &self.dir)
            .map_err(|e| io_error(&self.dir, e))?;
        Ok(PartialFile { file, hash: Sha256::new(), size: 0, cache: self.clone() })
    }

    /// Moves a file into the cache. It must be on the same file system.
    pub(crate) fn move_in(&self, file: &Path, name: &str) -> Result<Package> {
        let package = Package {
            path: name.into(),
            size: file.metadata()?.len(),
            sha256: sha256(File::open(file)?)?,
            deb: None,
        };
        self.create()?;
        fs::rename(file, self.dir.join(&package.sha256))?;
        Ok(package)
    }

    /// Saves the build's entry, so that the build stays known without its catalogue.
    pub fn save_entry(&self, build: &Build) -> Result<()> {
        let PartialFile { mut file, .. } = self.begin()?;
        file.write_all(&serde_json::to_vec(&[build]).map_err(Error::internal)?)?;
        file.as_file().sync_all()?;
        file.persist(self.entry_path(build)).map(drop).map_err(|e| e.error.into())
    }

    /// Returns the builds that have a saved entry. Unreadable entries are skipped.
    pub fn entries(&self) -> Vec<Build> {
        let files = self
            .file_names()
            .into_iter()
            .filter(|name| name.ends_with(".json"))
            .filter_map(|name| fs::read(self.dir.join(name)).ok());
        files.filter_map(|json| entry::read(&json).ok()).flatten().collect()
    }

    /// The builds that were found in the channel, whether they are installed or not.
    pub fn channel_builds(&self) -> Vec<Build> {
        fs::read(self.dir.join(CHANNEL_BUILDS_FILE))
            .ok()
            .and_then(|json| entry::read(&json).ok())
            .unwrap_or_default()
    }

    /// Saves the list without syncing it: the control plane has it too, and sets it regularly.
    pub fn save_channel_builds(&self, builds: &[Build]) -> Result<()> {
        if self.channel_builds() == builds {
            return Ok(());
        }
        let PartialFile { mut file, .. } = self.begin()?;
        file.write_all(&serde_json::to_vec(builds).map_err(Error::internal)?)?;
        file.persist(self.dir.join(CHANNEL_BUILDS_FILE)).map(drop).map_err(|e| e.error.into())
    }

    /// Deletes the entry, and its files that no other entry has.
    pub fn remove_build(&self, build: &Build) -> Result<()> {
        let still_used: Vec<Package> = self
            .entries()
            .into_iter()
            .filter(|other| other.id != build.id)
            .flat_map(|other| Vec::from_iter(other.bundled_files().cloned()))
            .collect();
        // The saved entry may have other indexes than the catalogue's.
        let saved = self.entries().into_iter().find(|saved| saved.id == build.id);
        let unused = build
            .bundled_files()
            .chain(saved.iter().flat_map(Build::bundled_files))
            .filter(|file| still_used.iter().all(|other| other.sha256 != file.sha256));
        for path in unused
            .map(|file| self.dir.join(&file.sha256))
            .chain([self.entry_path(build)])
            .filter(|path| path.exists())
        {
            fs::remove_file(&path).map_err(|e| io_error(&path, e))?;
        }
        Ok(())
    }

    /// Deletes the partial files that a killed process left.
    pub(crate) fn sweep(&self) {
        for name in self.file_names().iter().filter(|name| name.starts_with(PARTIAL_PREFIX)) {
            let path = self.dir.join(name);
            let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        }
    }

    /// Returns the path at which an upload is collected. The file is deleted at the next start.
    pub fn upload_path(&self, name: &str) -> Result<PathBuf> {
        if name.is_empty()
            || name.len() > 64
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        {
            return Err(Error::invalid(
                "id",
                "the ID of an upload has 1 to 64 letters, digits, - and _",
            ));
        }
        self.create().map(|()| self.dir.join(format!("{PARTIAL_PREFIX}upload-{name}")))
    }

    fn entry_path(&self, build: &Build) -> PathBuf {
        self.dir.join(format!("{}.json", build.id))
    }

    fn file_names(&self) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(&self.dir)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|e| e.file_name().into_string().ok())
            .collect();
        names.sort();
        names
    }
}

impl PartialFile {
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|e| io_error(&self.cache.dir, e))
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the open, unlinked file if it has this checksum.
    pub(crate) fn into_file(self, sha256: &str) -> Option<File> {
        (hex::encode(self.hash.finalize()) == sha256).then_some(self.file.into_file())
    }

    /// Verifies the checksum and moves the file into place. It is not synced, because it is checked
    /// again before each use.
    pub fn finish(self, package: &Package) -> Result<()> {
        if hex::encode(self.hash.finalize()) != package.sha256 {
            return Err(Error::integrity(format!(
                "{} does not have the checksum that its build lists",
                package.path
            )));
        }
        self.file
            .persist(self.cache.dir.join(&package.sha256))
            .map(drop)
            .map_err(|e| io_error(&self.cache.dir, e.error))
    }
}

pub(crate) fn sha256(reader: impl Read) -> io::Result<String> {
    let mut hash = Sha256::new();
    for_each_chunk(reader, |chunk| {
        hash.update(chunk);
        io::Result::Ok(())
    })?;
    Ok(hex::encode(hash.finalize()))
}

pub(crate) fn for_each_chunk<E: From<io::Error>>(
    mut reader: impl Read,
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut buffer = vec![0; 128 << 10];
    while let read @ 1.. = reader.read(&mut buffer)? {
        take(&buffer[..read])?;
    }
    Ok(())
}

/// Adds the path to an I/O error.
pub(crate) fn io_error(path: &Path, e: io::Error) -> Error {
    Error::from(e).context(path.display())
}
