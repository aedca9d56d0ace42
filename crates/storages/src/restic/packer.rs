//! Puts new blobs into packs, and uploads the packs. Each object is read back at once, while the
//! next ones are written, and an index file lists only packs that were read back.

use super::{
    checked_read::{MAX_READ_BYTES, check_object},
    crypto::{BlobId, object_id},
    header,
    index_format::{IndexFile, IndexPack},
    repo::{PACK_BYTES, Repo},
    table::{IndexBlob, Table},
};
use crate::{cancellation, source::JobTracker, workers::Workers};
use bytes::Bytes;
use mainstay_model::Result;
use parking_lot::{Mutex, MutexGuard};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

const MAX_BLOBS_PER_PACK: usize = 10_000;
/// How often an index file is written. Indexed packs need not be uploaded again after an
/// interrupted backup.
const INDEX_INTERVAL: Duration = Duration::from_secs(300);
/// How many packs are uploaded at once. A local storage writes one while another is read back.
const LOCAL_UPLOADS: usize = 2;
const REMOTE_UPLOADS: usize = 4;

/// The objects that one backup wrote, with their sizes.
#[derive(Default, Clone)]
pub struct WrittenObjects {
    pub packs: Vec<(Id, u64)>,
    pub indexes: Vec<(Id, u64)>,
    /// The packs that an index file lists, or may list because the reply to its write was lost.
    indexed: HashSet<Id>,
}

impl WrittenObjects {
    pub fn bytes(&self) -> u64 {
        self.packs.iter().chain(&self.indexes).map(|(_, size)| size).sum()
    }
}

/// Writes the objects of one backup.
pub struct Uploader {
    repo: Repo,
    tracker: Arc<JobTracker>,
    written: Mutex<WrittenObjects>,
    in_progress: AtomicUsize,
}

impl Uploader {
    pub fn new(repo: &Repo, tracker: &Arc<JobTracker>) -> Arc<Uploader> {
        Arc::new(Uploader {
            repo: repo.clone(),
            tracker: tracker.clone(),
            written: Mutex::default(),
            in_progress: AtomicUsize::new(0),
        })
    }

    pub fn is_busy(&self) -> bool {
        self.in_progress.load(Ordering::Relaxed) > 0
    }

    pub fn written(&self) -> MutexGuard<'_, WrittenObjects> {
        self.written.lock()
    }

    /// Runs one upload. Its error stops the whole backup at once.
    fn track_upload<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.in_progress.fetch_add(1, Ordering::Relaxed);
        let result = self.tracker.require_running().and_then(|()| work());
        self.in_progress.fetch_sub(1, Ordering::Relaxed);
        result.inspect_err(|e| self.tracker.fail(e.clone()))
    }

    fn upload_pack(&self, bytes: &Bytes) -> Result<Id> {
        let id = object_id(bytes);
        let size = bytes.len() as u64;
        let objects = self.repo.objects.as_ref();
        self.track_upload(|| {
            self.repo.state.uploads.begin(id);
            self.written().packs.push((id, size));
            cancellation::interruptible(self.tracker.progress(), || {
                objects
                    .write(FileType::Pack, &id, std::slice::from_ref(bytes))
                    .map_err(|e| e.context("writing to the repository"))?;
                self.tracker.require_running()?;
                check_object(objects, FileType::Pack, &id, size).map(|()| id)
            })
        })
    }

    fn upload_index(&self, file: &IndexFile) -> Result<Id> {
        self.track_upload(|| {
            let packs = file.packs.iter().map(|pack| pack.id);
            let (id, size) = file.write(&self.repo).inspect_err(|e| {
                if e.is_transient() {
                    self.written().indexed.extend(packs.clone());
                }
            })?;
            let mut written = self.written();
            written.indexed.extend(packs);
            written.indexes.push((id, size));
            Ok(id)
        })
    }

    /// Deletes the packs of failed work. Indexed packs may be used by another backup, and are left
    /// to a prune.
    pub fn delete_unindexed_packs(&self) {
        let written = self.written().clone();
        for (id, _) in written.packs.iter().filter(|(id, _)| !written.indexed.contains(id)) {
            if let Err(e) = self.repo.objects.remove(FileType::Pack, id) {
                tracing::warn!("data of a failed backup stays until the next prune: {e}");
                if e.is_transient() {
                    return;
                }
            }
        }
    }
}

impl Drop for Uploader {
    fn drop(&mut self) {
        self.repo.state.uploads.end(self.written().packs.iter().map(|(id, _)| id));
    }
}

#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<IndexBlob>,
}

type ClosedPack = (Bytes, Vec<IndexBlob>);

/// Empties the buffer of an uploaded pack for the next one, which saves a page fault for every
/// 4 KiB. Returns `None` if the buffer is still in use, or is that of one large blob.
fn reclaim_buffer(pack: Arc<ClosedPack>) -> Option<Vec<u8>> {
    let (bytes, _) = Arc::into_inner(pack)?;
    let mut buffer = Vec::from(bytes.try_into_mut().ok()?);
    buffer.clear();
    (buffer.capacity() == MAX_READ_BYTES as usize).then_some(buffer)
}

/// Collects blobs into packs, and writes index files for the uploaded packs.
pub struct Packer {
    uploader: Arc<Uploader>,
    /// All blobs that were added. The pack numbers in this table are not used.
    added: Table,
    open_pack: OpenPack,
    uploads: Workers<ClosedPack, Id>,
    /// The packs that are in no index file yet.
    unindexed: IndexFile,
    index_written_at: Instant,
    /// The index files that were written, if the caller wants them.
    index_files: Option<Vec<(Id, IndexFile)>>,
}

impl Packer {
    pub fn new(repo: &Repo, uploader: &Arc<Uploader>) -> Result<Packer> {
        let count = if repo.objects.is_remote() { REMOTE_UPLOADS } else { LOCAL_UPLOADS };
        let worker_uploader = uploader.clone();
        Ok(Packer {
            uploader: uploader.clone(),
            added: Table::new(repo.scratch.as_deref()),
            open_pack: OpenPack::default(),
            uploads: Workers::new(count, count, move |(bytes, _): &ClosedPack| {
                worker_uploader.upload_pack(bytes)
            })?,
            unindexed: IndexFile::default(),
            index_written_at: Instant::now(),
            index_files: None,
        })
    }

    /// Makes [`Packer::finish`] return the index files. Those of a large backup would not fit into
    /// memory.
    pub fn collect_index_files(self) -> Packer {
        Packer { index_files: Some(vec![]), ..self }
    }

    /// Returns the size of a blob, if it was added.
    pub fn size_of(&self, kind: BlobType, id: &BlobId) -> Result<Option<u64>> {
        Ok(self.added.find(kind, id)?.first().map(|row| row.blob.size()))
    }

    /// Adds a compressed blob with `size` bytes of content, unless it was added before.
    pub fn add(&mut self, kind: BlobType, id: BlobId, sealed: Vec<u8>, size: u32) -> Result<()> {
        if self.size_of(kind, &id)?.is_some() {
            return Ok(());
        }
        // A blob that fills a pack becomes that pack without being copied.
        let is_large = sealed.len() >= PACK_BYTES;
        // A pack holds either data or trees, never both.
        if is_large || self.open_pack.blobs.first().is_some_and(|blob| blob.kind != kind) {
            self.close_pack()?;
        }
        let blob = IndexBlob {
            id,
            kind,
            offset: self.open_pack.bytes.len() as u32,
            length: sealed.len() as u32,
            uncompressed_length: Some(size),
        };
        self.added.insert(0, &blob);
        self.open_pack.blobs.push(blob);
        match is_large {
            true => self.open_pack.bytes = sealed,
            false => {
                // Reserve the whole pack. Growing it step by step would copy it, and fragment the
                // heap.
                self.open_pack
                    .bytes
                    .reserve((MAX_READ_BYTES as usize).saturating_sub(self.open_pack.bytes.len()));
                self.open_pack.bytes.extend_from_slice(&sealed);
            }
        }
        if self.open_pack.bytes.len() >= PACK_BYTES
            || self.open_pack.blobs.len() == MAX_BLOBS_PER_PACK
        {
            self.close_pack()
        } else {
            Ok(())
        }
    }

    /// Ends the data blobs, which frees memory for the trees.
    pub fn end_data(&mut self) -> Result<()> {
        self.added.freeze();
        self.close_pack()?;
        self.open_pack = OpenPack::default();
        Ok(())
    }

    /// Waits until all blobs are uploaded and indexed.
    pub fn finish(mut self) -> Result<Vec<(Id, IndexFile)>> {
        self.close_pack()?;
        while let Some((pack, id)) = self.uploads.pop()? {
            self.add_to_index(id, &pack.1)?;
        }
        self.write_index()?;
        Ok(self.index_files.take().unwrap_or_default())
    }

    /// Appends the header to the open pack, and queues its upload. If the queue is full, it waits
    /// for the oldest upload and indexes that pack.
    fn close_pack(&mut self) -> Result<()> {
        let OpenPack { mut bytes, blobs } = std::mem::take(&mut self.open_pack);
        if blobs.is_empty() {
            return Ok(());
        }
        let header = self.uploader.repo.cipher.seal(&header::encode(&blobs))?;
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(&(header.len() as u32).to_le_bytes());
        let Some((uploaded, id)) = self.uploads.push((bytes.into(), blobs))? else { return Ok(()) };
        self.add_to_index(id, &uploaded.1)?;
        self.open_pack.bytes = reclaim_buffer(uploaded).unwrap_or_default();
        Ok(())
    }

    fn add_to_index(&mut self, id: Id, blobs: &[IndexBlob]) -> Result<()> {
        self.unindexed.packs.push(IndexPack {
            id,
            blobs: blobs.to_vec(),
            time: Some(self.uploader.repo.now()),
        });
        if self.unindexed.is_full() || self.index_written_at.elapsed() >= INDEX_INTERVAL {
            self.write_index()
        } else {
            Ok(())
        }
    }

    fn write_index(&mut self) -> Result<()> {
        let file = std::mem::take(&mut self.unindexed);
        self.index_written_at = Instant::now();
        if file.packs.is_empty() {
            return Ok(());
        }
        let id = self.uploader.upload_index(&file)?;
        if let Some(index_files) = &mut self.index_files {
            index_files.push((id, file));
        }
        Ok(())
    }
}
