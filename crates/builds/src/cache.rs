//! The files of builds, each named by its SHA-256, and the entries of the builds that they belong
//! to.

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

const PARTIAL: &str = "partial-";
const FOUND: &str = "found-builds";

#[derive(Debug, Clone)]
pub struct Cache(PathBuf);

/// A file that is being written to the cache. It is deleted unless it is finished.
pub struct Incoming {
    file: NamedTempFile,
    hash: Sha256,
    size: u64,
    cache: Cache,
}

impl Cache {
    pub fn at(dir: PathBuf) -> Cache {
        Cache(dir)
    }

    pub fn dir(&self) -> &Path {
        &self.0
    }

    pub(crate) fn create(&self) -> Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(|e| io_error(&self.0, e))
    }

    pub fn open(&self, sha256: &str) -> Result<File> {
        let path = Some(self.0.join(sha256))
            .filter(|_| is_sha256(sha256))
            .ok_or_else(|| Error::not_found("file", sha256))?;
        File::open(&path).map_err(|e| io_error(&path, e))
    }

    pub fn missing<'a>(&self, build: &'a Build) -> Vec<&'a Package> {
        build.files.iter().filter(|file| !self.0.join(&file.sha256).is_file()).collect()
    }

    pub fn missing_bytes(&self, build: &Build) -> u64 {
        self.missing(build).iter().map(|file| file.size).sum()
    }

    /// Deletes the build's files that no longer have their checksums, so that they count as
    /// missing.
    pub fn drop_damaged(&self, build: &Build) -> Result<()> {
        for file in &build.files {
            if File::open(self.0.join(&file.sha256))
                .is_ok_and(|found| sha256(found).ok().as_ref() != Some(&file.sha256))
            {
                fs::remove_file(self.0.join(&file.sha256))?;
            }
        }
        Ok(())
    }

    pub fn begin(&self) -> Result<Incoming> {
        self.create()?;
        let file =
            NamedTempFile::with_prefix_in(PARTIAL, &self.0).map_err(|e| io_error(&self.0, e))?;
        Ok(Incoming { file, hash: Sha256::new(), size: 0, cache: self.clone() })
    }

    /// Moves a file into the cache. It must be on the same file system.
    pub(crate) fn adopt(&self, file: &Path, name: &str) -> Result<Package> {
        let package = Package {
            path: name.into(),
            size: file.metadata()?.len(),
            sha256: sha256(File::open(file)?)?,
        };
        self.create()?;
        fs::rename(file, self.0.join(&package.sha256))?;
        Ok(package)
    }

    /// Saves the build's entry, so that the build stays known without its catalogue.
    pub fn remember(&self, build: &Build) -> Result<()> {
        let Incoming { mut file, .. } = self.begin()?;
        file.write_all(&serde_json::to_vec(&[build]).map_err(Error::internal)?)?;
        file.as_file().sync_all()?;
        file.persist(self.entry(build)).map(drop).map_err(|e| e.error.into())
    }

    pub fn entries(&self) -> Vec<Build> {
        let files = self
            .names()
            .into_iter()
            .filter(|name| name.ends_with(".json"))
            .filter_map(|name| fs::read(self.0.join(name)).ok());
        files.filter_map(|json| catalogue::read(&json).ok()).flatten().collect()
    }

    /// The builds that were found in the channel, whether they are installed or not.
    pub fn found(&self) -> Vec<Build> {
        fs::read(self.0.join(FOUND))
            .ok()
            .and_then(|json| catalogue::read(&json).ok())
            .unwrap_or_default()
    }

    /// Saves the list without syncing it: the control plane has it too, and sets it regularly.
    pub fn set_found(&self, builds: &[Build]) -> Result<()> {
        if self.found() == builds {
            return Ok(());
        }
        let Incoming { mut file, .. } = self.begin()?;
        file.write_all(&serde_json::to_vec(builds).map_err(Error::internal)?)?;
        file.persist(self.0.join(FOUND)).map(drop).map_err(|e| e.error.into())
    }

    /// Deletes the entry, and its files that no other entry has.
    pub fn forget(&self, build: &Build) -> Result<()> {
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
            .map(|file| self.0.join(&file.sha256))
            .chain([self.entry(build)])
            .filter(|path| path.exists())
        {
            fs::remove_file(&path).map_err(|e| io_error(&path, e))?;
        }
        Ok(())
    }

    /// Deletes the partial files that a killed process left.
    pub(crate) fn sweep(&self) {
        self.names()
            .iter()
            .filter(|name| name.starts_with(PARTIAL))
            .for_each(|name| drop(fs::remove_file(self.0.join(name))));
    }

    /// Returns the path at which an upload is collected. The file is deleted at the next start.
    pub fn upload(&self, name: &str) -> Result<PathBuf> {
        if name.is_empty()
            || name.len() > 64
            || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
        {
            return Err(Error::invalid(
                "id",
                "the ID of an upload has 1 to 64 letters, digits, - and _",
            ));
        }
        self.create().map(|()| self.0.join(format!("{PARTIAL}upload-{name}")))
    }

    fn entry(&self, build: &Build) -> PathBuf {
        self.0.join(format!("{}.json", build.id))
    }

    fn names(&self) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(&self.0)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|e| e.file_name().into_string().ok())
            .collect();
        names.sort();
        names
    }
}

impl Incoming {
    pub fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|e| io_error(&self.cache.0, e))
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
            .persist(self.cache.0.join(&package.sha256))
            .map(drop)
            .map_err(|e| io_error(&self.cache.0, e.error))
    }
}

pub(crate) fn sha256(reader: impl Read) -> io::Result<String> {
    let mut hash = Sha256::new();
    each_chunk(reader, |chunk| {
        hash.update(chunk);
        io::Result::Ok(())
    })?;
    Ok(hex::encode(hash.finalize()))
}

pub(crate) fn each_chunk<E: From<io::Error>>(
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
