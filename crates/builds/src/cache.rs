//! The files of builds, each named by its SHA-256, and the entries of the builds that they belong
//! to.
//!
//! A build is a set of packages that runs one engine. Its entry is the JSON that lists them, stored
//! as `<build ID>.json`. The channel is the conda repository that packages come from.

use crate::catalogue::{self, is_sha256};
use mainstay_model::{
    Error, Result,
    build::{Build, Package},
};
use sha2::{Digest, Sha256};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

const PARTIAL_PREFIX: &str = "partial-";
const CHANNEL_BUILDS_FILE: &str = "found-builds";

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
        files.filter_map(|json| catalogue::read(&json).ok()).flatten().collect()
    }

    /// The builds that were found in the channel, whether they are installed or not.
    pub fn channel_builds(&self) -> Vec<Build> {
        fs::read(self.dir.join(CHANNEL_BUILDS_FILE))
            .ok()
            .and_then(|json| catalogue::read(&json).ok())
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
            .flat_map(|other| other.files)
            .collect();
        let unused = build
            .files
            .iter()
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
        self.file_names()
            .iter()
            .filter(|name| name.starts_with(PARTIAL_PREFIX))
            .for_each(|name| drop(fs::remove_file(self.dir.join(name))));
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
