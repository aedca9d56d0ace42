//! Reads and writes index files.

use super::{
    checked_read::{damaged_error, read_object},
    crypto::object_id,
    index_format::{IndexFile, IndexPack, MAX_BLOBS_PER_FILE},
    repo::Repo,
};
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id};

/// Index files below this size are merged. A full one is larger, as the IDs alone take 32 bytes for
/// each blob.
pub const SMALL_INDEX_BYTES: u64 = 1 << 20;

impl IndexFile {
    pub fn read(repo: &Repo, id: &Id) -> Result<IndexFile> {
        let damaged = |reason: &str| damaged_error(&repo.objects.name(FileType::Index, id), reason);
        let sealed = repo.track_read(|| repo.objects.read(FileType::Index, id))?;
        let plain = repo.cipher.open_object(&sealed).map_err(|e| damaged(&e.message))?;
        serde_json::from_slice(&plain).map_err(|e| damaged(&e.to_string()))
    }

    /// Writes the file, reads it back, and returns its ID and size. A file that fails to read back
    /// is deleted, as restic reads no repository with a damaged index file.
    pub fn write(&self, repo: &Repo) -> Result<(Id, u64)> {
        let sealed =
            repo.cipher.seal_object(&serde_json::to_vec(self).map_err(Error::internal)?)?;
        let id = object_id(&sealed);
        let size = sealed.len() as u64;
        let write = || {
            repo.objects
                .write(FileType::Index, &id, &[sealed.into()])
                .map_err(|e| e.context("writing to the repository"))?;
            read_object(repo.objects.as_ref(), FileType::Index, &id).inspect_err(|e| {
                if !e.is_transient() {
                    let _ = repo.objects.remove(FileType::Index, &id);
                }
            })
        };
        // Keep merges and prunes from replacing the file until it was read back.
        repo.state.uploads.begin(id);
        let written = write();
        repo.state.uploads.end([id].iter());
        written.map(|_| (id, size))
    }
}

/// Writes any number of packs to as few files as possible.
pub struct IndexWriter<'a> {
    repo: &'a Repo,
    file: IndexFile,
    blobs: usize,
    /// The files that were written so far.
    pub written: Vec<Id>,
}

impl<'a> IndexWriter<'a> {
    pub fn new(repo: &'a Repo) -> Self {
        IndexWriter { repo, file: IndexFile::default(), blobs: 0, written: vec![] }
    }

    pub fn add_in_use(&mut self, pack: IndexPack) -> Result<()> {
        self.add(pack, false)
    }

    pub fn add_marked_for_deletion(&mut self, pack: IndexPack) -> Result<()> {
        self.add(pack, true)
    }

    /// Adds a pack, as in use or as marked for deletion, and writes the file once it is full.
    pub fn add(&mut self, pack: IndexPack, is_to_delete: bool) -> Result<()> {
        self.blobs += pack.blobs.len().max(1);
        let list = if is_to_delete { &mut self.file.packs_to_delete } else { &mut self.file.packs };
        list.push(pack);
        if self.blobs >= MAX_BLOBS_PER_FILE { self.flush() } else { Ok(()) }
    }

    /// Writes the packs that were added since the last file. Call it after the last pack.
    pub fn flush(&mut self) -> Result<()> {
        let file = std::mem::take(&mut self.file);
        if std::mem::take(&mut self.blobs) > 0 {
            let (id, _) = self.repo.retry_without_reserve(|| file.write(self.repo))?;
            self.written.push(id);
        }
        Ok(())
    }
}
